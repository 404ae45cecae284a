//! Updates a service when one of its tasks runs, ends or stops being healthy.

use std::collections::BTreeSet;

use quorate_resources::extensions::IMAGE_ID_LABEL;
use quorate_resources::profile::PIN_LABEL;

use super::{Applier, task_sets};
use crate::migrate::ReplayRule;
use crate::restoration::Restoration;
use crate::state::health::was_steady;
use crate::state::{
    DesiredStatus, FinalExit, Health, InstanceStatus, RegisteredDefinition, Service, StopCode, Task,
};

impl Applier<'_> {
    /// Records that a service lost a task: the task is stopping, has ended or is no longer healthy.
    pub(super) fn note_loss(&mut self, task: &Task) {
        if let Some(mut service) = self.service_of(task) {
            self.count_loss(&mut service, task);
            self.put_service(service);
        }
    }

    /// Records the end of a service's task. An unrequested end counts as a deployment failure, unless the task had been healthy for a while.
    pub(super) fn note_end(&mut self, task: &Task) {
        let Some(mut service) = self.service_of(task) else {
            return;
        };
        let was_stop_requested = task.stopping_at.is_some() || self.is_from_backup(task);
        let is_own_fault = match task.stop_code {
            Some(StopCode::TaskFailedToStart | StopCode::EssentialContainerExited) | None => true,
            Some(
                StopCode::UserInitiated
                | StopCode::ServiceSchedulerInitiated
                | StopCode::SpotInterruption
                | StopCode::TerminationNotice
                | StopCode::InfrastructureHealth,
            ) => false,
        };
        let member = task.service.as_ref().map(|member| member.deployment);
        let has_completed = !was_stop_requested && self.has_completed(&service, task);
        self.count_restart(&mut service, task, has_completed);
        if has_completed {
            let (count, mut document) = (
                service.spec.desired_count.saturating_sub(1),
                service.document.object(),
            );
            document.insert("desiredCount".to_owned(), count.into());
            (service.document, service.updates, service.steps) = (
                crate::documents::Document::new(&document),
                service.updates + 1,
                service.steps + 1,
            );
            self.set_desired_count(&mut service, count);
        } else if let Some(id) = member
            && is_own_fault
            && !was_stop_requested
            && !was_steady(task, self.now)
        {
            self.add_failure(&mut service, id);
        }
        self.count_loss(&mut service, task);
        self.put_service(service);
    }

    fn count_loss(&self, service: &mut Service, task: &Task) {
        service.losses += 1;
        if let Some(member) = &task.service {
            task_sets::mark_stabilizing(service, member.deployment, self.now);
        }
    }

    /// Whether a run-once task finished successfully. A server also exits with 0 when its machine shuts down, so the exit does
    /// not count after a reboot, or if the agent was disconnected in the meantime, unless a project's restart policy says so.
    fn has_completed(&self, service: &Service, task: &Task) -> bool {
        let state = &*self.state;
        if !state.follows(ReplayRule::Completion) {
            return false;
        }

        let is_interchangeable = task.replica.is_none()
            && service.spec.scheduling == crate::documents::Scheduling::Replica;
        let is_of_primary =
            service.primary().map(|it| it.id) == task.service.as_ref().map(|it| it.deployment);
        if !is_interchangeable || !is_of_primary {
            return false;
        }

        let was_interrupted = state.follows(ReplayRule::InterruptedExits)
            && task.stop_code != Some(StopCode::EssentialContainerExited);
        let essential = task.containers.iter().filter(|it| it.essential);
        let has_sole_essential_succeeded = essential.map(|it| it.exit_code).eq([Some(0)]);
        if was_interrupted || !has_sole_essential_succeeded {
            return false;
        }

        let completes_by_policy = state.is_migrated() && state.may_complete(&task.definition);
        let has_stayed_connected = state.instance(&task.instance).is_some_and(|instance| {
            instance.is_reporting() && instance.connection_changed_at <= task.created_at
        });
        if !completes_by_policy && !has_stayed_connected {
            return false;
        }

        let first_container = state
            .definition(&task.definition)
            .and_then(|it| it.features().containers.first());
        let within_s = first_container.map_or(0, |it| it.extensions.completes_within);
        let age_s = self.now.since_ms(task.created_at) / 1000;
        age_s < u64::from(within_s)
    }

    /// Whether the task comes from a restored backup. The original cluster may have stopped it after the backup.
    fn is_from_backup(&self, task: &Task) -> bool {
        self.state.follows(ReplayRule::InterruptedExits)
            && Restoration::of(self.state).is_some_and(|it| task.created_at <= it.state_at)
    }

    /// Decides whether the replica of a task that has ended gets another task, if its definition limits restarts.
    fn count_restart(&self, service: &mut Service, task: &Task, has_completed: bool) {
        let (Some(limit), Some(member)) = (self.state.restart_limit(task), &task.service) else {
            return;
        };
        let has_failed = task.stop_code == Some(StopCode::EssentialContainerExited)
            && task.stopping_at.is_none();
        let is_interrupted =
            self.state.is_irreplaceable(task) && !self.was_stopped_on_request(task);
        // The original of a restored cluster may have stopped the task, which is no failure of the task.
        let uses_restart = has_failed && !self.is_from_backup(task) || is_interrupted;
        let desired = service.spec.desired_count;
        let others = Vec::from_iter(self.state.live_tasks_of(&service.key).filter(|it| {
            it.id != task.id && it.service == task.service && it.desired == DesiredStatus::Running
        }));
        let mut deployments = service.deployments.iter_mut();
        let Some(deployment) = deployments.find(|it| it.id == member.deployment) else {
            return;
        };
        let restarts = &mut deployment.restarts;
        let (awaiting_replacement, kept): (Vec<&Task>, Vec<&Task>) = others
            .into_iter()
            .partition(|it| self.needs_replacement(it) && !restarts.is_last(it.id));
        // `take_count` forgets the task, so `is_last` must be read first.
        let was_last = restarts.is_last(task.id);
        let count = restarts.take_count(task.id);
        let is_surplus = kept.len() as u64 + restarts.ended >= desired;
        if has_completed || is_surplus {
            return;
        }

        // The replica gets another task, and keeps its count. A replica's last task is replaced only after a requested stop.
        let is_replaced_for_free =
            !uses_restart && (!was_last || self.was_stopped_on_request(task));
        if is_replaced_for_free {
            restarts.await_next_task(count);
            return;
        }
        let has_restart_left = count < limit && !was_last;
        if has_restart_left {
            restarts.await_next_task(count + 1);
            return;
        }

        // The replica gets no further task. If a live task still waits to be replaced, it stays as the replica's last task.
        let essential = task.containers.iter().filter(|it| it.essential);
        let exit = FinalExit {
            task: task.id,
            code: essential.filter_map(|it| it.exit_code).max(),
        };
        match awaiting_replacement.first() {
            Some(original) => restarts.keep_as_last(original.id, exit),
            None => restarts.end_replica(exit),
        }
    }

    fn needs_replacement(&self, task: &Task) -> bool {
        let is_in_trouble = task.lost_at.is_some()
            || task.health() == Health::Unhealthy
            || !self.is_on_active_instance(task);
        is_in_trouble && !self.state.is_irreplaceable(task)
    }

    fn is_on_active_instance(&self, task: &Task) -> bool {
        let instance = self.state.instance(&task.instance);
        instance.is_some_and(|it| it.status == InstanceStatus::Active)
    }

    /// Whether a user or the scheduler has stopped the task, for another reason than a drain.
    fn was_stopped_on_request(&self, task: &Task) -> bool {
        let was_requested = matches!(
            task.stop_code,
            Some(StopCode::UserInitiated | StopCode::ServiceSchedulerInitiated)
        );
        was_requested && self.is_on_active_instance(task)
    }

    /// Records that a task has run on a service's data with other images than the service's last completed deployment has.
    pub(super) fn note_run_on_data(&mut self, task: &Task) {
        let state = &*self.state;
        let definition = state
            .profile_of(task)
            .and(state.definition(&task.definition));
        let Some(definition) = definition.filter(|it| !it.features().written_data.is_empty())
        else {
            return;
        };
        let affected = match self.service_of(task) {
            Some(own) => {
                Vec::from_iter((self.has_other_images(&own, task) == Some(true)).then_some(own))
            }
            None => self.left_behind_by_job(task, definition),
        };
        for mut service in affected.into_iter().filter(|it| !it.has_newer_data) {
            service.has_newer_data = true;
            // A rollback that was planned before this report must not be applied.
            service.steps += 1;
            self.put_service(service);
        }
    }

    /// The services that share data with a job such as a migration, and that still run the image which the job had before.
    fn left_behind_by_job(&self, task: &Task, job: &RegisteredDefinition) -> Vec<Service> {
        let state = &*self.state;
        let images = |of: &RegisteredDefinition| {
            BTreeSet::from_iter(of.spec.containers.iter().map(|it| {
                let label = |name| it.docker_labels.get(name).cloned();
                (it.image.clone(), label(PIN_LABEL), label(IMAGE_ID_LABEL))
            }))
        };
        let mut earlier = job.id.clone();
        earlier.revision = earlier.revision.saturating_sub(1);
        let replaced = &state.definition(&earlier).map(images).unwrap_or_default() - &images(job);
        let is_left_behind = |service: &&Service| {
            let completed = service
                .completed
                .and_then(|id| state.definition(&state.revision(id)?.spec.definition));
            completed.is_some_and(|it| {
                it.features().profile.is_some()
                    && !it
                        .features()
                        .written_data
                        .is_disjoint(&job.features().written_data)
                    && !images(it).is_disjoint(&replaced)
            })
        };
        let services = state
            .services_in(&task.cluster)
            .filter(|_| !replaced.is_empty());
        services.filter(is_left_behind).cloned().collect()
    }

    /// Whether a container of the task runs another image than it did in the service's last completed deployment.
    fn has_other_images(&self, service: &Service, task: &Task) -> Option<bool> {
        let revision = self.state.revision(service.completed?)?;
        let before = &self
            .state
            .definition(&revision.spec.definition)?
            .spec
            .containers;
        let now = &self.state.definition(&task.definition)?.spec.containers;
        let digests = self.state.image_digests_of_revision(revision);
        let mut containers = now.iter().zip(&task.containers);
        Some(containers.any(|(new, running)| {
            let Some(old) = before.iter().find(|it| it.name == new.name) else {
                return false;
            };
            match digests.get(&new.name) {
                Some(digest) if !running.image_digest.is_empty() => *digest != running.image_digest,
                _ => {
                    old.image != new.image
                        || old.docker_labels.get(IMAGE_ID_LABEL)
                            != new.docker_labels.get(IMAGE_ID_LABEL)
                }
            }
        }))
    }
}
