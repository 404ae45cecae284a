//! Renders a task definition: the registered document, the output-only members, and the defaults that ECS fills in.
//!
//! Terraform compares the response with its configuration, and replaces the definition if they differ. So never add a default
//! that ECS does not add.

use quorate_core::ArnScope;
use quorate_core::documents::NetworkMode;
use quorate_core::state::RegisteredDefinition;
use serde_json::{Value, json};

use super::raw_object::RawObject;

/// The definition in a response.
pub fn definition<'a>(arn_scope: &ArnScope, definition: &'a RegisteredDefinition) -> RawObject<'a> {
    let (mut shown, spec) = (RawObject::of(&definition.document), &definition.spec);
    for list in ["volumes", "placementConstraints"] {
        shown.fill(list, Value::Array(Vec::new()));
    }
    shown.change_each("containerDefinitions", |container| {
        fill_container(container, spec.network_mode);
    });
    // Sizes with units are shown as the numbers they mean.
    let sizes = [("cpu", spec.cpu_units), ("memory", spec.memory_mib)];
    for (size, number) in sizes.into_iter().filter(|(_, number)| *number > 0) {
        shown.put(size, number.to_string());
    }
    note(&mut shown, arn_scope, definition);
    shown
}

/// Adds the output-only members.
fn note(shown: &mut RawObject<'_>, arn_scope: &ArnScope, definition: &RegisteredDefinition) {
    let needed = definition.spec.requires_attributes.iter();
    let needed: Value = needed.map(|name| json!({ "name": name })).collect();
    shown.put("taskDefinitionArn", arn_scope.definition(&definition.id));
    shown.put("revision", definition.id.revision);
    shown.put("status", definition.status.as_str());
    shown.put("requiresAttributes", needed);
    // The first release did not store this.
    shown.fill("compatibilities", json!(["EXTERNAL", "EC2", "FARGATE"]));
    shown.put("registeredAt", definition.registered_at.as_epoch_seconds());
    shown.put("registeredBy", definition.registered_by.as_str());
    if let Some(at) = definition.deregistered_at {
        shown.put("deregisteredAt", at.as_epoch_seconds());
    }
    if let Some(at) = definition.delete_requested_at {
        shown.put("deleteRequestedAt", at.as_epoch_seconds());
    }
}

fn fill_container(container: &mut RawObject<'_>, mode: NetworkMode) {
    container.fill("cpu", 0);
    container.fill("essential", true);
    let lists = [
        "portMappings",
        "environment",
        "mountPoints",
        "volumesFrom",
        "systemControls",
    ];
    for list in lists {
        container.fill(list, Value::Array(Vec::new()));
    }
    container.change_each("portMappings", |port| fill_port(port, mode));
    container.change("healthCheck", |check| {
        let defaults = [("interval", 30), ("timeout", 5), ("retries", 3)];
        defaults
            .into_iter()
            .for_each(|(member, value)| check.fill(member, value));
    });
}

/// Fills in a port mapping's defaults. In bridge mode, a missing host port means any port, which ECS shows as 0. In other modes
/// the host port is unchanged.
fn fill_port(port: &mut RawObject<'_>, mode: NetworkMode) {
    port.fill("protocol", "tcp");
    if mode == NetworkMode::Bridge && !port.has("containerPortRange") {
        port.fill("hostPort", 0);
    }
}
