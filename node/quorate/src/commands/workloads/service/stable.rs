//! `--wait`: polls until a service is stable or its deployment has failed.

use std::time::Duration;

use quorate_client::Client;
use quorate_operations::{WithJson, admin, ecs};
use quorate_resources::sites::{ABSENT_EVENT, PULL_FAILED_EVENT, PULLING_EVENT};
use tokio::time::{Instant, sleep};

use crate::commands::workloads::volume::jobs::note;
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::Requests;

/// The interval between polls.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// The state of the deployment that a command waits for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DeploymentState {
    /// The service has only this deployment, which is complete, and runs its desired count.
    Stable,
    /// The deployment is in progress. The text describes the progress.
    InProgress(String),
    /// The deployment will never complete. The text gives the reason.
    Failed(String),
}

/// Waits for a service that was created or updated, and returns it as it is then.
pub(crate) async fn wait(
    client: &Client,
    asked: &ecs::Service,
    limit: Duration,
) -> Result<WithJson<ecs::Service>, Failure> {
    let deployment = &asked.deployments.first().cloned().unwrap_or_default();
    let body = ecs::DescribeServices::one(&asked.cluster_arn, &asked.service_arn);
    let name = &asked.service_name;
    let deadline = Instant::now() + limit;
    let mut seen = "no node answered".to_owned();
    loop {
        match client.request(&body).await {
            Ok(mut answer) => {
                let service = answer.services.pop();
                let service = service.unwrap_or_default();
                match deployment_state(&service, deployment) {
                    DeploymentState::Stable if absent_machines(&service).is_some() => {
                        note(absent_machines(&service).unwrap_or_default());
                        return Ok(service);
                    }
                    DeploymentState::Stable => match lacks_health(client, &service).await {
                        None => return Ok(service),
                        Some(how) => seen = how,
                    },
                    DeploymentState::InProgress(how) => seen = how,
                    DeploymentState::Failed(why) => {
                        return Err(Failure::new(Exit::Failed, format!("{name}: {why}")).next(
                            format!("`quorate service describe {name}` shows its events"),
                        ));
                    }
                }
            }
            // Transient errors, as during an election, are retried.
            Err(error) if error.is_passing() => {}
            Err(error) => return Err(error.into()),
        }
        if Instant::now() + POLL_EVERY >= deadline {
            let what = format!("{name} is not stable after {} s: {seen}", limit.as_secs());
            return Err(Failure::new(Exit::WaitTimedOut, what).next(format!(
                "`quorate service describe {name}` shows its events"
            )));
        }
        sleep(POLL_EVERY).await;
    }
}

/// Returns a progress message if too few tasks are healthy. Scaling starts no deployment, so DescribeServices does not show
/// whether new tasks are healthy. Returns `None` if the health is unknown, as with a restricted key.
pub(super) async fn lacks_health(client: &Client, service: &ecs::Service) -> Option<String> {
    let input = admin::ListServiceSummaries(admin::SummaryRequest {
        cluster: Some(service.cluster_arn.clone()),
        name: Some(service.service_name.clone()),
    });
    let answer = client.request(&input).await.ok()?;
    let summary = answer.services.first()?;
    let (healthy, desired, detail) = (
        summary.healthy_count?,
        summary.desired_count,
        &summary.health.detail,
    );
    (healthy < desired).then(|| {
        format!("{healthy} of {desired} tasks are healthy. {detail}")
            .trim_end()
            .to_owned()
    })
}

/// Determines the state of `deployment` from the service's current description.
pub(super) fn deployment_state(
    service: &ecs::Service,
    deployment: &ecs::Deployment,
) -> DeploymentState {
    let status = &service.status;
    if status != "ACTIVE" {
        return DeploymentState::Failed(format!("the service is {status}"));
    }
    let listed = &service.deployments;
    let current = listed.iter().find(|it| it.id == deployment.id);
    if current.is_none_or(|it| it.status != "PRIMARY" || it.rollout_state == "FAILED") {
        return DeploymentState::Failed(failure_message(service, deployment));
    }
    let rollout = &listed[0].rollout_state;
    let (desired, running, pending) = (
        service.desired_count,
        service.running_count,
        service.pending_count,
    );
    let is_everywhere = listed.len() == 1 && running == desired && pending == 0;
    if rollout == "COMPLETED" && (is_everywhere || absent_machines(service).is_some()) {
        return DeploymentState::Stable;
    }
    let newest = service
        .events
        .first()
        .map_or_else(String::new, |event| format!("; {}", event.message));
    DeploymentState::InProgress(format!(
        "{rollout}, {running} of {desired} tasks are running, {pending} are pending{newest}"
    ))
}

/// The event that names the disconnected machines which a daemon's current deployment has completed without.
fn absent_machines(service: &ecs::Service) -> Option<&str> {
    let text = format!(
        "(deployment {}) {ABSENT_EVENT}",
        service.deployments.first()?.id
    );
    service
        .events
        .iter()
        .map(|it| it.message.as_str())
        .find(|it| it.contains(&text))
}

