//! Applies changes to sticky volumes. The first task that mounts a volume ties it to the task's instance (the holder), until an
//! operator releases the volume or chooses another copy.

use std::collections::BTreeMap;

use quorate_bugs::{Bug, is_seeded};
use quorate_resources::stateful::split_volume_name;

use super::Applier;
use crate::command::{Change, NewTask, Rejection, Reply, Transfer, VolumeAction, VolumeChange};
use crate::documents::Overrides;
use crate::ids::{ClusterName, InstanceId, SessionId, TaskId};
use crate::migrate::ReplayRule;
use crate::state::{
    CopyStatus, Deployment, Instance, InstanceStatus, RegisteredDefinition, StickyVolume, StopCode,
    Task, VolumeReport,
};

/// stoppedReason of a task whose volume was taken away by force.
const FORCED_REASON: &str =
    "Its sticky volume was released by force while its instance did not report.";

impl Applier<'_> {
    fn definition_of(&self, new: &NewTask) -> Option<&RegisteredDefinition> {
        let definition = self.state.definition(&new.definition)?;
        Some(definition.of_replica(new.replica.map_or(0, |it| it.index)))
    }

    fn sticky_volumes(&self, new: &NewTask) -> &[String] {
        let definition = self.definition_of(new);
        definition.map_or(&[], |one| &one.spec.sticky_volumes)
    }

    /// Whether another instance holds a volume of the task, or the task would get an old copy. `pending` has the instances that earlier tasks of the same command changed.
    pub(super) fn is_tied_elsewhere(
        &self,
        new: &NewTask,
        pending: &BTreeMap<InstanceId, Instance>,
    ) -> bool {
        self.sticky_volumes(new).iter().any(|name| {
            let holders = pending
                .values()
                .filter(|one| one.sticky_volumes.contains_key(name));
            let mut holders = holders.chain(self.state.volume_holder(&new.cluster, name));
            let is_stale = |one: &Instance| {
                !one.sticky_volumes.contains_key(name) && one.would_reuse_copy(name)
            };
            let unclaimed = self.state.unclaimed_copies(&new.cluster, name);
            holders.any(|holder| holder.id != new.instance)
                || !unclaimed.is_empty() && unclaimed.iter().all(|(one, _)| one.id != new.instance)
                || pending.get(&new.instance).is_some_and(is_stale)
        })
    }

    /// Whether a volume of the task has a writer already, or a newer copy.
    pub(super) fn is_volume_blocked(&self, new: &NewTask) -> bool {
        let definition = self.definition_of(new);
        definition
            .filter(|_| self.state.follows(ReplayRule::Resilience))
            .is_some_and(|definition| {
                definition.spec.sticky_volumes.iter().any(|name| {
                    let overrides = Overrides::parse(&new.overrides.object()).unwrap_or_default();
                    let is_writer = definition.writes_alone(name, &overrides);
                    self.state
                        .volume_block(&new.cluster, name, is_writer)
                        .is_some()
                })
            })
    }

    pub(super) fn tie_volumes(&self, instance: &mut Instance, new: &NewTask) {
        for name in self.sticky_volumes(new) {
            if instance.sticky_volumes.contains_key(name) {
                continue;
            }
            let volume = StickyVolume::new(
                self.now,
                self.state.next_generation(instance, name),
                self.next_epoch(&new.cluster, name),
            );
            instance.sticky_volumes.insert(name.clone(), volume);
        }
    }

    /// Records that a running task's volumes exist, and that its agent has stopped their previous users. From now on, an agent
    /// must not recreate such a volume if it is missing.
    pub(super) fn confirm_volumes(&mut self, task: &Task) {
        self.edit_volumes(task, |volume| {
            (volume.has_data, volume.unconfirmed_stop) = (true, None);
            volume.is_untouched = false;
        });
    }

    /// Records on a task's volumes that the task became STOPPED without its agent's confirmation.
    pub(super) fn note_unconfirmed_stop(&mut self, task: &Task) {
        let index = self.index;
        if self.state.follows(ReplayRule::Resilience) {
            self.edit_volumes(task, |volume| {
                (volume.unconfirmed_stop, volume.is_untouched) = (Some(index), false);
            });
        }
    }

    /// Assumes an unconfirmed stop on every holder that does not report, because older state versions did not record such stops.
    pub(super) fn distrust_unreachable_volumes(&mut self) {
        let is_in_doubt = |one: &&Instance| !one.is_reporting() && !one.sticky_volumes.is_empty();
        let holders: Vec<Instance> = self
            .state
            .instances()
            .filter(is_in_doubt)
            .cloned()
            .collect();
        for mut holder in holders {
            for volume in holder.sticky_volumes.values_mut() {
                volume.unconfirmed_stop = Some(self.index);
            }
            self.put_instance(holder);
        }
    }

    fn edit_volumes(&mut self, task: &Task, edit: impl Fn(&mut StickyVolume)) {
        let names = self.state.sticky_volumes_of(task);
        let instance = self.state.instance(&task.instance);
        let Some(mut instance) = instance.filter(|_| !names.is_empty()).cloned() else {
            return;
        };
        for (name, volume) in &mut instance.sticky_volumes {
            if names.contains(name) {
                edit(volume);
            }
        }
        self.put_instance(instance);
    }

    /// Records the end of a task as the last use of its volumes.
    pub(super) fn note_volume_use(&self, instance: &mut Instance, task: &Task) {
        if task.containers.iter().any(|it| !it.runtime_id.is_empty()) {
            for name in self.state.sticky_volumes_of(task) {
                instance
                    .sticky_volumes
                    .entry(name.clone())
                    .and_modify(|volume| volume.is_untouched = false);
            }
        }
        if !self.state.follows(ReplayRule::Resilience) || task.started_at.is_none() {
            return;
        }
        for name in self.state.sticky_volumes_of(task) {
            if let Some(volume) = instance.sticky_volumes.get(name).copied() {
                instance.copy_mut(name, volume.generation).last_used_at = Some(self.now);
            }
        }
    }

    pub(super) fn report_volumes(
        &mut self,
        id: InstanceId,
        session: SessionId,
        report: &VolumeReport,
    ) -> Result<Reply, Rejection> {
        if let Some(instance) = self
            .instance_in_session(id, session)?
            .with_volume_report(report)
        {
            // The report may end the doubt about a volume for which a service waits.
            if self
                .state
                .instance(&id)
                .is_some_and(|one| one.awaits_volume_report)
            {
                self.mark_followers_due(&instance.cluster);
            }
            self.put_instance(instance);
        }
        Ok(Reply::Done)
    }

    pub(super) fn change_volume(&mut self, change: &VolumeChange) -> Result<Reply, Rejection> {
        let (cluster, name) = (&change.cluster, change.name.as_str());
        match change.action {
            VolumeAction::Adopt => self.adopt_copy(change),
            VolumeAction::Transfer(step) => self.transfer(change, step),
            VolumeAction::Release { force } => self.release_volume(cluster, name, force),
            VolumeAction::Use {
                instance,
                generation,
                force,
            } => self.use_copy(change, (instance, generation), force),
            VolumeAction::Delete {
                instance,
                generation,
            } => self.delete_copy(change, (instance, generation)),
        }
    }

    fn transfer(&mut self, change: &VolumeChange, step: Transfer) -> Result<Reply, Rejection> {
        let (cluster, name) = (&change.cluster, &change.name);
        let (current, holder) = (
            self.state.current_copy(cluster, name),
            self.state.volume_holder(cluster, name),
        );
        let is_usable = |id| {
            self.state.instance(&id).is_some_and(|one| {
                one.cluster == *cluster && one.status != InstanceStatus::Inactive
            })
        };
        if let (Transfer::Hold(true), Some(holder)) = (step, holder) {
            self.check_hold(holder, name)?;
        }
        match step {
            Transfer::Hold(is_held) => Ok(current.map_or(Reply::Done, |(id, _)| {
                self.edit_volume(id, name, |volume| volume.is_held = is_held)
            })),
            Transfer::Fence(is_fenced) => Ok(self.fence(change, is_fenced)),
            Transfer::Reserve((id, generation))
                if is_usable(id) && generation >= self.state.unused_generation(cluster, name) =>
            {
                Ok(self.edit_instance(id, |one| {
                    let copy = one.copy_mut(name, generation);
                    (copy.status, copy.is_retired, copy.is_partial) =
                        (CopyStatus::Gone, true, true);
                }))
            }
            Transfer::Discard(copy @ (id, generation))
                if is_usable(id) && current != Some(copy) =>
            {
                let has_epochs = self.state.follows(ReplayRule::VolumeEpochs);
                Ok(self.edit_instance(id, |one| {
                    let copy = one.copy_mut(name, generation);
                    copy.status = CopyStatus::Deleting;
                    copy.is_discarded = has_epochs;
                }))
            }
            Transfer::Discard(_) => Ok(Reply::Done),
            Transfer::Switch {
                from,
                to: to @ (id, generation),
                force,
            } if is_usable(id)
                && from == current
                && holder.is_none_or(|one| one.sticky_volumes[name].is_held) =>
            {
                holder
                    .map(|one| self.check_release(one, name, force))
                    .transpose()?;
                self.edit_instance(id, |one| {
                    let copy = one.copy_mut(name, generation);
                    (copy.status, copy.is_partial) = (CopyStatus::Present, false);
                });
                self.use_copy(change, to, force)?;
                self.end_backoff(change);
                Ok(self.edit_volume(id, name, |volume| volume.is_untouched = true))
            }
            Transfer::Reserve(_) | Transfer::Switch { .. } => {
                Err(Rejection::VolumeCopyNotFound(name.clone()))
            }
        }
    }

    /// Resets the launch backoff of the services that use the volume, because their failures happened with the previous copy.
    pub(super) fn end_backoff(&mut self, change: &VolumeChange) {
        let (declared, _) = split_volume_name(&change.name);
        let mounts =
            |it: &RegisteredDefinition| it.spec.sticky_volumes.iter().any(|it| it == declared);
        let has_failed = |one: &Deployment| {
            one.failed_at.is_some() && self.state.definition(&one.definition).is_some_and(mounts)
        };
        for mut service in Vec::from_iter(
            self.state
                .services_in(&change.cluster)
                .filter(|it| it.deployments.iter().any(has_failed))
                .cloned(),
        ) {
            service
                .deployments
                .iter_mut()
                .for_each(|one| (one.failed_in_row, one.failed_at) = (0, None));
            (service.changes, service.look_at) = (service.changes + 1, Some(self.now));
            self.touch(Change::Service(service.key.clone()));
            self.put_service(service);
        }
    }

    pub(super) fn release_volume(
        &mut self,
        cluster: &ClusterName,
        name: &str,
        force: bool,
    ) -> Result<Reply, Rejection> {
        let holder = self.state.volume_holder(cluster, name);
        let Some(holder) = holder else {
            let unclaimed = self.state.unclaimed_copies(cluster, name);
            let unclaimed = Vec::from_iter(
                unclaimed
                    .iter()
                    .map(|(one, copy)| (one.id, copy.generation)),
            );
            let (id, _) = *unclaimed
                .first()
                .ok_or_else(|| Rejection::VolumeNotTied(name.to_owned()))?;
            self.retire_copies(cluster, name, &unclaimed);
            return Ok(Reply::Instances(vec![id]));
        };
        let (id, given_up) = (holder.id, self.check_release(holder, name, force)?);
        for task in given_up {
            self.end_task(task, StopCode::UserInitiated, FORCED_REASON);
        }
        let is_resilient = self.state.follows(ReplayRule::Resilience);
        let epoch = self.overriding_epoch(cluster, name);
        Ok(self.edit_instance(id, |instance| {
            let volume = instance.sticky_volumes.remove(name);
            if let Some(volume) = volume.filter(|_| is_resilient) {
                let copy = instance.copy_mut(name, volume.generation);
                copy.is_retired = true;
                copy.superseded_in = epoch;
            }
        }))
    }

    /// Refuses while a task runs, or may run, with the volume. Returns the tasks that `force` gives up.
    fn check_release(
        &self,
        holder: &Instance,
        name: &str,
        force: bool,
    ) -> Result<Vec<TaskId>, Rejection> {
        let tasks: Vec<TaskId> = self
            .state
            .tasks_mounting(holder, name)
            .map(|it| it.id)
            .collect();
        if let Some(task) = tasks
            .first()
            .filter(|_| holder.is_reporting() || !self.state.follows(ReplayRule::Resilience))
        {
            return Err(Rejection::VolumeInUse {
                name: name.to_owned(),
                task: *task,
            });
        }
        // An older agent never confirms a stop, but an agent that reports again has received the stop request.
        let has_received_stop = holder.is_reporting() && !holder.knows_generations();
        let is_unconfirmed =
            holder.sticky_volumes[name].unconfirmed_stop.is_some() && !has_received_stop;
        if (is_unconfirmed || !tasks.is_empty()) && !force && !is_seeded(Bug::ReleaseUnchecked) {
            return Err(Rejection::VolumeMayBeInUse {
                name: name.to_owned(),
                instance: holder.id,
            });
        }
        Ok(tasks)
    }

    fn use_copy(
        &mut self,
        change: &VolumeChange,
        (id, generation): (InstanceId, u64),
        force: bool,
    ) -> Result<Reply, Rejection> {
        let (cluster, name) = (&change.cluster, &change.name);
        let is_current = |one: &Instance| {
            let volume = one.sticky_volumes.get(name);
            one.id == id && volume.is_some_and(|volume| volume.generation == generation)
        };
        let holder = self.state.volume_holder(cluster, name);
        let newer = self.state.newer_copies(cluster, name);
        let newer: Vec<_> = newer
            .chain(self.state.unclaimed_copies(cluster, name))
            .map(|(one, copy)| (one.id, copy.generation))
            .collect();
        if holder.is_some_and(is_current) {
            self.retire_copies(cluster, name, &newer);
            if self.state.follows(ReplayRule::VolumeEpochs) {
                let epoch = self.overriding_epoch(cluster, name);
                self.edit_volume(id, name, |volume| {
                    volume.epoch = epoch;
                    volume.is_restored = false;
                });
                self.end_backoff(change);
            }
            return Ok(Reply::Instances(vec![id]));
        }
        let instance = self.instance_with_copy(change, (id, generation))?;
        if instance.status == InstanceStatus::Inactive
            || instance
                .volume_copies
                .iter()
                .any(|it| it.is(name, generation) && it.is_partial)
        {
            return Err(Rejection::VolumeCopyNotFound(name.clone()));
        }
        if holder.is_some() {
            self.release_volume(cluster, name, force)?;
        }
        self.retire_copies(cluster, name, &newer);
        let epoch = self.overriding_epoch(cluster, name);
        // A task on this instance may have been given up, and the instance may not have reconnected since.
        let (tied_at, index) = (self.now, self.index);
        Ok(self.edit_instance(id, |instance| {
            let volume = StickyVolume {
                has_data: true,
                unconfirmed_stop: (!instance.is_reporting()).then_some(index),
                ..StickyVolume::new(tied_at, generation, epoch)
            };
            instance.sticky_volumes.insert(name.clone(), volume);
        }))
    }

    fn retire_copies(&mut self, cluster: &ClusterName, name: &str, copies: &[(InstanceId, u64)]) {
        let epoch = self.overriding_epoch(cluster, name);
        for &(id, generation) in copies {
            self.edit_instance(id, |one| {
                let copy = one.copy_mut(name, generation);
                copy.is_retired = true;
                copy.superseded_in = epoch;
            });
        }
    }

    fn delete_copy(
        &mut self,
        change: &VolumeChange,
        (id, generation): (InstanceId, u64),
    ) -> Result<Reply, Rejection> {
        let (cluster, name) = (&change.cluster, &change.name);
        // Instances with one host name may share a runtime, and then they report the same copy.
        let is_current = |holder: &Instance| {
            let instance = self.state.instance(&id);
            holder.sticky_volumes[name].generation == generation
                && instance.is_some_and(|one| one.hostname == holder.hostname)
        };
        if self
            .state
            .volume_holder(cluster, name)
            .is_some_and(is_current)
        {
            return Err(Rejection::VolumeCopyIsCurrent(name.clone()));
        }
        let status = match self.instance_with_copy(change, (id, generation))?.status {
            InstanceStatus::Inactive => CopyStatus::Gone,
            InstanceStatus::Active | InstanceStatus::Draining => CopyStatus::Deleting,
        };
        Ok(self.edit_instance(id, |instance| {
            let copy = instance.copy_mut(name, generation);
            (copy.status, copy.is_retired) = (status, true);
            copy.is_discarded = false;
        }))
    }

    fn instance_with_copy(
        &self,
        change: &VolumeChange,
        (id, generation): (InstanceId, u64),
    ) -> Result<&Instance, Rejection> {
        let has_it = |one: &&Instance| {
            let mut copies = one.volume_copies.iter();
            one.cluster == change.cluster
                && copies
                    .any(|it| it.is(&change.name, generation) && it.status == CopyStatus::Present)
        };
        let instance = self.state.instance(&id).filter(has_it);
        instance.ok_or_else(|| Rejection::VolumeCopyNotFound(change.name.clone()))
    }

    pub(super) fn edit_volume(
        &mut self,
        id: InstanceId,
        name: &str,
        edit: impl FnOnce(&mut StickyVolume),
    ) -> Reply {
        self.edit_instance(id, |one| {
            one.sticky_volumes.entry(name.to_owned()).and_modify(edit);
        })
    }

    pub(super) fn edit_instance(
        &mut self,
        id: InstanceId,
        edit: impl FnOnce(&mut Instance),
    ) -> Reply {
        let instance = self.state.instance(&id).cloned();
        let mut instance = instance.expect("the caller looked it up");
        edit(&mut instance);
        instance.change_count += 1;
        let cluster = instance.cluster.clone();
        self.put_instance(instance);
        self.touch(Change::Instance(id));
        self.mark_followers_due(&cluster);
        Reply::Instances(vec![id])
    }
}
