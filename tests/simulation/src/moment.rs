//! A snapshot of the world for the invariants to check: the state of each running node, and the actual containers on each host.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::State;
use quorate_core::ids::NodeId;
use quorate_raft::RaftStatus;

/// The part of the run that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Faults are being injected. Safety invariants must hold.
    Safety,
    /// All faults have ended. The cluster must converge.
    Liveness,
}

/// The world at one moment.
#[derive(Clone, Debug)]
pub struct WorldView {
    /// Simulated time since the run began.
    pub at: Duration,
    /// Which part of the run this is.
    pub phase: Phase,
    /// The nodes that run.
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// Every host, whether or not its agent is running. Cloned hosts are appended, and stay in the list after they are destroyed.
    pub hosts: Vec<HostView>,
}

/// A snapshot of one running node.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// Counts the node's starts, from 1.
    pub incarnation: u32,
    /// The node's copy of the replicated state.
    pub state: Arc<State>,
    /// The node's Raft status: its term, its leader, and its last, committed, snapshot and applied indexes.
    pub status: RaftStatus,
}

/// One host: an instance's machine, with its container runtime.
#[derive(Clone, Debug)]
pub struct HostView {
    /// The host's number, counted from 0. The plan's initial hosts come first.
    pub number: u32,
    /// The host from which this host's disk and agent identity were copied. Both hosts may run until the faults end.
    pub clone_of: Option<u32>,
    /// Whether an agent runs here now.
    pub has_agent: bool,
    /// The containers that have started and are not yet removed. The `Arc` is reused until they change.
    pub containers: Arc<Vec<ContainerView>>,
    /// The answers of the host's DNS server, or `None` if the host is not on the task network.
    pub dns: Option<crate::world::machine::Answers>,
    /// The tasks to which the host's proxy may send new requests.
    pub routes: Option<crate::world::machine::Routes>,
}

/// The actual state of a container in the simulated runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerView {
    /// The container's runtime id, unique within the run.
    pub id: String,
    /// The instance id it was started for, `mi-...`.
    pub instance: String,
    /// Its task, 32 hex digits.
    pub task: String,
    /// Its name in the task definition.
    pub name: String,
    /// The log index of the assignment that started the container.
    pub fencing: u64,
    /// When it started.
    pub started: Duration,
    /// The exit time and exit code, if the container has exited.
    pub ended: Option<(Duration, i32)>,
}
