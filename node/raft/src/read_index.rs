//! The read index (Raft thesis, section 6.4): the leader's commit index, once a majority has confirmed its leadership.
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

/// A node that requests the read index, with the vote that was on its disk after the read began.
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
/// If this node is not the leader, or no majority confirms its leadership.
pub(crate) async fn read_index(raft: &Raft, requester: Option<Requester>) -> Result<u64, Status> {
    if let Some(requester) = requester {
        let shown = raft.with_raft_state(move |state| confirmed_by(requester, state));
        if let Ok(Some(index)) = shown.await {
            return Ok(index);
        }
    }
    let linearizer = raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
    linearizer
        .map(|it| it.read_log_id().index())
        .map_err(|error| Status::unavailable(error.to_string()))
}

/// Returns the commit index if the requester follows this leader and the two nodes form a majority.
fn confirmed_by(requester: Requester, state: &RaftState<Types>) -> Option<u64> {
    let vote = *state.vote_ref();
    let leader = vote.leader_id.voted_for;
    // The vote is not enough: a deposed leader has the same vote as the new leader's other followers.
    let leads = state.server_state == ServerState::Leader;
    let is_followed = leads && vote.committed && vote == requester.vote && leader != requester.node;
    let voters = state.membership_state.effective().get_joint_config();
    let committed = from_log_id(*state.cluster_committed()?);
    // A leader knows the full commit index only after it has committed an entry of its own term.
    let knows = committed.term == vote.leader_id.term;
    (is_followed && knows && are_majority([leader, requester.node], voters))
        .then_some(committed.index)
}

/// Whether two nodes are a majority of every voter set. There are two sets during a membership change.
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
        assert!(!are_majority(&[&[1, 3, 4]]), "node 2 is a learner");
        assert!(are_majority(&[&[2]]), "the leader is leaving");
        assert!(!are_majority(&[&[1, 2, 3], &[1, 2, 3, 4, 5]]));
        assert!(!are_majority(&[&[1, 3, 4], &[1, 2, 3]]));
    }
}
