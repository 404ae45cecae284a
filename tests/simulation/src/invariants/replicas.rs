//! I12: nodes that applied the same entries have the same state, and the state at an index never changes.

use std::collections::BTreeMap;

use quorate_core::ids::NodeId;

use super::{Context, Invariant, Published, Seen, Touched};

/// One in this many of a node's states is compared in full. For the other states, only the changed objects are compared.
const FULL_COMPARISON_EVERY: u32 = 64;
/// A node that advances by more entries than this may have installed a snapshot, so its state is compared in full.
const JUMP: u64 = 16;

/// Compares each published state with the first state that was published at the same index.
#[derive(Default)]
pub(super) struct Replicas {
    counts: BTreeMap<NodeId, u32>,
}

impl Invariant for Replicas {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Published(published) => self.compare(published, context),
            Seen::Ended => compare_digests(context),
            Seen::Event(_) | Seen::Answer(_) | Seen::Step(_) | Seen::Status(_) => {}
        }
    }
}

impl Replicas {
    fn compare(&mut self, published: &Published, context: &mut Context<'_>) {
        let (node, here) = (published.node, &published.state);
        let index = here.applied_index();
        let Some(there) = context.timeline.state(index) else {
            return;
        };
        let count = self.counts.entry(node).or_default();
        *count += 1;
        let before = published.before.as_ref().map(|state| state.applied_index());
        let step = before.filter(|before| {
            *before < index
                && index - before <= JUMP
                && !count.is_multiple_of(FULL_COMPARISON_EVERY)
        });
        let difference =
            match step {
                Some(before) => context
                    .timeline
                    .touched(before, index)
                    .first_difference(here, there),
                None if here == there => None,
                None => {
                    let differs = Touched::between(here, there).first_difference(here, there);
                    Some(differs.unwrap_or_else(|| {
                        "a table of tokens, requests, families or nodes".to_owned()
                    }))
                }
            };
        if let Some(difference) = difference {
            context.broken(
                node,
                format!(
                    "the state at index {index} differs from another node's state: {difference}"
                ),
            );
        }
    }
}

/// Checks at the end that nodes at the same index also report the same digest.
fn compare_digests(context: &mut Context<'_>) {
    let nodes: Vec<NodeId> = context.views.keys().copied().collect();
    let states = nodes
        .iter()
        .filter_map(|node| context.timeline.current(*node).map(|state| (*node, state)));
    let digests: Vec<_> = states
        .map(|(node, state)| (node, state.applied_index(), state.digest()))
        .collect();
    let Some((first, index, digest)) = digests.first().copied() else {
        return;
    };
    for (node, at, other) in digests {
        if at == index && other != digest {
            context.broken(
                node,
                format!(
                    "the node ends at index {index} with digest {other}, but n{first} has {digest}"
                ),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::tests::forge::Table;
    use super::super::tests::harness::{Harness, view};

    #[test]
    fn nodes_that_follow_each_other_are_accepted() {
        let mut harness = Harness::checking("I12 replicas");
        harness.publish(2);
        for number in 0..4 {
            harness.run_task(&format!("w{number}"));
            harness.publish(1);
        }
        harness.publish(2);
        harness.publish_state(1, 2, &harness.state());
        harness.status(view(1, harness.index()));
        harness.status(view(2, harness.index()));
        harness.end();
        harness.assert_holds();
    }

    #[test]
    fn a_node_whose_entry_did_something_else_is_found() {
        let mut harness = Harness::checking("I12 replicas");
        harness.publish(2);
        let before = harness.state();
        let task = harness.run_task("w1");
        harness.publish(1);
        harness.replace_at(&before);
        harness.start(task, "w2", None);
        harness.publish(2);
        harness.assert_violated("differs from another node's state");
    }

    #[test]
    fn a_restart_that_forgot_tokens_is_found() {
        let mut harness = Harness::checking("I12 replicas");
        harness.run_task_with("w1", Some("t1"));
        harness.publish(1);
        let without_tokens = Arc::new(harness.without(Table::Tokens));
        harness.publish_state(1, 2, &without_tokens);
        harness.assert_violated("tokens");
    }
}
