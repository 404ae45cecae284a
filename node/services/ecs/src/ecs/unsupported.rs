//! Refuses to run a task definition that would not run as its author meant. Any definition can be registered and described.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::documents::definition::PORTS_MAX;
use quorate_core::documents::{Features, Overrides, Scheduling, ServiceSpec};
use quorate_core::state::RegisteredDefinition;
use quorate_operations::admin;
use quorate_services_base::context::Context;

use super::{model, refusals, render};

/// Checks that tasks of `definition` can be started.
pub(crate) fn check_runnable(definition: &RegisteredDefinition) -> Result<(), Exception> {
    let features = definition.features();
    check_features(features)?;
    // Registration checks both of these; an older release did not.
    if features.sticky_volumes != definition.spec.sticky_volumes {
        return Err(Exception::client(
            "The task definition was registered before sticky volumes were supported. Register it again.",
        ));
    }
    let has_ranges = features
        .containers
        .iter()
        .any(|one| !one.range_ports.is_empty());
    let ports = || {
        definition
            .launch(&Overrides::default())
            .containers
            .iter()
            .map(|one| one.ports.len())
            .sum::<usize>()
    };
    if has_ranges && ports() > PORTS_MAX {
        return Err(Exception::client(format!(
            "A task can map at most {PORTS_MAX} ports, ranges included."
        )));
    }
    Ok(())
}

fn check_features(features: &Features) -> Result<(), Exception> {
    if let Some(what) = &features.unsupported {
        return Err(refusals::unsupported(what));
    }
    Ok(())
}

/// A service with a sticky volume is a REPLICA service of at most one task, with the ECS deployment controller.
pub(crate) fn check_sticky_service(
    definition: &RegisteredDefinition,
    spec: &ServiceSpec,
) -> Result<(), Exception> {
    let is_single = spec.scheduling == Scheduling::Replica && spec.desired_count <= 1;
    check_sticky(
        definition,
        is_single && spec.controller == quorate_core::documents::Controller::Ecs,
    )
}

/// Rejects a sticky volume unless `is_single` says that one task is asked for.
pub(crate) fn check_sticky(
    definition: &RegisteredDefinition,
    is_single: bool,
) -> Result<(), Exception> {
    match definition.spec.sticky_volumes.first() {
        Some(name) if !is_single => Err(Exception::invalid_parameter(format!(
            "The sticky volume {name} can be mounted by only one task at a time. Use a count or desiredCount of at most 1, \
             without the DAEMON strategy or task sets."
        ))),
        _ => Ok(()),
    }
}

/// ValidateTaskDefinition, a Quorate extension: runs the validation of RegisterTaskDefinition and of a service, and stores nothing.
pub fn validate(_: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let mut request = serde_json::Value::Object(input.object().clone());
    model::validate_input("RegisterTaskDefinition", &request)?;
    let unknown = model::ecs().unknown_member("RegisterTaskDefinition", &request);
    let unknown_member = unknown.map(|(path, known)| admin::UnknownMember {
        path,
        known: known.iter().map(ToString::to_string).collect(),
    });
    model::prune_input("RegisterTaskDefinition", &mut request);
    let document = request.as_object().cloned().unwrap_or_default();
    let definition = super::definitions::parse(&document)?;
    let spec = super::definitions::validate(&definition)?;
    check_features(&Features::of(&definition))?;
    Ok(render::body(&admin::Validation {
        is_stateful: spec.stateful.is_some(),
        sticky_volumes: spec.sticky_volumes,
        unknown_member,
    }))
}
