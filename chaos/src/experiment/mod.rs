//! Parses and validates experiment files. Start reading at [`Experiment`].
//!
//! A file defines health probes (`steadyState`), faults and their timing (`actions`), and how quickly the cluster must recover
//! (`recoverWithin`). It can be YAML, JSON, or a template for AWS Fault Injection Service (FIS).

mod actions;
mod file;
mod problem;
mod read;
mod selector;
mod span;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use actions::{ACTIONS, ActionKind};
pub use problem::{Problem, Problems};
pub use read::read;
pub use selector::{Pool, Selector};
pub use span::Span;

use crate::inject::Fault;

/// A validated experiment. Its targets are checked against a cluster later, when a plan is generated.
#[derive(Clone, Debug, PartialEq)]
pub struct Experiment {
    /// The experiment's name.
    pub name: String,
    /// A short description of what the experiment tests.
    pub description: String,
    /// The seed for random choices, unless `--seed` overrides it.
    pub seed: Option<u64>,
    /// The settings that do not depend on the seed.
    pub frame: Settings,
    /// The actions, by name.
    pub actions: BTreeMap<String, Action>,
    /// If set, actions are chosen and timed at random instead of following their own schedules.
    pub random: Option<Random>,
}

/// An experiment's settings other than its faults: the cluster, the workload and the pass criteria.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// The size of the cluster to start if none exists.
    pub cluster: Size,
    /// The client load during the run.
    pub workload: Load,
    /// The probes that decide whether the cluster is healthy.
    pub steady_state: Vec<Probe>,
    /// How long the cluster may take to become healthy after the last fault.
    pub recover_within: Duration,
    /// Whether faults may make a majority of the nodes unavailable.
    pub allow_quorum_loss: bool,
    /// The names of the invariants to check. An empty list selects all invariants.
    pub check: Vec<String>,
}

/// The size and timing of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Size {
    /// The number of control plane nodes.
    pub nodes: u8,
    /// The number of agents.
    pub agents: u8,
    /// The number of availability zones.
    pub zones: u8,
    /// Seconds without contact after which an instance's tasks are considered lost.
    pub lost_after_s: u64,
}

impl Default for Size {
    fn default() -> Self {
        Self {
            nodes: 5,
            agents: 8,
            zones: 3,
            lost_after_s: 20,
        }
    }
}

/// The client load during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Load {
    /// The number of concurrent clients.
    pub clients: u32,
    /// The total number of requests per second.
    pub rate: u32,
    /// The number of services, each of which is redeployed repeatedly.
    pub services: u32,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            clients: 12,
            rate: 100,
            services: 2,
        }
    }
}

/// A health check that runs repeatedly during an experiment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Probe {
    /// What the probe checks.
    pub look: ProbeKind,
    /// How long the probe may fail continuously during the fault phase. `None` means no limit.
    pub tolerate: Option<Duration>,
    /// The run is aborted if the probe fails continuously for this long.
    pub abort_after: Option<Duration>,
}

/// The condition that a probe checks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(
    tag = "probe",
    rename_all = "camelCase",
    rename_all_fields = "camelCase"
)]
pub enum ProbeKind {
    /// Some node responds to an API call in time.
    Api {
        /// The timeout of the call.
        within: Duration,
    },
    /// Every node is ready and every agent is connected.
    Members,
    /// Every service runs at least its desired count.
    Services,
    /// Requests through a load balancer reach a service that the probe creates.
    Balancer,
    /// A shell command exits with status 0.
    Command {
        /// The command.
        run: String,
    },
}

impl std::fmt::Display for ProbeKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Api { .. } => f.write_str("api"),
            Self::Members => f.write_str("members"),
            Self::Services => f.write_str("services"),
            Self::Balancer => f.write_str("balancer"),
            Self::Command { run } => write!(f, "command {run:?}"),
        }
    }
}

/// A fault with its targets and its schedule.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// The action's line in the experiment file.
    pub line: u64,
    /// The fault to inject.
    pub fault: Fault,
    /// The members to inject the fault into.
    pub to: Selector,
    /// For a partition or a degraded link, the members on the other side.
    pub from: Selector,
    /// The actions that must finish before this action starts.
    pub start_after: Vec<String>,
    /// The delay after the `start_after` actions finish, or after the fault phase begins if there are none.
    pub at: Span,
    /// How long the fault lasts.
    pub duration: Span,
    /// How many times the fault is injected, at least 1.
    pub repeat: u32,
    /// The time between the starts of two repetitions.
    pub every: Span,
    /// The action's relative probability when actions are chosen at random.
    pub weight: u32,
}

/// Settings for choosing an experiment's actions at random.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Random {
    /// The number of faults to choose.
    pub count: u32,
    /// The period within which all faults begin.
    pub within: Duration,
}
