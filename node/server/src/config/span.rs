//! Parses and prints the durations in settings.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A span of time: `250ms`, `60s`, `5m`, `2h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(u64);

impl Span {
    /// A span of `ms` milliseconds.
    #[must_use]
    pub const fn from_millis(ms: u64) -> Self {
        Self(ms)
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

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let span = text
            .trim()
            .parse::<jiff::SignedDuration>()
            .ok()
            .filter(|span| span.subsec_nanos() % 1_000_000 == 0 && !text.trim().contains(' '));
        let ms = span.and_then(|span| u64::try_from(span.as_millis()).ok());
        ms.map(Self)
            .ok_or_else(|| format!("{text:?} is not a duration like 250ms, 60s, 5m or 2h"))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_multiple_of(1000) {
            write!(f, "{}s", self.0 / 1000)
        } else {
            write!(f, "{}ms", self.0)
        }
    }
}

/// A range of spans: `600ms..1200ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpanRange {
    /// The start of the range.
    pub min: Span,
    /// The end of the range.
    pub max: Span,
}

impl FromStr for SpanRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (min, max) = text
            .split_once("..")
            .ok_or_else(|| format!("{text:?} is not a range like 600ms..1200ms"))?;
        Ok(Self {
            min: min.parse()?,
            max: max.parse()?,
        })
    }
}

impl fmt::Display for SpanRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..{}", self.min, self.max)
    }
}
