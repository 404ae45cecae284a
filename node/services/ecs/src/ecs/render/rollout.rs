//! Service deployments and service revisions as their operations show them.

use quorate_core::balancing::{ShiftStep, WHOLE};
use quorate_core::ids::DeploymentId;
use quorate_core::monitoring::DeploymentAlarms;
use quorate_core::state::PauseStatus;
use quorate_core::state::{
    Revision, Rollout, RolloutStatus, Service, ServiceDeployment, ServiceStatus, TaskStatus,
};
use quorate_core::{ArnScope, State};
use serde_json::{Map, Value, json};

use super::deployment::{Counts, launched_on};
use super::raw_object::RawObject;
use super::service::configuration;

/// A service deployment in a list.
pub(crate) fn brief(arn_scope: &ArnScope, one: &ServiceDeployment) -> Value {
    let mut shown = json!({
        "serviceDeploymentArn": arn_scope.service_deployment(&one.service, one.id),
        "serviceArn": arn_scope.service(&one.service),
        "clusterArn": arn_scope.cluster(&one.service.cluster),
        "status": one.status.as_str(),
        "createdAt": one.created_at.as_epoch_seconds(),
        "startedAt": one.created_at.as_epoch_seconds(),
        "targetServiceRevisionArn": arn_scope.service_revision(&one.service, one.id),
    });
    add_ends(one, &mut shown);
    shown
}

fn add_ends(one: &ServiceDeployment, shown: &mut Value) {
    if !one.reason.is_empty() {
        shown["statusReason"] = one.reason.clone().into();
    }
    if let Some(at) = one.finished_at {
        shown["finishedAt"] = at.as_epoch_seconds().into();
    }
}

/// Renders a service deployment in full.
pub(crate) fn detailed(state: &State, arn_scope: &ArnScope, one: &ServiceDeployment) -> Value {
    let service = state.service(&one.service);
    let summary = |id: DeploymentId| {
        let counts = service.map(|service| Counts::of(state, service, Some(id)));
        let counts = counts.unwrap_or_default();
        let mut shown = json!({
            "arn": arn_scope.service_revision(&one.service, id),
            "requestedTaskCount": counts.wanted,
            "runningTaskCount": counts.running,
            "pendingTaskCount": counts.pending,
        });
        if let Some((production, test)) =
            service.and_then(|service| weights(state, service, one, id))
        {
            (
                shown["requestedProductionTrafficWeight"],
                shown["requestedTestTrafficWeight"],
            ) = (production.into(), test.into());
        }
        shown
    };
    let sources: Vec<Value> = one.sources.iter().map(|id| summary(*id)).collect();
    let mut shown = json!({
        "serviceDeploymentArn": arn_scope.service_deployment(&one.service, one.id),
        "serviceArn": arn_scope.service(&one.service),
        "clusterArn": arn_scope.cluster(&one.service.cluster),
        "status": one.status.as_str(),
        "createdAt": one.created_at.as_epoch_seconds(),
        "startedAt": one.created_at.as_epoch_seconds(),
        "updatedAt": one.updated_at.as_epoch_seconds(),
        "sourceServiceRevisions": sources,
        "targetServiceRevision": summary(one.id),
        "lifecycleHookDetails": hooks(arn_scope, one),
    });
    add_ends(one, &mut shown);
    if one.status == RolloutStatus::Stopped
        && let Some(at) = one.finished_at
    {
        shown["stoppedAt"] = at.as_epoch_seconds().into();
    }
    if let Some(back) = &one.rollback {
        shown["rollback"] = json!({
            "reason": back.reason,
            "startedAt": back.started_at.as_epoch_seconds(),
            "serviceRevisionArn": arn_scope.service_revision(&one.service, back.to),
        });
    }
    if let Some(service) = service {
        add_settings(state, service, one, &mut shown);
    }
    shown
}

