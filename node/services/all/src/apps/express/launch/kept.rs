//! Carries over what a later launch omits, so that a forgotten flag removes no secret, variable or limit.

use quorate_aws::exception::Exception;
use quorate_operations::admin::LaunchRequest;
use quorate_resources::extensions::IMAGE_ID_LABEL;
use quorate_resources::task_definition::{ContainerDefinition, PortMapping, TaskDefinition};

use crate::apps::ingress::operations::usage;
use quorate_services_ecs::ecs::express::definition::CONTAINER;

/// Fills in the request from `before`, the definition that the service runs.
pub(super) fn complete_request(
    request: &mut LaunchRequest,
    before: &TaskDefinition,
) -> Result<(), Exception> {
    let is_given = |name: &String| {
        request.environment.contains_key(name) || request.secrets.iter().any(|it| it.0 == *name)
    };
    if let Some(name) = request.unset.iter().find(|name| is_given(name)) {
        return Err(usage(format!("{name:.128} cannot be both set and unset.")));
    }
    let Some(old) = before.container(CONTAINER) else {
        return Ok(());
    };
    if request.reset {
        return Ok(());
    }
    let variables = old
        .environment
        .iter()
        .map(|variable| (variable.name.clone(), variable.value.clone()));
    let secrets = old
        .secrets
        .iter()
        .map(|secret| (secret.name.clone(), secret.value_from.clone()));
    // PORT follows the container's port.
    let is_kept = |(name, _): &(String, String)| {
        name != "PORT" && !is_given(name) && !request.unset.contains(name)
    };
    let variables = Vec::from_iter(variables.filter(is_kept));
    let secrets = Vec::from_iter(secrets.filter(is_kept));
    request.environment.extend(variables);
    // The order stays, so that repeating a launch changes nothing.
    let position = |name: &str| {
        old.secrets
            .iter()
            .position(|it| it.name == name)
            .unwrap_or(usize::MAX)
    };
    request.secrets.extend(secrets);
    request.secrets.sort_by_key(|(name, _)| position(name));
    request.memory = request.memory.or_else(|| old.memory?.try_into().ok());
    if request.command.is_empty() {
        request.command.clone_from(&old.command);
    }
    let old_port = old.port_mappings.first().and_then(PortMapping::port);
    if let Some(port) = old_port.filter(|_| {
        request.is_port_guessed && repository(&request.image) == repository(old.image.as_str())
    }) {
        request.container_port = port;
    }
    for (name, value) in old
        .docker_labels
        .iter()
        .filter(|it| it.0 != IMAGE_ID_LABEL && it.0 != quorate_resources::profile::PIN_LABEL)
    {
        request
            .docker_labels
            .entry(name.clone())
            .or_insert_with(|| value.clone());
    }
    Ok(())
}

fn repository(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    name.rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))
        .map_or(name, |(name, _)| name)
}

/// Adds the members, containers and volumes of `before` for which `launch` has no flag, such as roles and a CPU limit.
pub(super) fn complete_definition(definition: &mut TaskDefinition, before: &TaskDefinition) {
    let mut new = std::mem::take(definition);
    let main = new.container_definitions.swap_remove(0);
    let mut containers = vec![ContainerDefinition {
        name: main.name,
        image: main.image,
        command: main.command,
        docker_labels: main.docker_labels,
        port_mappings: main.port_mappings,
        memory: main.memory,
        memory_reservation: main.memory_reservation,
        stop_timeout: main.stop_timeout,
        environment: main.environment,
        secrets: main.secrets,
        mount_points: main.mount_points,
        ..before.container(CONTAINER).cloned().unwrap_or_default()
    }];
    containers.extend(
        before
            .container_definitions
            .iter()
            .filter(|old| old.name != CONTAINER)
            .cloned(),
    );
    // A volume that only the main container mounted has been renamed by the request.
    for old in &before.volumes {
        let mut mounts = containers[1..]
            .iter()
            .flat_map(|container| &container.mount_points);
        if new.volume(&old.name).is_none() && mounts.any(|mount| mount.source_volume == old.name) {
            new.volumes.push(old.clone());
        }
    }
    *definition = TaskDefinition {
        family: new.family,
        network_mode: new.network_mode,
        container_definitions: containers,
        volumes: new.volumes,
        ..before.clone()
    };
}
