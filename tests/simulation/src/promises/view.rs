//! What a node says of itself, as promises look at it.

use quorate_judge::promises::NodeView;
use quorate_raft::Status;

/// The view that a status of the how manieth life of a node gives.
pub(super) fn view(life: u32, status: &Status) -> NodeView {
    let leader = status.leadership.leader.as_ref();
    NodeView {
        node: status.node,
        life: life.into(),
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
