//! Services that others wait for to complete. Each runs as a task, once for each revision.

use quorate_client::{TaskStatus, client_token};
use serde_json::{Value, json};

use super::{Applier, Change, Result};
use crate::failure::{Exit, Failure};
use crate::render::{list, short, text};
use quorate_compose::Service;

/// On the revision of a task that has succeeded.
pub(super) const DONE_TAG: &str = "quorate:compose-completed";
const STARTED_BY: &str = "quorate-up";

impl Applier<'_> {
    /// The task of an interrupted `up`, if it still runs or has succeeded.
    async fn earlier_run(&self, service: &Service, definition: &Value) -> Result<Option<Value>> {
        if definition.is_null() {
            return Ok(None);
        }
        for status in ["RUNNING", "STOPPED"] {
            let body =
                json!({"cluster": self.cluster, "family": service.family, "desiredStatus": status});
            let arns = self.client.paginate("ListTasks", body, "taskArns").await?;
            let arns = Vec::from_iter(arns.iter().map(|arn| text(arn, "")));
            let described = self
                .client
                .describe(
                    "DescribeTasks",
                    json!({"cluster": self.cluster}),
                    "tasks",
                    &arns,
                )
                .await?;
            let found = list(&described, "/tasks").iter().find(|task| {
                task["taskDefinitionArn"] == *definition
                    && task["startedBy"] == STARTED_BY
                    && (task["lastStatus"] != "STOPPED" || task["containers"][0]["exitCode"] == 0)
            });
            if found.is_some() {
                return Ok(found.cloned());
            }
        }
        Ok(None)
    }

    pub(super) async fn run_once(&mut self, service: &Service, mut body: Value) -> Result<()> {
        let definition = body["taskDefinition"].clone();
        let started = if let Some(task) = self.earlier_run(service, &definition).await? {
            self.changes.push(Change {
                action: "await",
                kind: "task",
                name: service.family.clone(),
            });
            json!({"tasks": [task]})
        } else {
            (body["clientToken"], body["startedBy"]) = (client_token().into(), STARTED_BY.into());
            self.change(("run", "task", &service.family), "ecs:RunTask", body)
                .await?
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
        let arn = started["tasks"][0]["taskArn"]
            .as_str()
            .ok_or_else(|| failed(text(&started, "/failures/0/reason")))?;
        let task = self
            .client
            .wait_tasks(
                &self.cluster,
                &[arn.to_owned()],
                TaskStatus::Stopped,
                self.timeout,
            )
            .await?
            .pop()
            .unwrap_or_default();
        match task["containers"][0]["exitCode"].as_i64() {
            Some(0) => self.say(&format!("{} has completed", service.family))?,
            Some(code) => {
                return Err(failed(format!("it exited with {code}"))
                    .next(format!("quorate logs {}", short(arn))));
            }
            None => return Err(failed(text(&task, "/stoppedReason"))),
        }
        self.call(
            "ecs:TagResource",
            json!({"resourceArn": definition, "tags": [{"key": DONE_TAG, "value": "true"}]}),
        )
        .await
        .map(drop)
    }
}
