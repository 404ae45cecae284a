//! Compares the digests of nodes that applied the same entries, and decides which have diverged.

use std::collections::BTreeMap;

use crate::ids::NodeId;
use crate::snapshot::Digest;
use crate::time::Millis;

/// A node's verdict on the digests of one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All say the same.
    Equal,
    /// More than half of the voters say the same, and these say something else: they are wrong.
    Wrong(Vec<NodeId>),
    /// They differ and none has a majority, so any of them may be wrong.
    Undecided,
}

/// Compares the reported digests. Learners are checked, but count towards no majority.
#[must_use]
pub fn judge(said: &BTreeMap<NodeId, Digest>, voters: &[NodeId]) -> Verdict {
    let mut digests = said.values();
    let first = digests.next();
    if digests.all(|digest| Some(digest) == first) {
        return Verdict::Equal;
    }
    let has_majority = |digest: &&Digest| {
        let agree = voters
            .iter()
            .filter(|node| said.get(*node) == Some(*digest));
        2 * agree.count() > voters.len()
    };
    let Some(right) = said.values().find(has_majority) else {
        return Verdict::Undecided;
    };
    let others = said.iter().filter(|(_, digest)| *digest != right);
    Verdict::Wrong(others.map(|(node, _)| *node).collect())
}

/// Whether an entry proposed `at` this time is one at which digests are taken: the first in each span of `every_ms`. `before` is the time of
/// the entry before it. Only the log decides, so that a node whose state is wrong takes them at the same entries as the others.
#[must_use]
pub fn is_mark(before: Millis, at: Millis, every_ms: u64) -> bool {
    at.0 / every_ms > before.0 / every_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Node 1 says the first, and so on; 0 is a node that says nothing.
    fn said(digests: &[u8]) -> BTreeMap<NodeId, Digest> {
        let said = (1..).zip(digests).filter(|(_, digest)| **digest != 0);
        said.map(|(node, digest)| (NodeId(node), Digest([*digest; 32])))
            .collect()
    }

    #[test]
    fn the_minority_is_wrong() {
        let wrong = |nodes: &[u64]| Verdict::Wrong(nodes.iter().copied().map(NodeId).collect());
        assert_eq!(judge(&said(&[7, 7, 7]), &VOTERS), Verdict::Equal);
        assert_eq!(judge(&said(&[7, 7, 8]), &VOTERS), wrong(&[3]));
        assert_eq!(judge(&said(&[8, 7, 7]), &VOTERS), wrong(&[1]));
        assert_eq!(
            judge(&said(&[7, 7, 7, 8]), &VOTERS),
            wrong(&[4]),
            "a learner"
        );
    }

    #[test]
    fn without_a_majority_no_node_counts_as_diverged() {
        assert_eq!(judge(&said(&[]), &VOTERS), Verdict::Equal);
        assert_eq!(judge(&said(&[7]), &VOTERS), Verdict::Equal);
        assert_eq!(judge(&said(&[7, 8]), &VOTERS), Verdict::Undecided);
        assert_eq!(judge(&said(&[7, 8, 9]), &VOTERS), Verdict::Undecided);
        assert_eq!(judge(&said(&[7, 8]), &VOTERS[..2]), Verdict::Undecided);
        let with_learners = said(&[7, 0, 0, 8, 8]);
        assert_eq!(judge(&with_learners, &VOTERS), Verdict::Undecided);
    }

    #[test]
    fn each_span_has_one_mark_however_clocks_jump() {
        let times = [5, 8, 12, 13, 12, 35, 36, 41].map(Millis);
        let marks = times.windows(2).map(|pair| is_mark(pair[0], pair[1], 10));
        assert_eq!(
            marks.collect::<Vec<_>>(),
            [false, true, false, false, true, false, true]
        );
    }
}
