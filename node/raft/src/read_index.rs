//! The read index (Raft's thesis, 6.4): what a leader has committed, once a majority has shown that it still leads.
//!
//! A node that requests it includes its vote. If it and the leader form a majority, as in a cluster of three, their two votes confirm the leadership
//! without another message: a later leader would need the vote of one of them, and neither had given it when the read began. In any other cluster,
//! and for its own reads, the leader confirms with a heartbeat.

use std::collections::BTreeSet;

use openraft::{RaftState, ReadPolicy, ServerState};
use quorate_bugs::{Bug, is_seeded};
use quorate_proto::peer;
use tonic::Status;

use crate::convert::{from_log_id, to_vote};
use crate::state_machine::Raft;
use crate::types::{NodeId, Types, Vote};

/// A node that asks, and the vote that was on its disk after the read began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    node: NodeId,
    vote: Vote,
}

impl Requester {
    /// The sender of `request`, with its vote. Older programs send none.
    pub(crate) fn of(request: &peer::ReadBarrierRequest) -> Option<Self> {
        Some(Self {
            node: request.node,
            vote: to_vote(request.vote?),
        })
    }
}

/// The read index of this leader, for another node or for itself.
///
/// # Errors
/// If it does not lead, or no majority says so.
pub(crate) async fn read_index(raft: &Raft, asking: Option<Requester>) -> Result<u64, Status> {
    if let Some(asking) = asking {
        let shown = raft.with_raft_state(move |state| shown_by(asking, state));
        if let Ok(Some(index)) = shown.await {
            return Ok(index);
        }
    }
    let linearizer = raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
    linearizer
        .map(|it| it.read_log_id().index())
        .map_err(|error| Status::unavailable(error.to_string()))
}

/// What this leader has committed, if who asks follows it, and no others are needed for a majority.
fn shown_by(asking: Requester, state: &RaftState<Types>) -> Option<u64> {
    let vote = *state.vote_ref();
    let leader = vote.leader_id.voted_for;
    // A deposed leader has the same vote as the other followers of the new one.
    let leads = state.server_state == ServerState::Leader;
    let is_followed = leads && vote.committed && vote == asking.vote && leader != asking.node;
    let voters = state.membership_state.effective().get_joint_config();
    let committed = from_log_id(*state.cluster_committed()?);
    // Before something of its own term is committed, a leader does not know all that is.
    let knows = committed.term == vote.leader_id.term;
    (is_followed && knows && are_majority([leader, asking.node], voters)).then_some(committed.index)
}

/// Whether two nodes are a majority of the voters; in the middle of a change, of those before and of those after it.
fn are_majority(two: [NodeId; 2], voters: &[BTreeSet<NodeId>]) -> bool {
    let of = |voters: &BTreeSet<NodeId>| two.iter().filter(|node| voters.contains(node)).count();
    voters
        .iter()
        .all(|voters| 2 * of(voters) > voters.len() || is_seeded(Bug::TwoAreEnough))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_are_a_majority_of_three_before_and_after_a_change() {
        let are_majority = |voters: &[&[NodeId]]| {
            let voters: Vec<_> = voters
                .iter()
                .map(|set| set.iter().copied().collect())
                .collect();
            are_majority([1, 2], &voters)
        };
        assert!(are_majority(&[&[1, 2]]));
        assert!(are_majority(&[&[1, 2, 3]]));
        assert!(!are_majority(&[&[1, 2, 3, 4]]));
        assert!(!are_majority(&[&[1, 3, 4]]), "one of them learns");
        assert!(are_majority(&[&[2]]), "the leader is leaving");
        assert!(!are_majority(&[&[1, 2, 3], &[1, 2, 3, 4, 5]]));
        assert!(!are_majority(&[&[1, 3, 4], &[1, 2, 3]]));
    }
}
