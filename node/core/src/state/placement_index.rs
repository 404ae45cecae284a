//! The placement index of each cluster: the instances that take tasks, ordered by free resources, and where each group's tasks are. With it, placing
//! a task costs about the same among a thousand instances as among a hundred thousand. `write` maintains it, and `placement` reads it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Instance, Map, Set};
use crate::ids::InstanceId;
use crate::placement::ZONE;

/// The placement index of one cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PlacementIndex {
    /// The instances that accept tasks, by zone. The records are shared with the instance table. Empty zones are removed.
    pub(crate) zones: Map<Arc<str>, ZoneMap>,
    /// Groups with tasks that are not STOPPED.
    pub(crate) groups: Map<Arc<str>, Group>,
}

/// The instances of one zone that take tasks, in the order in which they would be chosen.
pub(crate) type ZoneMap = Map<Free, Arc<Instance>>;

/// An instance's sort key: the most free memory first, then the most free CPU, then the lowest id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Free {
    pub(crate) memory_mib: Reverse<u64>,
    pub(crate) cpu_units: Reverse<u64>,
    pub(crate) id: InstanceId,
}

/// The locations of a task group's live tasks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Group {
    /// The task count of each instance. Zero counts are removed.
    pub(crate) on: Map<InstanceId, u32>,
    /// The tasks in each zone. Zones without tasks are removed.
    pub(crate) zones: Map<Arc<str>, GroupZone>,
}

/// A group's tasks in one zone.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct GroupZone {
    /// The number of tasks.
    pub(crate) tasks: u64,
    /// The instances that have tasks of the group and accept more, ordered by task count.
    pub(crate) takers: Set<(u32, InstanceId)>,
}

impl Instance {
    /// Its zone; empty where it has none.
    #[must_use]
    pub fn zone(&self) -> &str {
        self.attribute(ZONE).unwrap_or_default()
    }

    pub(crate) fn free(&self) -> Free {
        Free {
            memory_mib: Reverse(self.memory_mib_free()),
            cpu_units: Reverse(self.cpu_units_free()),
            id: self.id,
        }
    }
}

impl PlacementIndex {
    /// Indexes a new or changed instance. Returns whether the caller must also call [`Self::move_groups`].
    pub(crate) fn put_instance(&mut self, before: Option<&Instance>, now: &Arc<Instance>) -> bool {
        let place = |one: &Instance| one.takes_tasks().then(|| one.free());
        let (was, is) = (before.and_then(place), place(now));
        let old_zone = before.map_or(now.zone(), Instance::zone);
        let moves = old_zone != now.zone();
        if let Some(free) = was.filter(|was| moves || is != Some(*was)) {
            self.leave(old_zone, &free);
        }
        if let Some(free) = is {
            self.join(free, now);
        }
        before.is_some() && (moves || was.is_some() != is.is_some())
    }

    /// Reindexes these groups' tasks on an instance that changed its zone, or that started or stopped accepting tasks.
    pub(crate) fn move_groups(
        &mut self,
        before: Option<&Instance>,
        now: &Instance,
        groups: &BTreeSet<String>,
    ) {
        let Some(before) = before else { return };
        for group in groups {
            let Some(row) = self.groups.get_mut(group.as_str()) else {
                continue;
            };
            let count = row.on.get(&now.id).copied().unwrap_or(0);
            row.shift(now.id, (before.zone(), before.takes_tasks()), (count, 0));
            row.shift(now.id, (now.zone(), now.takes_tasks()), (0, count));
        }
    }

    fn join(&mut self, free: Free, instance: &Arc<Instance>) {
        let instance = Arc::clone(instance);
        match self.zones.get_mut(instance.zone()) {
            Some(all) => {
                all.insert(free, instance);
            }
            None => {
                let name = instance.zone().into();
                self.zones.insert(name, ZoneMap::unit(free, instance));
            }
        }
    }

    fn leave(&mut self, zone: &str, free: &Free) {
        let Some(all) = self.zones.get_mut(zone) else {
            return;
        };
        all.remove(free);
        if all.is_empty() {
            self.zones.remove(zone);
        }
    }

    /// Counts a task of the group that starts (`is_more`) or ends on an instance. `at` holds the instance's zone and whether it accepts tasks.
    pub(crate) fn count(&mut self, group: &str, on: InstanceId, at: (&str, bool), is_more: bool) {
        if self.groups.get(group).is_none() {
            self.groups.insert(group.into(), Group::default());
        }
        let row = self.groups.get_mut(group).expect("inserted above");
        let before = row.on.get(&on).copied().unwrap_or(0);
        let now = if is_more {
            before + 1
        } else {
            before.saturating_sub(1)
        };
        if now == 0 {
            row.on.remove(&on);
        } else {
            row.on.insert(on, now);
        }
        row.shift(on, at, (before, now));
        if row.on.is_empty() {
            self.groups.remove(group);
        }
    }
}

impl Group {
    /// Updates a zone after an instance's task count changed from `before` to `now`.
    fn shift(&mut self, on: InstanceId, (zone, takes): (&str, bool), (before, now): (u32, u32)) {
        if self.zones.get(zone).is_none() {
            self.zones.insert(zone.into(), GroupZone::default());
        }
        let row = self.zones.get_mut(zone).expect("inserted above");
        row.tasks = (row.tasks + u64::from(now)).saturating_sub(u64::from(before));
        if takes && before > 0 {
            row.takers.remove(&(before, on));
        }
        if takes && now > 0 {
            row.takers.insert((now, on));
        }
        if row.tasks == 0 {
            self.zones.remove(zone);
        }
    }
}
