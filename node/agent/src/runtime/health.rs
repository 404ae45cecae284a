//! The definition and the result of a container health check. Each runtime runs the checks in its own way.

use serde::{Deserialize, Serialize};

/// How many bytes of a check's output are kept. Docker has the same limit.
pub(crate) const OUTPUT_MAX: usize = 4096;

/// A container's health check: its command, its schedule and its failure threshold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// Either `CMD` followed by arguments, or `CMD-SHELL` followed by a shell command.
    pub command: Vec<String>,
    /// The delay before the first run, and between the end of a run and the next run.
    pub interval_s: u64,
    /// A run that takes longer than this fails.
    pub timeout_s: u64,
    /// The number of consecutive failures that make the container unhealthy.
    pub retries: u64,
    /// Failures within this time after the start are ignored, unless a run has already passed.
    pub start_period_s: u64,
}

impl HealthCheck {
    /// The command line to execute, which starts with `/bin/sh -c` for `CMD-SHELL`.
    pub(crate) fn argv(&self) -> Vec<String> {
        let shell: &[&str] = match self.command.first().map(String::as_str) {
            Some("CMD-SHELL") => &["/bin/sh", "-c"],
            _ => &[],
        };
        let stated = self.command.iter().skip(1).cloned();
        shell
            .iter()
            .map(|word| (*word).to_owned())
            .chain(stated)
            .collect()
    }
}

/// The result of a container's health checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    /// The current status.
    pub status: HealthStatus,
    /// The output of the last run, or why the check could not run. For display only.
    pub output: String,
}

impl Health {
    /// Creates a result, truncating `output` to the limit.
    pub(crate) fn new(status: HealthStatus, output: &[u8]) -> Self {
        let kept = &output[..output.len().min(OUTPUT_MAX)];
        let output = String::from_utf8_lossy(kept).trim().to_owned();
        Self { status, output }
    }
}

/// A container's health status, as ECS defines it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum HealthStatus {
    /// Not known yet.
    #[default]
    Unknown,
    /// The check passes.
    Healthy,
    /// The check has failed `retries` times in a row.
    Unhealthy,
}

impl HealthStatus {
    /// The status as ECS spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN",
            Self::Healthy => "HEALTHY",
            Self::Unhealthy => "UNHEALTHY",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_goes_to_a_shell_and_words_do_not() {
        let argv = |command: &[&str]| {
            let check = HealthCheck {
                command: command.iter().map(|word| (*word).to_owned()).collect(),
                interval_s: 1,
                timeout_s: 1,
                retries: 1,
                start_period_s: 0,
            };
            check.argv()
        };
        assert_eq!(argv(&["CMD", "test", "-e", "x"]), ["test", "-e", "x"]);
        assert_eq!(
            argv(&["CMD-SHELL", "test -e x"]),
            ["/bin/sh", "-c", "test -e x"]
        );
    }

    #[test]
    fn of_a_long_output_the_beginning_is_kept() {
        let health = Health::new(HealthStatus::Healthy, &[b'x'; OUTPUT_MAX + 1]);
        assert_eq!(health.output.len(), OUTPUT_MAX);
        assert_eq!(
            Health::new(HealthStatus::Healthy, b"\xff a\n").output,
            "\u{fffd} a"
        );
    }
}
