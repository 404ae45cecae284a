//! Decides which nodes vote. Operators add and remove nodes (`command::NodeChange`); these functions derive Raft's membership from that, one step at
//! a time, so that a new leader finishes a change that is half done.
//!
//! The number of voters is kept odd: a fourth voter tolerates no additional failure, and is one more node that can fail. A new
//! node is therefore a learner until it has caught up. It becomes a voter if it replaces another node, makes the number odd, or
//! is promoted explicitly.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::ids::NodeId;
use crate::state::{NodeRecord, State};

/// The members as the leader sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The id of the Raft cluster.
    pub cluster_id: String,
    /// The leader.
    pub leader: NodeId,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// The learners.
    pub learners: BTreeSet<NodeId>,
    /// The voters and learners that respond, including the leader.
    pub reachable: BTreeSet<NodeId>,
    /// The voters and learners whose logs are nearly up to date.
    pub caught_up: BTreeSet<NodeId>,
}

/// The leader's next step towards the membership that the records describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// Transfer leadership to one of these voters first, because a leader does not remove itself.
    HandOver(BTreeSet<NodeId>),
    /// Make exactly these nodes the voters. Former voters leave the membership entirely.
    Vote(BTreeSet<NodeId>),
    /// Remove these learners.
    Drop(BTreeSet<NodeId>),
    /// Record that this node, which was replaced, is removed.
    Retire(NodeId),
    /// Add this newly joined node as a learner.
    Learn(NodeId),
}

/// The next step, or `None` if the membership already matches the records.
#[must_use]
pub fn next(state: &State, members: &Members) -> Option<MembershipStep> {
    if let Some(step) = step_towards(voters(state, members), members) {
        return Some(step);
    }
    let gone = members.learners.iter().copied();
    let gone: BTreeSet<NodeId> = gone.filter(|node| is_removed(state, *node)).collect();
    if !gone.is_empty() {
        return Some(MembershipStep::Drop(gone));
    }
    let is_left_over = |old: &NodeId| !members.voters.contains(old) && !is_removed(state, *old);
    let caught_up = members.caught_up.iter();
    let caught_up = caught_up.filter_map(|node| state.node(*node));
    let mut replaced = caught_up.filter_map(replaced_by);
    let is_new = |record: &&NodeRecord| {
        let is_member =
            members.voters.contains(&record.node) || members.learners.contains(&record.node);
        let invitation = record.invitation.as_ref();
        invitation.is_some_and(|invitation| invitation.cluster_id == members.cluster_id)
            && record.store.is_some()
            && record.removed_at.is_none()
            && !is_member
    };
    let retiring = replaced.find(is_left_over).map(MembershipStep::Retire);
    retiring.or_else(|| {
        state
            .nodes()
            .find(is_new)
            .map(|new| MembershipStep::Learn(new.node))
    })
}

/// The next step towards the `wanted` voters. A leader that must leave waits until one of them has caught up.
fn step_towards(mut wanted: BTreeSet<NodeId>, members: &Members) -> Option<MembershipStep> {
    if wanted == members.voters {
        return None;
    }
    if wanted.contains(&members.leader) {
        return Some(MembershipStep::Vote(wanted));
    }
    let successors = &wanted & &members.caught_up;
    let voting = &successors & &members.voters;
    if !voting.is_empty() {
        return Some(MembershipStep::HandOver(voting));
    }
    if successors.is_empty() {
        return None;
    }
    // Only a voter can lead, so the successors vote beside the leader first.
    wanted.insert(members.leader);
    Some(MembershipStep::Vote(wanted))
}

/// Whether `node` still votes, although it is being removed or replaced.
#[must_use]
pub fn is_leaving(state: &State, members: &Members, node: NodeId) -> bool {
    members.voters.contains(&node) && !voters(state, members).contains(&node)
}

/// The intended voters. Never empty.
fn voters(state: &State, members: &Members) -> BTreeSet<NodeId> {
    let there = |nodes: &BTreeSet<NodeId>| {
        let records = nodes.iter().filter_map(|node| state.node(*node));
        let there = records.filter(|record| record.removed_at.is_none());
        there.collect::<Vec<&NodeRecord>>()
    };
    let voting = members.voters.iter().copied();
    let mut wanted: BTreeSet<NodeId> = voting.filter(|node| !is_removed(state, *node)).collect();
    // Once a replacement is a voter, the node that it replaces must leave.
    for old in there(&members.voters).into_iter().filter_map(replaced_by) {
        wanted.remove(&old);
    }
    let ready = there(&(&members.learners & &members.caught_up));
    let leaving: BTreeSet<NodeId> = ready.iter().copied().filter_map(replaced_by).collect();
    let mut others = Vec::new();
    for record in ready {
        let takes_over = replaced_by(record).is_some_and(|old| wanted.remove(&old));
        if takes_over || record.votes_anyway {
            wanted.insert(record.node);
        } else if !leaving.contains(&record.node) {
            others.push(record.node);
        }
    }
    let mut others = others.into_iter();
    // Add one learner to make an even count odd. After that, add learners in pairs.
    if wanted.len().is_multiple_of(2) {
        wanted.extend(others.next());
    }
    while let (Some(one), Some(other)) = (others.next(), others.next()) {
        wanted.extend([one, other]);
    }
    if wanted.is_empty() {
        return members.voters.clone();
    }
    wanted
}

