//! Quorate's operations on sticky volumes: list their locations and copies, release a volume, and choose or delete a copy.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_length};
use quorate_core::command::{VolumeAction, VolumeChange};
use quorate_core::ids::{ClusterName, InstanceId};
use quorate_core::network::ADDRESS_ATTRIBUTE;
use quorate_core::state::{Cluster, CopyStatus, Instance, VolumeCopy};
use quorate_core::{Command, Millis, Reply};
use quorate_operations::admin;
use quorate_operations::admin::VolumeRequest;
use quorate_services_base::context::{Context, Intent, Outcome};
use quorate_services_ecs::ecs::refusals::no_such_copy;
use quorate_services_ecs::ecs::{clusters, instances, render};

/// ECS's limit on the length of a volume's name.
const NAME_MAX: usize = 255;

pub(crate) fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let request: VolumeRequest = input.read()?;
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let (mut volumes, mut copies) = (Vec::new(), Vec::new());
    for instance in cx.state.instances_in(cluster) {
        for (name, volume) in &instance.sticky_volumes {
            let tasks = cx.state.tasks_mounting(instance, name);
            volumes.push(admin::Volume {
                location: location(cx, instance, name, volume.generation),
                tied_at: volume.tied_at.as_epoch_seconds(),
                has_data: Some(volume.has_data),
                task_arns: tasks
                    .map(|task| cx.arn_scope.task(cluster, task.id))
                    .collect(),
            });
        }
        copies.extend(copies_on(cx, instance));
    }
    volumes.sort_by_key(|one| one.location.name.clone());
    copies.sort_by_key(|one| {
        (
            one.location.name.clone(),
            std::cmp::Reverse(one.location.generation),
        )
    });
    Ok(render::body(&admin::VolumeList {
        volumes,
        copies,
        instances_with_local_data: cx
            .state
            .instances_in(cluster)
            .filter(|it| cx.state.is_data_home(it))
            .map(|it| cx.arn_scope.instance(cluster, it.id))
            .collect(),
        unreported_instances: cx
            .state
            .instances_in(cluster)
            .filter(|it| it.awaits_volume_report)
            .map(|it| cx.arn_scope.instance(cluster, it.id))
            .collect(),
    }))
}

fn location(
    cx: &Context<'_>,
    instance: &Instance,
    name: &str,
    generation: u64,
) -> admin::VolumeLocation {
    admin::VolumeLocation {
        name: name.to_owned(),
        generation: Some(generation),
        container_instance_arn: cx.arn_scope.instance(&instance.cluster, instance.id),
        hostname: instance.hostname.to_string(),
        instance_status: instance.status.as_str().to_owned(),
        agent_connected: instance.connected,
    }
}

/// Agents on one machine, as under `dev`, see each other's Docker volumes.
fn is_current_copy_of_another_agent(
    cx: &Context<'_>,
    instance: &Instance,
    copy: &VolumeCopy,
) -> bool {
    let Some(holder) = cx.state.volume_holder(&instance.cluster, &copy.name) else {
        return false;
    };
    let address = instance.attribute(ADDRESS_ATTRIBUTE);
    let is_same_machine = holder.hostname == instance.hostname
        && address.is_some()
        && holder.attribute(ADDRESS_ATTRIBUTE) == address;
    let is_same_copy = holder
        .sticky_volumes
        .get(&copy.name)
        .is_some_and(|it| it.generation == copy.generation)
        && holder
            .volume_copies
            .iter()
            .filter(|it| it.is(&copy.name, copy.generation) && !it.runtime_name.is_empty())
            .all(|it| it.runtime_name == copy.runtime_name);
    holder.connected && holder.id != instance.id && is_same_machine && is_same_copy
}

