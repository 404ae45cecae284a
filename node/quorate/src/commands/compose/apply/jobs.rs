//! Runs jobs. A job is a Compose service on which another depends with `service_completed_successfully`. It runs as a standalone
//! task, once for each revision of its task definition.

use quorate_client::client_token;
use quorate_compose::Service;
use quorate_responses::ecs;
use serde_json::{Value, json};

use super::{Applier, Result};
use crate::commands::service::progress::{Stage, cause, tasks};
use crate::failure::{Exit, Failure};
use crate::response::Typed;

/// A tag that marks a task definition revision whose job has succeeded.
pub(super) const DONE_TAG: &str = "quorate:compose-completed";
const STARTED_BY: &str = "quorate-up";

impl Applier<'_> {
    /// Starts the job and returns its task's ARN. A task from an interrupted `up` is reused if it is still running or has succeeded.
    pub(super) async fn start_job(&mut self, service: &Service, mut body: Value) -> Result<String> {
        for status in ["RUNNING", "STOPPED"] {
            let all = tasks(
                self.client,
                &self.cluster,
                json!({"family": service.family, "desiredStatus": status}),
            )
            .await?;
            if let Some(task) = all.into_iter().find(|it| {
                body["taskDefinition"] == it.task_definition_arn
                    && it.started_by == STARTED_BY
                    && (it.last_status != "STOPPED" || has_succeeded(it) && !self.is_forced)
            }) {
                self.list_change("await", "task", &service.family);
                return Ok(task.task_arn);
            }
        }
        self.stop_jobs(&service.family).await?;
        (body["clientToken"], body["startedBy"]) = (client_token().into(), STARTED_BY.into());
        let mut ran: ecs::DescribeTasksResponse = self
            .change(("run", "task", &service.family), "ecs:RunTask", body)
            .await?
            .typed()?;
        match ran.failures.pop() {
            Some(failure) => Err(Failure::new(
                Exit::Failed,
                format!(
                    "{} has not completed: no instance can run it: {} {}",
                    service.name, failure.reason, failure.detail
                ),
            )),
            None => Ok(ran.tasks.pop().unwrap_or_default().value.task_arn),
        }
    }

    /// Stops the job's tasks that an earlier `up` left running.
    pub(super) async fn stop_jobs(&mut self, family: &str) -> Result<()> {
        for task in tasks(self.client, &self.cluster, json!({"family": family}))
            .await?
            .into_iter()
            .filter(|it| it.started_by == STARTED_BY)
        {
            self.change(
                ("stop", "task", family),
                "ecs:StopTask",
                json!({"cluster": self.cluster, "task": task.task_arn}),
            )
            .await?;
            if !self.is_plan {
                self.client
                    .wait_tasks(
                        &self.cluster,
                        &[task.task_arn],
                        quorate_client::TaskStatus::Stopped,
                        self.timeout,
                    )
                    .await?;
            }
        }
        Ok(())
    }

    pub(super) async fn poll_job(&self, service: &Service, arn: &str) -> Result<Stage> {
        let task = self
            .call(
                "ecs:DescribeTasks",
                json!({"cluster": self.cluster, "tasks": [arn]}),
            )
            .await?
            .typed::<ecs::DescribeTasksResponse>()?
            .tasks
            .pop()
            .unwrap_or_default();
        match &*task.last_status {
"STOPPED" if has_succeeded(&task) => self.call("ecs:TagResource", json!({"resourceArn": task.task_definition_arn, "tags": [{"key": DONE_TAG, "value": "true"}]})).await.map(|_| Stage::Stable),
"STOPPED" => Err(cause(self.client, &format!("{} has not completed", service.name), &task).await),
"RUNNING" => Ok(Stage::Started),
_ => Ok(Stage::Pending),
}
    }
}

fn has_succeeded(task: &ecs::Task) -> bool {
    task.stop_code == "EssentialContainerExited"
        && task
            .containers
            .first()
            .is_some_and(|it| it.exit_code == Some(0))
}
