//! Converts a task definition, which uses ECS's names and units, into a [`DefinitionSpec`].

use quorate_resources::task_definition::{
    ContainerDefinition, PlacementConstraint, PortMapping, ResourceRequirement, TaskDefinition,
};

use crate::placement::{CONSTRAINTS_MAX, Constraint};

use super::{ContainerSpec, DefinitionError, DefinitionSpec, NetworkMode, PortSpec};

/// The attribute of an agent that runs health checks. On any other instance, a task with a health check would never become healthy.
const HEALTH_CHECK: &str = "ecs.capability.container-health-check";

pub(super) fn task_spec(definition: &TaskDefinition) -> Result<DefinitionSpec, DefinitionError> {
    let network_mode = definition.network_mode.unwrap_or_default();
    let containers = definition
        .container_definitions
        .iter()
        .map(|container| container_spec(container, network_mode));
    let mut spec = DefinitionSpec {
        network_mode,
        cpu_units: cpu_units(&definition.cpu)?,
        memory_mib: memory_mib(&definition.memory)?,
        containers: containers.collect::<Result<_, _>>()?,
        member_of: member_of(&definition.placement_constraints)?,
        cpu_architecture: definition.runtime_platform.cpu_architecture.to_lowercase(),
        ..DefinitionSpec::default()
    };
    if spec
        .containers
        .iter()
        .any(|container| container.health_check.is_some())
    {
        spec.requires_attributes.push(HEALTH_CHECK.into());
    }
    if network_mode == NetworkMode::Awsvpc {
        spec.requires_attributes
            .push("ecs.capability.task-eni".into());
    }
    if spec.containers.iter().any(|container| container.privileged) {
        spec.requires_attributes
            .push("com.amazonaws.ecs.capability.privileged-container".into());
    }
    Ok(spec)
}

fn container_spec(
    container: &ContainerDefinition,
    mode: NetworkMode,
) -> Result<ContainerSpec, DefinitionError> {
    let name = &container.name;
    let invalid = |why| DefinitionError::Setting {
        container: name.clone(),
        why,
    };
    let amount = |value: Option<i64>, member: &str| {
        u64::try_from(value.unwrap_or(0))
            .map_err(|_| invalid(format!("'{member}' must not be negative.")))
    };
    // `features` reads the ranges.
    let single_ports = container
        .port_mappings
        .iter()
        .filter(|mapping| mapping.container_port_range.is_empty());
    let variables = container
        .environment
        .iter()
        .filter(|variable| !variable.name.is_empty());
    Ok(ContainerSpec {
        cpu_units: amount(Some(container.cpu), "cpu")?,
        memory_mib: amount(container.memory, "memory")?,
        memory_reservation_mib: amount(container.memory_reservation, "memoryReservation")?,
        stop_timeout_s: amount(container.stop_timeout, "stopTimeout")?,
        gpus: gpus(name, &container.resource_requirements)?,
        health_check: container
            .health_check
            .as_ref()
            .map_or(Ok(None), super::HealthCheck::of)
            .map_err(invalid)?,
        ports: single_ports
            .map(|mapping| port_spec(mapping, name, mode))
            .collect::<Result<_, _>>()?,
        name: name.clone(),
        image: container.image.clone(),
        entry_point: container.entry_point.clone(),
        command: container.command.clone(),
        environment: variables
            .map(|variable| (variable.name.clone(), variable.value.clone()))
            .collect(),
        essential: container.is_essential(),
        working_directory: container.working_directory.clone(),
        user: container.user.clone(),
        docker_labels: container.docker_labels.clone(),
        privileged: container.privileged,
        readonly_root: container.readonly_root_filesystem,
        hostname: container.hostname.clone(),
    })
}

fn port_spec(
    mapping: &PortMapping,
    container: &str,
    mode: NetworkMode,
) -> Result<PortSpec, DefinitionError> {
    let wrong = |what: &str, port: i64| DefinitionError::Setting {
        container: container.to_owned(),
        why: format!("Invalid '{what}' setting {port}: ports are between 1 and 65535."),
    };
    let inside = mapping.container_port.unwrap_or(0);
    let container_port = mapping
        .port()
        .filter(|port| *port > 0)
        .ok_or_else(|| wrong("containerPort", inside))?;
    let same = matches!(mode, NetworkMode::Host | NetworkMode::Awsvpc);
    let outside = mapping
        .host_port
        .filter(|port| *port != 0)
        .unwrap_or(if same { inside } else { 0 });
    let host_port = u16::try_from(outside).map_err(|_| wrong("hostPort", outside))?;
    Ok(PortSpec {
        container_port,
        host_port,
        protocol: mapping.protocol.unwrap_or_default(),
        name: mapping.name.clone(),
    })
}

