//! Polls of a deployment, and the views derived from them.

use serde_json::{Value, json};

use super::*;
use crate::response::example;

fn watch(has_health_check: bool) -> Watch {
    Watch::new(Target {
        cluster: "default".to_owned(),
        service: "web".to_owned(),
        deployment: "ecs-svc/2".to_owned(),
        arn: "arn:aws:ecs:us-east-1:000000000000:service-deployment/default/web/2".to_owned(),
        definition: "web:2".to_owned(),
        has_health_check,
        healthy_after: HEALTHY_AFTER_DEFAULT,
    })
}

fn deployment(id: &str, running: u64, failed: u64) -> Value {
    json!({"id": id, "desiredCount": 2, "runningCount": running, "pendingCount": 2 - running, "failedTasks": failed})
}

fn responses(status: &str, deployments: &[Value]) -> PollResponses {
    PollResponses {
        service: example(
            json!({"runningCount": 2, "pendingCount": 0, "deployments": deployments, "events": [
                {"id": "e3", "createdAt": 102.0, "message": "third"},
                {"id": "e2", "createdAt": 101.0, "message": "second"},
                {"id": "e1", "createdAt": 99.0, "message": "before"},
            ]}),
        ),
        rollout: example(json!({"status": status, "createdAt": 100.5})),
        tasks: Some(Vec::new()),
        ended: Vec::new(),
    }
}

fn running(id: &str, deployment: &str, health: &str) -> ecs::Task {
    example(
        json!({"taskArn": id, "startedBy": deployment, "lastStatus": "RUNNING", "healthStatus": health}),
    )
}

const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn a_look_is_news_once() {
    let mut watch = watch(false);
    let poll = responses(
        "IN_PROGRESS",
        &[deployment("ecs-svc/2", 1, 0), deployment("ecs-svc/1", 2, 0)],
    );
    let first = watch.observe(&poll, s(1));
    assert!(first.is_new && first.verdict.is_none());
    assert_eq!(
        first.events,
        ["second", "third"],
        "those of before are not its own"
    );
    let progress = (
        first.progress.desired,
        first.progress.running,
        first.progress.pending,
    );
    assert_eq!(progress, (2, 1, 1));
    let again = watch.observe(&poll, s(2));
    assert!(!again.is_new && again.events.is_empty());
}

#[test]
fn without_checks_a_task_is_healthy_after_forty_seconds() {
    let mut watch = watch(false);
    let mut poll = responses("IN_PROGRESS", &[deployment("ecs-svc/2", 2, 0)]);
    poll.tasks = Some(vec![
        running("t/1", "ecs-svc/2", "UNKNOWN"),
        running("t/9", "ecs-svc/1", "UNKNOWN"),
    ]);
    assert_eq!(watch.observe(&poll, s(3)).progress.healthy, Some(0));
    assert_eq!(watch.observe(&poll, s(42)).progress.healthy, Some(0));
    assert_eq!(watch.observe(&poll, s(43)).progress.healthy, Some(1));
}

#[test]
fn with_checks_a_task_is_healthy_when_they_say_so() {
    let mut watch = watch(true);
    let mut poll = responses("IN_PROGRESS", &[deployment("ecs-svc/2", 2, 0)]);
    poll.tasks = Some(vec![
        running("t/1", "ecs-svc/2", "UNKNOWN"),
        running("t/2", "ecs-svc/2", "HEALTHY"),
    ]);
    assert_eq!(watch.observe(&poll, s(90)).progress.healthy, Some(1));
    poll.tasks = None;
    assert_eq!(watch.observe(&poll, s(91)).progress.healthy, None);
}

#[test]
fn the_end_is_what_the_service_deployment_says() {
    let end = |status: &str| {
        let mut poll = responses(status, &[deployment("ecs-svc/2", 2, 0)]);
        poll.rollout.status_reason = "why".to_owned();
        poll.service.task_definition = "task-definition/web:1".to_owned();
        watch(false).observe(&poll, s(1)).verdict
    };
    let failed = |how: &str| Some(Verdict::Failed(how.to_owned()));
    assert_eq!(end("SUCCESSFUL"), Some(Verdict::Completed));
    assert_eq!(end("STOPPED"), failed("the deployment was stopped: why"));
    assert_eq!(
        end("ROLLBACK_SUCCESSFUL"),
        failed("the service was rolled back to web:1: why")
    );
    assert_eq!(
        end("ROLLBACK_FAILED"),
        failed("the deployment failed, and so did its rollback: why")
    );
    for status in [
        "PENDING",
        "IN_PROGRESS",
        "STOP_REQUESTED",
        "ROLLBACK_REQUESTED",
        "ROLLBACK_IN_PROGRESS",
    ] {
        assert_eq!(end(status), None, "{status}");
    }
    let mut gone = responses("IN_PROGRESS", &[]);
    gone.rollout = Default::default();
    assert!(matches!(
        watch(false).observe(&gone, s(1)).verdict,
        Some(Verdict::Failed(_))
    ));
}

