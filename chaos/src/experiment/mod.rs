//! Experiments: what a person writes down, read and checked before anything is touched.
//!
//! A file says how a healthy cluster looks (`steadyState`), what is done to it (`actions`, a graph in time), when to give up (`abort`) and how soon
//! all must be well again. YAML and JSON are read, and templates of AWS Fault Injection Service.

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

/// An experiment that makes sense. Whether it fits a cluster is seen when its plan is drawn.
#[derive(Clone, Debug, PartialEq)]
pub struct Experiment {
    /// What it is called.
    pub name: String,
    /// What it shows, in a sentence or two.
    pub description: String,
    /// Where its random choices begin, unless the caller says so.
    pub seed: Option<u64>,
    /// What is the same whatever is drawn.
    pub frame: Frame,
    /// The actions, by their names.
    pub actions: BTreeMap<String, Action>,
    /// If set, actions are not done as written, but drawn out of them.
    pub random: Option<Random>,
}

/// What surrounds the faults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Frame {
    /// The cluster that is started where there is none.
    pub cluster: Size,
    /// What clients do meanwhile.
    pub workload: Load,
    /// How it is known that all is well.
    pub steady_state: Vec<Probe>,
    /// How long faults go on being watched for after the last one ended.
    pub recover_within: Duration,
    /// Whether a majority of nodes may be taken away.
    pub allow_quorum_loss: bool,
    /// Promises that are judged; all where none is named.
    pub check: Vec<String>,
}

/// How big a cluster is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Size {
    /// Nodes of the control plane.
    pub nodes: u8,
    /// Agents.
    pub agents: u8,
    /// Zones that members are divided into.
    pub zones: u8,
    /// Seconds of silence after which an instance's tasks are given up.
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

/// What clients do while faults come and go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Load {
    /// Clients that call at the same time.
    pub clients: u32,
    /// Calls a second, of all of them together.
    pub rate: u32,
    /// Services that are kept, and deployed again and again.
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

/// One look at whether all is well.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Probe {
    /// At what.
    pub look: Look,
    /// How long it may be unwell while faults go on; without it that is not judged.
    pub tolerate: Option<Duration>,
    /// The run is given up when it is unwell for this long.
    pub abort_after: Option<Duration>,
}

/// What a probe looks at.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(
    tag = "probe",
    rename_all = "camelCase",
    rename_all_fields = "camelCase"
)]
pub enum Look {
    /// Calls are answered at every living node, within this time.
    Api {
        /// For each call.
        within: Duration,
    },
    /// Every node is ready and every agent is connected.
    Members,
    /// Every service runs what it wants.
    Services,
    /// Requests through a load balancer reach a service that the probe creates.
    Balancer,
    /// A command of the shell ends with 0.
    Command {
        /// The command.
        run: String,
    },
}

impl std::fmt::Display for Look {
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

/// One thing that is done, perhaps several times.
#[derive(Clone, Debug, PartialEq)]
pub struct Action {
    /// The line of the file where it stands.
    pub line: u64,
    /// What is done.
    pub fault: Fault,
    /// To whom.
    pub to: Selector,
    /// Of partitions and bad lines: between them and whom.
    pub from: Selector,
    /// Actions that must be over before.
    pub start_after: Vec<String>,
    /// How long after that it begins.
    pub at: Span,
    /// How long it lasts.
    pub duration: Span,
    /// How often it is done, from 1.
    pub repeat: u32,
    /// The time from one beginning to the next.
    pub every: Span,
    /// Of drawn actions: how likely, beside the others.
    pub weight: u32,
}

/// Actions that are drawn out of those that a file lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Random {
    /// How many.
    pub count: u32,
    /// In which time they begin.
    pub within: Duration,
}
