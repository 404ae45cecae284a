//! Compares the digests of nodes that applied the same entries, and decides which have diverged.

use std::collections::BTreeMap;

use crate::ids::NodeId;
use crate::snapshot::Digest;
use crate::time::Millis;

/// A node's verdict on the digests of one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DigestVerdict {
    /// All nodes reported the same digest.
    Equal,
    /// A majority of the voters agree on a digest. The listed nodes reported a different digest, so they have diverged.
    Wrong(Vec<NodeId>),
    /// The digests differ and none has a majority, so any node may have diverged.
    Undecided,
}

/// Compares the reported digests. Learners are checked, but count towards no majority.
#[must_use]
pub fn compare_digests(reported: &BTreeMap<NodeId, Digest>, voters: &[NodeId]) -> DigestVerdict {
    let mut digests = reported.values();
    let first = digests.next();
    if digests.all(|digest| Some(digest) == first) {
        return DigestVerdict::Equal;
    }
    let has_majority = |digest: &&Digest| {
        let agree = voters
            .iter()
            .filter(|node| reported.get(*node) == Some(*digest));
        2 * agree.count() > voters.len()
    };
    let Some(right) = reported.values().find(has_majority) else {
        return DigestVerdict::Undecided;
    };
    let others = reported.iter().filter(|(_, digest)| *digest != right);
    DigestVerdict::Wrong(others.map(|(node, _)| *node).collect())
}

/// Whether nodes compute a digest after the entry proposed at `at`. They do so for the first entry in each interval of
/// `every_ms`. `before` is the time of the previous entry. The result depends only on the log, so a diverged node picks the same
/// entries as the other nodes.
#[must_use]
pub fn is_mark(before: Millis, at: Millis, every_ms: u64) -> bool {
    at.0 / every_ms > before.0 / every_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    /// Builds the reports of nodes 1, 2 and so on. A 0 means that the node reported no digest.
    fn reported(digests: &[u8]) -> BTreeMap<NodeId, Digest> {
        let reported = (1..).zip(digests).filter(|(_, digest)| **digest != 0);
        reported
            .map(|(node, digest)| (NodeId(node), Digest([*digest; 32])))
            .collect()
    }

    #[test]
    fn the_minority_is_wrong() {
        let wrong =
            |nodes: &[u64]| DigestVerdict::Wrong(nodes.iter().copied().map(NodeId).collect());
        assert_eq!(
            compare_digests(&reported(&[7, 7, 7]), &VOTERS),
            DigestVerdict::Equal
        );
        assert_eq!(compare_digests(&reported(&[7, 7, 8]), &VOTERS), wrong(&[3]));
        assert_eq!(compare_digests(&reported(&[8, 7, 7]), &VOTERS), wrong(&[1]));
        assert_eq!(
            compare_digests(&reported(&[7, 7, 7, 8]), &VOTERS),
            wrong(&[4]),
            "a learner"
        );
    }

    #[test]
    fn without_a_majority_no_node_counts_as_diverged() {
        assert_eq!(
            compare_digests(&reported(&[]), &VOTERS),
            DigestVerdict::Equal
        );
        assert_eq!(
            compare_digests(&reported(&[7]), &VOTERS),
            DigestVerdict::Equal
        );
        assert_eq!(
            compare_digests(&reported(&[7, 8]), &VOTERS),
            DigestVerdict::Undecided
        );
        assert_eq!(
            compare_digests(&reported(&[7, 8, 9]), &VOTERS),
            DigestVerdict::Undecided
        );
        assert_eq!(
            compare_digests(&reported(&[7, 8]), &VOTERS[..2]),
            DigestVerdict::Undecided
        );
        let with_learners = reported(&[7, 0, 0, 8, 8]);
        assert_eq!(
            compare_digests(&with_learners, &VOTERS),
            DigestVerdict::Undecided
        );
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
