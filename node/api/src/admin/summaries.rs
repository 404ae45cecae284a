//! ListServiceSummaries and ListInstanceSummaries: one short row for each service or instance of a cluster that the caller may describe.

use quorate_aws::exception::Exception;
use quorate_core::placement::ZONE;
use quorate_core::state::health::is_healthy;
use quorate_core::state::{Instance, InstanceStatus, Service, ServiceStatus, Topic};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::Context;
use crate::ecs::clusters;
use crate::{access, attention};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Request {
    cluster: Option<String>,
    /// Only the service with this name, or the instance with this id.
    name: Option<String>,
}

pub(super) fn services(cx: &Context<'_>, request: Request) -> Result<Value, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let allows = access::checker(cx, crate::find("ecs", "DescribeServices")?);
    let visible = cx.state.services_in(cluster).filter(|one| {
        one.status != ServiceStatus::Inactive
            && request
                .name
                .as_ref()
                .is_none_or(|name| name == one.key.name.as_str())
            && allows(&|| json!({"cluster": cluster.as_str(), "services": [one.key.name.as_str()]}))
    });
    Ok(json!({"services": visible.map(|one| service(cx, one)).collect::<Value>()}))
}

fn service(cx: &Context<'_>, service: &Service) -> Value {
    let ((running, pending), primary) = (cx.state.task_counts_of(&service.key), service.primary());
    let newest = cx.state.deployments_of(&service.key).next();
    let obstacles = service.said.iter().filter(|one| {
        matches!(
            one.topic,
            Topic::Placement | Topic::StartImpaired | Topic::Blocked
        )
    });
    json!({
        "serviceName": service.key.name.as_str(), "status": service.status.as_str(),
        "desiredCount": service.spec.desired_count, "runningCount": running, "pendingCount": pending,
        "healthyCount": cx.state.live_tasks_of(&service.key).filter(|task| is_healthy(task, cx.now)).count(),
        "taskDefinition": primary.map(|one| one.definition.to_string()),
        "rolloutState": primary.map(|one| one.rollout.as_str()), "rolloutStateReason": primary.map(|one| &one.rollout_reason),
        "failedTasks": primary.map(|one| one.failed_in_row), "deployedAt": primary.map(|one| one.created_at.as_epoch_seconds()),
        "isPaused": newest.is_some_and(|one| !one.status.is_final() && one.waits_at().is_some_and(|pause| pause.runs.is_none())),
        "blocked": obstacles.map(|one| one.message.as_str()).collect::<Value>(),
        "health": attention::services::condition(cx, service),
    })
}

pub(super) fn instances(cx: &Context<'_>, request: Request) -> Result<Value, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let allows = access::checker(cx, crate::find("ecs", "DescribeContainerInstances")?);
    let visible = cx.state.instances_in(cluster).filter(|one| {
        one.status != InstanceStatus::Inactive
            && request.name.as_ref().is_none_or(|name| *name == one.id.to_string())
            && allows(&|| json!({"cluster": cluster.as_str(), "containerInstances": [one.id.to_string()]}))
    });
    Ok(json!({"instances": visible.map(|one| instance(cx, one)).collect::<Value>()}))
}

fn instance(cx: &Context<'_>, one: &Instance) -> Value {
    json!({
        "instanceId": one.id.to_string(), "hostname": &*one.hostname, "zone": one.attribute(ZONE), "status": one.status.as_str(),
        "agentConnected": one.connected, "runtimeError": one.runtime_outage.as_ref().map(|outage| &*outage.error),
        "taskCount": cx.state.live_task_count(&one.id), "health": attention::instances::condition(cx, one),
        "cpu": one.registered.cpu_units, "cpuReserved": one.reserved.cpu_units,
        "memory": one.registered.memory_mib, "memoryReserved": one.reserved.memory_mib,
    })
}
