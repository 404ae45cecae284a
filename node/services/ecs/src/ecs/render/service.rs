//! A service as CreateService, UpdateService, DeleteService and DescribeServices show it.
//!
//! Most members come from the stored documents of the service and of its PRIMARY revision. The rest are computed here.

use std::borrow::Cow;

use quorate_core::documents::{Controller, ServiceSpec};
use quorate_core::state::{Deployment, Revision, Service, ServiceEvent};
use quorate_core::{ArnScope, State};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::deployment::{Counts, launched_on};
use super::raw_object::RawObject;
use super::task_set::task_set;

/// ECS's launch type for self-managed machines, which all of Quorate's instances are.
const LAUNCH_TYPE_DEFAULT: &str = "EXTERNAL";

/// The service in a response.
pub fn service<'a>(
    state: &'a State,
    arn_scope: &ArnScope,
    service: &'a Service,
    with_tags: bool,
) -> RawObject<'a> {
    let (counts, each) = Counts::all(state, service);
    let (key, spec) = (&service.key, &service.spec);
    let mut shown = written(state, arn_scope, service);
    shown.put("serviceArn", arn_scope.service(key));
    shown.put("serviceName", key.name.as_str());
    shown.put("clusterArn", arn_scope.cluster(&key.cluster));
    shown.put("status", service.status.as_str());
    shown.put("desiredCount", spec.desired_count);
    shown.put("runningCount", counts.running);
    shown.put("pendingCount", counts.pending);
    shown.put("schedulingStrategy", spec.scheduling.as_str());
    shown.put("createdAt", service.created_at.as_epoch_seconds());
    shown.put("createdBy", service.created_by.as_str());
    shown.put("enableECSManagedTags", spec.managed_tags);
    shown.put("enableExecuteCommand", spec.enable_execute_command);
    shown.put("propagateTags", spec.propagates.as_str());
    let rebalancing = if spec.rebalances {
        "ENABLED"
    } else {
        "DISABLED"
    };
    shown.put("availabilityZoneRebalancing", rebalancing);
    shown.put_serialized("tags", &super::tags(&service.tags, with_tags));
    let deployments: Vec<RawObject<'_>> = (0..)
        .zip(service.deployments.iter().zip(&each))
        .filter(|(_, (one, _))| one.set.is_none())
        .map(|(place, (one, counts))| deployment(state, arn_scope, service, (place, one), counts))
        .collect();
    shown.put_serialized("deployments", &deployments);
    let events: Vec<EventJson<'_>> = state.events_of(key).map(event).collect();
    shown.put_serialized("events", &events);
    match spec.controller {
        Controller::Ecs => put_current(&mut shown, state, arn_scope, service, &each),
        Controller::External => {
            let sets = service.task_sets();
            let sets = sets.map(|one| task_set(state, arn_scope, service, one, false));
            shown.put("taskSets", sets.collect::<Value>());
        }
    }
    shown
}

/// Merges the stored documents of the service and of its revision, and fills in the defaults.
fn written<'a>(state: &'a State, arn_scope: &ArnScope, service: &'a Service) -> RawObject<'a> {
    let mut shown = RawObject::of(&service.document);
    let configuration = configuration(&shown, &service.spec);
    if let Some(revision) = revision(state, service) {
        shown.extend(RawObject::of(&revision.document));
        shown.put(
            "taskDefinition",
            arn_scope.definition(&revision.spec.definition),
        );
        shown.remove("launchType");
        let (member, value) = launched_on(&revision.spec);
        shown.put(member, value);
        fill_platform(&mut shown, &revision.spec);
    } else {
        shown.fill("launchType", LAUNCH_TYPE_DEFAULT);
    }
    if shown.has("networkConfiguration")
        || !service.document.object().contains_key("role") && shown.has("loadBalancers")
    {
        let role = "role/aws-service-role/ecs.amazonaws.com/AWSServiceRoleForECS";
        shown.fill("roleArn", quorate_aws::arn::global(arn_scope, "iam", role));
    }
    // Kept for the revision; DescribeServices does not show them.
    for member in NOT_SHOWN {
        shown.remove(member);
    }
    for member in EMPTY_LISTS {
        shown.fill(member, Value::Array(Vec::new()));
    }
    // Clients request service deployments only if this member is present.
    shown.fill("deploymentController", json!({"type": "ECS"}));
    shown.put_serialized("deploymentConfiguration", &configuration);
    shown
}

/// Adds the members that ECS sends for every service and deployment on Fargate.
fn fill_platform(shown: &mut RawObject<'_>, spec: &quorate_core::documents::RevisionSpec) {
    if spec.launch_type == "FARGATE" || spec.strategy.iter().any(|it| it.provider.is_reserved()) {
        shown.fill("platformVersion", "LATEST");
        shown.fill("platformFamily", "Linux");
    }
}

/// Stored members that are not part of the response.
const NOT_SHOWN: [&str; 6] = [
    "serviceConnectConfiguration",
    "volumeConfigurations",
    "vpcLatticeConfigurations",
    "gatewayConnectors",
    "monitoring",
    "role",
];

/// Lists that ECS returns even if they are empty.
const EMPTY_LISTS: [&str; 4] = [
    "loadBalancers",
    "serviceRegistries",
    "placementConstraints",
    "placementStrategy",
];

