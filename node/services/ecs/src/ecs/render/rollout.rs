//! Service deployments and service revisions as their operations show them.

use quorate_core::balancing::{ShiftStep, WHOLE};
use quorate_core::ids::DeploymentId;
use quorate_core::monitoring::DeploymentAlarms;
use quorate_core::state::PauseStatus;
use quorate_core::state::{
    Revision, Rollout, RolloutStatus, Service, ServiceDeployment, ServiceStatus, TaskStatus,
};
use quorate_core::{ArnScope, Millis, State};
use quorate_resources::without_nulls;
use serde::Serialize;
use serde_json::Value;

use super::deployment::{Counts, launched_on};
use super::raw_object::RawObject;
use super::service::configuration;

/// The members that a service deployment has in a list and in full.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Common<'a> {
    service_deployment_arn: String,
    service_arn: String,
    cluster_arn: String,
    status: &'static str,
    status_reason: Option<&'a str>,
    created_at: f64,
    started_at: f64,
    finished_at: Option<f64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Brief<'a> {
    #[serde(flatten)]
    common: Common<'a>,
    target_service_revision_arn: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Detailed<'a> {
    #[serde(flatten)]
    common: Common<'a>,
    updated_at: f64,
    stopped_at: Option<f64>,
    source_service_revisions: Vec<RevisionSummary>,
    target_service_revision: RevisionSummary,
    lifecycle_hook_details: Vec<Hook<'a>>,
    rollback: Option<Rollback<'a>>,
    deployment_configuration: Option<Value>,
    deployment_circuit_breaker: Option<Breaker>,
    alarms: Option<Alarms<'a>>,
    lifecycle_stage: Option<&'static str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RevisionSummary {
    arn: String,
    requested_task_count: u64,
    running_task_count: u64,
    pending_task_count: u64,
    requested_production_traffic_weight: Option<f64>,
    requested_test_traffic_weight: Option<f64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Rollback<'a> {
    reason: &'a str,
    started_at: f64,
    service_revision_arn: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Breaker {
    status: &'static str,
    failure_count: u64,
    threshold: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Alarms<'a> {
    status: &'static str,
    alarm_names: Vec<&'a str>,
    triggered_alarm_names: Vec<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Hook<'a> {
    hook_id: &'a str,
    status: &'static str,
    expires_at: f64,
    timeout_action: &'static str,
    target_arn: Option<String>,
    target_type: Option<&'static str>,
}

/// The members of a service revision that are not in its document.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RevisionFacts<'a> {
    service_revision_arn: String,
    service_arn: String,
    cluster_arn: String,
    task_definition: String,
    container_images: Vec<ContainerImage<'a>>,
    guard_duty_enabled: bool,
    created_at: f64,
    resolved_configuration: Option<Resolved<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Resolved<'a> {
    load_balancers: Vec<ResolvedBalancer<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResolvedBalancer<'a> {
    target_group_arn: &'a str,
    production_listener_rule: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ContainerImage<'a> {
    container_name: &'a str,
    image: &'a str,
    image_digest: Option<&'a str>,
}

fn common<'a>(arn_scope: &ArnScope, one: &'a ServiceDeployment) -> Common<'a> {
    Common {
        service_deployment_arn: arn_scope.service_deployment(&one.service, one.id),
        service_arn: arn_scope.service(&one.service),
        cluster_arn: arn_scope.cluster(&one.service.cluster),
        status: one.status.as_str(),
        status_reason: Some(one.reason.as_str()).filter(|reason| !reason.is_empty()),
        created_at: one.created_at.as_epoch_seconds(),
        started_at: one.created_at.as_epoch_seconds(),
        finished_at: one.finished_at.map(Millis::as_epoch_seconds),
    }
}

/// A service deployment in a list.
pub(crate) fn brief(arn_scope: &ArnScope, one: &ServiceDeployment) -> Value {
    without_nulls(&Brief {
        common: common(arn_scope, one),
        target_service_revision_arn: arn_scope.service_revision(&one.service, one.id),
    })
}

