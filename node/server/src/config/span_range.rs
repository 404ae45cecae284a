//! Parses and prints a range of durations.

use std::fmt;
use std::str::FromStr;

use quorate_resources::span::Span;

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