fn is_removed(state: &State, node: NodeId) -> bool {
    state
        .node(node)
        .is_some_and(|record| record.removed_at.is_some())
}

fn replaced_by(record: &NodeRecord) -> Option<NodeId> {
    record.invitation.as_ref()?.replaces
}

/// A requested change of membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipRequest {
    /// Make a learner a voter.
    Promote(NodeId),
    /// Remove a member.
    Remove(NodeId),
    /// Transfer leadership to a voter.
    Lead(NodeId),
}

/// Why a change is not made, and what to do instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    /// There is no such member.
    #[error("node {0} is not a member of the control plane; `quorate node ls` lists the members")]
    NoMember(NodeId),
    /// Only voters lead.
    #[error("node {0} does not vote yet, so it cannot lead; `quorate node ls` lists the voters")]
    NoVoter(NodeId),
    /// At least one node must remain.
    #[error("node {0} is the only voter; add another node first with `quorate node join`")]
    Last(NodeId),
    /// The node's log is far behind, or the node does not respond.
    #[error("node {0} has not caught up yet; quorate node ls shows how far behind it is")]
    Behind(NodeId),
    /// The change would leave no reachable quorum.
    #[error(
        "after this change {} would vote, and only {} of them answer, so the cluster would lose quorum. Bring the unreachable \
        nodes back, or remove them first",
        listed(.voters), .answering
    )]
    QuorumLost {
        /// The voters after the change.
        voters: BTreeSet<NodeId>,
        /// How many of them answer.
        answering: usize,
    },
    /// An even number of voters.
    #[error(
        "after this change {voters} nodes would vote, and they tolerate no more failures than {} would. Add a node first (quorate node join), replace a node (quorate node replace), or pass --force",
        .voters - 1
    )]
    Even {
        /// How many would vote.
        voters: usize,
    },
}

fn listed(nodes: &BTreeSet<NodeId>) -> String {
    let mut text = String::new();
    for (place, node) in nodes.iter().enumerate() {
        let comma = if place == 0 { "node " } else { ", " };
        write!(text, "{comma}{node}").expect("writing to a String cannot fail");
    }
    text
}