/// Renders a service deployment in full. The settings, the breaker, the alarms and the stage are known only while its service exists.
pub(crate) fn detailed(state: &State, arn_scope: &ArnScope, one: &ServiceDeployment) -> Value {
    let service = state.service(&one.service);
    let summary = |id: DeploymentId| {
        let counts = service.map(|service| Counts::of(state, service, Some(id)));
        let counts = counts.unwrap_or_default();
        let (production, test) = service
            .and_then(|service| weights(state, service, one, id))
            .unzip();
        RevisionSummary {
            arn: arn_scope.service_revision(&one.service, id),
            requested_task_count: counts.wanted,
            running_task_count: counts.running,
            pending_task_count: counts.pending,
            requested_production_traffic_weight: production,
            requested_test_traffic_weight: test,
        }
    };
    let stopped_at = one
        .finished_at
        .filter(|_| one.status == RolloutStatus::Stopped);
    let rollback = one.rollback.as_ref().map(|back| Rollback {
        reason: &back.reason,
        started_at: back.started_at.as_epoch_seconds(),
        service_revision_arn: arn_scope.service_revision(&one.service, back.to),
    });
    let settings = |service: &Service| {
        without_nulls(&configuration(
            &RawObject::of(&service.document),
            &service.spec,
        ))
    };
    without_nulls(&Detailed {
        common: common(arn_scope, one),
        updated_at: one.updated_at.as_epoch_seconds(),
        stopped_at: stopped_at.map(Millis::as_epoch_seconds),
        source_service_revisions: one.sources.iter().map(|id| summary(*id)).collect(),
        target_service_revision: summary(one.id),
        lifecycle_hook_details: hooks(arn_scope, one),
        rollback,
        deployment_configuration: service.map(settings),
        deployment_circuit_breaker: service.map(|service| breaker(service, one)),
        alarms: service.and_then(|service| alarms(service, one)),
        lifecycle_stage: service.and_then(|service| stage(state, service, one)),
    })
}

fn breaker(service: &Service, one: &ServiceDeployment) -> Breaker {
    let listed = service.deployment(one.id);
    let failures = listed.map_or(one.failure_count, |listed| service.failures(listed));
    let breaker = &service.spec.breaker;
    let status = if one.tripped {
        "TRIGGERED"
    } else if !breaker.enabled {
        "DISABLED"
    } else if one.status.is_final() {
        "MONITORING_COMPLETE"
    } else {
        "MONITORING"
    };
    Breaker {
        status,
        failure_count: failures.max(one.failure_count),
        threshold: breaker.threshold.failures(service.spec.desired_count),
    }
}

fn alarms<'a>(service: &'a Service, one: &ServiceDeployment) -> Option<Alarms<'a>> {
    let names = Vec::from_iter(
        service
            .spec
            .alarms
            .as_ref()?
            .names
            .iter()
            .map(String::as_str),
    );
    let reasons = [
        Some(&one.reason),
        one.rollback.as_ref().map(|rollback| &rollback.reason),
    ];
    let has_fired = |name: &&str| reasons.contains(&Some(&DeploymentAlarms::failure_reason(name)));
    let fired = Vec::from_iter(names.iter().copied().filter(has_fired));
    let status = match (fired.is_empty(), one.status.is_final()) {
        (false, _) => "TRIGGERED",
        (true, true) => "MONITORING_COMPLETE",
        (true, false) => "MONITORING",
    };
    Some(Alarms {
        status,
        alarm_names: names,
        triggered_alarm_names: fired,
    })
}

/// The lifecycle stage of a deployment that has not ended.
fn stage(state: &State, service: &Service, one: &ServiceDeployment) -> Option<&'static str> {
    if service.status != ServiceStatus::Active || one.status.is_final() {
        return None;
    }
    let listed = service.deployment(one.id);
    let is_done = listed.is_some_and(|listed| listed.rollout != Rollout::InProgress)
        || service.completed == Some(one.id);
    if is_done {
        return Some("CLEAN_UP");
    }
    if let Some(pause) = one.waits_at() {
        return Some(pause.stage.shown());
    }
    let plan = state
        .revision(one.id)
        .and_then(|revision| revision.spec.balancing.shift.as_ref());
    let step = plan
        .zip(listed.and_then(|listed| listed.traffic))
        .and_then(|(plan, traffic)| plan.step(traffic.position));
    Some(step.map_or("SCALE_UP", ShiftStep::stage))
}

