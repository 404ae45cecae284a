//! Rejects the members that a service with an EXTERNAL controller cannot have, because its task sets define them. Uses ECS's
//! messages where they are known.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use serde_json::{Map, Value};

use super::asks;
use super::spec::{OF_REVISION, refuse_unsupported_revision};

/// The members that CreateService rejects, each with its error message.
const NOT_CREATED: [(&str, &str); 4] = [
    ("taskDefinition", "TaskDefinition must be blank"),
    ("loadBalancers", "LoadBalancers must be empty or null."),
    ("networkConfiguration", "NetworkConfiguration must be null."),
    (
        "serviceRegistries",
        "ServiceRegistries must be empty or null.",
    ),
];

/// The members that UpdateService rejects, each with its name in the error message.
const NOT_UPDATED: [(&str, &str); 5] = [
    ("taskDefinition", "task definition"),
    ("loadBalancers", "load balancers"),
    ("networkConfiguration", "network parameters"),
    ("serviceRegistries", "service registries"),
    ("platformVersion", "platform version"),
];

/// Validates the revision members of CreateService. The accepted members apply until a task set becomes PRIMARY.
pub(super) fn check_new(of_revision: &Map<String, Value>) -> Result<(), Exception> {
    if of_revision
        .get(super::connect::MEMBER)
        .is_some_and(|given| given["enabled"] == true)
    {
        return Err(Exception::invalid_parameter(
            "Service Connect is not supported with an EXTERNAL deployment controller.",
        ));
    }
    let asked = NOT_CREATED.iter().find(|(one, _)| asks(of_revision, one));
    match asked {
        Some((_, text)) => Err(Exception::invalid_parameter(*text)),
        None => refuse_unsupported_revision(of_revision),
    }
}

/// Validates the revision members of UpdateService, and removes them from the input, because the update deploys nothing.
pub(super) fn check_update(input: &mut Input, is_forced: bool) -> Result<(), Exception> {
    if is_forced {
        return Err(refused("Cannot force a new deployment"));
    }
    let mut given = Map::new();
    for member in OF_REVISION {
        if let Some(value) = input.take(member) {
            given.insert(member.to_owned(), value);
        }
    }
    if given
        .get(super::connect::MEMBER)
        .is_some_and(|given| given["enabled"] == true)
    {
        return Err(refused("Unable to update Service Connect"));
    }
    match NOT_UPDATED.iter().find(|(one, _)| asks(&given, one)) {
        Some((_, what)) => Err(refused(&format!("Unable to update {what}"))),
        None => refuse_unsupported_revision(&given),
    }
}

fn refused(what: &str) -> Exception {
    Exception::invalid_parameter(format!(
        "{what} on services with an EXTERNAL deployment controller. Use CreateTaskSet to trigger a new deployment."
    ))
}
