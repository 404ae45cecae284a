//! Whether nodes are healthy enough to lead, by their disks and clocks, and which node should replace an unhealthy leader.
//!
//! Writes wait for the leader's disk, and entries carry its time. So a node's fault affects the whole cluster only while that node leads.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use crate::ids::NodeId;

/// The tolerated clock skew. Synchronized clocks differ by milliseconds. This limit exceeds the time needed to query all nodes,
/// but is less than users would notice in task timestamps.
const CLOCKS_APART_MS: u64 = 5_000;

/// What makes a node a bad leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthIssue {
    /// Disk writes have taken longer than an election for a while.
    SlowDisk,
    /// The node's clock disagrees with the majority.
    WrongClock,
}

impl fmt::Display for HealthIssue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SlowDisk => "slow disk",
            Self::WrongClock => "wrong clock",
        })
    }
}

/// A node's health at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeHealth {
    /// The node.
    pub node: NodeId,
    /// Whether disk writes have taken longer than an election for a while.
    pub has_slow_disk: bool,
    /// The node's clock, relative to any reference that is the same for all nodes.
    pub clock_ms: i64,
    /// Where its log ends.
    pub log_end: u64,
}

/// The health issues of the node `one`, given `all` nodes that responded. A clock counts as wrong only if a majority of the
/// `voters` agree on the time.
#[must_use]
pub fn health_issues(one: &NodeHealth, all: &[NodeHealth], voters: usize) -> BTreeSet<HealthIssue> {
    let agrees = |other: &NodeHealth| {
        let like = |third: &&NodeHealth| other.clock_ms.abs_diff(third.clock_ms) <= CLOCKS_APART_MS;
        2 * all.iter().filter(like).count() > voters
    };
    let slow = one.has_slow_disk.then_some(HealthIssue::SlowDisk);
    let wrong = (!agrees(one) && all.iter().any(agrees)).then_some(HealthIssue::WrongClock);
    slow.into_iter().chain(wrong).collect()
}

/// The voter that should replace `leader`, if any. A candidate's issues must be a strict subset of the leader's issues. The
/// candidate with the fewest issues wins. Ties go to the longest log, because that node takes over soonest.
#[must_use]
pub fn better_leader(leader: NodeId, all: &[NodeHealth], voters: usize) -> Option<NodeId> {
    let of = |one: &NodeHealth| health_issues(one, all, voters);
    let now = of(all.iter().find(|one| one.node == leader)?);
    let others = all.iter().map(|one| (one, of(one)));
    let better = others.filter(|(_, issues)| issues.len() < now.len() && issues.is_subset(&now));
    let best = better.min_by_key(|(one, issues)| (issues.len(), Reverse(one.log_end), one.node));
    best.map(|(one, _)| one.node)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds nodes 1, 2 and so on from pairs of slow disk and clock. Higher ids have longer logs.
    fn nodes(samples: &[(bool, i64)]) -> Vec<NodeHealth> {
        let numbered = (1..).zip(samples);
        let samples = numbered.map(|(node, (has_slow_disk, clock_ms))| NodeHealth {
            node: NodeId(node),
            has_slow_disk: *has_slow_disk,
            clock_ms: *clock_ms,
            log_end: 10 * node,
        });
        samples.collect()
    }

    fn next(samples: &[(bool, i64)], voters: usize) -> Option<u64> {
        better_leader(NodeId(1), &nodes(samples), voters).map(|node| node.0)
    }

    #[test]
    fn a_leader_that_is_well_stays() {
        assert_eq!(next(&[(false, 0), (false, 900), (false, -4_000)], 3), None);
        assert_eq!(next(&[(false, 0), (true, 0), (false, 3_600_000)], 3), None);
    }

    #[test]
    fn a_slow_disk_makes_room_for_a_quick_one() {
        assert_eq!(next(&[(true, 0), (false, 0), (false, 0)], 3), Some(3));
        assert_eq!(next(&[(true, 0), (false, 0), (true, 0)], 3), Some(2));
        assert_eq!(next(&[(true, 0), (true, 0), (true, 0)], 3), None);
        assert_eq!(next(&[(true, 0)], 1), None, "there is nobody else");
    }

    #[test]
    fn a_clock_is_wrong_where_a_majority_says_otherwise() {
        assert_eq!(next(&[(false, 9_000), (false, 0), (false, 1)], 3), Some(3));
        assert_eq!(next(&[(false, 9_000), (false, 0)], 3), None, "one each");
        assert_eq!(
            next(&[(false, 9_000), (false, 0), (false, -9_000)], 3),
            None
        );
    }

    #[test]
    fn one_ailment_is_not_exchanged_for_another() {
        let wrong = 3_600_000;
        assert_eq!(next(&[(true, 0), (false, wrong), (true, 0)], 3), None);
        let both = [
            (true, wrong),
            (true, 0),
            (false, 0),
            (false, wrong),
            (true, 0),
        ];
        assert_eq!(next(&both, 5), Some(3));
        assert_eq!(next(&[(true, wrong), (true, 0), (true, 0)], 3), Some(3));
    }
}
