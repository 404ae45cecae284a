//! A node's Raft status, in the form that invariants check.

use std::collections::BTreeMap;

use quorate_core::ids::NodeId;

/// The Raft status that a node reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// The reporting node.
    pub node: NodeId,
    /// Identifies the node's process. The number increases with each restart.
    pub incarnation: u64,
    /// The node's current term.
    pub term: u64,
    /// The leader of that term, if the node knows it.
    pub leader: Option<NodeId>,
    /// Whether the node considers itself the leader.
    pub is_leader: bool,
    /// The number of voters, if known. `None` during a membership change, because joint consensus needs two majorities.
    pub voters: Option<usize>,
    /// The index of the last log entry.
    pub last_index: u64,
    /// The highest index that the node knows to be committed.
    pub committed_index: u64,
    /// The index of the last entry applied to the state.
    pub applied_index: u64,
    /// The index of the last entry included in a snapshot.
    pub snapshot_index: u64,
    /// The match index of each node. Only the leader reports it.
    pub matched: BTreeMap<NodeId, u64>,
}