/// Returns the constraints' expressions. A definition allows only `memberOf`, and each expression must parse.
fn member_of(constraints: &[PlacementConstraint]) -> Result<Vec<String>, DefinitionError> {
    if constraints.len() > CONSTRAINTS_MAX {
        let text =
            format!("Placement constraints can not have more than {CONSTRAINTS_MAX} entries.");
        return Err(DefinitionError::Task(text));
    }
    let checked = constraints.iter().map(|one| {
        if one.r#type != "memberOf" {
            let text = "Placement constraints of a task definition must be of type memberOf.";
            return Err(DefinitionError::Task(text.into()));
        }
        Constraint::parse(&one.r#type, &one.expression)
            .map_err(|error| DefinitionError::Task(error.to_string()))?;
        Ok(one.expression.clone())
    });
    checked.collect()
}

/// The number of GPUs requested. As in ECS, a container may have only one GPU requirement.
fn gpus(container: &str, requirements: &[ResourceRequirement]) -> Result<u64, DefinitionError> {
    let mut asked = requirements.iter().filter(|one| one.r#type == "GPU");
    let (Some(first), second) = (asked.next(), asked.next()) else {
        return Ok(0);
    };
    let count = first.value.trim().parse().ok().filter(|count| *count > 0);
    count
        .filter(|_| second.is_none())
        .ok_or_else(|| DefinitionError::Setting {
            container: container.to_owned(),
            why: "'resourceRequirements' can have only one GPU entry, and its value must be a positive integer.".into(),
        })
}

/// Task-level CPU: units (`512`) or vCPUs (`.5 vCPU`), as ECS accepts them. Empty is 0, not set.
pub fn cpu_units(text: &str) -> Result<u64, DefinitionError> {
    if text.is_empty() {
        return Ok(0);
    }
    let wrong = || DefinitionError::Task(format!("Invalid 'cpu' setting for task: {text}."));
    match strip_unit(text, "vcpu") {
        Some(cores) => thousandths(cores).and_then(of_1024).ok_or_else(wrong),
        None => text.trim().parse().map_err(|_| wrong()),
    }
}

/// Task-level memory: MiB (`1024`) or GB (`1 GB`), as ECS accepts them. Empty is 0, not set.
pub fn memory_mib(text: &str) -> Result<u64, DefinitionError> {
    if text.is_empty() {
        return Ok(0);
    }
    let wrong = || DefinitionError::Task(format!("Invalid 'memory' setting for task: {text}."));
    match strip_unit(text, "gb") {
        Some(gigabytes) => thousandths(gigabytes).and_then(of_1024).ok_or_else(wrong),
        None => text.trim().parse().map_err(|_| wrong()),
    }
}

/// Converts thousandths of a vCPU or GB to CPU units or MiB.
fn of_1024(thousandths: u64) -> Option<u64> {
    thousandths.checked_mul(1024).map(|n| n / 1000)
}

fn strip_unit<'a>(text: &'a str, unit: &str) -> Option<&'a str> {
    let text = text.trim();
    let start = text.len().checked_sub(unit.len())?;
    let tail = text.get(start..)?;
    tail.eq_ignore_ascii_case(unit)
        .then(|| text[..start].trim())
}

/// Parses a decimal with at most three places, and multiplies it by 1000. It avoids floating point, so that the result is exact
/// and equal on all replicas.
fn thousandths(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole)
        || !digits(fraction)
        || fraction.len() > 3
        || (whole.is_empty() && fraction.is_empty())
    {
        return None;
    }
    let whole: u64 = if whole.is_empty() {
        0
    } else {
        whole.parse().ok()?
    };
    let fraction: u64 = format!("{fraction:0<3}").parse().ok()?;
    whole.checked_mul(1000)?.checked_add(fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_sizes_have_units() {
        assert_eq!(cpu_units(".5 vCPU"), Ok(512));
        assert_eq!(cpu_units("1024"), Ok(1024));
        assert_eq!(memory_mib("0.5GB"), Ok(512));
        assert!(cpu_units("many").is_err() && memory_mib("GB").is_err());
        assert!(cpu_units("18446744073709551 vCPU").is_err());
    }
}
