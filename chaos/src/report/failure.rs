//! Failures of a run that are not invariant violations, such as a slow recovery or a fault without effect.
//!
//! They are recorded as notes in the history, so that checking the history again gives the same result. Reports list them after
//! the invariants, as X1 to X5.

use std::fmt;
use std::time::Duration;

use quorate_judge::InvariantResult;
use quorate_judge::history::{Event, Phase, What};
use quorate_judge::invariants::Violation;

/// A failure of a run other than an invariant violation. Each variant holds the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunFailure {
    /// The cluster was unhealthy before any fault was injected.
    NotSteady(String),
    /// The cluster was unhealthy for longer than the experiment allows, or did not recover in time.
    Unwell(String),
    /// An abort condition or the user stopped the run.
    Aborted(String),
    /// A fault could not be injected, or had no effect.
    NoEffect(String),
    /// A fault could not be undone.
    LeftBehind(String),
}

/// The texts for one kind of failure.
struct Kind {
    make: fn(String) -> RunFailure,
    /// The prefix of the note in the history. Saved histories are parsed by this prefix, so it must not change.
    prefix: &'static str,
    /// The prefix in progress output.
    label: &'static str,
    /// The name of the check in reports.
    name: &'static str,
    /// The expectation that the failure violates.
    says: &'static str,
}

const KINDS_COUNT: usize = 5;

static KINDS: [Kind; KINDS_COUNT] = [
    Kind {
        make: RunFailure::NotSteady,
        prefix: "not well to begin with",
        label: "unhealthy at the start",
        name: "X1 start",
        says: "The cluster is healthy before the first fault",
    },
    Kind {
        make: RunFailure::Unwell,
        prefix: "unwell",
        label: "unhealthy",
        name: "X2 recovery",
        says: "The cluster is never unhealthy for longer than the experiment allows, and recovers in time",
    },
    Kind {
        make: RunFailure::Aborted,
        prefix: "given up",
        label: "aborted",
        name: "X3 end",
        says: "The run completes without being aborted",
    },
    Kind {
        make: RunFailure::NoEffect,
        prefix: "no effect",
        label: "no effect",
        name: "X4 effect",
        says: "Each fault has an effect",
    },
    Kind {
        make: RunFailure::LeftBehind,
        prefix: "left behind",
        label: "cleanup failed",
        name: "X5 undone",
        says: "Each fault is undone",
    },
];

impl RunFailure {
    /// The history event that records this failure.
    #[must_use]
    pub fn event(&self) -> What {
        let (kind, why) = self.parts();
        let text = format!("{}: {why}", KINDS[kind].prefix);
        What::Note { text }
    }

    /// Parses a failure from a history event, if the event records one.
    fn from_event(event: &Event) -> Option<Self> {
        let What::Note { text } = &event.what else {
            return None;
        };
        let (prefix, why) = text.split_once(": ")?;
        let kind = KINDS.iter().find(|kind| kind.prefix == prefix)?;
        Some((kind.make)(why.to_owned()))
    }

    /// The failure's index in `KINDS`, and its reason.
    fn parts(&self) -> (usize, &str) {
        match self {
            Self::NotSteady(why) => (0, why),
            Self::Unwell(why) => (1, why),
            Self::Aborted(why) => (2, why),
            Self::NoEffect(why) => (3, why),
            Self::LeftBehind(why) => (4, why),
        }
    }
}

impl fmt::Display for RunFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, why) = self.parts();
        write!(f, "{}: {why}", KINDS[kind].label)
    }
}

/// Whether a result belongs to one of the checks X1 to X5 instead of an invariant.
pub(super) fn is_of_run(ruling: &InvariantResult) -> bool {
    KINDS.iter().any(|kind| kind.name == ruling.name)
}

/// Collects the failures recorded in a history.
#[derive(Default)]
pub(super) struct RunFailures {
    recorded: Vec<(Duration, RunFailure)>,
    /// For each kind of failure, how many opportunities the run had to fail in that way.
    looked: [u64; KINDS_COUNT],
}

impl RunFailures {
    pub(super) fn take(&mut self, event: &Event) {
        let kind = match &event.what {
            What::Phase {
                phase: Phase::Steady,
            } => Some(0),
            What::Phase {
                phase: Phase::Recovery,
            } => Some(1),
            What::Run { .. } => Some(2),
            What::FaultBegan { .. } => Some(3),
            What::FaultEnded { .. } => Some(4),
            _ => None,
        };
        if let Some(kind) = kind {
            self.looked[kind] += 1;
        }
        if let Some(failure) = RunFailure::from_event(event) {
            self.recorded
                .push((Duration::from_micros(event.at_us), failure));
        }
    }

    /// Returns a result for each kind of failure, and the list of failures.
    pub(super) fn close(mut self) -> (Vec<InvariantResult>, Vec<RunFailure>) {
        let is_given_up = |(_, one): &(Duration, RunFailure)| matches!(one, RunFailure::Aborted(_));
        if self.recorded.iter().any(is_given_up) {
            // An aborted run ends its faults early, so they may not have had an effect yet.
            self.recorded
                .retain(|(_, failure)| !matches!(failure, RunFailure::NoEffect(_)));
        }
        let rulings = KINDS.iter().zip(self.looked).enumerate();
        let rulings = rulings.map(|(place, (kind, looked))| {
            let of_kind = self
                .recorded
                .iter()
                .filter(|(_, one)| one.parts().0 == place);
            let findings: Vec<Violation> = of_kind
                .map(|(at, failure)| Violation {
                    invariant: kind.name,
                    at: *at,
                    node: None,
                    what: failure.parts().1.to_owned(),
                })
                .collect();
            let broken = findings.len() as u64;
            InvariantResult {
                name: kind.name,
                says: kind.says,
                leaves_out: "Properties that the invariants above cover",
                looked: looked.max(broken),
                passed_over: 0,
                lacks_hosts: false,
                broken,
                findings,
            }
        });
        let rulings = rulings.collect();
        let troubles = self.recorded.into_iter().map(|(_, failure)| failure);
        (rulings, troubles.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn close(failures: &[RunFailure]) -> (Vec<InvariantResult>, Vec<RunFailure>) {
        let mut troubles = RunFailures::default();
        for (at_us, failure) in (1..).zip(failures) {
            let what = failure.event();
            troubles.take(&Event { at_us, what });
        }
        troubles.close()
    }

    #[test]
    fn failures_round_trip_through_the_history() {
        let all: Vec<RunFailure> = [0, 1, 3, 4]
            .map(|kind: usize| (KINDS[kind].make)(format!("kill: {kind}")))
            .into();
        let (rulings, recorded) = close(&all);
        assert_eq!(recorded, all);
        let broken: Vec<u64> = rulings.iter().map(|ruling| ruling.broken).collect();
        assert_eq!(broken, [1, 1, 0, 1, 1]);
        assert_eq!(rulings[3].findings[0].what, "kill: 3");
    }

    #[test]
    fn faults_of_an_aborted_run_need_no_effect() {
        let given_up = RunFailure::Aborted("interrupted".to_owned());
        let failures = [RunFailure::NoEffect("kill".to_owned()), given_up.clone()];
        assert_eq!(close(&failures).1, [given_up]);
    }
}
