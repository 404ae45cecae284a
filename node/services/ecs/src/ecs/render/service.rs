//! A service as CreateService, UpdateService, DeleteService and DescribeServices show it.
//!
//! Most of it is what its author wrote, of the service as a whole and of the revision that is PRIMARY; the rest is counted here.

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

/// What our instances are, in ECS's words.
const LAUNCH_TYPE_DEFAULT: &str = "EXTERNAL";

/// The service in an answer.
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
    shown.put_whole("tags", &super::tags(&service.tags, with_tags));
    let deployments: Vec<RawObject<'_>> = (0..)
        .zip(service.deployments.iter().zip(&each))
        .filter(|(_, (one, _))| one.set.is_none())
        .map(|(place, (one, counts))| deployment(state, arn_scope, service, (place, one), counts))
        .collect();
    shown.put_whole("deployments", &deployments);
    let events: Vec<EventJson<'_>> = state.events_of(key).map(event).collect();
    shown.put_whole("events", &events);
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

/// What its author wrote, of the service and of what is deployed, with what holds where he wrote nothing.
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
    } else {
        shown.fill("launchType", LAUNCH_TYPE_DEFAULT);
    }
    // Kept for the revision; DescribeServices does not show them.
    for member in NOT_SHOWN {
        shown.remove(member);
    }
    for member in EMPTY_LISTS {
        shown.fill(member, json!([]));
    }
    // Clients ask for service deployments only where they read this.
    shown.fill("deploymentController", json!({"type": "ECS"}));
    shown.put_whole("deploymentConfiguration", &configuration);
    shown
}

/// Members of documents that the answer has no place for.
const NOT_SHOWN: [&str; 6] = [
    "serviceConnectConfiguration",
    "volumeConfigurations",
    "vpcLatticeConfigurations",
    "gatewayConnectors",
    "monitoring",
    "role",
];

/// Lists that ECS shows also where they are empty.
const EMPTY_LISTS: [&str; 4] = [
    "loadBalancers",
    "serviceRegistries",
    "placementConstraints",
    "placementStrategy",
];

/// What is deployed now, and the story of it.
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
        shown.put_whole("currentServiceRevisions", &revisions);
    }
}

/// One of `currentServiceRevisions[]`. Here and in events members stand in the order of their names, as they do around them.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RevisionJson {
    arn: String,
    pending_task_count: u64,
    requested_task_count: u64,
    running_task_count: u64,
}

/// The revision that is PRIMARY; of an INACTIVE service, the last one. Under an EXTERNAL controller: the last that was, if any.
fn revision<'a>(state: &'a State, service: &Service) -> Option<&'a Revision> {
    if service.spec.controller == Controller::External {
        return state.revision(service.primary_set?);
    }
    let primary = service.primary().map(|primary| primary.id);
    let last = || state.deployments_of(&service.key).next().map(|one| one.id);
    state.revision(primary.or_else(last)?)
}

/// The launch type of what is deployed; before anything is, what the service's author said.
pub(crate) fn launch_type<'a>(state: &'a State, service: &Service) -> Cow<'a, str> {
    if let Some(revision) = revision(state, service) {
        return Cow::Borrowed(&revision.spec.launch_type);
    }
    let said = service.document.object().remove("launchType");
    let said = said.as_ref().and_then(Value::as_str);
    Cow::Owned(said.unwrap_or(LAUNCH_TYPE_DEFAULT).to_owned())
}

/// `deploymentConfiguration` as given in a service's document, with what holds where nothing was given.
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

/// What each deployment shows as its author gave it.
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

/// The same for an event wherever and whenever it is shown.
pub fn event_id(event: &ServiceEvent) -> String {
    let mut hash = Sha256::new();
    hash.update(event.service.to_string());
    hash.update(event.at.0.to_be_bytes());
    hash.update(event.number.to_be_bytes());
    let hash = hash.finalize();
    let bytes = hash[..16].try_into().expect("SHA-256 has 32 bytes");
    uuid::Uuid::from_bytes(bytes).to_string()
}
