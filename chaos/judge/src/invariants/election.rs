//! Invariant I3: Raft's election and commit rules hold.
//!
//! Each term has at most one leader. A node's term never decreases, and its commit index does not decrease while it runs. A new
//! leader has every committed entry, and commits only entries that a majority has.

use std::collections::BTreeMap;

use quorate_core::ids::NodeId;

use super::{Context, Invariant, NodeView, Seen};
use crate::history::What;

/// Checks node statuses and logged leader changes against Raft's election and commit rules.
#[derive(Default)]
pub struct Election {
    leaders: BTreeMap<u64, NodeId>,
    /// The latest status of each node, kept across restarts.
    last: BTreeMap<NodeId, NodeView>,
    /// The terms in which a node reported itself as the leader.
    leader_terms: BTreeMap<u64, LeaderTerm>,
}

/// A leader's commit index when it was first observed in its term (`began`), and its latest commit index (`now`).
struct LeaderTerm {
    began: u64,
    now: u64,
}

impl Invariant for Election {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        if let Seen::Event(event) = seen
            && let What::Leads {
                node,
                term,
                leader: Some(leader),
            } = &event.what
        {
            context.count_check();
            self.take_leader(*node, *term, *leader, context);
        }
        let Seen::Status(view) = seen else {
            return;
        };
        // A node that has just started reports term 0 until it has loaded its state from disk.
        if view.term == 0 {
            return;
        }
        context.count_check();
        self.check_leader(view, context);
        self.check_monotonic(view, context);
        if view.is_leader {
            self.check_leader_commits(view, context);
        }
        self.last.insert(view.node, (*view).clone());
    }
}

impl Election {
    fn check_leader(&mut self, view: &NodeView, context: &mut Context<'_>) {
        let named = view.leader.or_else(|| view.is_leader.then_some(view.node));
        if let Some(leader) = named {
            self.take_leader(view.node, view.term, leader, context);
        }
        if view.is_leader && view.leader.is_some_and(|leader| leader != view.node) {
            context.broken(
                view.node,
                format!(
                    "leads term {} and names n{:?} as its leader",
                    view.term, view.leader
                ),
            );
        }
    }

    fn take_leader(&mut self, says: NodeId, term: u64, leader: NodeId, context: &mut Context<'_>) {
        let known = *self.leaders.entry(term).or_insert(leader);
        if known != leader {
            let text = format!("term {term} has two leaders: n{known} and n{leader}");
            context.broken(says, text);
        }
    }

    fn check_monotonic(&self, view: &NodeView, context: &mut Context<'_>) {
        let Some(last) = self.last.get(&view.node) else {
            return;
        };
        if view.term < last.term {
            context.broken(
                view.node,
                format!("goes back from term {} to {}", last.term, view.term),
            );
        }
        if view.incarnation == last.incarnation {
            if view.committed_index < last.committed_index {
                let text = format!(
                    "commit goes back from {} to {}",
                    last.committed_index, view.committed_index
                );
                context.broken(view.node, text);
            }
            if view.applied_index < last.applied_index {
                let text = format!(
                    "applied goes back from {} to {}",
                    last.applied_index, view.applied_index
                );
                context.broken(view.node, text);
            }
        }
    }