/// The instance's current copies, whether or not the agent has reported them, and all other copies on its disk.
fn copies_on(cx: &Context<'_>, instance: &Instance) -> Vec<admin::VolumeCopy> {
    let row = |name: &str, generation, status: &str, copy: Option<&VolumeCopy>| admin::VolumeCopy {
        location: location(cx, instance, name, generation),
        status: status.to_owned(),
        docker_volume: copy
            .map(|it| it.runtime_name.clone())
            .filter(|it| !it.is_empty()),
        superseded: copy.is_some_and(VolumeCopy::is_marked_superseded),
        newer: cx
            .state
            .newer_copies(&instance.cluster, name)
            .any(|(one, it)| one.id == instance.id && it.generation == generation),
        size_bytes: copy.and_then(|it| it.bytes),
        last_used_at: copy
            .and_then(|it| it.last_used_at)
            .map(Millis::as_epoch_seconds),
    };
    let recorded = || {
        instance
            .volume_copies
            .iter()
            .filter(|copy| copy.status != CopyStatus::Gone)
    };
    let current = instance.sticky_volumes.iter().map(|(name, volume)| {
        let copy = recorded().find(|copy| copy.is(name, volume.generation));
        let is_running = cx
            .state
            .tasks_mounting(instance, name)
            .any(|task| task.started_at.is_some());
        let is_missing =
            copy.is_none() && volume.has_data && instance.knows_generations() && !is_running;
        let mut shown = row(
            name,
            volume.generation,
            if is_missing { "MISSING" } else { "CURRENT" },
            copy,
        );
        if is_running && instance.is_reporting() {
            shown.last_used_at = Some(cx.now.as_epoch_seconds());
        }
        shown
    });
    let is_current = |copy: &VolumeCopy| {
        instance
            .sticky_volumes
            .get(&copy.name)
            .is_some_and(|it| it.generation == copy.generation)
            || is_current_copy_of_another_agent(cx, instance, copy)
    };

    let others = recorded().filter(|copy| !is_current(copy)).map(|copy| {
        let status = if copy.status == CopyStatus::Deleting {
            "DELETING"
        } else if copy.is_partial {
            "PARTIAL"
        } else {
            "OLD"
        };
        row(&copy.name, copy.generation, status, Some(copy))
    });
    current.chain(others).collect()
}

fn read<'a>(cx: &Context<'a>, input: Input) -> Result<(VolumeRequest, &'a Cluster), Exception> {
    let request: VolumeRequest = input.read()?;
    check_length("A volume name", &request.name, NAME_MAX)?;
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    quorate_services_volumes::volumes::start::check_idle(cx.state, &cluster.name, &request.name)?;
    Ok((request, cluster))
}

fn change(cluster: &ClusterName, name: String, action: VolumeAction) -> Intent {
    Intent::Change(Command::ChangeVolume(Box::new(VolumeChange {
        cluster: cluster.clone(),
        name,
        action,
    })))
}

pub(crate) fn release(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let (VolumeRequest { name, force, .. }, cluster) = read(cx, input)?;
    Ok(change(&cluster.name, name, VolumeAction::Release { force }))
}

pub(crate) fn use_copy(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let (request, cluster) = read(cx, input)?;
    let (instance, generation) = named_copy(cx, cluster, &request)?;
    let force = request.force;
    let action = VolumeAction::Use {
        instance,
        generation,
        force,
    };
    Ok(change(&cluster.name, request.name, action))
}

pub(crate) fn delete_copy(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let (request, cluster) = read(cx, input)?;
    let (instance, generation) = named_copy(cx, cluster, &request)?;
    if cx
        .state
        .instance(&instance)
        .is_some_and(|one| one.connected && !one.knows_generations())
    {
        return Err(Exception::invalid_parameter(format!(
            "The agent of container instance {instance} cannot delete volumes. Upgrade it first."
        )));
    }
    Ok(change(
        &cluster.name,
        request.name,
        VolumeAction::Delete {
            instance,
            generation,
        },
    ))
}

fn named_copy(
    cx: &Context<'_>,
    cluster: &Cluster,
    request: &VolumeRequest,
) -> Result<(InstanceId, u64), Exception> {
    let (instance, name) = (
        instances::named(cx, cluster, &request.container_instance)?,
        &request.name,
    );
    let present = instance
        .volume_copies
        .iter()
        .filter(|copy| copy.name == *name && copy.status == CopyStatus::Present);
    let generations: Vec<u64> = present.map(|copy| copy.generation).collect();
    match (request.generation, &generations[..]) {
        (Some(generation), _) | (None, &[generation]) => Ok((instance.id, generation)),
        (None, []) => Err(no_such_copy(name)),
        (None, several) => Err(Exception::invalid_parameter(format!(
            "Container instance {} has the generations {several:?} of the volume {name}. Name one with --generation.",
            instance.id
        ))),
    }
}

/// The instance whose copy was released, chosen or deleted.
pub(crate) fn changed(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Instances(ids) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let instance = ids.first().and_then(|id| cx.state.instance(id));
    Ok(render::body(&admin::VolumeHolder {
        container_instance_arn: instance.map(|one| cx.arn_scope.instance(&one.cluster, one.id)),
        instance_status: instance.map(|one| one.status.as_str().to_owned()),
        agent_connected: instance.map(|one| one.connected),
    }))
}
