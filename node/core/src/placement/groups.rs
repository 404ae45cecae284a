//! Counts the existing tasks of a placement problem's task group, by instance and by zone.

use super::problem::Problem;
use crate::ids::InstanceId;
use crate::state::hosting::group_in;
use crate::state::{Group, GroupZone};

/// The tasks of the problem's group that are not STOPPED.
#[derive(Clone, Copy)]
pub(super) struct GroupTasks<'a>(Option<&'a Group>);

impl<'a> GroupTasks<'a> {
    pub(super) fn of(problem: &Problem<'a>) -> Self {
        let placement_index = problem.state.placement_index(problem.host());
        let group = group_in(problem.host(), problem.cluster, problem.group);
        Self(placement_index.and_then(|placement_index| placement_index.groups.get(&*group)))
    }

    /// The number of the group's tasks on an instance.
    pub(super) fn on(self, instance: InstanceId) -> u32 {
        self.0
            .and_then(|group| group.on.get(&instance))
            .copied()
            .unwrap_or(0)
    }

    /// The group's tasks in a zone.
    pub(super) fn in_zone(self, zone: &str) -> Option<&'a GroupZone> {
        self.0?.zones.get(zone)
    }
}