/// Adds the members that come from the service: its deployment settings, circuit breaker and lifecycle stage.
fn add_settings(state: &State, service: &Service, one: &ServiceDeployment, shown: &mut Value) {
    let document = RawObject::of(&service.document);
    shown["deploymentConfiguration"] = json!(configuration(&document, &service.spec));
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
    shown["deploymentCircuitBreaker"] = json!({
        "status": status,
        "failureCount": failures.max(one.failure_count),
        "threshold": breaker.threshold.failures(service.spec.desired_count),
    });
    if let Some(alarms) = &service.spec.alarms {
        let reasons = [
            Some(&one.reason),
            one.rollback.as_ref().map(|rollback| &rollback.reason),
        ];
        let fired: Vec<_> = alarms
            .names
            .iter()
            .filter(|name| reasons.contains(&Some(&DeploymentAlarms::failure_reason(name))))
            .collect();
        let status = match (fired.is_empty(), one.status.is_final()) {
            (false, _) => "TRIGGERED",
            (true, true) => "MONITORING_COMPLETE",
            (true, false) => "MONITORING",
        };
        shown["alarms"] =
            json!({"status": status, "alarmNames": alarms.names, "triggeredAlarmNames": fired});
    }
    let rolls = service.status == ServiceStatus::Active && !one.status.is_final();
    if rolls {
        let is_done = listed.is_some_and(|listed| listed.rollout != Rollout::InProgress)
            || service.completed == Some(one.id);
        let plan = state
            .revision(one.id)
            .and_then(|revision| revision.spec.balancing.shift.as_ref());
        let step = plan
            .zip(listed.and_then(|listed| listed.traffic))
            .and_then(|(plan, traffic)| plan.step(traffic.position));
        let moves = if is_done {
            "CLEAN_UP"
        } else {
            step.map_or("SCALE_UP", ShiftStep::stage)
        };
        let stage = one
            .waits_at()
            .filter(|_| !is_done)
            .map_or(moves, |pause| pause.stage.shown());
        shown["lifecycleStage"] = stage.into();
    }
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
fn hooks(arn_scope: &ArnScope, one: &ServiceDeployment) -> Vec<Value> {
    let shown = one.pauses.iter().map(|pause| {
        let mut shown = json!({
            "hookId": pause.id,
            "status": if pause.runs.is_some() && pause.status == PauseStatus::Awaiting { "IN_PROGRESS" } else { pause.status.as_str() },
            "expiresAt": pause.expires_at.as_epoch_seconds(),
            "timeoutAction": if pause.rolls_back { "ROLLBACK" } else { "CONTINUE" },
        });
        match pause.task {
            Some(task) => shown["targetArn"] = arn_scope.task(&one.service.cluster, task).into(),
            None if pause.runs.is_none() => shown["targetType"] = "PAUSE".into(),
            None => {}
        }
        shown
    });
    shown.collect()
}

/// A service revision.
pub(crate) fn revision(state: &State, arn_scope: &ArnScope, one: &Revision) -> Value {
    let mut shown = one.document.object();
    for member in EMPTY_LISTS {
        shown.entry(*member).or_insert_with(|| json!([]));
    }
    let mine = json!({
        "serviceRevisionArn": arn_scope.service_revision(&one.service, one.id),
        "serviceArn": arn_scope.service(&one.service),
        "clusterArn": arn_scope.cluster(&one.service.cluster),
        "taskDefinition": arn_scope.definition(&one.spec.definition),
        "containerImages": images(state, one),
        "guardDutyEnabled": false,
        "createdAt": one.created_at.as_epoch_seconds(),
    });
    if let Value::Object(mine) = mine {
        shown.extend(mine);
    }
    let routed = one.spec.balancing.targets.iter().filter_map(|target| Some(json!({"targetGroupArn": target.group, "productionListenerRule": target.route.as_ref()?.production})));
    if let Some(balancers) = Some(routed.collect::<Vec<_>>()).filter(|all| !all.is_empty()) {
        shown.insert(
            "resolvedConfiguration".into(),
            json!({"loadBalancers": balancers}),
        );
    }
    let (member, value) = launched_on(&one.spec);
    shown.insert(member.into(), value);
    Value::Object(shown)
}

/// Lists that ECS returns even if they are empty.
const EMPTY_LISTS: &[&str] = &["loadBalancers", "serviceRegistries"];

/// The definition's images. If a task of the revision is running, its image digests are included.
fn images(state: &State, revision: &Revision) -> Vec<Value> {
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
    let image = |container: &quorate_core::documents::ContainerSpec| {
        let mut shown = Map::new();
        shown.insert("containerName".into(), container.name.clone().into());
        shown.insert("image".into(), container.image.clone().into());
        let mut running = task.into_iter().flat_map(|task| &task.containers);
        let seen = running.find(|one| one.name == container.name);
        if let Some(seen) = seen.filter(|one| !one.image_digest.is_empty()) {
            shown.insert("imageDigest".into(), seen.image_digest.clone().into());
        }
        Value::Object(shown)
    };
    containers.map(image).collect()
}