/// A revision's percentages of production and test traffic, in a deployment that shifts it.
fn weights(
    state: &State,
    service: &Service,
    one: &ServiceDeployment,
    revision: DeploymentId,
) -> Option<(f64, f64)> {
    state.revision(one.id)?.spec.balancing.shift.as_ref()?;
    let (production, has_test) = match service.deployment(one.id).and_then(|listed| listed.traffic)
    {
        Some(traffic) => (traffic.production, traffic.has_test),
        None if one.status == RolloutStatus::Successful || service.completed == Some(one.id) => {
            (WHOLE, true)
        }
        None => (0, false),
    };
    let (production, has_test) = if revision == one.id {
        (production, has_test)
    } else {
        (WHOLE - production, !has_test)
    };
    Some((
        f64::from(production) / 10.0,
        if has_test { 100.0 } else { 0.0 },
    ))
}

/// The lifecycle hooks that the deployment has reached, in order.
fn hooks<'a>(arn_scope: &ArnScope, one: &'a ServiceDeployment) -> Vec<Hook<'a>> {
    let shown = one.pauses.iter().map(|pause| {
        let is_running = pause.runs.is_some() && pause.status == PauseStatus::Awaiting;
        let is_plain_pause = pause.task.is_none() && pause.runs.is_none();
        Hook {
            hook_id: &pause.id,
            status: if is_running {
                "IN_PROGRESS"
            } else {
                pause.status.as_str()
            },
            expires_at: pause.expires_at.as_epoch_seconds(),
            timeout_action: if pause.rolls_back {
                "ROLLBACK"
            } else {
                "CONTINUE"
            },
            target_arn: pause
                .task
                .map(|task| arn_scope.task(&one.service.cluster, task)),
            target_type: is_plain_pause.then_some("PAUSE"),
        }
    });
    shown.collect()
}

/// A service revision.
pub(crate) fn revision(state: &State, arn_scope: &ArnScope, one: &Revision) -> Value {
    let mut shown = one.document.object();
    for member in EMPTY_LISTS {
        shown.entry(*member).or_insert(Value::Array(Vec::new()));
    }
    let routed = one.spec.balancing.targets.iter().filter_map(|target| {
        Some(ResolvedBalancer {
            target_group_arn: &target.group,
            production_listener_rule: &target.route.as_ref()?.production,
        })
    });
    let load_balancers = Vec::from_iter(routed);
    let facts = RevisionFacts {
        service_revision_arn: arn_scope.service_revision(&one.service, one.id),
        service_arn: arn_scope.service(&one.service),
        cluster_arn: arn_scope.cluster(&one.service.cluster),
        task_definition: arn_scope.definition(&one.spec.definition),
        container_images: images(state, one),
        guard_duty_enabled: false,
        created_at: one.created_at.as_epoch_seconds(),
        resolved_configuration: (!load_balancers.is_empty()).then_some(Resolved { load_balancers }),
    };
    if let Value::Object(facts) = without_nulls(&facts) {
        shown.extend(facts);
    }
    let (member, value) = launched_on(&one.spec);
    shown.insert(member.into(), value);
    Value::Object(shown)
}

/// Lists that ECS returns even if they are empty.
const EMPTY_LISTS: &[&str] = &["loadBalancers", "serviceRegistries"];

/// The definition's images. If a task of the revision is running, its image digests are included.
fn images<'a>(state: &'a State, revision: &'a Revision) -> Vec<ContainerImage<'a>> {
    let definition = state.definition(&revision.spec.definition);
    let mut tasks = state.tasks_of(&revision.service);
    let task = tasks.find(|task| {
        let member = task.service.as_ref();
        task.last == TaskStatus::Running
            && task.lost_at.is_none()
            && member.is_some_and(|member| member.deployment == revision.id)
    });
    let containers = definition.map(|one| one.spec.containers.as_slice());
    let containers = containers.unwrap_or_default().iter();
    let images = containers.map(|container| {
        let mut running = task.into_iter().flat_map(|task| &task.containers);
        let seen = running.find(|one| one.name == container.name);
        let digest = seen.map(|one| one.image_digest.as_str());
        ContainerImage {
            container_name: &container.name,
            image: &container.image,
            image_digest: digest.filter(|digest| !digest.is_empty()),
        }
    });
    images.collect()
}
