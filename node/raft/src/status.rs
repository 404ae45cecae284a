//! This node's Raft status, as used by `/readyz`, `quorate node ls` and the metrics.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{LogIdOptionExt, RaftMetrics, ServerState};
use quorate_core::ids::NodeId;

use crate::leadership::{Leadership, StopReason};
use crate::membership::Member;
use crate::types::{Membership, Types};

/// This node's Raft status at one moment.
#[derive(Clone, Debug)]
pub struct RaftStatus {
    /// This node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster_id: String,
    /// The current leader.
    pub leadership: Leadership,
    /// leader, follower, candidate, learner or stopping.
    pub role: &'static str,
    /// The members.
    pub members: Vec<Member>,
    /// The voting members.
    pub voters: Vec<NodeId>,
    /// The voter sets. A quorum needs a majority of each. There are two sets during a membership change, and otherwise one.
    pub quorums: Vec<BTreeSet<NodeId>>,
    /// Index of the last entry in this node's log.
    pub last_index: u64,
    /// Index up to which this node knows entries to be committed.
    pub committed_index: u64,
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Index of the last entry in the newest snapshot on disk.
    pub snapshot_index: u64,
    /// On the leader: up to where each node's log is known to match.
    pub matched: BTreeMap<NodeId, u64>,
    /// The number of proposals that await their result.
    pub proposals_pending: usize,
    /// Why consensus has stopped, if it has.
    pub stopped: Option<StopReason>,
}

impl RaftStatus {
    /// Whether this node can serve: there is a leader, and nothing has failed here.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.stopped.is_none() && self.leadership.leader.is_some()
    }

    /// The highest committed index that `node` has acknowledged. Only the leader knows it.
    pub(crate) fn followed(&self, node: NodeId) -> Option<u64> {
        let matched = self.matched.get(&node)?;
        let followed = self.committed_index.min(*matched);
        (followed > 0).then_some(followed)
    }

    /// On the leader: how many entries each node lacks.
    pub(crate) fn lags(&self) -> BTreeMap<NodeId, f64> {
        let matched = self.matched.iter();
        let lag = |index: &u64| self.last_index.saturating_sub(*index) as f64;
        matched.map(|(node, index)| (*node, lag(index))).collect()
    }
}

/// Whether `there` is true for a majority of every voter set.
pub fn is_quorum(quorums: &[BTreeSet<NodeId>], there: impl Fn(&NodeId) -> bool) -> bool {
    let has_majority =
        |set: &BTreeSet<NodeId>| 2 * set.iter().filter(|node| there(node)).count() > set.len();
    quorums.iter().all(has_majority)
}

/// The sets of voters of a membership.
pub(crate) fn quorums(membership: &Membership) -> Vec<BTreeSet<NodeId>> {
    let sets = membership.get_joint_config().iter();
    sets.map(|set| set.iter().copied().map(NodeId).collect())
        .collect()
}

/// The part of the status that comes from openraft's metrics.
pub(crate) struct EngineStatus {
    pub(crate) role: &'static str,
    pub(crate) members: Vec<Member>,
    pub(crate) voters: Vec<NodeId>,
    pub(crate) quorums: Vec<BTreeSet<NodeId>>,
    pub(crate) last_index: u64,
    pub(crate) committed_index: u64,
    pub(crate) snapshot_index: u64,
    pub(crate) matched: BTreeMap<NodeId, u64>,
}

impl EngineStatus {
    pub(crate) fn of(metrics: &RaftMetrics<Types>) -> Self {
        let membership = metrics.membership_config.membership();
        let matched = metrics.replication.iter().flatten();
        Self {
            role: role(metrics.state),
            members: membership
                .nodes()
                .map(|(node, member)| Member::of(*node, member))
                .collect(),
            voters: membership.voter_ids().map(NodeId).collect(),
            quorums: quorums(membership),
            last_index: metrics.last_log_index.unwrap_or_default(),
            committed_index: metrics.local_committed.index().unwrap_or_default(),
            snapshot_index: metrics.snapshot.index().unwrap_or_default(),
            matched: matched
                .map(|(node, id)| (NodeId(*node), id.index().unwrap_or_default()))
                .collect(),
        }
    }
}

/// The value of [`RaftStatus::role`] on a leader.
pub(crate) const LEADER: &str = "leader";
/// The value of [`RaftStatus::role`] on a candidate.
pub(crate) const CANDIDATE: &str = "candidate";

fn role(state: ServerState) -> &'static str {
    match state {
        ServerState::Learner => "learner",
        ServerState::Follower => "follower",
        ServerState::Candidate => CANDIDATE,
        ServerState::Leader => LEADER,
        ServerState::Shutdown => "stopping",
    }
}

/// Exports the status as metrics. The committed and applied counters are log indexes, so they count entries.
pub(crate) fn measure(status: &RaftStatus) {
    metrics::gauge!("quorate_has_leader")
        .set(f64::from(u8::from(status.leadership.leader.is_some())));
    metrics::gauge!("quorate_is_leader").set(f64::from(u8::from(status.leadership.is_me)));
    metrics::gauge!("quorate_raft_term").set(status.leadership.term as f64);
    metrics::counter!("quorate_proposals_committed_total").absolute(status.committed_index);
    metrics::counter!("quorate_proposals_applied_total").absolute(status.applied_index);
    metrics::gauge!("quorate_proposals_pending").set(status.proposals_pending as f64);
    metrics::gauge!("quorate_raft_last_index").set(status.last_index as f64);
    metrics::gauge!("quorate_snapshot_index").set(status.snapshot_index as f64);
}
