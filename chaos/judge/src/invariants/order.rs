//! Invariant I4: on every node, snapshot index <= applied index <= commit index <= last log index. A restarted node still has the
//! entries that it acknowledged.

use std::collections::BTreeMap;

use quorate_core::ids::NodeId;

use super::{Context, Invariant, NodeView, Seen};

/// Checks the order of each node's log indexes, and that acknowledged entries survive a restart.
#[derive(Default)]
pub struct Order {
    last: BTreeMap<NodeId, NodeView>,
    /// The last acknowledgement of each node, as the leader's term and the match index.
    acked: BTreeMap<NodeId, (u64, u64)>,
    term: u64,
}

impl Invariant for Order {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Seen::Status(view) = seen else {
            return;
        };
        // A node that has just started reports term 0 until it has loaded its state from disk.
        if view.term == 0 {
            return;
        }
        context.count_check();
        self.term = self.term.max(view.term);
        match self.last.get(&view.node) {
            Some(last) if last.incarnation == view.incarnation => check_order(last, view, context),
            Some(_) => self.check_after_restart(view, context),
            None => {}
        }
        if view.is_leader {
            for (node, index) in &view.matched {
                self.acked.insert(*node, (view.term, *index));
            }
        }
        self.last.insert(view.node, (*view).clone());
    }
}

/// Checks the order of a node's indexes.
///
/// A status is not read atomically, and the applied index advances first. The previous status is therefore compared with the
/// current one. While Raft waits for the disk, its log indexes can lag for several statuses, so the applied index may be ahead
/// until they change.
fn check_order(last: &NodeView, view: &NodeView, context: &mut Context<'_>) {
    let log = |view: &NodeView| (view.snapshot_index, view.committed_index, view.last_index);
    let log_changed = log(last) != log(view);
    let order = [
        (
            "snapshot",
            last.snapshot_index,
            "applied",
            view.applied_index,
        ),
        (
            "applied",
            if log_changed { last.applied_index } else { 0 },
            "committed",
            view.committed_index,
        ),
        (
            "committed",
            view.committed_index,
            "the log",
            view.last_index,
        ),
    ];
    for (low, low_index, high, high_index) in order {
        if low_index > high_index {
            context.broken(
                view.node,
                format!("{low} at {low_index} is ahead of {high} at {high_index}"),
            );
        }
    }
}

impl Order {
    /// Checks that a restarted node has the entries that it acknowledged. This applies only within the same term, because a later
    /// leader may have truncated uncommitted entries.
    fn check_after_restart(&self, view: &NodeView, context: &mut Context<'_>) {
        let acked = self
            .acked
            .get(&view.node)
            .filter(|(term, _)| *term == self.term);
        if let Some((term, index)) = acked.filter(|(_, index)| view.last_index < *index) {
            let text = format!(
                "restarted with a log up to {}, though it acknowledged {index} in term {term}",
                view.last_index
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
    fn a_node_that_moves_on_and_comes_back_whole_passes() {
        let mut harness = Harness::new(Order::default());
        harness.status(view(1, 5));
        harness.status(view(2, 4));
        harness.status(NodeView {
            applied_index: 4,
            last_index: 7,
            ..view(2, 5)
        });
        harness.status(NodeView {
            incarnation: 2,
            applied_index: 0,
            committed_index: 0,
            ..view(2, 5)
        });
        harness.assert_kept();
    }

    #[test]
    fn a_state_ahead_of_what_is_committed_is_found() {
        let mut harness = Harness::new(Order::default());
        harness.status(NodeView {
            applied_index: 9,
            ..view(2, 5)
        });
        harness.status(NodeView {
            applied_index: 9,
            ..view(2, 6)
        });
        harness.assert_broken("applied at 9 is ahead of committed at 6");
    }

    #[test]
    fn the_applied_index_may_lead_while_log_indexes_lag() {
        let mut harness = Harness::new(Order::default());
        let ahead = NodeView {
            applied_index: 6,
            ..view(2, 5)
        };
        harness.status(ahead.clone());
        harness.status(NodeView {
            term: ahead.term + 1,
            ..ahead
        });
        harness.status(view(2, 6));
        harness.assert_kept();
    }

    #[test]
    fn a_disk_that_lost_what_was_acknowledged_is_found() {
        let mut harness = Harness::new(Order::default());
        harness.status(view(2, 4));
        harness.status(view(1, 5));
        harness.status(NodeView {
            incarnation: 2,
            ..view(2, 4)
        });
        harness.assert_broken("restarted with a log up to 4, though it acknowledged 5");
    }
}
