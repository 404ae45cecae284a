//! Paused deployments: a pause starts at the stage of its hook, and ends by a call or a timeout.

use super::Applier;
use crate::command::{HookStart, Rejection, Reply};
use crate::documents::Stage;
use crate::ids::DeploymentId;
use crate::state::{Pause, PauseStatus, RolloutStatus, Service, ServiceDeployment, StopCode, Task};

impl Applier<'_> {
    /// Pauses the deployment at each of the service's hooks for this stage.
    pub(super) fn pause(&mut self, service: &Service, id: DeploymentId, stage: Stage) {
        let Some(mut record) = self.state.service_deployment(id).cloned() else {
            return;
        };
        let round = service.deployment(id).map_or(0, |one| one.round_of(stage));
        let suffix = if round > 0 {
            format!("-{round}")
        } else {
            String::new()
        };
        for (number, hook) in (1..).zip(&service.spec.hooks) {
            if hook.stages.contains(&stage) {
                let number: usize = number;
                record.pauses.push(Pause {
                    id: format!("{}-{number}{suffix}", stage.as_str()),
                    stage,
                    status: PauseStatus::Awaiting,
                    expires_at: self.now.plus_ms(hook.timeout_ms),
                    rolls_back: hook.rolls_back,
                    round,
                    runs: hook.runs.clone(),
                    task: None,
                });
            }
        }
        record.updated_at = self.now;
        self.state.put_service_deployment(record);
    }

    pub(super) fn time_out(&mut self, id: DeploymentId) {
        let Some(mut record) = self.state.service_deployment(id).cloned() else {
            return;
        };
        let now = self.now;
        let late = |one: &&mut Pause| one.status == PauseStatus::Awaiting && one.expires_at <= now;
        for pause in record.pauses.iter_mut().filter(late) {
            pause.status = PauseStatus::TimedOut;
            if pause.rolls_back {
                record.status = RolloutStatus::RollbackRequested;
            }
        }
        record.updated_at = now;
        self.stop_hook_tasks(&record, |pause| pause.status == PauseStatus::TimedOut);
        self.state.put_service_deployment(record);
    }

    pub(super) fn continue_deployment(
        &mut self,
        id: DeploymentId,
        hook: &str,
        is_rollback: bool,
    ) -> Result<Reply, Rejection> {
        let reply = self.decide_pause(id, hook, is_rollback)?;
        if let Some(record) = self.state.service_deployment(id).cloned() {
            self.stop_hook_tasks(&record, |pause| pause.id == hook);
        }
        Ok(reply)
    }

    fn decide_pause(
        &mut self,
        id: DeploymentId,
        hook: &str,
        is_rollback: bool,
    ) -> Result<Reply, Rejection> {
        let record = self.state.service_deployment(id).cloned();
        let mut record = record.ok_or(Rejection::DeploymentNotFound(id))?;
        let is_open = record.status == RolloutStatus::InProgress;
        let mut waiting = record.pauses.iter_mut();
        let pause = waiting
            .find(|one| one.id == hook && one.status == PauseStatus::Awaiting)
            .filter(|_| is_open);
        let Some(pause) = pause else {
            let hook = hook.to_owned();
            let deployment = id;
            return Err(Rejection::NotPaused { deployment, hook });
        };
        pause.status = if is_rollback {
            PauseStatus::Failed
        } else {
            PauseStatus::Succeeded
        };
        if is_rollback {
            record.status = RolloutStatus::RollbackRequested;
        }
        record.updated_at = self.now;
        let service = self.active_service(&record.service)?;
        self.state.put_service_deployment(record);
        self.put_updated(service);
        Ok(Reply::Deployment(id))
    }

    pub(super) fn start_hook(&mut self, start: &HookStart) {
        self.start(&start.task, None, None);
        let (task, record) = (
            self.state.task(&start.task.id).cloned(),
            self.state.service_deployment(start.deployment).cloned(),
        );
        let (Some(task), Some(mut record)) = (task, record) else {
            return;
        };
        record
            .pauses
            .iter_mut()
            .filter(|one| one.id == start.hook)
            .for_each(|one| one.task = Some(task.id));
        self.state.put_service_deployment(record);
        self.state.put_task(Task {
            hook_of: Some(start.deployment),
            ..task
        });
    }

    /// A hook succeeds if its task ended by itself, and every essential container that has an exit code exited with 0.
    pub(super) fn end_hook(&mut self, task: &Task) {
        let record = task
            .hook_of
            .and_then(|id| self.state.service_deployment(id));
        let Some((id, hook)) = record.and_then(|record| {
            Some((
                record.id,
                record
                    .pauses
                    .iter()
                    .find(|one| one.task == Some(task.id))?
                    .id
                    .clone(),
            ))
        }) else {
            return;
        };
        let codes: Vec<i32> = task
            .containers
            .iter()
            .filter(|one| one.essential)
            .filter_map(|one| one.exit_code)
            .collect();
        let is_success = task.stop_code == Some(StopCode::EssentialContainerExited)
            && !codes.is_empty()
            && codes.iter().all(|code| *code == 0);
        // The decision is rejected if the pause has already ended, which is harmless.
        let _ = self.decide_pause(id, &hook, !is_success);
    }

    /// Stops the tasks of pauses that no longer wait for them.
    pub(super) fn stop_hook_tasks(
        &mut self,
        record: &ServiceDeployment,
        is_over: impl Fn(&Pause) -> bool,
    ) {
        for task in record
            .pauses
            .iter()
            .filter(|one| is_over(one))
            .filter_map(|one| one.task)
        {
            // The stop is rejected if the task's record has expired, which is harmless.
            let _ = self.stop_task(
                task,
                StopCode::ServiceSchedulerInitiated,
                "The deployment no longer waits for this lifecycle hook.",
            );
        }
    }
}
