//! Point-in-time reads: parses the time or log index that a caller names.

use jiff::Timestamp;
use quorate_aws::exception::Exception;
use quorate_aws::time;
use quorate_core::Millis;
use quorate_core::history::{At, Gone};
use quorate_operations::admin;
use quorate_operations::admin::DescribeHistory;
use quorate_resources::span::Span;
use quorate_services_base::context::Context;

/// DescribeHistory: returns where the called node's history begins. Also resolves `at` to a time, unless it is a log index.
pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeHistory,
) -> Result<admin::History, Exception> {
    let time = match request.at.map(|text| moment(&text, cx.now)).transpose()? {
        Some(At::Time(time)) => Some(time.as_epoch_seconds()),
        Some(At::Index(_)) | None => None,
    };
    let (index, begins_at) = cx.history.first().unzip();
    Ok(admin::History {
        first_index: index,
        begins_at: begins_at.map(Millis::as_epoch_seconds),
        time,
    })
}

/// Parses a point in time: a log index, an RFC 3339 time, or an age (`90s`, `10m`, `2h`).
///
/// # Errors
/// Fails if `text` has none of these forms, or is in the future.
pub fn moment(text: &str, now: Millis) -> Result<At, Exception> {
    if let Ok(index) = text.parse() {
        return Ok(At::Index(index));
    }
    let time = match text.parse::<Timestamp>() {
        Ok(time) => u64::try_from(time.as_millisecond()).ok(),
        Err(_) => text
            .parse::<Span>()
            .ok()
            .map(|span| now.minus_ms(span.as_millis()).0),
    };
    match time.map(Millis) {
        Some(time) if time > now => Err(Exception::invalid_parameter(format!(
            "{text} is in the future; the time is {}.",
            time::timestamp(now)
        ))),
        Some(time) => Ok(At::Time(time)),
        None => Err(Exception::invalid_parameter(format!(
            "{text:?} is not a point in time. Give a log index, a time such as 2026-11-22T18:30:00Z, or how long ago, such as 10m."
        ))),
    }
}

/// The error for a point in time that is older than the node's history.
pub fn gone(gone: Gone) -> Exception {
    let reach = match gone.first {
        Some((index, now)) => format!(
            "its history begins at {}, entry {index}",
            time::timestamp(now)
        ),
        None => "it has applied nothing since it started".to_owned(),
    };
    Exception::invalid_parameter(format!(
        "This node no longer has that point in time: {reach}. Another node may still have it. The settings history and history-mib decide how \
         much is kept."
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_moment_is_an_index_a_time_or_how_long_ago() {
        let now = Millis(1_790_000_000_000);
        let read = |text| moment(text, now);
        assert_eq!(read("17").unwrap(), At::Index(17));
        assert_eq!(read("10m").unwrap(), At::Time(now.minus_ms(600_000)));
        assert_eq!(read("3d").unwrap(), At::Time(now.minus_ms(259_200_000)));
        assert_eq!(read("1h 30s").unwrap(), At::Time(now.minus_ms(3_630_000)));
        assert_eq!(
            read("2026-09-21T14:13:20Z").unwrap(),
            At::Time(Millis(1_790_000_000_000))
        );
        for (text, why) in [
            ("", "not a point in time"),
            ("yesterday", "not a point in time"),
            ("-5", "not a point in time"),
            ("-10m", "not a point in time"),
            ("2126-09-21T14:13:20Z", "in the future"),
        ] {
            let refused = read(text).unwrap_err();
            assert!(refused.message().contains(why), "{text}: {refused}");
        }
    }
}
