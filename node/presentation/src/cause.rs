//! Why a deployment makes no progress: the first of its tasks that failed, or else the service's placement event.

use quorate_operations::{admin, ecs};
use quorate_resources::reason::StoppedReason;

use crate::short;

/// The first cause of a deployment's failure or delay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// What went wrong.
    pub what: String,
    /// A hint with the command that shows more details, if there is one.
    pub look: Option<String>,
    /// ARN of the task that failed.
    pub task: Option<String>,
    /// The last output lines of the task's containers. Empty until [`Cause::with_output`] is called.
    pub printed: Vec<String>,
}

impl Cause {
    /// Finds the earliest failure among a deployment's stopped tasks. Tasks that were stopped on purpose are ignored.
    pub fn of_tasks(ended: &[ecs::Task]) -> Option<Self> {
        let at = |task: &ecs::Task| task.stopped_at.unwrap_or(f64::MAX);
        let failed = ended.iter().filter(|task| has_failed(task));
        let first = failed.min_by(|one, other| {
            at(one)
                .total_cmp(&at(other))
                .then_with(|| one.task_arn.cmp(&other.task_arn))
        });
        first.map(Self::of_task)
    }

    fn of_task(task: &ecs::Task) -> Self {
        let (arn, instance, reason) = (
            &task.task_arn,
            &task.container_instance_arn,
            &task.stopped_reason,
        );
        let ends = task.containers.iter();
        let ends: Vec<String> = ends.filter_map(|one| end(one, reason)).collect();
        let ends = match ends.as_slice() {
            [] => String::new(),
            some => format!(" ({})", some.join("; ")),
        };
        Self {
            what: format!("task {} on {}: {reason}{ends}", short(arn), short(instance)),
            look: output(task, short(arn)),
            task: Some(arn.clone()),
            printed: Vec::new(),
        }
    }

    /// Adds the containers' last output from a DescribeTaskOutput response.
    pub fn with_output(mut self, answer: &admin::TaskOutputList) -> Self {
        let containers = answer.tasks.iter().flat_map(|task| &task.containers);
        let lines = containers.flat_map(|one| {
            one.last_output
                .lines()
                .map(|line| format!("{} | {line}", one.name))
        });
        self.printed = lines.collect();
        self
    }

    /// Finds the newest service event that reports an obstacle. Pass only the events since the deployment began.
    pub fn of_events<'a>(mut newest_first: impl Iterator<Item = &'a str>) -> Option<Self> {
        // ECS's words: "was unable to place a task", "is unable to consistently start tasks".
        let found = newest_first.find(|message| message.contains(" unable to "));
        found.map(|message| Self {
            what: message.to_owned(),
            look: None,
            task: None,
            printed: Vec::new(),
        })
    }
}

/// Whether the task stopped because it failed, its instance failed, or it was unhealthy.
fn has_failed(task: &ecs::Task) -> bool {
    match task.stop_code.as_str() {
        "TaskFailedToStart" | "EssentialContainerExited" | "InfrastructureHealth" => true,
        _ => StoppedReason::is_unhealthy(&task.stopped_reason),
    }
}

/// Describes a container's exit code and reason. The reason is omitted if `known`, the task's reason, already contains it.
fn end(container: &ecs::Container, known: &str) -> Option<String> {
    let (name, reason) = (&container.name, container.reason.clone());
    let code = container.exit_code;
    let code = code.map(|code| format!("exit code {code}"));
    let details = [code, Some(reason).filter(|reason| !known.contains(reason))];
    let details: Vec<String> = details.into_iter().flatten().collect();
    (!details.is_empty()).then(|| format!("{name}: {}", details.join(", ")))
}

/// How to read all that the task printed, if one of its containers failed.
fn output(task: &ecs::Task, id: &str) -> Option<String> {
    let has_failed = |one: &ecs::Container| one.exit_code.is_some_and(|code| code != 0);
    let cluster = task
        .task_arn
        .split('/')
        .nth(1)
        .filter(|name| *name != "default")
        .map(|name| format!(" --cluster {name}"));
    task.containers.iter().any(has_failed).then(|| {
        format!(
            "all its output: quorate logs {id}{}",
            cluster.unwrap_or_default()
        )
    })
}

