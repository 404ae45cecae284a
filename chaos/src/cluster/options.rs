//! The options for launching a local cluster.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The AWS region of every test cluster.
pub const REGION: &str = "us-east-1";

/// An agent's container runtime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Runtime {
    /// A Docker engine.
    Docker,
    /// Child processes of the agent.
    #[default]
    Process,
}

impl Runtime {
    /// The name on the agent's command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Process => "process",
        }
    }
}

/// How long a cluster's processes keep running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// The processes are killed when the thread that started them exits or the [`Cluster`](super::Cluster) is dropped.
    WithParent,
    /// The processes run until any process calls [`Cluster::down`](super::Cluster::down).
    Detached,
}

/// Options for running each member on a separate simulated machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Machines {
    /// The number of availability zones, at least 1.
    pub zones: usize,
    /// The size of each node's own disk. With `None`, nodes keep their data on the host's file system.
    pub disk_mib: Option<u64>,
    /// Whether each node has a wall clock of its own.
    pub clocks: bool,
}

impl Default for Machines {
    fn default() -> Self {
        Self {
            zones: 3,
            disk_mib: None,
            clocks: false,
        }
    }
}

/// The configuration of a new cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The `quorate` binary.
    pub binary: PathBuf,
    /// The directory for data, logs and the state file. It is created if missing. It must be empty, because it is deleted along
    /// with the cluster.
    pub directory: PathBuf,
    /// The number of control plane nodes, which are named `n1`, `n2` and so on.
    pub nodes: usize,
    /// The number of agents, which are named `a1`, `a2` and so on.
    pub agents: usize,
    /// The agents' container runtime.
    pub runtime: Runtime,
    /// How long an instance may be out of contact before its tasks are considered lost.
    pub lost_after: Duration,
    /// Extra arguments for every `quorate server`.
    pub node_arguments: Vec<String>,
    /// Extra arguments for every `quorate agent`.
    pub agent_arguments: Vec<String>,
    /// How long the processes keep running.
    pub lifetime: Lifetime,
    /// Runs each member on a separate machine, which needs root. With `None`, all members use the host's loopback interface.
    pub machines: Option<Machines>,
}

impl ClusterOptions {
    /// The default options: three nodes, two agents with the process runtime, and Quorate's default timing.
    #[must_use]
    pub fn new(binary: PathBuf, directory: PathBuf) -> Self {
        Self {
            binary,
            directory,
            nodes: 3,
            agents: 2,
            runtime: Runtime::Process,
            lost_after: Duration::from_secs(60),
            node_arguments: Vec::new(),
            agent_arguments: Vec::new(),
            lifetime: Lifetime::WithParent,
            machines: None,
        }
    }
}
