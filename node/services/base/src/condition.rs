//! The health of a resource. The attention list consists of the conditions that need an operator's attention.

use serde::{Deserialize, Serialize};

/// How urgent a condition is. The attention list shows the most severe first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Nothing has failed yet.
    #[default]
    Warning,
    /// Something has failed.
    Error,
    /// A service has no healthy task, or most machines are out of reach.
    Critical,
}

impl Severity {
    /// Its name in responses and alerts.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Error => "error",
            Self::Critical => "critical",
        }
    }
}

/// How a resource is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// One to three words.
    pub status: &'static str,
    /// The cause, and what to do; empty if the status says it all.
    pub detail: String,
    /// Whether the condition appears on the attention list.
    pub needs_attention: bool,
    /// Determines the condition's position on the attention list.
    pub severity: Severity,
}

impl Condition {
    pub const fn fine(status: &'static str) -> Self {
        Self {
            status,
            detail: String::new(),
            needs_attention: false,
            severity: Severity::Warning,
        }
    }

    pub fn problem(status: &'static str, detail: impl Into<String>) -> Self {
        Self {
            status,
            detail: detail.into(),
            needs_attention: true,
            severity: Severity::Error,
        }
    }

    pub fn warning(status: &'static str, detail: impl Into<String>) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::problem(status, detail)
        }
    }

    pub fn at_least(self, severity: Severity) -> Self {
        Self {
            severity: self.severity.max(severity),
            ..self
        }
    }
}

/// A time span in its largest unit, rounded down.
pub fn span(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
