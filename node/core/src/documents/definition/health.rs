//! A container's health check as ECS defines it: what to run, how often, and how many failures in a row mean that the container is unhealthy.
//!
//! The ranges and defaults come from ECS's `HealthCheck` type. Agents run the checks.

use quorate_resources::task_definition;
use serde::{Deserialize, Serialize};

// ECS's minimum, maximum and default for each member, in seconds or attempts.
const INTERVAL: Range = Range::new("interval", 5, 300, 30);
const TIMEOUT: Range = Range::new("timeout", 2, 60, 5);
const RETRIES: Range = Range::new("retries", 1, 10, 3);
const START_PERIOD: Range = Range::new("startPeriod", 0, 300, 0);

/// A check that a container's definition asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    /// `CMD` and the words of a command, or `CMD-SHELL` and a line for the container's shell.
    pub command: Vec<String>,
    /// The delay between the end of one run and the next run, and between the container's start and the first run.
    pub interval_s: u64,
    /// A run that takes longer has failed.
    pub timeout_s: u64,
    /// The number of consecutive failures that make a container unhealthy.
    pub retries: u64,
    /// Failures within this time after the start are ignored, until the first success. With 0, all failures count.
    pub start_period_s: u64,
}

impl HealthCheck {
    /// Validates a definition's check as ECS does. A bare command runs as `CMD`, and `NONE` is Docker's word for no check.
    pub(super) fn of(stated: &task_definition::HealthCheck) -> Result<Option<Self>, String> {
        let mut command = stated.command.clone();
        if command == ["NONE"] {
            return Ok(None);
        }
        if !matches!(
            command.first().map(String::as_str),
            Some("CMD" | "CMD-SHELL")
        ) {
            command.insert(0, "CMD".to_owned());
        }
        // The engine would be handed nothing to run, and the container would stay UNKNOWN for ever.
        if command[1..].iter().all(|word| word.trim().is_empty()) {
            return Err("The health check command must not be empty.".into());
        }
        Ok(Some(Self {
            command,
            interval_s: INTERVAL.take(stated.interval)?,
            timeout_s: TIMEOUT.take(stated.timeout)?,
            retries: RETRIES.take(stated.retries)?,
            start_period_s: START_PERIOD.take(stated.start_period)?,
        }))
    }
}

struct Range {
    member: &'static str,
    least: u64,
    most: u64,
    otherwise: u64,
}

impl Range {
    const fn new(member: &'static str, least: u64, most: u64, otherwise: u64) -> Self {
        Self {
            member,
            least,
            most,
            otherwise,
        }
    }

    fn take(&self, given: Option<i64>) -> Result<u64, String> {
        let Some(given) = given else {
            return Ok(self.otherwise);
        };
        let taken = u64::try_from(given).ok();
        taken
            .filter(|number| (self.least..=self.most).contains(number))
            .ok_or_else(|| {
                format!(
                    "The health check {} must be between {} and {}.",
                    self.member, self.least, self.most
                )
            })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn parse(json: &str) -> Result<HealthCheck, String> {
        HealthCheck::of(&serde_json::from_str(json).unwrap()).map(Option::unwrap)
    }

    #[test]
    fn what_is_left_out_is_as_ecs_has_it() {
        let check = parse(r#"{"command":["CMD-SHELL","exit 0"]}"#).unwrap();
        let numbers = (
            check.interval_s,
            check.timeout_s,
            check.retries,
            check.start_period_s,
        );
        assert_eq!(numbers, (30, 5, 3, 0));
        assert_eq!(check.command, ["CMD-SHELL", "exit 0"]);
    }

    #[test]
    fn numbers_stay_in_their_ranges() {
        let ranges = [
            ("interval", 5, 300),
            ("timeout", 2, 60),
            ("retries", 1, 10),
            ("startPeriod", 0, 300),
        ];
        let with = |member: &str, number: i64| {
            parse(&format!(
                r#"{{"command":["CMD","true"],"{member}":{number}}}"#
            ))
        };
        for (member, least, most) in ranges {
            assert!(with(member, least).is_ok() && with(member, most).is_ok());
            for wrong in [least - 1, most + 1, i64::MIN, i64::MAX] {
                let text = with(member, wrong).unwrap_err();
                assert_eq!(
                    text,
                    format!("The health check {member} must be between {least} and {most}.")
                );
            }
        }
    }

    #[test]
    fn a_command_says_how_it_is_run() {
        let bare = parse(r#"{"command":["curl","-f","http://localhost/"]}"#).unwrap();
        assert_eq!(bare.command, ["CMD", "curl", "-f", "http://localhost/"]);
        for nothing in ["[]", r#"["CMD"]"#, r#"["CMD-SHELL",""]"#] {
            let text = parse(&format!(r#"{{"command":{nothing}}}"#)).unwrap_err();
            assert_eq!(text, "The health check command must not be empty.");
        }
    }
}