#[test]
fn the_first_failure_is_polled_for_and_reported_once() {
    let mut watch = watch(false);
    let well = responses("IN_PROGRESS", &[deployment("ecs-svc/2", 1, 0)]);
    assert!(!watch.wants_ended(&well.service, &well.rollout));
    let mut poll = responses("IN_PROGRESS", &[deployment("ecs-svc/2", 1, 1)]);
    assert!(watch.wants_ended(&poll.service, &poll.rollout));
    let failed = |id: &str, deployment: &str, at: f64| {
        example(
            json!({"taskArn": format!("task/{id}"), "startedBy": deployment, "stoppedAt": at, "stopCode": "EssentialContainerExited",
            "containerInstanceArn": "i/mi-1", "stoppedReason": "it broke", "containers": [{"name": "app", "exitCode": 3}]}),
        )
    };
    poll.ended = vec![
        failed("old", "ecs-svc/1", 1.0),
        failed("new", "ecs-svc/2", 2.0),
    ];
    let cause = watch.observe(&poll, s(1)).cause.map(|cause| cause.what);
    assert_eq!(
        cause.as_deref(),
        Some("task new on mi-1: it broke (app: exit code 3)")
    );
    assert!(!watch.wants_ended(&poll.service, &poll.rollout));
    assert_eq!(watch.observe(&poll, s(2)).cause, None, "said once");
    assert!(watch.cause().is_some());
}

#[test]
fn an_unplaced_task_has_a_reason() {
    let mut watch = watch(false);
    let mut poll = responses("IN_PROGRESS", &[deployment("ecs-svc/2", 0, 0)]);
    poll.service.events[0].message =
        "(service web) was unable to place a task because of this.".to_owned();
    assert_eq!(
        watch.observe(&poll, s(1)).cause,
        None,
        "an event says it already"
    );
    let cause = watch.cause().map(|cause| cause.what.as_str());
    assert_eq!(
        cause,
        Some("(service web) was unable to place a task because of this.")
    );
}

#[test]
fn during_a_rollback_the_counts_are_of_what_comes_back() {
    let mut watch = watch(true);
    watch.observe(
        &responses(
            "IN_PROGRESS",
            &[deployment("ecs-svc/2", 1, 1), deployment("ecs-svc/1", 1, 0)],
        ),
        s(1),
    );
    let mut poll = responses("ROLLBACK_IN_PROGRESS", &[deployment("ecs-svc/1", 2, 0)]);
    assert!(!Watch::wants_tasks(&poll.service, &poll.rollout));
    poll.tasks = None;
    let progress = watch.observe(&poll, s(2)).progress;
    assert_eq!(
        (progress.running, progress.healthy, progress.failed),
        (2, None, 1)
    );
}

#[test]
fn tasks_are_looked_at_one_by_one_while_there_are_few() {
    let rollout = example(json!({"status": "IN_PROGRESS"}));
    let wants = |running: u64| {
        Watch::wants_tasks(
            &example(json!({"runningCount": running, "pendingCount": 1})),
            &rollout,
        )
    };
    assert!(wants(499));
    assert!(!wants(500));
}

#[test]
fn a_hook_that_is_waited_at_is_shown() {
    let mut poll = responses("IN_PROGRESS", &[deployment("ecs-svc/2", 2, 0)]);
    poll.rollout.lifecycle_hook_details = example(
        json!([{"hookId": "h-1", "status": "SUCCEEDED"}, {"hookId": "h-2", "status": "AWAITING_ACTION"}]),
    );
    assert_eq!(
        watch(false).observe(&poll, s(1)).progress.hook.as_deref(),
        Some("h-2")
    );
}
