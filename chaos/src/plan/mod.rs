//! A plan is an experiment with all random choices made. It is saved before the run starts, so that the run can be replayed.
//!
//! Only the leader is not known in advance. A step can therefore target "the leader", or give an order in which to pick followers.

mod draw;
mod quorum;
mod roster;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use draw::draw;
pub use roster::Roster;

use crate::experiment::Settings;
use crate::inject::{Fault, FaultTargets, Needs};

/// The exact fault schedule and the settings of one run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The experiment's name.
    pub name: String,
    /// The experiment's description.
    pub description: String,
    /// The seed from which the plan was generated.
    pub seed: u64,
    /// The cluster size, workload and pass criteria.
    pub frame: Settings,
    /// The faults, ordered by start time.
    pub steps: Vec<Step>,
}

/// One scheduled fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// The name of the action that the step was generated from.
    pub action: String,
    /// The start time, counted from when the cluster first passed its health probes.
    pub at_ms: u64,
    /// How long the fault lasts.
    pub duration_ms: u64,
    /// The fault to inject.
    pub fault: Fault,
    /// The members to inject the fault into.
    pub to: Chosen,
    /// For a network fault, the members on the other side.
    pub from: Chosen,
}

/// The members that a step targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Chosen {
    /// The named members.
    Members(Vec<String>),
    /// The node that is the leader when the step begins.
    Leader,
    /// The first `count` nodes in `order` that are followers when the step begins.
    Followers {
        /// All nodes, shuffled.
        order: Vec<String>,
        /// The number of followers to select.
        count: usize,
    },
    /// For a network fault, all members that are not its targets.
    Others,
}

impl Plan {
    /// The cluster features that the plan's faults require.
    #[must_use]
    pub fn needs(&self) -> Needs {
        self.steps.iter().fold(Needs::default(), |needs, step| {
            needs.and(step.fault.needs())
        })
    }

    /// The time at which the last fault ends.
    #[must_use]
    pub fn length(&self) -> Duration {
        Duration::from_millis(
            self.steps
                .iter()
                .map(Step::end_ms)
                .max()
                .unwrap_or_default(),
        )
    }

    /// Validates the plan against a cluster's members. A replayed plan may come from another cluster, or may have been edited.
    ///
    /// # Errors
    /// If the plan has no steps, targets an unknown member, or would break the quorum without `allowQuorumLoss`.
    pub fn must_fit(&self, roster: &Roster) -> Result<(), String> {
        if self.steps.is_empty() {
            return Err(
                "the plan has no steps; generate a new plan with `quorate-chaos run`".to_owned(),
            );
        }
        for step in &self.steps {
            let lacks = |side: &Chosen| roster.lacks(side.named());
            if let Some(what) = lacks(&step.to).or_else(|| lacks(&step.from)) {
                return Err(format!("{}: {what}", step.action));
            }
        }
        match quorum::refusal(&self.steps, roster) {
            Some((_, what)) if !self.frame.allow_quorum_loss => Err(what),
            _ => Ok(()),
        }
    }
}

impl Step {
    /// The time at which the fault ends.
    #[must_use]
    pub fn end_ms(&self) -> u64 {
        self.at_ms + self.duration_ms
    }

    /// Resolves the step's targets, given the current leader. Followers in `busy` are skipped, because they already have a fault.
    #[must_use]
    pub fn aim(&self, leader: Option<&str>, all: &[String], busy: &[String]) -> FaultTargets {
        let members = self.to.members(leader, all, busy);
        let peers = match self.fault {
            Fault::Partition { .. } => self.from.members(leader, all, &members),
            // Otherwise the peer list stays empty, and the fault affects all outgoing traffic.
            Fault::Link { .. } if self.from != Chosen::Others => {
                self.from.members(leader, all, &members)
            }
            _ => Vec::new(),
        };
        FaultTargets { members, peers }
    }
}

impl Chosen {
    /// The members that are named explicitly and must therefore exist.
    fn named(&self) -> &[String] {
        match self {
            Self::Members(members) => members,
            Self::Followers { order, .. } => order,
            Self::Leader | Self::Others => &[],
        }
    }

    /// Resolves the selection to member names. `Followers` and `Others` skip the members in `except`. Without a leader, every
    /// node counts as a follower.
    fn members(&self, leader: Option<&str>, all: &[String], except: &[String]) -> Vec<String> {
        match self {
            Self::Members(members) => members.clone(),
            Self::Leader => leader.map(str::to_owned).into_iter().collect(),
            Self::Followers { order, count } => {
                let follows =
                    |name: &&String| Some(name.as_str()) != leader && !except.contains(name);
                order.iter().filter(follows).take(*count).cloned().collect()
            }
            Self::Others => all
                .iter()
                .filter(|name| !except.contains(name))
                .cloned()
                .collect(),
        }
    }
}

impl fmt::Display for Chosen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Members(members) => f.write_str(&members.join(" ")),
            Self::Leader => f.write_str("the leader"),
            Self::Followers { order, count } => {
                write!(f, "the first {count} followers among {}", order.join(" "))
            }
            Self::Others => f.write_str("all others"),
        }
    }
}

/// Prints one line per step, as shown by `--dry-run`.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}, seed {}: {} faults in {:.0?}",
            self.name,
            self.seed,
            self.steps.len(),
            self.length()
        )?;
        for step in &self.steps {
            let seconds = |ms: u64| Duration::from_millis(ms).as_secs_f64();
            write!(
                f,
                "  {:>7.1} s  for {:>5.1} s  {}: {}",
                seconds(step.at_ms),
                seconds(step.duration_ms),
                step.to,
                step.fault
            )?;
            if step.from != Chosen::Others {
                write!(f, ", between them and {}", step.from)?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
