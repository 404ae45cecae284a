//! Parses and prints the durations that people write, in settings, flags, tags and files.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use jiff::{SignedDuration, SpanRelativeTo};
use serde::{Deserialize, Serialize};

/// A span of time in whole milliseconds: `250ms`, `1m30s`, `2h`, `3d` or ISO 8601's `PT30S`. A day has 24 hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Span(u64);

impl Span {
    /// A span of `ms` milliseconds.
    #[must_use]
    pub const fn from_millis(ms: u64) -> Self {
        Self(ms)
    }

    /// A span of `seconds` seconds.
    #[must_use]
    pub const fn from_secs(seconds: u64) -> Self {
        Self(seconds.saturating_mul(1000))
    }

    /// Parses how long ago something was. `10m`, `-10m` and `10m ago` mean the same.
    #[must_use]
    pub fn parse_age(text: &str) -> Option<Self> {
        u64::try_from(signed_millis(text)?.abs()).ok().map(Self)
    }

    /// The length in milliseconds.
    #[must_use]
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// The span as a `Duration`.
    #[must_use]
    pub const fn duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

fn signed_millis(text: &str) -> Option<i128> {
    let span: jiff::Span = text.trim().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    let is_whole = duration.subsec_nanos() % 1_000_000 == 0;
    is_whole.then(|| duration.as_millis())
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ms = signed_millis(text).and_then(|ms| u64::try_from(ms).ok());
        ms.map(Self)
            .ok_or_else(|| format!("{text:?} is not a duration like 250ms, 60s, 5m or 2h"))
    }
}

/// Prints seconds or milliseconds, such as `5400s`. The alternate form, `{:#}`, prints the largest units, such as `1h 30m`.
impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if f.alternate() {
            let duration = SignedDuration::try_from(self.duration()).unwrap_or(SignedDuration::MAX);
            write!(f, "{duration:#}")
        } else if self.0.is_multiple_of(1000) {
            write!(f, "{}s", self.0 / 1000)
        } else {
            write!(f, "{}ms", self.0)
        }
    }
}

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Span> for String {
    fn from(span: Span) -> Self {
        span.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_write_a_span_is_read() {
        let cases = [
            ("250ms", 250),
            (" 60s ", 60_000),
            ("1m30s", 90_000),
            ("1h 30s", 3_630_000),
            ("1.5h", 5_400_000),
            ("3d", 259_200_000),
            ("PT30S", 30_000),
            ("0s", 0),
        ];
        for (text, ms) in cases {
            assert_eq!(text.parse(), Ok(Span(ms)), "{text}");
        }
    }

    #[test]
    fn a_span_has_a_unit_and_a_fixed_length_and_is_not_negative() {
        for text in [
            "",
            "60",
            "soon",
            "-5s",
            "5s ago",
            "1mo",
            "5us",
            "99999999999999999999h",
        ] {
            assert!(text.parse::<Span>().is_err(), "{text}");
        }
    }

    #[test]
    fn an_age_may_have_a_sign() {
        for text in ["10m", "-10m", "10m ago"] {
            assert_eq!(Span::parse_age(text), Some(Span(600_000)), "{text}");
        }
    }

    #[test]
    fn what_is_printed_is_read_back() {
        let span = Span::from_secs(5400);
        assert_eq!([span.to_string(), format!("{span:#}")], ["5400s", "1h 30m"]);
        assert_eq!(String::from(span).parse(), Ok(span));
    }
}
