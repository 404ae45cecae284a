//! Waiting for tasks, with the rules of the AWS waiters but without their pauses of six seconds.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::ClientError;

/// Reads are cheap for a node, and a task takes tenths of a second to start.
const POLL_PAUSE: Duration = Duration::from_millis(200);

/// The task status to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskStatus {
    /// `lastStatus` RUNNING; a task that stops instead fails the wait.
    Running,
    /// `lastStatus` STOPPED.
    Stopped,
}

impl TaskStatus {
    /// The name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "RUNNING",
            Self::Stopped => "STOPPED",
        }
    }
}

/// Why the tasks did not reach the wanted status.
#[derive(Debug, thiserror::Error)]
pub enum WaitError {
    /// The wait timed out.
    #[error("after {limit:?} not every task is {}: {seen}", wanted.name())]
    TimedOut {
        /// The wanted status.
        wanted: TaskStatus,
        /// The timeout.
        limit: Duration,
        /// Each task and its last status, or why the last call failed.
        seen: String,
    },
    /// A task can no longer reach the wanted status.
    #[error("task {task} cannot become {} any more: {why}", wanted.name())]
    Impossible {
        /// The wanted status.
        wanted: TaskStatus,
        /// The ARN of the task.
        task: String,
        /// Its stop reason, or that it is missing.
        why: String,
    },
    /// A call failed with a permanent error.
    #[error("cannot describe the tasks")]
    Call(#[from] ClientError),
}

impl Client {
    /// Waits until all of these tasks (ids or ARNs) have the wanted status, and returns their descriptions. Transient errors, as
    /// during an election, are retried.
    ///
    /// # Errors
    /// See [`WaitError`].
    pub async fn wait_tasks(
        &self,
        cluster: &str,
        tasks: &[String],
        wanted: TaskStatus,
        limit: Duration,
    ) -> Result<Vec<Value>, WaitError> {
        let deadline = Instant::now() + limit;
        loop {
            let seen = match self
                .describe("DescribeTasks", json!({"cluster": cluster}), "tasks", tasks)
                .await
            {
                Ok(mut answer) => {
                    let now = Seen::deserialize(&answer).unwrap_or_default();
                    if let Some(impossible) = first_impossible(&now, wanted) {
                        return Err(impossible);
                    }
                    let has_arrived = |task: &SeenTask| task.last_status == wanted.name();
                    if now.tasks.len() >= tasks.len() && now.tasks.iter().all(has_arrived) {
                        let Value::Array(described) = answer["tasks"].take() else {
                            unreachable!("describe() always gives an array")
                        };
                        return Ok(described);
                    }
                    summary(&now.tasks)
                }
                Err(error) if error.is_passing() => format!("the last call failed: {error}"),
                Err(error) => return Err(error.into()),
            };
            if Instant::now() + POLL_PAUSE >= deadline {
                return Err(WaitError::TimedOut {
                    wanted,
                    limit,
                    seen,
                });
            }
            sleep(POLL_PAUSE).await;
        }
    }
}

/// What a wait reads of DescribeTasks.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Seen {
    tasks: Vec<SeenTask>,
    failures: Vec<SeenFailure>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SeenTask {
    task_arn: String,
    last_status: String,
    stopped_reason: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SeenFailure {
    arn: String,
    reason: String,
}

/// A missing task, or one that stopped where RUNNING is wanted.
fn first_impossible(seen: &Seen, wanted: TaskStatus) -> Option<WaitError> {
    let impossible = |task: &str, why: &str| WaitError::Impossible {
        wanted,
        task: task.to_owned(),
        why: why.to_owned(),
    };
    if let Some(failure) = seen.failures.first() {
        return Some(impossible(&failure.arn, &failure.reason));
    }
    if wanted != TaskStatus::Running {
        return None;
    }
    let stopped = seen
        .tasks
        .iter()
        .find(|task| task.last_status == "STOPPED")?;
    let why = stopped.stopped_reason.as_deref().unwrap_or("unknown");
    Some(impossible(&stopped.task_arn, why))
}

fn summary(tasks: &[SeenTask]) -> String {
    let one = |task: &SeenTask| {
        let id = task.task_arn.rsplit('/').next().unwrap_or_default();
        format!("{id} {}", task.last_status)
    };
    tasks.iter().map(one).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopped_task_fails_a_wait_for_running_only() {
        let answer = Seen::deserialize(json!({"tasks": [{"taskArn": "t/1", "lastStatus": "STOPPED", "stoppedReason": "exit 3"}], "failures": []})).unwrap();
        assert!(first_impossible(&answer, TaskStatus::Stopped).is_none());
        let error = first_impossible(&answer, TaskStatus::Running).map(|error| error.to_string());
        assert_eq!(
            error.as_deref(),
            Some("task t/1 cannot become RUNNING any more: exit 3")
        );
    }

    #[test]
    fn a_missing_task_fails_every_wait() {
        let answer = Seen::deserialize(
            json!({"tasks": [], "failures": [{"arn": "t/2", "reason": "MISSING"}]}),
        )
        .unwrap();
        assert!(first_impossible(&answer, TaskStatus::Stopped).is_some());
        assert!(first_impossible(&answer, TaskStatus::Running).is_some());
    }
}