/// Adds the current service deployment and revisions.
fn put_current(
    shown: &mut RawObject<'_>,
    state: &State,
    arn_scope: &ArnScope,
    service: &Service,
    each: &[Counts],
) {
    let open = service.rolling_back.or_else(|| {
        let primary = service.primary()?.id;
        let record = state.service_deployment(primary)?;
        (!record.status.is_final()).then_some(primary)
    });
    if let Some(id) = open {
        let arn = arn_scope.service_deployment(&service.key, id);
        shown.put("currentServiceDeployment", arn);
    }
    let revisions = service.deployments.iter().zip(each);
    let revisions = revisions.map(|(one, counts)| RevisionJson {
        arn: arn_scope.service_revision(&service.key, one.id),
        pending_task_count: counts.pending,
        requested_task_count: counts.wanted,
        running_task_count: counts.running,
    });
    let revisions: Vec<RevisionJson> = revisions.collect();
    if !revisions.is_empty() {
        shown.put_serialized("currentServiceRevisions", &revisions);
    }
}

/// An entry of `currentServiceRevisions`. Its fields, like an event's, are sorted by name to match the enclosing object.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RevisionJson {
    arn: String,
    pending_task_count: u64,
    requested_task_count: u64,
    running_task_count: u64,
}

/// The PRIMARY revision, or the last revision of an INACTIVE service. With an EXTERNAL controller, the last revision that was
/// PRIMARY, if any.
fn revision<'a>(state: &'a State, service: &Service) -> Option<&'a Revision> {
    if service.spec.controller == Controller::External {
        return state.revision(service.primary_set?);
    }
    let primary = service.primary().map(|primary| primary.id);
    let last = || state.deployments_of(&service.key).next().map(|one| one.id);
    state.revision(primary.or_else(last)?)
}

/// The deployed revision's launch type. Before the first deployment, the launch type in the service's document.
pub(crate) fn launch_type<'a>(state: &'a State, service: &Service) -> Cow<'a, str> {
    if let Some(revision) = revision(state, service) {
        return Cow::Borrowed(&revision.spec.launch_type);
    }
    let requested = service.document.object().remove("launchType");
    let requested = requested.as_ref().and_then(Value::as_str);
    Cow::Owned(requested.unwrap_or(LAUNCH_TYPE_DEFAULT).to_owned())
}

/// The service's `deploymentConfiguration`, with the defaults filled in.
pub(crate) fn configuration<'a>(document: &RawObject<'a>, spec: &ServiceSpec) -> RawObject<'a> {
    let mut shown = document.object("deploymentConfiguration");
    shown.put("maximumPercent", spec.maximum_percent);
    shown.put("minimumHealthyPercent", spec.minimum_percent);
    shown.fill("strategy", "ROLLING");
    let is_rolling = serde_json::to_value(&shown).is_ok_and(|all| all["strategy"] == "ROLLING");
    shown.fill(
        "bakeTimeInMinutes",
        if is_rolling {
            0
        } else {
            crate::ecs::services::traffic::BAKE_MINUTES
        },
    );
    let breaker = json!({"enable": false, "rollback": false});
    shown.fill("deploymentCircuitBreaker", breaker);
    shown
}

/// The members that each deployment returns unchanged from its revision's document.
const OF_DEPLOYMENT: [&str; 4] = [
    "networkConfiguration",
    "platformVersion",
    "serviceConnectConfiguration",
    "volumeConfigurations",
];

fn deployment<'a>(
    state: &'a State,
    arn_scope: &ArnScope,
    service: &Service,
    (place, one): (usize, &Deployment),
    counts: &Counts,
) -> RawObject<'a> {
    let is_primary = place == 0;
    let desired_count = if is_primary {
        service.spec.desired_count
    } else {
        counts.wanted
    };
    let revision = state.revision(one.id);
    let given = revision.map(|one| RawObject::of(&one.document));
    let mut shown = given.unwrap_or_default();
    shown.keep(&OF_DEPLOYMENT);
    shown.put("id", one.id.to_string());
    shown.put("status", if is_primary { "PRIMARY" } else { "ACTIVE" });
    shown.put("taskDefinition", arn_scope.definition(&one.definition));
    shown.put("desiredCount", desired_count);
    shown.put("pendingCount", counts.pending);
    shown.put("runningCount", counts.running);
    shown.put("failedTasks", one.failed_in_row);
    shown.put("createdAt", one.created_at.as_epoch_seconds());
    shown.put("updatedAt", one.updated_at.as_epoch_seconds());
    shown.put("rolloutState", one.rollout.as_str());
    shown.put("rolloutStateReason", one.rollout_reason.as_str());
    if let Some(revision) = revision {
        let (member, value) = launched_on(&revision.spec);
        shown.put(member, value);
        fill_platform(&mut shown, &revision.spec);
    }
    shown
}

/// One of `events[]`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EventJson<'a> {
    created_at: f64,
    id: String,
    message: &'a str,
}

pub(crate) fn event(event: &ServiceEvent) -> EventJson<'_> {
    EventJson {
        created_at: event.at.as_epoch_seconds(),
        id: event_id(event),
        message: &event.message,
    }
}

/// An event's id, which is the same on every node and in every response.
pub fn event_id(event: &ServiceEvent) -> String {
    let mut hash = Sha256::new();
    hash.update(event.service.to_string());
    hash.update(event.at.0.to_be_bytes());
    hash.update(event.number.to_be_bytes());
    let hash = hash.finalize();
    let bytes = hash[..16].try_into().expect("SHA-256 has 32 bytes");
    uuid::Uuid::from_bytes(bytes).to_string()
}
