//! Converts a node's Raft status into the form that the invariants use.

use quorate_judge::invariants::NodeView;
use quorate_raft::RaftStatus;

/// Builds the view of the given incarnation of a node from its status.
pub(super) fn view(incarnation: u32, status: &RaftStatus) -> NodeView {
    let leader = status.leadership.leader.as_ref();
    NodeView {
        node: status.node,
        incarnation: incarnation.into(),
        term: status.leadership.term,
        leader: leader.map(|member| member.node),
        is_leader: status.leadership.is_me,
        voters: (status.quorums.len() == 1).then_some(status.voters.len()),
        last_index: status.last_index,
        committed_index: status.committed_index,
        applied_index: status.applied_index,
        snapshot_index: status.snapshot_index,
        matched: status.matched.clone(),
    }
}