/// Validates a membership change. `is_forced` allows it to leave an even number of voters, or no reachable quorum.
///
/// # Errors
/// [`Objection`] says why not, and what to do.
pub fn check(
    state: &State,
    members: &Members,
    request: MembershipRequest,
    is_forced: bool,
) -> Result<(), Objection> {
    let mut after = members.clone();
    match request {
        MembershipRequest::Promote(node)
        | MembershipRequest::Remove(node)
        | MembershipRequest::Lead(node)
            if !members.voters.contains(&node) && !members.learners.contains(&node) =>
        {
            return Err(Objection::NoMember(node));
        }
        MembershipRequest::Lead(node) => {
            let is_voter = members.voters.contains(&node);
            let objection = match members.caught_up.contains(&node) {
                _ if !is_voter => Objection::NoVoter(node),
                false => Objection::Behind(node),
                true => return Ok(()),
            };
            return Err(objection);
        }
        MembershipRequest::Promote(node) => {
            if !members.voters.contains(&node) && !members.caught_up.contains(&node) {
                return Err(Objection::Behind(node));
            }
            after.learners.remove(&node);
            after.voters.insert(node);
        }
        MembershipRequest::Remove(node) => {
            after.learners.remove(&node);
            after.voters.remove(&node);
            if after.voters.is_empty() {
                return Err(Objection::Last(node));
            }
        }
    }
    if is_forced || after.voters == members.voters {
        return Ok(());
    }
    // A learner that waits to vote may fill the gap at once.
    let voters = voters(state, &after);
    let answering = voters.intersection(&members.reachable).count();
    if answering <= voters.len() / 2 {
        return Err(Objection::QuorumLost { voters, answering });
    }
    if voters.len().is_multiple_of(2) {
        return Err(Objection::Even {
            voters: voters.len(),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::StoreId;
    use crate::state::Invitation;
    use crate::time::Millis;

    fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    /// Builds a membership in which all nodes are reachable and caught up.
    fn members(voters: &[u64], learners: &[u64]) -> Members {
        let all = set(&[voters, learners].concat());
        Members {
            cluster_id: "here".to_owned(),
            leader: NodeId(voters[0]),
            voters: set(voters),
            learners: set(learners),
            reachable: all.clone(),
            caught_up: all,
        }
    }

    fn record(node: u64) -> NodeRecord {
        NodeRecord {
            store: Some(StoreId::from_u128(node.into())),
            ..NodeRecord::new(NodeId(node), Millis(0))
        }
    }

    fn replacing(node: u64, old: u64) -> NodeRecord {
        let invitation = Invitation {
            cluster_id: "here".to_owned(),
            token_hash: [0; 32],
            expires_at: Millis(0),
            replaces: Some(NodeId(old)),
            by: String::new(),
        };
        NodeRecord {
            invitation: Some(invitation),
            ..record(node)
        }
    }

    fn removed(node: u64) -> NodeRecord {
        NodeRecord {
            removed_at: Some(Millis(1)),
            ..record(node)
        }
    }

    fn state(records: impl IntoIterator<Item = NodeRecord>) -> State {
        let mut state = State::default();
        for node in 1..=6 {
            state.put_node(record(node));
        }
        for record in records {
            state.put_node(record);
        }
        state
    }

    #[test]
    fn voters_grow_by_odd_numbers() {
        let state = state([]);
        let step = |voters: &[u64], learners: &[u64]| next(&state, &members(voters, learners));
        assert_eq!(step(&[1, 2, 3], &[]), None);
        assert_eq!(step(&[1], &[2]), None, "a second one adds nothing");
        assert_eq!(
            step(&[1], &[2, 3]),
            Some(MembershipStep::Vote(set(&[1, 2, 3])))
        );
        assert_eq!(
            step(&[1, 2], &[3]),
            Some(MembershipStep::Vote(set(&[1, 2, 3])))
        );
        assert_eq!(
            step(&[1, 2], &[3, 4]),
            Some(MembershipStep::Vote(set(&[1, 2, 3])))
        );
        assert_eq!(step(&[1, 2, 3], &[4]), None);
        let mut behind = members(&[1], &[2, 3]);
        behind.caught_up.remove(&NodeId(3));
        assert_eq!(next(&state, &behind), None);
    }

    #[test]
    fn an_invited_node_becomes_a_learner_on_arrival() {
        let invited = NodeRecord {
            store: None,
            ..replacing(4, 2)
        };
        let three = members(&[1, 2, 3], &[]);
        assert_eq!(next(&state([invited]), &three), None);
        let come = state([replacing(4, 2)]);
        assert_eq!(next(&come, &three), Some(MembershipStep::Learn(NodeId(4))));
        assert_eq!(next(&state([]), &three), None, "others were members before");
        let restored = Members {
            cluster_id: "anew".to_owned(),
            ..three
        };
        assert_eq!(next(&come, &restored), None, "it is of another cluster");
    }

    #[test]
    fn a_node_is_replaced_in_one_step_and_retired_afterwards() {
        let state = state([replacing(4, 2)]);
        let mut now = members(&[1, 2, 3], &[4]);
        assert_eq!(
            next(&state, &now),
            Some(MembershipStep::Vote(set(&[1, 3, 4])))
        );
        now.leader = NodeId(2);
        assert_eq!(
            next(&state, &now),
            Some(MembershipStep::HandOver(set(&[1, 3])))
        );
        now.caught_up.remove(&NodeId(4));
        assert_eq!(next(&state, &now), None, "the old one votes until then");
        let done = members(&[1, 3, 4], &[]);
        assert_eq!(next(&state, &done), Some(MembershipStep::Retire(NodeId(2))));
        let mut retired = state;
        retired.put_node(removed(2));
        assert_eq!(next(&retired, &done), None);
    }

    #[test]
    fn a_replacement_takes_over_the_vote() {
        let state = state([
            replacing(4, 1),
            replacing(5, 1),
            replacing(6, 3),
            removed(1),
        ]);
        let now = members(&[2, 3, 4], &[5, 6]);
        assert_eq!(
            next(&state, &now),
            Some(MembershipStep::Vote(set(&[2, 4, 6])))
        );
        let done = members(&[2, 4, 6], &[5]);
        assert_eq!(next(&state, &done), Some(MembershipStep::Retire(NodeId(3))));
    }

    #[test]
    fn leadership_goes_only_to_a_node_that_stays() {
        let state = state([replacing(4, 1), replacing(5, 2)]);
        let mut now = members(&[1, 2, 3], &[4, 5]);
        assert_eq!(
            next(&state, &now),
            Some(MembershipStep::HandOver(set(&[3])))
        );
        now.caught_up.remove(&NodeId(3));
        assert_eq!(
            next(&state, &now),
            Some(MembershipStep::Vote(set(&[1, 3, 4, 5])))
        );
        (now.voters, now.learners) = (set(&[1, 3, 4, 5]), set(&[]));
        assert_eq!(
            next(&state, &now),
            Some(MembershipStep::HandOver(set(&[4, 5])))
        );
        now.caught_up = set(&[1]);
        assert_eq!(next(&state, &now), None);
    }

    #[test]
    fn a_learner_is_replaced_too() {
        let state = state([record(4), replacing(5, 4)]);
        let now = members(&[1, 2, 3], &[4, 5]);
        assert_eq!(next(&state, &now), Some(MembershipStep::Retire(NodeId(4))));
    }

    #[test]
    fn the_only_node_is_replaced_by_way_of_two() {
        let state = state([replacing(2, 1)]);
        let both = MembershipStep::Vote(set(&[1, 2]));
        assert_eq!(next(&state, &members(&[1], &[2])), Some(both));
        let mut now = members(&[1, 2], &[]);
        assert_eq!(
            next(&state, &now),
            Some(MembershipStep::HandOver(set(&[2])))
        );
        now.leader = NodeId(2);
        assert_eq!(next(&state, &now), Some(MembershipStep::Vote(set(&[2]))));
        now.voters = set(&[2]);
        assert_eq!(next(&state, &now), Some(MembershipStep::Retire(NodeId(1))));
    }

    #[test]
    fn a_removed_node_leaves_and_the_last_voter_stays() {
        let gone = state([removed(3), removed(5)]);
        let now = members(&[1, 2, 3], &[5]);
        assert_eq!(next(&gone, &now), Some(MembershipStep::Vote(set(&[1, 2]))));
        let learner = members(&[1, 2], &[5]);
        assert_eq!(next(&gone, &learner), Some(MembershipStep::Drop(set(&[5]))));
        assert_eq!(next(&gone, &members(&[3], &[])), None);
        let filled = members(&[1, 2, 3], &[4]);
        assert_eq!(
            next(&gone, &filled),
            Some(MembershipStep::Vote(set(&[1, 2, 4])))
        );
        let anyway = state([NodeRecord {
            votes_anyway: true,
            ..record(4)
        }]);
        let four = members(&[1, 2, 3], &[4]);
        assert_eq!(
            next(&anyway, &four),
            Some(MembershipStep::Vote(set(&[1, 2, 3, 4])))
        );
    }

    #[test]
    fn a_change_that_would_harm_is_refused_with_a_way_on() {
        let state = state([]);
        let ask =
            |members: &Members, request, is_forced| check(&state, members, request, is_forced);
        let three = members(&[1, 2, 3], &[]);
        let (remove, promote) = (
            |node| MembershipRequest::Remove(NodeId(node)),
            |node| MembershipRequest::Promote(NodeId(node)),
        );
        assert_eq!(
            ask(&three, remove(7), true),
            Err(Objection::NoMember(NodeId(7)))
        );
        assert_eq!(
            ask(&three, remove(3), false),
            Err(Objection::Even { voters: 2 })
        );
        assert_eq!(ask(&three, remove(3), true), Ok(()));
        assert_eq!(
            ask(&members(&[1], &[2]), remove(1), true),
            Err(Objection::Last(NodeId(1)))
        );
        // A learner waits to fill the gap.
        let four = members(&[1, 2, 3], &[4]);
        assert_eq!(ask(&four, remove(3), false), Ok(()));
        assert_eq!(ask(&four, remove(4), false), Ok(()));
        assert_eq!(
            ask(&four, promote(4), false),
            Err(Objection::Even { voters: 4 })
        );
        let lead = |node| ask(&four, MembershipRequest::Lead(NodeId(node)), false);
        assert_eq!(
            (lead(2), lead(4)),
            (Ok(()), Err(Objection::NoVoter(NodeId(4))))
        );
        let mut behind = four.clone();
        behind.caught_up.remove(&NodeId(4));
        assert_eq!(
            ask(&behind, promote(4), true),
            Err(Objection::Behind(NodeId(4)))
        );
    }

    #[test]
    fn those_that_answer_stay_the_majority() {
        let mut now = members(&[1, 2, 3, 4, 5], &[]);
        now.reachable = set(&[1, 2, 3]);
        let ask = |node| {
            check(
                &state([]),
                &now,
                MembershipRequest::Remove(NodeId(node)),
                false,
            )
        };
        let lost = Objection::QuorumLost {
            voters: set(&[1, 2, 4, 5]),
            answering: 2,
        };
        let text = lost.to_string();
        assert!(
            text.contains("node 1, 2, 4, 5 would vote, and only 2"),
            "{text}"
        );
        assert_eq!(ask(3), Err(lost));
        assert_eq!(ask(5), Err(Objection::Even { voters: 4 }));
    }
}
