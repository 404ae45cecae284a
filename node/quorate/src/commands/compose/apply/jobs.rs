//! Services that others wait for to complete. Each runs as a task, once for each revision.

use quorate_client::{TaskStatus, client_token};
use serde_json::{Value, json};

use super::{Applier, Change, Result};
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::{Typed, list_all};
use quorate_compose::Service;
use quorate_responses::ecs;

/// On the revision of a task that has succeeded.
pub(super) const DONE_TAG: &str = "quorate:compose-completed";
const STARTED_BY: &str = "quorate-up";

impl Applier<'_> {
    /// The task of an interrupted `up`, if it still runs or has succeeded.
    async fn earlier_run(&self, service: &Service, definition: &str) -> Result<Option<ecs::Task>> {
        if definition.is_empty() {
            return Ok(None);
        }
        for status in ["RUNNING", "STOPPED"] {
            let body =
                json!({"cluster": self.cluster, "family": service.family, "desiredStatus": status});
            let arns = list_all(self.client, "ListTasks", body, "taskArns").await?;
            let described: ecs::DescribeTasksResponse = self
                .client
                .describe(
                    "DescribeTasks",
                    json!({"cluster": self.cluster}),
                    "tasks",
                    &arns,
                )
                .await?
                .typed()?;
            let found = described.tasks.into_iter().find(|task| {
                task.task_definition_arn == definition
                    && task.started_by == STARTED_BY
                    && (task.last_status != "STOPPED" || exit_code(task) == Some(0))
            });
            if let Some(task) = found {
                return Ok(Some(task.value));
            }
        }
        Ok(None)
    }

    pub(super) async fn run_once(
        &mut self,
        service: &Service,
        definition: &str,
        mut body: Value,
    ) -> Result<()> {
        let started = if let Some(task) = self.earlier_run(service, definition).await? {
            self.changes.push(Change {
                action: "await",
                kind: "task",
                name: service.family.clone(),
            });
            Ok(task.task_arn)
        } else {
            (body["clientToken"], body["startedBy"]) = (client_token().into(), STARTED_BY.into());
            let mut ran: ecs::DescribeTasksResponse = self
                .change(("run", "task", &service.family), "ecs:RunTask", body)
                .await?
                .typed()?;
            ran.tasks
                .pop()
                .map(|task| task.value.task_arn)
                .ok_or_else(|| ran.failures.pop().unwrap_or_default().reason)
        };
        if self.is_plan {
            return Ok(());
        }
        let failed = |why: String| {
            Failure::new(
                Exit::Failed,
                format!("{} has not completed: {why}", service.name),
            )
        };
        let arn = &started.map_err(failed)?;
        let task: ecs::Task = self
            .client
            .wait_tasks(
                &self.cluster,
                &[arn.to_owned()],
                TaskStatus::Stopped,
                self.timeout,
            )
            .await?
            .pop()
            .unwrap_or_default()
            .typed()?;
        match exit_code(&task) {
            Some(0) => self.say(&format!("{} has completed", service.family))?,
            Some(code) => {
                return Err(failed(format!("it exited with {code}"))
                    .next(format!("quorate logs {}", short(arn))));
            }
            None => return Err(failed(task.stopped_reason)),
        }
        self.call(
            "ecs:TagResource",
            json!({"resourceArn": definition, "tags": [{"key": DONE_TAG, "value": "true"}]}),
        )
        .await
        .map(drop)
    }
}

fn exit_code(task: &ecs::Task) -> Option<i64> {
    task.containers.first()?.exit_code
}
