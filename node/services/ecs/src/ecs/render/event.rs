//! Renders an event in EventBridge's format: an envelope around the object as Describe calls return it, with timestamps as strings.

use jiff::Timestamp;
use quorate_core::events::{Event, Point, ServiceAction, What};
use quorate_core::ids::{DeploymentId, ServiceKey, TaskSetKey};
use quorate_core::state::{Instance, Rollout};
use quorate_core::{ArnScope, Millis};
use quorate_resources::without_nulls;
use quorate_services_base::event::Envelope;
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::instance::facts;
use super::task::TaskJson;

/// The detail of an event that has no object of the API.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Notice<'a> {
    event_type: &'a str,
    event_name: &'a str,
    cluster_arn: String,
    deployment_id: Option<String>,
    task_set_arns: Option<[String; 1]>,
    created_at: Option<f64>,
    updated_at: Option<f64>,
    reason: Option<&'a str>,
}

/// The detail of an event about a task or an instance.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Changed<'a, T> {
    #[serde(flatten)]
    object: &'a T,
    updated_at: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_arn: Option<String>,
}

/// The event at `point`.
pub fn event(arn_scope: &ArnScope, point: Point, event: &Event) -> Value {
    let (detail_type, resource, mut detail) = match &event.what {
        What::Task { task, instance } => (
            "ECS Task State Change",
            arn_scope.task(&task.cluster, task.id),
            object(
                &TaskJson::of(arn_scope, task, instance, false),
                event.at,
                None,
            ),
        ),
        What::Waiting(task) => (
            "ECS Task State Change",
            arn_scope.task(&task.new.cluster, task.new.id),
            object(&TaskJson::waiting(arn_scope, task, false), event.at, None),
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
            without_nulls(&Notice {
                event_type: if fleet.name.ends_with("_FAILED") {
                    "ERROR"
                } else {
                    "INFO"
                },
                event_name: &fleet.name,
                cluster_arn: arn_scope.cluster(&fleet.cluster),
                created_at: Some(event.at.as_epoch_seconds()),
                reason: Some(&fleet.reason),
                ..Notice::default()
            }),
        ),
    };
    write_times(&mut detail);
    let envelope = Envelope {
        id: &id(arn_scope, point),
        detail_type,
        source: "aws.ecs",
        at: event.at,
        resource: &resource,
        detail,
    };
    envelope.render(arn_scope)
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
fn object(object: &impl Serialize, at: Millis, cluster_arn: Option<String>) -> Value {
    let changed = Changed {
        object,
        updated_at: at.as_epoch_seconds(),
        cluster_arn,
    };
    let mut shown = serde_json::to_value(changed).expect("text keys and finite numbers");
    if let Value::Object(members) = &mut shown {
        members.remove("tags");
    }
    shown
}

fn of_instance(arn_scope: &ArnScope, instance: &Instance, at: Millis) -> Value {
    let cluster_arn = arn_scope.cluster(&instance.cluster);
    object(&facts(arn_scope, instance), at, Some(cluster_arn))
}

fn of_action(arn_scope: &ArnScope, action: &ServiceAction, at: Millis) -> Value {
    let set = action.set.map(|id| TaskSetKey {
        service: action.service.clone(),
        id,
    });
    without_nulls(&Notice {
        event_type: action.action.severity(),
        event_name: action.action.as_str(),
        cluster_arn: arn_scope.cluster(&action.service.cluster),
        task_set_arns: set.map(|key| [arn_scope.task_set(&key)]),
        created_at: Some(at.as_epoch_seconds()),
        reason: Some(action.reason.as_str()).filter(|reason| !reason.is_empty()),
        ..Notice::default()
    })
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
    without_nulls(&Notice {
        event_type: severity,
        event_name: &format!("SERVICE_DEPLOYMENT_{}", rollout.as_str()),
        cluster_arn: arn_scope.cluster(&service.cluster),
        deployment_id: Some(id.to_string()),
        updated_at: Some(at.as_epoch_seconds()),
        reason: Some(reason),
        ..Notice::default()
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
