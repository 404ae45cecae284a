//! Plans a rolling upgrade: the order in which to restart nodes, and the state version that the cluster can reach afterwards.

use crate::ids::NodeId;
use crate::version::StateVersion;

/// A member's version, as far as the caller knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRelease {
    /// The node.
    pub node: NodeId,
    /// The node's release version, or empty if it never reported a version.
    pub program: String,
    /// The newest state version that the node supports, or `None` if it never reported a version.
    pub knows: Option<StateVersion>,
    /// Whether it answers.
    pub is_reachable: bool,
    /// Whether it leads.
    pub is_leader: bool,
}

/// The remaining steps of a rolling upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradePlan {
    /// The nodes to restart with the newest release, in order. If all nodes run the same release, all are listed.
    pub restart: Vec<NodeId>,
    /// Whether some nodes run a newer program than others.
    pub is_under_way: bool,
    /// The state version that the cluster could reach if every node ran the newest release among the members.
    pub possible: StateVersion,
    /// The nodes that do not know that version.
    pub held_back_by: Vec<NodeId>,
}

/// Plans for `members`, in a state that has `version`.
///
/// A node that does not answer comes first, because restarting it costs no availability. The leader comes last, so that leadership moves once, to a
/// node that need not be restarted again.
#[must_use]
pub fn plan(version: StateVersion, members: &[NodeRelease]) -> UpgradePlan {
    let newest = members.iter().map(release_order).max();
    let mut left: Vec<_> = members
        .iter()
        .filter(|one| Some(release_order(one)) != newest)
        .collect();
    let is_under_way = !left.is_empty();
    if !is_under_way {
        left = members.iter().collect();
    }
    left.sort_by_key(|one| (one.is_leader, one.is_reachable, one.node));
    let known = members.iter().filter_map(|one| one.knows);
    let possible = known.max().unwrap_or(version).max(version);
    let behind = members.iter().filter(|one| one.knows < Some(possible));
    UpgradePlan {
        restart: left.iter().map(|one| one.node).collect(),
        is_under_way,
        possible,
        held_back_by: behind.map(|one| one.node).collect(),
    }
}

/// The sort key of a node's release: its newest state version, then the numbers in its release version.
fn release_order(one: &NodeRelease) -> (Option<StateVersion>, Vec<u64>) {
    let numbers = one.program.split(|c: char| !c.is_ascii_digit());
    (
        one.knows,
        numbers.filter_map(|number| number.parse().ok()).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads.
    fn members(programs: [(&str, Option<u32>); 3]) -> Vec<NodeRelease> {
        let each = (1..).zip(programs);
        each.map(|(node, (program, knows))| NodeRelease {
            node: NodeId(node),
            program: program.to_owned(),
            knows: knows.map(StateVersion),
            is_reachable: true,
            is_leader: node == 1,
        })
        .collect()
    }

    fn nodes<const N: usize>(ids: [u64; N]) -> Vec<NodeId> {
        ids.map(NodeId).to_vec()
    }

    #[test]
    fn the_leader_is_restarted_last_and_a_stopped_node_first() {
        let old = ("0.9.0", Some(1));
        let mut all = members([old; 3]);
        let before = plan(StateVersion(1), &all);
        assert_eq!(before.restart, nodes([2, 3, 1]));
        assert!(!before.is_under_way && before.held_back_by.is_empty());
        all[2].is_reachable = false;
        assert_eq!(plan(StateVersion(1), &all).restart, nodes([3, 2, 1]));
    }

    #[test]
    fn a_node_with_the_newest_program_is_not_restarted() {
        let (old, new) = (("0.9.0", Some(1)), ("0.10.0", Some(2)));
        let half = plan(StateVersion(1), &members([old, new, old]));
        assert_eq!(half.restart, nodes([3, 1]));
        assert!(half.is_under_way);
        assert_eq!(half.possible, StateVersion(2));
        assert_eq!(half.held_back_by, nodes([1, 3]));
        let done = plan(StateVersion(2), &members([new; 3]));
        assert!(!done.is_under_way && done.held_back_by.is_empty());
    }

    #[test]
    fn a_newer_program_may_know_no_newer_version() {
        let (old, new) = (("0.9.9", Some(2)), ("0.10.0", Some(2)));
        let half = plan(StateVersion(2), &members([new, old, new]));
        assert_eq!(half.restart, nodes([2]));
        assert_eq!(
            (half.possible, half.held_back_by.len()),
            (StateVersion(2), 0)
        );
        let silent = plan(StateVersion(1), &members([new, new, ("", None)]));
        assert_eq!(silent.restart, nodes([3]));
        assert_eq!(silent.held_back_by, nodes([3]));
    }
}
