//! The order in which a drain stops tasks. A task that cannot move is down until its instance returns, and other tasks may need it
//! to start elsewhere, so it stops last.

use super::{InstanceStatus, State, Task};
use crate::documents::Scheduling;

impl State {
    /// Whether no task can take the place of a project's task: no active instance has its host paths, or its work must
    /// not run twice. A drain stops such a task whatever the service's minimum is.
    pub(crate) fn is_stranded(&self, task: &Task) -> bool {
        let service = self
            .profile_of(task)
            .and(task.service_key())
            .and_then(|key| self.service(&key));
        let Some(primary) = service.and_then(|it| it.primary()) else {
            return false;
        };
        let definition = self.definition(&primary.definition);
        let needs = definition
            .map(|it| self.path_needs(&task.cluster, it))
            .unwrap_or_default();
        let mut active = self
            .instances_in(&task.cluster)
            .filter(|it| it.status == InstanceStatus::Active);
        let is_current = task.service.as_ref().map(|it| it.deployment) == Some(primary.id);
        is_current && self.is_irreplaceable(task)
            || !needs.is_empty()
                && !active.any(|instance| needs.iter().all(|it| it.is_met_by(instance)))
    }

    /// Whether the task is stranded, or is its service's only task and is tied to its instance by its data.
    #[must_use]
    pub fn cannot_move(&self, task: &Task) -> bool {
        if self.is_stranded(task) {
            return true;
        }
        let service = task.service_key().and_then(|key| self.service(&key));
        service
            .zip(self.definition(&task.definition))
            .is_some_and(|(service, definition)| {
                service.spec.scheduling == Scheduling::Replica
                    && service.spec.desired_count == 1
                    && (!definition.spec.sticky_volumes.is_empty()
                        || self.writes_local_data_alone(service, definition))
            })
    }

    /// The task that must leave a draining instance before `task` stops, if there is one.
    #[must_use]
    pub fn awaited_before_drain_of(&self, task: &Task) -> Option<&Task> {
        let is_draining = self.instance(&task.instance)?.status == InstanceStatus::Draining;
        if !is_draining
            || task.lost_at.is_some()
            || task.started_at.is_none()
            || !self.is_migrated()
            || !self.cannot_move(task)
        {
            return None;
        }
        let mut others = self.live_tasks_on(&task.instance);
        others.find(|it| !self.cannot_move(it) && !self.is_daemon_task(it))
    }

    /// Whether a DAEMON service has started the task.
    #[must_use]
    pub fn is_daemon_task(&self, task: &Task) -> bool {
        let service = task.service_key().and_then(|key| self.service(&key));
        service.is_some_and(|it| it.spec.scheduling == Scheduling::Daemon)
    }
}
