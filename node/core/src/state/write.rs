//! Writes to the state's tables and keeps their indexes consistent. `apply` and the snapshot reader use these functions.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::hosting::group_in;
use super::{
    Cluster, Instance, NodeRecord, PlacementIndex, RegisteredDefinition, Set, State, Task,
    TaskStatus,
};
use crate::ids::{DefinitionId, Family, TaskId};
use crate::state::FamilyRecord;
use crate::table::{Direction, stored_bytes};
use crate::time::Millis;

/// How many instances of its zone a registering instance's attributes are compared with. This is enough to find each common kind
/// of instance.
const ATTRIBUTE_SAMPLE_SIZE: usize = 16;

impl State {
    pub(crate) fn put_cluster(&mut self, cluster: Cluster) {
        self.clusters
            .insert(cluster.name.clone(), Arc::new(cluster));
    }

    /// A family's record, which may be empty, and its stored name. All revisions share that string, so that key comparisons stay in the cache.
    pub(crate) fn family(&self, name: &Family) -> (Family, FamilyRecord) {
        match self.families.get_key_value(name) {
            Some((known, record)) => (known.clone(), *record),
            None => (name.clone(), FamilyRecord::default()),
        }
    }

    pub(crate) fn put_family(&mut self, family: Family, record: FamilyRecord) {
        self.families.insert(family, record);
    }

    pub(crate) fn put_definition(&mut self, definition: RegisteredDefinition) {
        self.unindex_deletion(&definition.id);
        if let Some(at) = definition.purge_at {
            self.index.deletions.insert((at, definition.id.clone()));
        }
        self.count_definition(&definition, Direction::Add);
        let id = definition.id.clone();
        if let Some(old) = self.definitions.insert(id, Arc::new(definition)) {
            self.count_definition(&old, Direction::Remove);
        }
    }

    pub(crate) fn remove_definition(&mut self, id: &DefinitionId) {
        self.unindex_deletion(id);
        if let Some(old) = self.definitions.remove(id) {
            self.count_definition(&old, Direction::Remove);
        }
    }

    fn count_definition(&mut self, definition: &RegisteredDefinition, direction: Direction) {
        let bytes = stored_bytes(&definition.document, &definition.tags);
        self.table
            .count_revision(&definition.id.family, bytes, direction);
    }

    fn unindex_deletion(&mut self, id: &DefinitionId) {
        // Usually no revision is being deleted, so the lookup can be skipped.
        if self.index.deletions.is_empty() {
            return;
        }
        if let Some(at) = self.definitions.get(id).and_then(|known| known.purge_at) {
            self.index.deletions.remove(&(at, id.clone()));
        }
    }

    /// Stores an instance. Its cluster and token never change, so they are indexed only on the first insertion.
    pub(crate) fn put_instance(&mut self, mut instance: Instance) {
        let before = self.instances.get(&instance.id).map(Arc::clone);
        let known = before.as_ref().map(|before| &before.attributes);
        if known.is_none_or(|known| !Arc::ptr_eq(known, &instance.attributes)) {
            self.share_attributes(before.as_deref(), &mut instance);
        }
        if before.is_none() {
            self.index
                .instances_by_cluster
                .insert((instance.cluster.clone(), instance.id));
            self.index
                .instances_by_token
                .insert(Arc::clone(&instance.token), instance.id);
        }
        let subnet = |one: &Instance| one.network.as_ref().map(|network| network.subnet);
        let (was, is) = (before.as_deref().and_then(subnet), subnet(&instance));
        let member = |_| (instance.cluster.clone(), instance.id);
        shift(
            &mut self.index.instances_with_subnet,
            was.map(member),
            is.map(member),
        );
        shift(&mut self.index.subnets, was, is);
        let avoided = before.as_deref().and_then(Instance::avoided_key);
        shift(&mut self.index.avoided, avoided, instance.avoided_key());
        let instance = Arc::new(instance);
        self.put_in_placement_index(before.as_deref(), &instance);
        self.instances.insert(instance.id, instance);
    }

    /// Shares one attribute map between instances with equal attributes. This saves memory, and improves cache locality during placement.
    fn share_attributes(&self, before: Option<&Instance>, instance: &mut Instance) {
        let placement_index = self.index.placement_index.get(&instance.cluster);
        let zone =
            placement_index.and_then(|placement_index| placement_index.zones.get(instance.zone()));
        let some = zone.into_iter().flat_map(|zone| zone.values());
        let some = some.take(ATTRIBUTE_SAMPLE_SIZE).map(Arc::as_ref);
        let equal = before
            .into_iter()
            .chain(some)
            .find(|other| other.attributes == instance.attributes);
        if let Some(other) = equal {
            instance.attributes = Arc::clone(&other.attributes);
        }
    }

