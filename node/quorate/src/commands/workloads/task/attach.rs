//! `quorate task run --attach`: prints a task's output until it has stopped, and passes on its exit code.

use std::io::{self, Write as _};
use std::time::Duration;

use quorate_client::Client;
use quorate_operations::{admin, ecs};
use quorate_resources::reason::StoppedReason;
use quorate_resources::task_definition::ContainerDefinition;
use tokio::time::{Instant, sleep};

use crate::commands::inspect::logs::{LogReader, POLL, Prefix, warn};
use crate::failure::{Exit, Failure};
use crate::render::{Format, short};
use crate::response::Requests;
use crate::signals::unless_interrupted;

/// How long to wait for more output once the task has stopped. Each new line restarts the wait.
const OUTPUT_WAIT: Duration = Duration::from_secs(15);
const CALL_LIMIT: Duration = Duration::from_secs(60);

/// Follows the task until it stops. `container` selects the container whose exit code is returned. The task must start within
/// `start_limit`.
pub(crate) async fn attach(
    client: &Client,
    task: &ecs::Task,
    container: Option<&str>,
    start_limit: Duration,
    output: Format,
) -> Result<(), Failure> {
    let id = short(&task.task_arn).to_owned();
    let definition = client
        .request(&ecs::DescribeTaskDefinition {
            task_definition: task.task_definition_arn.clone(),
            ..Default::default()
        })
        .await?;
    let is_deciding =
        |one: &&ContainerDefinition| container.map_or(one.is_essential(), |name| one.name == name);
    let deciding: Vec<&str> = definition
        .task_definition
        .container_definitions
        .iter()
        .filter(is_deciding)
        .map(|one| one.name.as_str())
        .collect();
    let followed = unless_interrupted(follow(client, task, &id, start_limit, output)).await;
    exit_status(
        &followed.map_err(|failure| {
            failure.next(format!(
                "the task may still run: quorate logs -f {id}, or quorate task stop {id}"
            ))
        })?,
        &deciding,
    )
}

/// Returns the stopped task.
async fn follow(
    client: &Client,
    task: &ecs::Task,
    id: &str,
    start_limit: Duration,
    output: Format,
) -> Result<ecs::Task, Failure> {
    let prefix = Prefix {
        container: task.containers.len() > 1,
        ..Prefix::default()
    };
    let logs = admin::ReadTaskLogs {
        cluster: Some(task.cluster_arn.clone()),
        task: id.to_owned(),
        ..Default::default()
    };
    let mut reader = LogReader::new(client, logs);
    let describe = ecs::DescribeTasks {
        cluster: task.cluster_arn.clone(),
        tasks: vec![id.to_owned()],
        ..Default::default()
    };
    let began = Instant::now();
    let mut active_at = began;
    loop {
        let mut described = client
            .request_until(&describe, Instant::now() + CALL_LIMIT)
            .await?;
        let now = described.value.tasks.pop().unwrap_or_default().value;
        let page = reader.next().await?;
        for event in &page.events {
            let line = prefix.render_as(output, event);
            // The exit code matters even if the output is no longer read.
            let _ = if event.is_stderr && output != Format::Json {
                io::stderr().write_all(line.as_bytes())
            } else {
                io::stdout().write_all(line.as_bytes())
            };
        }
        let is_stopped = now.last_status == "STOPPED" || now.task_arn.is_empty();
        if !is_stopped || !page.events.is_empty() {
            active_at = Instant::now();
        }
        let is_read = |one: &ecs::Container| {
            one.exit_code.is_none() || page.ended.iter().any(|ended| ended.container == one.name)
        };
        if page.has_more {
            continue;
        } else if is_stopped && now.containers.iter().all(is_read) {
            return Ok(now);
        } else if active_at.elapsed() > OUTPUT_WAIT {
            warn("the end of the task's output has not arrived; its agent may be disconnected");
            return Ok(now);
        } else if !is_stopped
            && now
                .containers
                .iter()
                .all(|one| one.last_status == "PENDING")
            && began.elapsed() > start_limit
        {
            return Err(Failure::new(
                Exit::WaitTimedOut,
                format!(
                    "the task {id} has not started within {} s",
                    start_limit.as_secs()
                ),
            ));
        }
        sleep(POLL).await;
    }
}

/// Chooses the exit code among the `deciding` containers. A container that exited by itself takes precedence over those that were
/// stopped as a result.
fn exit_status(task: &ecs::Task, deciding: &[&str]) -> Result<(), Failure> {
    const STOPPED_BY_SIGNAL: [i64; 2] = [137, 143];
    let containers = || {
        task.containers
            .iter()
            .filter(|one| deciding.contains(&one.name.as_str()))
    };
    let codes = containers()
        .map(|one| one.exit_code)
        .collect::<Option<Vec<i64>>>();
    let reasons = containers()
        .map(|one| one.reason.clone())
        .filter(|reason| !reason.is_empty());
    let reason = reasons
        .chain([task.stopped_reason.clone()])
        .next()
        .unwrap_or_default();
    let was_stopped = |code: &i64| {
        task.stop_code == "EssentialContainerExited"
            && STOPPED_BY_SIGNAL.contains(code)
            && !containers().any(|one| {
                one.exit_code == Some(*code) && StoppedReason::OutOfMemory.is_in(&one.reason)
            })
    };
    match codes
        .into_iter()
        .flatten()
        .min_by_key(|code| (was_stopped(code), *code == 0))
    {
        Some(code) if STOPPED_BY_SIGNAL.contains(&code) => Err(Failure::with_code(
            code as u8,
            format!("the task was stopped: {reason}"),
        )),
        Some(code) => Failure::pass_on(code),
        None => Err(Failure::new(
            Exit::Failed,
            format!("the task stopped without an exit code: {reason}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;
    use serde_json::json;

    #[test]
    fn the_code_is_that_of_the_container_that_ended_the_task() {
        for (codes, expected) in [
            (json!([0, 0]), 0),
            (json!([0, 3]), 3),
            (json!([143, 0]), 0),
            (json!([137, 2]), 2),
            (json!([137, 137]), 137),
            (json!([0, null]), 1),
        ] {
            let task = json!({"stopCode": "EssentialContainerExited", "containers": [{"name": "a", "exitCode": codes[0]}, {"name": "b", "exitCode": codes[1]}, {"name": "side", "exitCode": 9}]});
            assert_eq!(
                exit_status(&example(task), &["a", "b"])
                    .map_or_else(|failure| failure.code, |()| 0),
                expected,
                "{codes}"
            );
        }
    }

    #[test]
    fn a_stopped_job_fails_even_if_its_sidecar_exits_cleanly() {
        let task = json!({"stopCode": "UserInitiated", "containers": [{"name": "a", "exitCode": 143}, {"name": "b", "exitCode": 0}]});
        assert!(exit_status(&example(task), &["a", "b"]).is_err_and(|failure| failure.code == 143));
    }
}
