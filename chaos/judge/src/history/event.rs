//! The events of a history. Real runs and simulated runs share them, except that the simulation reports faults and node status by
//! other means.

use std::time::Duration;

use quorate_core::ids::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A timestamped entry of a history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// Microseconds since the run began. All events use the same clock.
    pub at_us: u64,
    /// The kind of event and its data.
    #[serde(flatten)]
    pub what: What,
}

impl Event {
    /// Creates an event. `at` is the time since the run began.
    ///
    /// # Panics
    /// If `at` overflows a `u64` of microseconds, which is 584,000 years.
    #[must_use]
    pub fn at(at: Duration, what: What) -> Self {
        let at_us =
            u64::try_from(at.as_micros()).expect("a run ends before 584,000 years are over");
        Self { at_us, what }
    }
}

/// The kinds of events, with their data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum What {
    /// The run began. This is the first event of a real run. Nodes are named `n1`, `n2` by node id, and agents `a1`, `a2` by host number.
    Run {
        /// The name of the experiment.
        name: String,
        /// The seed from which the fault plan was generated.
        seed: u64,
        /// The command that repeats the run.
        repeat: String,
        /// How many nodes there are.
        nodes: u32,
        /// How many agents there are.
        agents: u32,
        /// When the run began, in seconds since the Unix epoch.
        began_at: u64,
        /// Whether containers went unobserved. This is the case with the Docker runtime.
        #[serde(default)]
        hides_containers: bool,
    },
    /// The run entered a new phase.
    Phase {
        /// The new phase.
        phase: Phase,
    },
    /// A fault was injected.
    FaultBegan {
        /// The fault's name in the plan, unique within the run.
        fault: String,
        /// What kind of fault it is, such as `node-kill`.
        action: String,
        /// The affected members, such as `n1` and `a2`.
        targets: Vec<String>,
        /// The fault's parameters, for display.
        parameters: Value,
    },
    /// A fault was reverted.
    FaultEnded {
        /// The name from the matching `FaultBegan` event.
        fault: String,
        /// Evidence that the fault had an effect, such as the number of dropped packets. `None` if there is no evidence.
        evidence: Option<String>,
    },
    /// A remark for human readers, such as why the run was aborted. Invariants ignore it.
    Note {
        /// The text of the remark.
        text: String,
    },
    /// A client sent a request. A later event with the same call id gives the outcome, unless the run ends first.
    Invoke {
        /// The call's id, unique within the history.
        call: u64,
        /// The client that sent the request.
        client: u32,
        /// The node that the request was sent to.
        node: NodeId,
        /// The operation's name in ECS.
        operation: String,
        /// Identifies the logical request. All retries of a request have the same value.
        intent: String,
        /// The request body.
        body: Value,
    },
    /// A response arrived.
    Return {
        /// The call's id.
        call: u64,
        /// The HTTP status.
        status: u16,
        /// The output or the exception. Real runs omit the members that no invariant reads.
        body: Value,
        /// The log index of the state that the response reflects, if the response reported it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        index: Option<u64>,
    },
    /// The client could not connect, so the request was never sent.
    NotSent {
        /// The call's id.
        call: u64,
    },
    /// No response will arrive. The request may have taken effect, or may still take effect.
    Unknown {
        /// The call's id.
        call: u64,
    },
    /// A container changed state according to the host's runtime. The agent may not have noticed the change.
    Container {
        /// The host.
        host: u32,
        /// The runtime's container id, unique within the run.
        id: String,
        /// The container instance that the container was started for.
        instance: String,
        /// The id of the container's task.
        task: String,
        /// The container's name in the task definition.
        name: String,
        /// The fencing token: the log index of the assignment that started the container.
        fencing: u64,
        /// The container's new state.
        now: ContainerNow,
    },
    /// A machine was cloned, including its agent's identity.
    Cloned {
        /// The copy.
        host: u32,
        /// The original.
        of: u32,
    },
    /// A node process started.
    NodeUp {
        /// The node that started.
        node: NodeId,
    },
    /// A node process exited.
    NodeDown {
        /// The node that exited.
        node: NodeId,
    },
    /// A node's log output named a leader. This reveals leaders that were elected and replaced between two status polls.
    Leads {
        /// The node that logged the line.
        node: NodeId,
        /// The Raft term.
        term: u64,
        /// The leader of that term, if the node knows it.
        leader: Option<NodeId>,
    },
    /// A node responded to a status poll.
    NodeSaid(NodeSaid),
    /// An agent process started.
    AgentUp {
        /// The agent's host.
        host: u32,
    },
    /// An agent process exited. The host's containers keep running.
    AgentDown {
        /// The agent's host.
        host: u32,
    },
    /// All faults have been reverted, all members are running, and no further faults will be injected.
    Healed,
}

/// The phases of a real run, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// No fault has been injected yet, and the cluster should be healthy.
    Steady,
    /// Faults are being injected.
    Faults,
    /// All faults have been reverted, and the cluster should recover.
    Recovery,
    /// The cluster has converged, and its final state is read.
    AtRest,
}

/// A node's response to a status poll.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSaid {
    /// The node that responded.
    pub node: NodeId,
    /// When the poll was sent, in microseconds since the run began. A new leader must have every entry observed before this time.
    pub asked_us: u64,
    /// Identifies the node's process. The number increases with each restart.
    #[serde(rename = "life")]
    pub incarnation: u64,
    /// The node's current term.
    pub term: u64,
    /// Whether the node considers itself the leader.
    pub is_leader: bool,
    /// The index of the node's last log entry.
    pub last_index: u64,
    /// The index of the last entry that the node has applied.
    pub applied_index: u64,
    /// The digest of the state at `applied_index`, if the poll requested it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
}

/// The state that a container has just entered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ContainerNow {
    /// The container's process started.
    Started,
    /// The container's process exited.
    Ended {
        /// The exit code, if known.
        code: Option<i32>,
    },
    /// The container was removed from the host.
    Removed,
}
