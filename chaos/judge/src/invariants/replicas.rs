//! Invariant I12: nodes that have applied the same entries have the same state.

use std::collections::HashMap;

use quorate_core::ids::NodeId;

use super::{Context, Invariant, Seen};
use crate::history::What;

/// Checks that all state digests reported for the same applied index are equal.
#[derive(Default)]
pub struct Replicas {
    /// The first digest seen at each applied index, and the node that reported it.
    digests: HashMap<u64, (NodeId, String)>,
}

impl Invariant for Replicas {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        if let Seen::Event(event) = seen
            && let What::NodeSaid(said) = &event.what
            && let Some(digest) = &said.digest
        {
            let first = self.digests.entry(said.applied_index);
            let (node, known) = first.or_insert_with(|| (said.node, digest.clone()));
            if *node != said.node {
                context.count_check();
            }
            if known != digest {
                let index = said.applied_index;
                let text = format!("has digest {digest} at {index}, where n{node} has {known}");
                context.broken(said.node, text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::harness::{Harness, said};
    use super::*;

    fn say(harness: &mut Harness, node: u64, index: u64, digest: &str) {
        let digest = Some(digest.to_owned());
        harness.event(What::NodeSaid(crate::history::NodeSaid {
            digest,
            ..said(node, index)
        }));
    }

    #[test]
    fn equal_digests_at_equal_indexes_pass() {
        let mut harness = Harness::new(Replicas::default());
        say(&mut harness, 1, 4, "aa");
        say(&mut harness, 1, 5, "bb");
        say(&mut harness, 2, 4, "aa");
        harness.assert_kept();
    }

    #[test]
    fn different_digests_at_one_index_are_found() {
        let mut harness = Harness::new(Replicas::default());
        say(&mut harness, 1, 4, "aa");
        say(&mut harness, 2, 4, "ab");
        harness.assert_broken("has digest ab at 4, where n1 has aa");
    }
}