#[cfg(test)]
mod tests {
    use quorate_operations::read;
    use serde_json::{Value, json};

    use super::*;

    fn task(id: &str, at: f64, code: &str, reason: &str, container: &Value) -> ecs::Task {
        read(json!({"taskArn": format!("arn:aws:ecs:us-east-1:000000000000:task/default/{id}"), "stoppedAt": at, "stopCode": code,
            "containerInstanceArn": "arn:aws:ecs:us-east-1:000000000000:container-instance/default/mi-1",
            "stoppedReason": reason, "containers": [container]})).unwrap()
    }

    #[test]
    fn the_first_task_that_failed_is_the_cause() {
        let exited = |code: u8, id: &str| json!({"name": "app", "exitCode": code, "runtimeId": id});
        let tasks = [
            task(
                "03",
                9.0,
                "EssentialContainerExited",
                "Essential container in task exited",
                &exited(7, "03-app"),
            ),
            task(
                "02",
                5.0,
                "EssentialContainerExited",
                "Essential container in task exited",
                &exited(3, "02-app"),
            ),
            task(
                "01",
                1.0,
                "ServiceSchedulerInitiated",
                "Scaling activity initiated by (deployment ecs-svc/1)",
                &exited(0, ""),
            ),
        ];
        let cause = Cause::of_tasks(&tasks);
        let expected = Cause {
            what: "task 02 on mi-1: Essential container in task exited (app: exit code 3)"
                .to_owned(),
            look: Some("all its output: quorate logs 02".to_owned()),
            task: Some("arn:aws:ecs:us-east-1:000000000000:task/default/02".to_owned()),
            printed: Vec::new(),
        };
        assert_eq!(cause.as_ref(), Some(&expected));
        let told = json!({"tasks": [{"containers": [{"name": "app", "lastOutput": "starting\nno such file"}, {"name": "log"}]}]});
        let printed = cause.map(|cause| cause.with_output(&read(told).unwrap()).printed);
        let expected = ["app | starting", "app | no such file"].map(str::to_owned);
        assert_eq!(printed, Some(expected.to_vec()));
        assert_eq!(Cause::of_tasks(&tasks[2..]), None);
    }

    #[test]
    fn what_never_ran_has_a_reason_and_no_output() {
        let container = json!({"name": "app", "reason": "CannotPullContainerError: no such image"});
        let never = task(
            "01",
            1.0,
            "TaskFailedToStart",
            "Task failed to start",
            &container,
        );
        let expected = Cause {
            what: "task 01 on mi-1: Task failed to start (app: CannotPullContainerError: no such image)".to_owned(),
            look: None,
            task: Some("arn:aws:ecs:us-east-1:000000000000:task/default/01".to_owned()),
            printed: Vec::new(),
        };
        assert_eq!(Cause::of_tasks(&[never]), Some(expected));
        let reason = "CannotPullContainerError: no such image";
        let never = task("01", 1.0, "TaskFailedToStart", reason, &container);
        let cause = Cause::of_tasks(&[never]).map(|cause| cause.what);
        assert_eq!(
            cause,
            Some(format!("task 01 on mi-1: {reason}")),
            "said once"
        );
        let container = json!({"name": "app", "exitCode": 1, "runtimeId": "4f5e"});
        let sick = task(
            "01",
            1.0,
            "ServiceSchedulerInitiated",
            "Task failed container health checks",
            &container,
        );
        let look = Cause::of_tasks(&[sick]).and_then(|cause| cause.look);
        assert_eq!(look.as_deref(), Some("all its output: quorate logs 01"));
    }

    #[test]
    fn without_tasks_the_newest_complaint_is_the_cause() {
        let events = [
            "(service web) has reached a steady state.",
            "(service web) was unable to place a task because ...",
        ];
        let cause = Cause::of_events(events.into_iter());
        assert_eq!(cause.map(|cause| cause.what).as_deref(), Some(events[1]));
        assert_eq!(Cause::of_events(events[..1].iter().copied()), None);
    }
}
