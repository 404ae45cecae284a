//! Parses durations and duration ranges, such as `500ms`, `10s`, `2m`, `PT30S` and `2s..8s`.

use std::fmt;
use std::time::Duration;

/// The longest duration that an experiment file may contain.
const LONGEST: Duration = Duration::from_secs(24 * 3_600);

/// An inclusive range from which a duration is chosen at random.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// The lower bound.
    pub min: Duration,
    /// The upper bound.
    pub max: Duration,
}

impl Span {
    /// A range that contains only `time`.
    #[must_use]
    pub const fn exactly(time: Duration) -> Self {
        Self {
            min: time,
            max: time,
        }
    }

    /// Parses a duration or a range. The error message suggests a correction.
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

    /// Chooses a random duration from the range, in whole milliseconds.
    pub(crate) fn draw(self, rng: &mut fastrand::Rng) -> Duration {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(rng.u64(ms(self.min)..=ms(self.max)))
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

/// Parses a single duration.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let wrong = || format!("{text} is not a valid duration; write 500ms, 10s, 2m or 1h");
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
    fn short_and_iso_durations_are_parsed() {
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
            ("-5s", "not a valid duration"),
            ("PT5", "not a valid duration"),
            ("99h", "soak"),
        ] {
            let error = Span::parse(text).unwrap_err();
            assert!(error.contains(hint), "{text}: {error}");
        }
    }
}