    fn put_in_placement_index(&mut self, before: Option<&Instance>, instance: &Arc<Instance>) {
        let cluster = &instance.cluster;
        if self.index.placement_index.get(cluster).is_none() {
            let placement_index = PlacementIndex::default();
            self.index
                .placement_index
                .insert(cluster.clone(), placement_index);
        }
        let placement_index = self
            .index
            .placement_index
            .get_mut(cluster)
            .expect("inserted above");
        if placement_index.put_instance(before, instance) {
            let tasks = self.live_tasks_on(&instance.id);
            let groups: BTreeSet<String> = tasks
                .map(|task| group_in(cluster, &task.cluster, &task.group).into_owned())
                .collect();
            let placement_index = self
                .index
                .placement_index
                .get_mut(cluster)
                .expect("as before");
            placement_index.move_groups(before, instance, &groups);
        }
    }

    /// Counts a task in or out of its group.
    fn count_in_group(&mut self, task: &Task, is_more: bool) {
        let Some(instance) = self.instances.get(&task.instance) else {
            return;
        };
        let at = (instance.zone(), instance.takes_tasks());
        if let Some(placement_index) = self.index.placement_index.get_mut(&instance.cluster) {
            placement_index.count(
                &group_in(&instance.cluster, &task.cluster, &task.group),
                task.instance,
                at,
                is_more,
            );
        }
    }

    pub(crate) fn put_node(&mut self, node: NodeRecord) {
        self.nodes.insert(node.node, node);
    }

    pub(crate) fn put_task(&mut self, task: Task) {
        let before = self.tasks.get(&task.id).map(Arc::clone);
        let before = before.as_deref();
        let (was_live, is_live) = (before.map(Task::holds_resources), task.holds_resources());
        if before.is_none() {
            let place = (task.cluster.clone(), task.id);
            self.index.tasks_by_cluster.insert(place);
        }
        if was_live != Some(is_live) {
            self.index_live_status(&task, was_live, is_live);
        }
        self.count_task(before, Some(&task));
        let stopping = before.and_then(stopping_key);
        shift(&mut self.index.stopping, stopping, stopping_key(&task));
        shift(
            &mut self.index.draining,
            before.and_then(draining_key),
            draining_key(&task),
        );
        let stopped = before.and_then(stopped_key);
        shift(&mut self.index.stopped, stopped, stopped_key(&task));
        self.tasks.insert(task.id, Arc::new(task));
    }

    fn count_task(&mut self, was: Option<&Task>, is: Option<&Task>) {
        let on = |task: &Task| task.holds_resources().then_some(task.instance);
        self.index
            .live_task_counts
            .shift(was.and_then(on), is.and_then(on));
        let of = |task: &Task| {
            Some((
                task.service_key()
                    .filter(|_| task.last <= TaskStatus::Running && task.lost_at.is_none())?,
                task.last == TaskStatus::Running,
            ))
        };
        self.index
            .service_task_counts
            .shift(was.and_then(of), is.and_then(of));
    }

    /// Updates the indexes for a task that is new or has stopped.
    fn index_live_status(&mut self, task: &Task, was_live: Option<bool>, is_live: bool) {
        // A task that is inserted as already stopped was never counted.
        if is_live || was_live.is_some() {
            self.count_in_group(task, is_live);
        }
        let on = (task.instance, task.id);
        let index = &mut self.index;
        index.tasks_by_instance.put(on, was_live, is_live);
        if let Some(service) = task.service_key() {
            let of = (service, task.id);
            index.tasks_by_service.put(of, was_live, is_live);
        }
    }

    pub(crate) fn remove_task(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(&id).map(Arc::clone) else {
            return;
        };
        self.count_task(Some(&task), None);
        let was_live = task.holds_resources();
        if was_live {
            self.count_in_group(&task, false);
        }
        let index = &mut self.index;
        index.tasks_by_cluster.remove(&(task.cluster.clone(), id));
        index
            .tasks_by_instance
            .remove(&(task.instance, id), was_live);
        if let Some(service) = task.service_key() {
            index.tasks_by_service.remove(&(service, id), was_live);
        }
        shift(&mut index.stopping, stopping_key(&task), None);
        shift(&mut index.draining, draining_key(&task), None);
        shift(&mut index.stopped, stopped_key(&task), None);
        self.tasks.remove(&id);
    }
}

/// Replaces the key `was` with the key `is` in an index. Either may be `None`. Equal keys leave the index untouched, because even
/// a redundant write copies a path of the persistent set.
pub(super) fn shift<K: Ord + Clone>(index: &mut Set<K>, was: Option<K>, is: Option<K>) {
    if was == is {
        return;
    }
    if let Some(was) = was {
        index.remove(&was);
    }
    if let Some(is) = is {
        index.insert(is);
    }
}

/// The task's key in the index `stopping`, if it is stopping and not STOPPED.
pub(super) fn stopping_key(task: &Task) -> Option<(Millis, TaskId)> {
    let is_stop_requested = task.must_stop() && task.holds_resources();
    let at = task
        .drain
        .map_or(task.stopping_at, |drain| drain.released_at)
        .filter(|_| is_stop_requested)?;
    Some((at.plus_ms(task.stop_timeout_ms), task.id))
}

/// The task's key in the index `stopped`.
pub(super) fn stopped_key(task: &Task) -> Option<(Millis, TaskId)> {
    task.stopped_at.map(|at| (at, task.id))
}

fn draining_key(task: &Task) -> Option<(u64, TaskId)> {
    task.drain
        .filter(|_| task.is_draining())
        .map(|drain| (drain.index, task.id))
}
