//! Whether nodes are healthy enough to lead, by their disks and clocks, and which node should replace an unhealthy leader.
//!
//! Writes wait for the leader's disk, and entries carry its time. So a node's fault affects the whole cluster only while that node leads.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use crate::ids::NodeId;

/// Clocks of machines that ask a time server differ by milliseconds. This is more than it takes to ask all nodes, and less than what people notice in
/// the times of their tasks.
const CLOCKS_APART_MS: u64 = 5_000;

/// What makes a node a bad leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthIssue {
    /// Its disk has been slower than an election for a while.
    SlowDisk,
    /// Its clock is not that of a majority.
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
    /// Whether its disk has been slower than an election for a while.
    pub has_slow_disk: bool,
    /// What its clock shows, against anything that is the same for all.
    pub clock_ms: i64,
    /// Where its log ends.
    pub log_end: u64,
}

/// What `one` of the nodes suffers from, by what is known of `all` that answer. A clock is judged only where a majority of the `voters` agree on the time.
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

/// The voter that should lead in place of `leader`: one that suffers from less, and from nothing that the leader does not suffer from. Of several the
/// healthiest, then the one with the longest log, which takes over soonest.
#[must_use]
pub fn better_leader(leader: NodeId, all: &[NodeHealth], voters: usize) -> Option<NodeId> {
    let of = |one: &NodeHealth| health_issues(one, all, voters);
    let now = of(all.iter().find(|one| one.node == leader)?);
    let others = all.iter().map(|one| (one, of(one)));
    let better = others.filter(|(_, theirs)| theirs.len() < now.len() && theirs.is_subset(&now));
    let best = better.min_by_key(|(one, theirs)| (theirs.len(), Reverse(one.log_end), one.node));
    best.map(|(one, _)| one.node)
}

// Names of the first release.

#[doc(hidden)]
pub use crate::released::node_health::*;

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 has the first disk and clock, and so on; logs get longer.
    fn nodes(vitals: &[(bool, i64)]) -> Vec<NodeHealth> {
        let numbered = (1..).zip(vitals);
        let vitals = numbered.map(|(node, (has_slow_disk, clock_ms))| NodeHealth {
            node: NodeId(node),
            has_slow_disk: *has_slow_disk,
            clock_ms: *clock_ms,
            log_end: 10 * node,
        });
        vitals.collect()
    }

    fn next(vitals: &[(bool, i64)], voters: usize) -> Option<u64> {
        better_leader(NodeId(1), &nodes(vitals), voters).map(|node| node.0)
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
