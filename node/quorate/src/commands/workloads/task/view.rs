//! Renders tasks as a table, and API failures as errors.

use quorate_operations::{WithJson, ecs};

use crate::failure::{Exit, Failure};
use crate::render::{row, short, table};

/// Combines the `failures` of a response into one error, if there are any.
pub(crate) fn refused(failures: &[ecs::Failure]) -> Option<Failure> {
    let one = |failure: &ecs::Failure| {
        let parts = [short(&failure.arn), &failure.reason, &failure.detail];
        parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join(" ")
    };
    let all = failures.iter().map(one).collect::<Vec<_>>().join("; ");
    match failures {
        [] => None,
        missing if missing.iter().all(|failure| failure.reason == "MISSING") => Some(
            Failure::new(Exit::NotFound, all)
                .next("`quorate task ls --status all` lists the tasks"),
        ),
        _ => Some(
            Failure::new(Exit::Failed, all).next("`quorate instance ls` shows the free resources"),
        ),
    }
}

/// Renders tasks as a table.
pub(super) fn tasks_table(tasks: &[WithJson<ecs::Task>]) -> String {
    let row = |task: &WithJson<ecs::Task>| {
        row![
            short(&task.task_arn),
            short(&task.task_definition_arn),
            task.last_status,
            task.desired_status,
            short(&task.container_instance_arn),
            ports(task),
            match task.attributes.iter().any(ecs::Attribute::is_lost) {
                true => "lost: its instance does not report",
                false => &task.stopped_reason,
            },
        ]
    };
    let heads = [
        "TASK",
        "DEFINITION",
        "LAST",
        "DESIRED",
        "INSTANCE",
        "PORTS",
        "REASON",
    ];
    table(&heads, tasks.iter().map(row))
}

/// `host->container` of every published port, after the task's own address.
fn ports(task: &ecs::Task) -> String {
    let bindings = task
        .containers
        .iter()
        .flat_map(|container| &container.network_bindings);
    let one = |binding: &ecs::NetworkBinding| {
        format!("{}->{}", binding.host_port, binding.container_port)
    };
    let address = task.address().map(str::to_owned);
    address
        .into_iter()
        .chain(bindings.map(one))
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::{Value, json};

    use super::*;
    use crate::response::example;

    fn task() -> Value {
        json!({
            "taskArn": "arn:aws:ecs:us-east-1:000000000000:task/default/0123", "lastStatus": "RUNNING", "desiredStatus": "RUNNING",
            "taskDefinitionArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:3",
            "containers": [{"name": "app", "networkBindings": [{"hostPort": 49153, "containerPort": 8080}]}],
            "attachments": [],
        })
    }

    #[test]
    fn a_task_is_a_row() {
        let expected = "\
TASK  DEFINITION  LAST     DESIRED  INSTANCE  PORTS        REASON
0123  web:3       RUNNING  RUNNING  -         49153->8080  -
";
        assert_eq!(tasks_table(&[example(task())]), expected);
    }

    #[test]
    fn failures_decide_the_exit_code() {
        let code =
            |failures: Value| refused(&example::<Vec<_>>(failures)).map(|failure| failure.code);
        assert_eq!(code(json!([])), None);
        assert_eq!(
            code(json!([{"arn": "x/0123", "reason": "MISSING"}])),
            Some(3)
        );
        let failure = refused(&example::<Vec<_>>(
            json!([{"arn": "c/mi-1", "reason": "RESOURCE:CPU"}, {"reason": "AGENT"}]),
        ))
        .unwrap();
        assert!(
            failure.code == 1 && failure.to_string().starts_with("mi-1 RESOURCE:CPU; AGENT"),
            "{failure}"
        );
    }
}
