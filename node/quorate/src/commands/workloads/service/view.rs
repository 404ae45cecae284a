//! Renders services as a table, or one service in detail.

use quorate_operations::{WithJson, ecs};

use crate::failure::{Exit, Failure};
use crate::render::{row, short, table, time};

/// Events that are shown of one service; there are up to 100.
const EVENTS_SHOWN: usize = 10;

/// Renders services as a table.
pub(super) fn services_table(services: &[WithJson<ecs::Service>]) -> String {
    let row = |service: &WithJson<ecs::Service>| {
        row![
            service.service_name,
            service.status,
            service.desired_count,
            service.running_count,
            service.pending_count,
            short(&service.task_definition),
            service.deployments.first().map(|it| &it.rollout_state),
        ]
    };
    let heads = [
        "SERVICE",
        "STATUS",
        "DESIRED",
        "RUNNING",
        "PENDING",
        "DEFINITION",
        "ROLLOUT",
    ];
    table(&heads, services.iter().map(row))
}

pub(super) fn in_full(
    service: &ecs::Service,
    protected_tasks: &[WithJson<ecs::ProtectedTask>],
) -> String {
    let strategies = service
        .placement_strategy
        .iter()
        .map(|it| (&it.r#type, &it.field));
    let constraints = service
        .placement_constraints
        .iter()
        .map(|it| (&it.r#type, &it.expression));
    let facts = [
        (
            "service",
            format!("{} ({})", service.service_name, service.status),
        ),
        ("definition", short(&service.task_definition).to_owned()),
        ("tasks", counts(service)),
        ("scheduling", scheduling(service)),
        ("breaker", breaker(service)),
        ("strategy", rules(strategies)),
        ("constraints", rules(constraints)),
        ("protected", protected(protected_tasks)),
    ];
    let facts = facts.map(|(name, fact)| {
        let fact = if fact.is_empty() {
            "-".to_owned()
        } else {
            fact
        };
        format!("{:<13}{fact}\n", format!("{name}:"))
    });
    format!(
        "{}\n{}\n{}",
        facts.concat(),
        deployments(service),
        events(service)
    )
}

fn counts(service: &ecs::Service) -> String {
    format!(
        "{} desired, {} running, {} pending",
        service.desired_count, service.running_count, service.pending_count
    )
}

fn scheduling(service: &ecs::Service) -> String {
    let limits = &service.deployment_configuration;
    format!(
        "{}, {}% to {}% while tasks are replaced",
        service.scheduling_strategy,
        limits.minimum_healthy_percent.unwrap_or(0),
        limits.maximum_percent.unwrap_or(0)
    )
}

fn breaker(service: &ecs::Service) -> String {
    let breaker = service
        .deployment_configuration
        .deployment_circuit_breaker
        .clone()
        .unwrap_or_default();
    match (breaker.enable, breaker.rollback) {
        (false, _) => "off",
        (true, false) => "on",
        (true, true) => "on, rolls back",
    }
    .to_owned()
}

fn protected(tasks: &[WithJson<ecs::ProtectedTask>]) -> String {
    let each = tasks.iter().map(|task| {
        format!(
            "{} until {}",
            short(&task.task_arn),
            time(task.expiration_date)
        )
    });
    each.collect::<Vec<_>>().join(", ")
}

/// `type:rest` of each rule, as the flags of `create` and `update` take them.
fn rules<'a>(rules: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let each = rules.map(|(kind, rest)| {
        if rest.is_empty() {
            kind.clone()
        } else {
            format!("{kind}:{rest}")
        }
    });
    each.collect::<Vec<_>>().join(", ")
}

fn deployments(service: &ecs::Service) -> String {
    let row = |one: &ecs::Deployment| {
        row![
            one.id,
            one.status,
            short(&one.task_definition),
            one.desired_count,
            one.running_count,
            one.pending_count,
            one.failed_tasks,
            one.rollout_state,
            one.rollout_state_reason,
        ]
    };
    let heads = [
        "DEPLOYMENT",
        "STATUS",
        "DEFINITION",
        "DESIRED",
        "RUNNING",
        "PENDING",
        "FAILED",
        "ROLLOUT",
        "REASON",
    ];
    table(&heads, service.deployments.iter().map(row))
}

/// The newest events, newest first.
fn events(service: &ecs::Service) -> String {
    let row = |event: &ecs::ServiceEvent| row![time(event.created_at), event.message];
    let newest = service.events.iter().take(EVENTS_SHOWN);
    table(&["AT", "EVENT"], newest.map(row))
}

/// Combines the `failures` of a response into one error, if there are any.
pub(super) fn refused(failures: &[ecs::Failure]) -> Option<Failure> {
    let one = |failure: &ecs::Failure| {
        let arn = &failure.arn;
        format!("{} {}", short(arn), failure.reason)
    };
    let failures: Vec<String> = failures.iter().map(one).collect();
    (!failures.is_empty()).then(|| {
        Failure::new(Exit::NotFound, failures.join("; "))
            .next("`quorate service ls` lists the services")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::response::example;

    fn service() -> serde_json::Value {
        json!({
            "serviceName": "web", "status": "ACTIVE", "schedulingStrategy": "REPLICA",
            "desiredCount": 3, "runningCount": 2, "pendingCount": 1,
            "taskDefinition": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:4",
            "deploymentConfiguration": {"minimumHealthyPercent": 100, "maximumPercent": 200,
                "deploymentCircuitBreaker": {"enable": true, "rollback": true}},
            "placementStrategy": [{"type": "spread", "field": "attribute:rack"}, {"type": "random"}],
            "placementConstraints": [{"type": "distinctInstance"}],
            "deployments": [{"id": "ecs-svc/7", "status": "PRIMARY", "desiredCount": 3, "runningCount": 2, "pendingCount": 1,
                "failedTasks": 0, "taskDefinition": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:4",
                "rolloutState": "IN_PROGRESS", "rolloutStateReason": "ECS deployment ecs-svc/7 in progress."}],
            "events": [{"createdAt": 1_700_000_000.5, "message": "(service web) has started 1 tasks: (task 0123)."}],
            "protectedTasks": [{"taskArn": "arn:aws:ecs:us-east-1:000000000000:task/default/0123", "protectionEnabled": true,
                "expirationDate": 1_700_000_060.0}],
        })
    }

    #[test]
    fn a_service_is_a_row() {
        let expected = "\
SERVICE  STATUS  DESIRED  RUNNING  PENDING  DEFINITION  ROLLOUT
web      ACTIVE  3        2        1        web:4       IN_PROGRESS
";
        assert_eq!(services_table(&[example(service())]), expected);
    }

    #[test]
    fn a_service_in_full_says_what_is_deployed_and_what_happened() {
        let expected = "\
service:     web (ACTIVE)
definition:  web:4
tasks:       3 desired, 2 running, 1 pending
scheduling:  REPLICA, 100% to 200% while tasks are replaced
breaker:     on, rolls back
strategy:    spread:attribute:rack, random
constraints: distinctInstance
protected:   0123 until 2023-11-14T22:14:20Z

DEPLOYMENT  STATUS   DEFINITION  DESIRED  RUNNING  PENDING  FAILED  ROLLOUT      REASON
ecs-svc/7   PRIMARY  web:4       3        2        1        0       IN_PROGRESS  ECS deployment ecs-svc/7 in progress.

AT                    EVENT
2023-11-14T22:13:20Z  (service web) has started 1 tasks: (task 0123).
";
        let protected: Vec<_> = example(service()["protectedTasks"].take());
        assert_eq!(in_full(&example(service()), &protected), expected);
    }

    #[test]
    fn a_missing_service_is_not_found() {
        assert!(refused(&[]).is_none());
        let failure = refused(&[example(
            json!({"arn": "service/default/web", "reason": "MISSING"}),
        )]);
        let failure = failure.map(|failure| (failure.code, failure.to_string()));
        assert!(failure.is_some_and(|(code, text)| code == 3 && text.starts_with("web MISSING\n")));
    }
}
