//! Renders an event in EventBridge's format: an envelope around the object as Describe calls return it, with timestamps as strings.

use jiff::Timestamp;
use quorate_aws::time::timestamp;
use quorate_core::events::{Event, Point, ServiceAction, What};
use quorate_core::ids::{DeploymentId, ServiceKey, TaskSetKey};
use quorate_core::state::{Instance, Rollout};
use quorate_core::{ArnScope, Millis};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::instance::facts;
use super::task::TaskJson;

/// The event at `point`.
pub fn event(arn_scope: &ArnScope, point: Point, event: &Event) -> Value {
    let (detail_type, resource, mut detail) = match &event.what {
        What::Task { task, instance } => (
            "ECS Task State Change",
            arn_scope.task(&task.cluster, task.id),
            object(&TaskJson::of(arn_scope, task, instance, false), event.at),
        ),
        What::Waiting(task) => (
            "ECS Task State Change",
            arn_scope.task(&task.new.cluster, task.new.id),
            object(&TaskJson::waiting(arn_scope, task, false), event.at),
        ),
        What::Instance(instance) => (
            "ECS Container Instance State Change",
            arn_scope.instance(&instance.cluster, instance.id),
            of_instance(arn_scope, instance, event.at),
        ),
        What::Service(action) => (
            "ECS Service Action",
            arn_scope.service(&action.service),
            of_action(arn_scope, action, event.at),
        ),
        What::Deployment {
            service,
            id,
            rollout,
            reason,
        } => (
            "ECS Deployment State Change",
            arn_scope.service(service),
            of_deployment(arn_scope, service, (*id, *rollout), reason, event.at),
        ),
        What::Fleet(fleet) => (
            "Quorate Fleet Action",
            fleet.provider.as_ref().map_or_else(
                || arn_scope.cluster(&fleet.cluster),
                |name| arn_scope.provider(name),
            ),
            json!({
                "eventType": if fleet.name.ends_with("_FAILED") { "ERROR" } else { "INFO" },
                "eventName": fleet.name,
                "clusterArn": arn_scope.cluster(&fleet.cluster),
                "createdAt": event.at.as_epoch_seconds(),
                "reason": fleet.reason,
            }),
        ),
    };
    write_times(&mut detail);
    json!({
        "version": "0",
        "id": id(arn_scope, point),
        "detail-type": detail_type,
        "source": "aws.ecs",
        "account": arn_scope.account,
        "time": timestamp(event.at).strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        "region": arn_scope.region,
        "resources": [resource],
        "detail": detail,
    })
}

/// The event's unique id, which is the same on every node.
fn id(arn_scope: &ArnScope, point: Point) -> String {
    let name = format!("{}/{}/{point}", arn_scope.account, arn_scope.region);
    let digest = Sha256::digest(name.as_bytes());
    let bytes = digest[..16].try_into().expect("a digest has 32 bytes");
    uuid::Builder::from_custom_bytes(bytes)
        .into_uuid()
        .to_string()
}

/// Renders the object inside an event. Events do not include tags.
fn object(shown: &impl Serialize, at: Millis) -> Value {
    let mut shown = serde_json::to_value(shown).expect("text keys and finite numbers");
    if let Value::Object(members) = &mut shown {
        members.remove("tags");
    }
    shown["updatedAt"] = at.as_epoch_seconds().into();
    shown
}

fn of_instance(arn_scope: &ArnScope, instance: &Instance, at: Millis) -> Value {
    let mut shown = object(&facts(arn_scope, instance), at);
    shown["clusterArn"] = arn_scope.cluster(&instance.cluster).into();
    shown
}

fn of_action(arn_scope: &ArnScope, action: &ServiceAction, at: Millis) -> Value {
    let mut shown = json!({
        "eventType": action.action.severity(),
        "eventName": action.action.as_str(),
        "clusterArn": arn_scope.cluster(&action.service.cluster),
        "createdAt": at.as_epoch_seconds(),
    });
    if let Some(id) = action.set {
        let service = action.service.clone();
        shown["taskSetArns"] = json!([arn_scope.task_set(&TaskSetKey { service, id })]);
    }
    if !action.reason.is_empty() {
        shown["reason"] = action.reason.clone().into();
    }
    shown
}

fn of_deployment(
    arn_scope: &ArnScope,
    service: &ServiceKey,
    (id, rollout): (DeploymentId, Rollout),
    reason: &str,
    at: Millis,
) -> Value {
    let severity = match rollout {
        Rollout::InProgress | Rollout::Completed => "INFO",
        Rollout::Failed => "ERROR",
    };
    json!({
        "eventType": severity,
        "eventName": format!("SERVICE_DEPLOYMENT_{}", rollout.as_str()),
        "clusterArn": arn_scope.cluster(&service.cluster),
        "deploymentId": id.to_string(),
        "updatedAt": at.as_epoch_seconds(),
        "reason": reason,
    })
}

/// Converts timestamps, which are numbers in the API and strings in events.
fn write_times(value: &mut Value) {
    match value {
        Value::Object(members) => {
            for (name, member) in members {
                match member.as_f64().filter(|_| name.ends_with("At")) {
                    Some(seconds) => *member = time(seconds).into(),
                    None => write_times(member),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(write_times),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "milliseconds of any wall clock fit"
)]
fn time(seconds: f64) -> String {
    let ms = (seconds * 1000.0).round() as i64;
    let at = Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX);
    at.strftime("%Y-%m-%dT%H:%M:%S.%3fZ").to_string()
}