/// The event about an image that a machine could not pull in the latest deployment. No task and no log shows that failure.
pub(super) fn pull_failure(service: &ecs::Service) -> Option<&str> {
    let newest_first = service.events.iter().map(|it| it.message.as_str());
    newest_first
        .take_while(|it| !it.contains(PULLING_EVENT) && !it.contains("has started"))
        .find(|it| it.contains(PULL_FAILED_EVENT))
}

/// Explains why `deployment` will not complete: it was rolled back, it failed, or a newer deployment replaced it.
fn failure_message(service: &ecs::Service, deployment: &ecs::Deployment) -> String {
    let listed = &service.deployments;
    // A failed deployment leaves the list once its tasks have stopped, so it may be missing.
    let failed = listed
        .iter()
        .find(|it| it.id == deployment.id && it.rollout_state == "FAILED");
    let successor = listed
        .iter()
        .find(|it| it.id != deployment.id && it.status == "PRIMARY");
    let outcome = match successor {
        Some(next) if is_rollback_target(service, next) => {
            let verb = if next.rollout_state == "COMPLETED" {
                "was"
            } else {
                "is being"
            };
            format!(
                "failed and {verb} rolled back to {}",
                short(&next.task_definition)
            )
        }
        Some(next) if failed.is_none() => format!(
            "was replaced by a newer deployment of {}",
            short(&next.task_definition)
        ),
        _ => "failed".to_owned(),
    };
    let reason = pull_failure(service).or(failed.map(|it| it.rollout_state_reason.as_str()));
    let reason = reason.map_or_else(String::new, |it| format!(": {it}"));
    format!(
        "the deployment of {} {outcome}{reason}",
        short(&deployment.task_definition)
    )
}

/// Looks for ECS's rollback event. Unlike the deployment's `rolloutStateReason`, the event remains after the rollback has completed.
fn is_rollback_target(service: &ecs::Service, deployment: &ecs::Deployment) -> bool {
    let text = format!("rolling back to deployment {}.", deployment.id);
    service.events.iter().any(|it| it.message.contains(&text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;
    use serde_json::Value;
    use serde_json::json;

    fn service(deployments: Value, running: u64) -> Value {
        json!({"status": "ACTIVE", "desiredCount": 2, "runningCount": running, "pendingCount": 0, "deployments": deployments,
            "events": [{"message": "(service web) has started 2 tasks."}]})
    }

    fn one(id: &str, status: &str, rollout: &str) -> Value {
        json!({"id": id, "status": status, "rolloutState": rollout, "rolloutStateReason": "why",
            "taskDefinition": id.replace("ecs-svc/", "task-definition/web:")})
    }

    fn awaited() -> ecs::Deployment {
        example(one("ecs-svc/2", "PRIMARY", "IN_PROGRESS"))
    }

    #[test]
    fn a_service_is_stable_when_its_only_deployment_is_complete() {
        let done = one("ecs-svc/2", "PRIMARY", "COMPLETED");
        let before = one("ecs-svc/1", "ACTIVE", "COMPLETED");
        assert_eq!(
            deployment_state(&example(service(json!([done]), 2)), &awaited()),
            DeploymentState::Stable
        );
        let both = service(json!([done, before]), 2);
        assert!(matches!(
            deployment_state(&example(both), &awaited()),
            DeploymentState::InProgress(_)
        ));
        let how = "COMPLETED, 1 of 2 tasks are running, 0 are pending; (service web) has started 2 tasks.";
        assert_eq!(
            deployment_state(&example(service(json!([done]), 1)), &awaited()),
            DeploymentState::InProgress(how.to_owned())
        );
    }

    #[test]
    fn what_failed_or_was_replaced_is_not_waited_for() {
        let failed = one("ecs-svc/2", "ACTIVE", "FAILED");
        let back = one("ecs-svc/1", "PRIMARY", "COMPLETED");
        let returning = one("ecs-svc/1", "PRIMARY", "IN_PROGRESS");
        let newer = one("ecs-svc/3", "PRIMARY", "IN_PROGRESS");
        for (deployments, outcome) in [
            (
                json!([returning, failed]),
                "failed and is being rolled back to web:1: why",
            ),
            (json!([back]), "failed and was rolled back to web:1"),
            (
                json!([newer]),
                "was replaced by a newer deployment of web:3",
            ),
            (
                json!([one("ecs-svc/2", "PRIMARY", "FAILED")]),
                "failed: why",
            ),
        ] {
            let mut described = service(deployments, 2);
            described["events"] =
                json!([{"message": "(service web) rolling back to deployment ecs-svc/1."}]);
            assert_eq!(
                deployment_state(&example(described), &awaited()),
                DeploymentState::Failed(format!("the deployment of web:2 {outcome}"))
            );
        }
        let deleted = json!({"status": "DRAINING", "deployments": []});
        assert!(matches!(
            deployment_state(&example(deleted), &awaited()),
            DeploymentState::Failed(_)
        ));
    }
}
