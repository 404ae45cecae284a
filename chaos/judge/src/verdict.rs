//! The result of checking a run. It can be displayed as a text summary or serialized as JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::history::{Call, Event, Outcome, What};
use crate::invariants::Violation;

/// The result of checking a run against all invariants.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    /// Identifies the run.
    pub about: About,
    /// Seconds from the start of the run to its last event.
    pub lasted_s: f64,
    /// Totals of calls, faults and containers.
    pub counts: Counts,
    /// The result for each invariant.
    pub rulings: Vec<InvariantResult>,
}

/// The name, seed and cluster size of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct About {
    /// The name of the experiment.
    pub name: String,
    /// The seed from which the fault plan was generated.
    pub seed: u64,
    /// The command that repeats the run.
    pub repeat: String,
    /// How many nodes there were.
    pub nodes: u32,
    /// How many agents there were.
    pub agents: u32,
    /// When the run began, in seconds since the Unix epoch.
    pub began_at: u64,
    /// Whether the containers on the agents' hosts went unobserved.
    pub hides_containers: bool,
}

/// Totals of a run's calls, faults and containers.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Counts {
    /// Calls that clients sent.
    pub calls: u64,
    /// Calls that succeeded.
    pub succeeded: u64,
    /// Calls that were rejected with a client error.
    pub refused: u64,
    /// Calls that failed with a server error. Some may have taken effect.
    pub failed: u64,
    /// Calls that could not connect, and so had no effect.
    pub not_sent: u64,
    /// Calls that got no response. They may have taken effect.
    pub unanswered: u64,
    /// The number of injected faults of each kind.
    pub faults: BTreeMap<String, u64>,
    /// Faults that ended without evidence of an effect.
    pub faults_without_effect: u64,
    /// Containers that started.
    pub containers: u64,
}

/// The result of checking one invariant.
#[derive(Clone, Debug, Serialize)]
pub struct InvariantResult {
    /// The invariant's name.
    pub name: &'static str,
    /// The property that must hold.
    pub says: &'static str,
    /// The cases that are deliberately not checked.
    pub leaves_out: &'static str,
    /// The number of checks made. If it is 0, the run says nothing about this invariant.
    pub looked: u64,
    /// The number of checks that were skipped because they would have been too expensive.
    pub passed_over: u64,
    /// Whether the invariant also covers containers, which this run could not observe.
    pub lacks_hosts: bool,
    /// The number of violations.
    pub broken: u64,
    /// The earliest violations.
    pub findings: Vec<Violation>,
}

impl InvariantResult {
    /// The status label for reports: `kept`, `broken`, `not seen` (no checks were made) or `in part` (containers were not observed).
    #[must_use]
    pub fn word(&self) -> &'static str {
        match (self.broken, self.looked) {
            (0, 0) => "not seen",
            (0, _) if self.lacks_hosts => "in part",
            (0, _) => "kept",
            _ => "broken",
        }
    }
}

impl Verdict {
    /// Whether no invariant was violated.
    #[must_use]
    pub fn is_kept(&self) -> bool {
        self.rulings.iter().all(|ruling| ruling.broken == 0)
    }

    /// Whether any invariant was only partly checked because the run could not observe containers.
    #[must_use]
    pub fn lacks_hosts(&self) -> bool {
        self.rulings.iter().any(|ruling| ruling.lacks_hosts)
    }

    /// The earliest violation of any invariant.
    #[must_use]
    pub fn first_broken(&self) -> Option<&Violation> {
        let all = self.rulings.iter().flat_map(|ruling| &ruling.findings);
        all.min_by_key(|broken| broken.at)
    }
}

impl About {
    pub(crate) fn take(&mut self, event: &Event) {
        if let What::Run {
            name,
            seed,
            repeat,
            nodes,
            agents,
            began_at,
            hides_containers,
        } = &event.what
        {
            *self = Self {
                name: name.clone(),
                seed: *seed,
                repeat: repeat.clone(),
                nodes: *nodes,
                agents: *agents,
                began_at: *began_at,
                hides_containers: *hides_containers,
            };
        }
    }
}

impl Counts {
    pub(crate) fn take(&mut self, event: &Event) {
        match &event.what {
            What::Invoke { .. } => self.calls += 1,
            What::NotSent { .. } => self.not_sent += 1,
            What::Unknown { .. } => self.unanswered += 1,
            What::FaultBegan { action, .. } => {
                *self.faults.entry(action.clone()).or_default() += 1;
            }
            What::FaultEnded { evidence: None, .. } => self.faults_without_effect += 1,
            What::Container {
                now: crate::history::ContainerNow::Started,
                ..
            } => self.containers += 1,
            _ => {}
        }
    }

    pub(crate) fn take_answer(&mut self, call: &Call) {
        match call.outcome {
            Outcome::Answered { status: 200, .. } => self.succeeded += 1,
            Outcome::Answered { status, .. } if status < 500 => self.refused += 1,
            Outcome::Answered { .. } | Outcome::Unknown => self.failed += 1,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts {
            calls,
            succeeded,
            refused,
            failed,
            not_sent,
            unanswered,
            ..
        } = self.counts;
        let faults: u64 = self.counts.faults.values().sum();
        writeln!(
            f,
            "{} (seed {}): {:.0} s, {} nodes, {} agents, {faults} faults",
            self.about.name, self.about.seed, self.lasted_s, self.about.nodes, self.about.agents
        )?;
        writeln!(
            f,
            "{calls} calls: {succeeded} succeeded, {refused} rejected, {failed} failed, {not_sent} could not connect, {unanswered} got no response\n"
        )?;
        for ruling in &self.rulings {
            let word = match ruling.word() {
                "broken" => "BROKEN",
                word => word,
            };
            write!(
                f,
                "  {word:<9}{:<16}{:>9}  {}",
                ruling.name, ruling.looked, ruling.says
            )?;
            match ruling.passed_over {
                0 => writeln!(f)?,
                count => writeln!(f, " ({count} more checks were skipped)")?,
            }
        }
        let Some(first) = self.first_broken() else {
            if self.lacks_hosts() {
                return write!(
                    f,
                    "\nNo invariant was broken, but the Docker containers on the hosts were not checked."
                );
            }
            return write!(f, "\nAll invariants held.");
        };
        let broken = self
            .rulings
            .iter()
            .filter(|ruling| ruling.broken > 0)
            .count();
        write!(
            f,
            "\nBroken invariants: {broken}. First violation: {first}\nTo repeat the run: {}",
            self.about.repeat
        )
    }
}
