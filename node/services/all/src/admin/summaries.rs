//! ListServiceSummaries and ListInstanceSummaries: one short row for each service or instance of a cluster that the caller may describe.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::documents::Scheduling;
use quorate_core::placement::ZONE;
use quorate_core::state::health::is_healthy;
use quorate_core::state::{Instance, InstanceStatus, Service, ServiceStatus, TaskStatus, Topic};
use quorate_operations as api;
use quorate_operations::Request;
use quorate_operations::admin;
use quorate_operations::admin::SummaryRequest;
use quorate_services_base::access;
use quorate_services_base::context::Context;
use quorate_services_ecs::ecs::clusters;

use crate::health::attention;

pub(super) fn services(
    cx: &Context<'_>,
    request: SummaryRequest,
) -> Result<admin::ServiceSummaryList, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let allows = access::checker(cx, crate::find("ecs", "DescribeServices")?);
    let visible = cx.state.services_in(cluster).filter(|one| {
        one.status != ServiceStatus::Inactive
            && request
                .name
                .as_ref()
                .is_none_or(|name| name == one.key.name.as_str())
            && allows(&|| {
                api::ecs::DescribeServices {
                    cluster: cluster.to_string(),
                    services: vec![one.key.name.to_string()],
                    ..Default::default()
                }
                .to_call()
                .input
            })
    });
    Ok(admin::ServiceSummaryList {
        services: visible.map(|one| service(cx, one)).collect(),
    })
}

fn service(cx: &Context<'_>, service: &Service) -> admin::ServiceSummary {
    let ((running, pending), primary) = (cx.state.task_counts_of(&service.key), service.primary());
    let newest = cx.state.deployments_of(&service.key).next();
    let obstacles = service.said.iter().filter(|one| {
        matches!(
            one.topic,
            Topic::Placement | Topic::StartImpaired | Topic::Blocked
        )
    });
    let healthy = cx
        .state
        .live_tasks_of(&service.key)
        .filter(|task| is_healthy(task, cx.now));
    admin::ServiceSummary {
        service_name: service.key.name.to_string(),
        status: service.status.as_str().to_owned(),
        desired_count: service.spec.desired_count,
        running_count: running as u64,
        pending_count: pending as u64,
        healthy_count: Some(healthy.count() as u64),
        task_definition: primary.map(|one| one.definition.to_string()),
        rollout_state: primary.map(|one| one.rollout.as_str().to_owned()),
        rollout_state_reason: primary.map(|one| one.rollout_reason.clone()),
        failed_tasks: primary.map(|one| one.failed_in_row),
        deployed_at: primary.map(|one| one.created_at.as_epoch_seconds()),
        is_paused: newest.is_some_and(|one| {
            !one.status.is_final() && one.waits_at().is_some_and(|pause| pause.runs.is_none())
        }),
        blocked: obstacles.map(|one| one.message.clone()).collect(),
        health: health(attention::services::condition(cx, service)),
    }
}

pub(super) fn instances(
    cx: &Context<'_>,
    request: SummaryRequest,
) -> Result<admin::InstanceSummaryList, Exception> {
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let allows = access::checker(cx, crate::find("ecs", "DescribeContainerInstances")?);
    let visible = cx.state.instances_in(cluster).filter(|one| {
        one.status != InstanceStatus::Inactive
            && request
                .name
                .as_ref()
                .is_none_or(|name| *name == one.id.to_string())
            && allows(&|| {
                api::ecs::DescribeContainerInstances {
                    cluster: cluster.to_string(),
                    container_instances: vec![one.id.to_string()],
                    ..Default::default()
                }
                .to_call()
                .input
            })
    });
    Ok(admin::InstanceSummaryList {
        instances: visible.map(|one| instance(cx, one)).collect(),
    })
}

fn instance(cx: &Context<'_>, one: &Instance) -> admin::InstanceSummary {
    let daemons = cx.state.live_tasks_on(&one.id).filter(|task| {
        let service = task.service_key().and_then(|key| cx.state.service(&key));
        task.last == TaskStatus::Running
            && service.is_some_and(|it| it.spec.scheduling == Scheduling::Daemon)
    });
    let daemons = BTreeSet::from_iter(daemons.map(|task| task.definition.to_string()));
    admin::InstanceSummary {
        instance_id: one.id.to_string(),
        hostname: one.hostname.to_string(),
        zone: one.attribute(ZONE).map(str::to_owned),
        status: one.status.as_str().to_owned(),
        agent_connected: one.connected,
        site: Some(one.site().to_owned()).filter(|it| !it.is_empty()),
        disconnected_at: (!one.connected).then(|| one.connection_changed_at.as_epoch_seconds()),
        daemons: daemons.into_iter().collect(),
        runtime_error: one
            .runtime_outage
            .as_ref()
            .map(|outage| outage.error.to_string()),
        task_count: cx.state.live_task_count(&one.id) as u64,
        health: health(attention::instances::condition(cx, one)),
        cpu: one.registered.cpu_units,
        cpu_reserved: one.reserved.cpu_units,
        memory: one.registered.memory_mib,
        memory_reserved: one.reserved.memory_mib,
    }
}

fn health(condition: attention::Condition) -> admin::Health {
    admin::Health {
        status: condition.status.to_owned(),
        detail: condition.detail,
        needs_attention: condition.needs_attention,
    }
}
