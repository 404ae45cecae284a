//! DescribeReplicas and ReplaceReplica: the operations on the replicas of a stateful service.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::Command;
use quorate_core::command::{VolumeAction, VolumeChange};
use quorate_core::state::{RegisteredDefinition, ReplicaStatus, Service, replica_host};
use quorate_operations::admin;
use quorate_operations::admin::DescribeReplicas;
use quorate_operations::admin::ReplaceReplica;
use quorate_resources::stateful::{LABEL, REPLICAS_MAX};
use quorate_services_base::context::{Context, Intent, Outcome};
use quorate_services_ecs::ecs::{clusters, render, services};
use quorate_services_volumes::volumes::start::check_idle;

pub(super) fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let request: DescribeReplicas = input.read()?;
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    let service = services::named(cx, cluster, &request.service)?;
    let definition = cx.state.stateful_definition(service);
    Ok(render::body(&admin::ReplicaList {
        is_stateful: definition.is_some(),
        replicas: (0..REPLICAS_MAX)
            .filter_map(|index| replica(cx, service, definition?, index))
            .collect(),
    }))
}

/// Describes a replica that is desired, or that still has a task or volumes.
fn replica(
    cx: &Context<'_>,
    service: &Service,
    definition: &RegisteredDefinition,
    index: u32,
) -> Option<admin::Replica> {
    let task = cx.state.replica_task(service, index);
    let holder = cx.state.replica_holder(service, index);
    let status = match cx.state.replica_status(service, index, cx.now) {
        ReplicaStatus::Missing if index >= service.replica_count() => {
            holder.map(|_| "SCALED_IN".to_owned())?
        }
        status => status.to_string().to_uppercase(),
    };
    Some(admin::Replica {
        index,
        host: replica_host(&service.key, index),
        status,
        is_routed: definition
            .route_check()
            .map(|_| cx.state.is_routed(service, index)),
        task: task.map(|it| it.id.to_string()),
        task_definition: task.map(|it| it.definition.to_string()),
        instance: holder.map(|it| it.id.to_string()),
        machine: holder.map(|it| it.hostname.to_string()),
        volumes: definition.of_replica(index).spec.sticky_volumes.clone(),
    })
}

/// Releases all volumes of a replica at once. The release ends the replica's task, and marks the old copies as superseded.
pub(super) fn replace(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: ReplaceReplica = input.read()?;
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    let service = services::named(cx, cluster, &request.service)?;
    check_replacement(cx, service, &request).map_err(Exception::invalid_parameter)?;
    let definitions = service
        .deployments
        .iter()
        .filter_map(|it| cx.state.definition(&it.definition));
    let names = std::collections::BTreeSet::from_iter(
        definitions.flat_map(|it| &it.of_replica(request.index).spec.sticky_volumes),
    );
    let mut releases = Vec::new();
    for name in names
        .into_iter()
        .filter(|it| cx.state.volume_holder(&cluster.name, it).is_some())
    {
        check_idle(cx.state, &cluster.name, name)?;
        releases.push(Command::ChangeVolume(Box::new(VolumeChange {
            cluster: cluster.name.clone(),
            name: name.clone(),
            action: VolumeAction::Release { force: true },
        })));
    }
    Ok(Intent::Change(Command::Atomic(releases)))
}

fn check_replacement(
    cx: &Context<'_>,
    service: &Service,
    request: &ReplaceReplica,
) -> Result<(), String> {
    let name = &service.key.name;
    let index = request.index;
    if cx.state.stateful_definition(service).is_none() {
        return Err(format!(
            "The service {name} has no replicas to replace, because it lacks the label {LABEL}."
        ));
    }
    let holder = cx.state.replica_holder(service, index).ok_or_else(|| {
        format!("No machine has volumes of a replica {index} of {name}, so there is nothing to replace. See: quorate service replicas {name}")
    })?;
    if holder.is_reporting() && cx.state.replica_task(service, index).is_some() {
        return Err(format!(
            "Replica {index} of {name} has a task on {}, which is connected. To give up its data anyway, first run: quorate instance drain {}",
            holder.hostname, holder.id
        ));
    }
    let is_healthy =
        |other| cx.state.replica_status(service, other, cx.now) == ReplicaStatus::Healthy;
    if !request.force && !(0..service.replica_count()).any(is_healthy) {
        return Err(format!(
            "No other replica of {name} is healthy, so replica {index} may have the only current data. To give up that data anyway, add --force."
        ));
    }
    Ok(())
}

pub(super) fn replaced(_: &Context<'_>, _: &Outcome) -> Result<Bytes, Exception> {
    Ok(Bytes::from_static(b"{}"))
}