    fn check_leader_commits(&mut self, view: &NodeView, context: &mut Context<'_>) {
        let is_newest = self
            .leaders
            .last_key_value()
            .is_some_and(|(term, _)| *term == view.term);
        let is_new = !self.leader_terms.contains_key(&view.term);
        if is_new && is_newest && view.last_index < context.reached {
            let (has, reached) = (view.last_index, context.reached);
            let text = format!(
                "is elected in term {} with a log up to {has}, though {reached} was committed",
                view.term
            );
            context.broken(view.node, text);
        }
        let leader_term = self.leader_terms.entry(view.term).or_insert(LeaderTerm {
            began: view.committed_index,
            now: 0,
        });
        leader_term.now = view.committed_index;
        // A deposed leader may still pass its commit index to its successor, so earlier leaders' commits need no new majority.
        let began = leader_term.began;
        let earlier = self
            .leader_terms
            .range(..view.term)
            .map(|(_, leader_term)| leader_term.now);
        let known = earlier.fold(began, u64::max);
        let own = usize::from(view.last_index >= view.committed_index);
        let others = view
            .matched
            .iter()
            .filter(|(node, index)| **node != view.node && **index >= view.committed_index);
        let have = own + others.count();
        let few = view.voters.filter(|voters| have <= voters / 2);
        if let Some(voters) = few.filter(|_| view.committed_index > known) {
            let text = format!(
                "says that {} is committed in term {}, and {have} of {voters} voters have it: {:?}",
                view.committed_index, view.term, view.matched
            );
            context.broken(view.node, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::harness::{Harness, view};
    use super::*;

    #[test]
    fn an_election_in_order_passes() {
        let mut harness = Harness::new(Election::default());
        let index = 4;
        harness.status(view(1, index));
        harness.status(view(2, index));
        let second = NodeView {
            term: 2,
            leader: Some(NodeId(2)),
            is_leader: true,
            last_index: index + 1,
            matched: BTreeMap::from([(NodeId(1), index), (NodeId(3), index)]),
            ..view(2, index)
        };
        harness.status(second.clone());
        let matched = BTreeMap::from([(NodeId(1), index), (NodeId(3), index + 1)]);
        harness.status(NodeView {
            committed_index: index + 1,
            matched,
            ..second
        });
        harness.assert_kept();
    }

    #[test]
    fn two_leaders_of_one_term_are_found() {
        let mut harness = Harness::new(Election::default());
        harness.status(view(1, 1));
        harness.status(NodeView {
            leader: Some(NodeId(2)),
            is_leader: true,
            ..view(2, 1)
        });
        harness.assert_broken("two leaders");
    }

    #[test]
    fn two_leaders_of_one_term_are_found_in_the_logs_of_nodes() {
        let mut harness = Harness::new(Election::default());
        for node in [1, 2].map(NodeId) {
            harness.event(What::Leads {
                node,
                term: 3,
                leader: Some(node),
            });
        }
        harness.assert_broken("term 3 has two leaders: n1 and n2");
    }

    #[test]
    fn a_term_that_goes_back_over_a_restart_is_found() {
        let mut harness = Harness::new(Election::default());
        harness.status(NodeView {
            term: 5,
            leader: None,
            ..view(3, 1)
        });
        harness.status(NodeView {
            term: 4,
            leader: None,
            incarnation: 2,
            ..view(3, 1)
        });
        harness.assert_broken("goes back from term 5 to 4");
    }

    #[test]
    fn a_commit_that_goes_back_is_found() {
        let mut harness = Harness::new(Election::default());
        harness.status(view(3, 9));
        harness.status(view(3, 8));
        harness.assert_broken("commit goes back");
    }

    #[test]
    fn a_leader_without_what_was_committed_is_found() {
        let mut harness = Harness::new(Election::default());
        harness.reach(5);
        let behind = view(2, 4);
        harness.status(NodeView {
            term: 2,
            leader: Some(NodeId(2)),
            is_leader: true,
            ..behind
        });
        harness.assert_broken("is elected in term 2");
    }

    #[test]
    fn a_leader_may_inherit_the_previous_commit_index() {
        let mut harness = Harness::new(Election::default());
        let index = 4;
        harness.status(view(1, index + 1));
        let second = |committed_index| NodeView {
            term: 2,
            leader: Some(NodeId(2)),
            is_leader: true,
            last_index: index + 2,
            committed_index,
            ..view(2, index)
        };
        harness.status(second(index));
        harness.status(second(index + 1));
        harness.assert_kept();
        harness.status(second(index + 2));
        harness.assert_broken("1 of 3 voters");
    }

    #[test]
    fn a_commit_without_a_majority_is_found() {
        let mut harness = Harness::new(Election::default());
        let index = 4;
        harness.status(view(1, index));
        let matched = BTreeMap::from([(NodeId(2), index), (NodeId(3), index)]);
        harness.status(NodeView {
            matched,
            ..view(1, index + 1)
        });
        harness.assert_broken("1 of 3 voters");
    }
}
