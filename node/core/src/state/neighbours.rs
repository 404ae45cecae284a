//! Which instances ping each other, so that a dead machine can be told from a dead agent.
//!
//! A cluster's instances on the task network form a ring in the order of their ids. Each instance pings the next few instances,
//! which are its *neighbours*. An instance is a *watcher* of its neighbours. Machines at remote sites and on metered lines are not
//! in the ring, because their lines fail while their tasks keep serving.

use std::ops::Bound::{Excluded, Included};

use quorate_resources::sites::METERED_ATTRIBUTE;

use super::{DesiredStatus, Instance, State, Task};
use crate::documents::Scheduling;
use crate::ids::InstanceId;
use crate::migrate::ReplayRule;

/// Three watchers survive the loss of two machines, and keep the number of pings independent of the fleet's size.
const NEIGHBOURS_MAX: usize = 3;

fn is_in_ring(instance: &Instance) -> bool {
    instance.enabled_network().is_some()
        && instance.site().is_empty()
        && instance.attribute(METERED_ATTRIBUTE).is_none()
}

impl State {
    /// The instances that `instance` must ping.
    pub fn neighbours(&self, instance: &Instance) -> impl Iterator<Item = &Instance> {
        self.ring_after(instance).take(NEIGHBOURS_MAX)
    }

    /// The instances that ping `instance`.
    pub(crate) fn watchers(&self, instance: &Instance) -> impl Iterator<Item = &Instance> {
        self.ring_after(instance).rev().take(NEIGHBOURS_MAX)
    }

    /// The other members of the instance's ring, beginning with its successor.
    fn ring_after(&self, instance: &Instance) -> impl DoubleEndedIterator<Item = &Instance> {
        let key = |id: InstanceId| (instance.cluster.clone(), id);
        let [low, high] = [0, u128::MAX].map(InstanceId::from_u128);
        let all = &self.index.instances_with_subnet;
        let is_member = self.follows(ReplayRule::Neighbours) && is_in_ring(instance);
        let ids = is_member.then(|| {
            all.range((Excluded(key(instance.id)), Included(key(high))))
                .chain(all.range((Included(key(low)), Excluded(key(instance.id)))))
        });
        ids.into_iter()
            .flatten()
            .filter_map(|(_, id)| self.instance(id))
            .filter(|it| is_in_ring(it))
    }

    /// The instance's tasks that may be replaced before `lost-after`: the tasks of REPLICA services that have no sticky volume.
    pub(crate) fn tasks_to_suspect(&self, instance: &InstanceId) -> impl Iterator<Item = &Task> {
        self.live_tasks_on(instance).filter(|task| {
            let service = task.service_key().and_then(|key| self.service(&key));
            task.lost_at.is_none()
                && task.desired == DesiredStatus::Running
                && task.replica.is_none()
                && service.is_some_and(|it| it.spec.scheduling == Scheduling::Replica)
                && self.sticky_volumes_of(task).is_empty()
        })
    }
}
