//! Applies agents' reports to tasks. A status only moves forward, stop details are set once, and reports from an older session
//! are rejected. Only the health of a running container can change in both directions.

use quorate_bugs::{Bug, is_seeded};

use super::Applier;
use crate::command::{Change, ContainerObserved, Rejection, Reply, TaskObserved};
use crate::ids::{DeploymentId, InstanceId, SessionId};
use crate::state::health::is_healthy;
use crate::state::{
    Confirmation, Container, ContainerStatus, DesiredStatus, Health, StopCode, Task, TaskStatus,
};

impl Applier<'_> {
    pub(super) fn observe(
        &mut self,
        instance: InstanceId,
        session: SessionId,
        tasks: &[TaskObserved],
    ) -> Result<Reply, Rejection> {
        self.instance_in_session(instance, session)?;
        for report in tasks {
            self.observe_task(instance, report);
        }
        Ok(Reply::Done)
    }

    pub(super) fn pin_image(
        &mut self,
        deployment: DeploymentId,
        container: &str,
        digest: &str,
    ) -> Result<Reply, Rejection> {
        let revision = self.state.revision(deployment);
        let mut revision = revision
            .ok_or(Rejection::DeploymentNotFound(deployment))?
            .clone();
        let pinned = revision.image_digests.entry(container.to_owned());
        pinned.or_insert_with(|| digest.to_owned());
        self.state.put_revision(revision);
        Ok(Reply::Done)
    }

    /// Applies the report on one task. A task that has ended or is on another instance is ignored; the agent learns that from its
    /// full set of assignments.
    fn observe_task(&mut self, instance: InstanceId, report: &TaskObserved) {
        let current = self
            .state
            .tasks
            .get(&report.task)
            .filter(|task| task.instance == instance)
            .filter(|task| task.holds_resources() || is_seeded(Bug::StatusGoesBack));
        let Some(before) = current.cloned() else {
            return;
        };
        let mut task = Task::clone(&before);
        for container in &mut task.containers {
            if let Some(observed) = report
                .containers
                .iter()
                .find(|observed| observed.name == container.name)
            {
                observe_container(container, observed);
            }
        }
        task.pull_started_at = task.pull_started_at.or(report.pull_started_at);
        task.pull_stopped_at = task.pull_stopped_at.or(report.pull_stopped_at);
        task.execution_stopped_at = task.execution_stopped_at.or(report.execution_stopped_at);
        if task.last.may_become(report.status) || is_seeded(Bug::StatusGoesBack) {
            self.advance(&mut task, report);
        }
        self.confirm(&mut task, report);
        if task.health() != Health::Healthy {
            task.healthy_at = None;
        } else if before.health() != Health::Healthy {
            task.healthy_at = Some(self.now);
        }
        // A health change needs its own event, unless a status change has already raised the version.
        let has_new_changes = healths(&before).ne(healths(&task)) || before.lost_at != task.lost_at;
        if task.version == before.version && has_new_changes {
            task.version += 1;
        }
        if is_healthy(&before, self.now) && !is_healthy(&task, self.now) && task.holds_resources() {
            self.note_loss(&task);
        }
        if *before != task {
            self.touch(Change::Task {
                task: task.id,
                instance,
            });
            self.put_task(task);
        }
    }

    /// A report shows that a lost task is still there, and may show that it has run for `healthy-after`.
    fn confirm(&self, task: &mut Task, report: &TaskObserved) {
        if !self.is_unreachable(task) {
            task.lost_at = None;
        }
        if task.confirmation != Some(Confirmation::Awaited) {
            return;
        }
        if report.is_steady {
            task.confirmation = Some(Confirmation::Received(self.now));
        } else if !self.confirms_tasks(task.instance) {
            // The agent was rolled back to a release that sends no such report.
            task.confirmation = None;
        }
    }

    fn advance(&mut self, task: &mut Task, report: &TaskObserved) {
        match report.status {
            TaskStatus::Stopped => {
                let never_ran = task.started_at.is_none();
                let guess = if never_ran {
                    StopCode::TaskFailedToStart
                } else {
                    StopCode::EssentialContainerExited
                };
                if task.stop_code.is_none() {
                    task.stop_code = report.stop_code.or(Some(guess));
                    task.stopped_reason.clone_from(&report.reason);
                }
                for container in &mut task.containers {
                    container.status = ContainerStatus::Stopped;
                }
                task.desired = DesiredStatus::Stopped;
                // A container can start and exit between two reports.
                if task.containers.iter().any(|it| it.exit_code.is_some()) {
                    self.note_run_on_data(task);
                }
                self.note_start_failure(task);
                self.mark_stopped(task);
            }
            TaskStatus::Running => {
                task.started_at = Some(self.now);
                self.confirm_volumes(task);
                self.note_start(task);
                self.note_run_on_data(task);
                task.last = TaskStatus::Running;
                task.version += 1;
            }
            // Agents report only PENDING, RUNNING and STOPPED; the control plane sets the other statuses.
            TaskStatus::Provisioning
            | TaskStatus::Pending
            | TaskStatus::Activating
            | TaskStatus::Deactivating
            | TaskStatus::Stopping
            | TaskStatus::Deprovisioning => {}
        }
    }
}

fn healths(task: &Task) -> impl Iterator<Item = Option<Health>> {
    task.containers.iter().map(|container| container.health)
}

fn observe_container(container: &mut Container, report: &ContainerObserved) {
    if container.status == ContainerStatus::Stopped {
        return;
    }
    container.status = container.status.max(report.status);
    if !report.runtime_id.is_empty() {
        container.runtime_id.clone_from(&report.runtime_id);
    }
    if !report.image_digest.is_empty() {
        container.image_digest.clone_from(&report.image_digest);
    }
    if !report.bindings.is_empty() {
        container.bindings.clone_from(&report.bindings);
    }
    if container.status == ContainerStatus::Running && container.health.is_some() {
        container.health = report.health.or(container.health);
    }
    if report.status == ContainerStatus::Stopped {
        container.exit_code = report.exit_code;
        container.reason.clone_from(&report.reason);
        container.last_output.clone_from(&report.last_output);
    }
}
