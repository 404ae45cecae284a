//! Lengths of time as people write them, exact or within bounds: `500ms`, `10s`, `2m`, `PT30S`, `2s..8s`.

use std::fmt;
use std::time::Duration;

/// No experiment waits for longer than this between two things.
const LONGEST: Duration = Duration::from_secs(24 * 3_600);

/// A length of time that is drawn between two bounds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// At least.
    pub min: Duration,
    /// At most.
    pub max: Duration,
}

impl Span {
    /// Exactly this.
    #[must_use]
    pub const fn exactly(time: Duration) -> Self {
        Self {
            min: time,
            max: time,
        }
    }

    /// Reads one; says what would be right where it cannot.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (min, max) = text.split_once("..").unwrap_or((text, text));
        let span = Self {
            min: duration(min)?,
            max: duration(max)?,
        };
        if span.min > span.max {
            return Err(format!("{text} ends before it begins; write {max}..{min}"));
        }
        Ok(span)
    }

    /// One length, to the millisecond.
    pub(crate) fn draw(self, lots: &mut fastrand::Rng) -> Duration {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(lots.u64(ms(self.min)..=ms(self.max)))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(f, "{:?}", self.min),
            false => write!(f, "{:?} to {:?}", self.min, self.max),
        }
    }
}

/// One length of time.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let wrong = || format!("{text} is no length of time; write 500ms, 10s, 2m or 1h");
    if text.parse::<f64>().is_ok() {
        return Err(format!("{text} has no unit; write {text}s or {text}ms"));
    }
    let time: jiff::SignedDuration = text.parse().map_err(|_| wrong())?;
    let time = Duration::try_from(time).map_err(|_| wrong())?;
    if time > LONGEST {
        return Err(format!(
            "{text} is more than a day; for long runs see `quorate-chaos soak --help`"
        ));
    }
    Ok(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_and_aws_write_lengths_of_time() {
        for (text, ms) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("1.5m", 90_000),
            ("PT1M30S", 90_000),
            ("0s", 0),
        ] {
            assert_eq!(
                Span::parse(text),
                Ok(Span::exactly(Duration::from_millis(ms))),
                "{text}"
            );
        }
        assert_eq!(Span::parse("2s..8s").unwrap().max, Duration::from_secs(8));
        for (text, hint) in [
            ("10", "write 10s"),
            ("ten", "500ms"),
            ("8s..2s", "2s..8s"),
            ("-5s", "no length"),
            ("PT5", "no length"),
            ("99h", "soak"),
        ] {
            let error = Span::parse(text).unwrap_err();
            assert!(error.contains(hint), "{text}: {error}");
        }
    }
}
