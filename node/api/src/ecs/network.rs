//! `networkConfiguration`: ECS wants it for tasks with a network of their own (`awsvpc`), and refuses it for others. Subnets and security
//! groups name nothing here; a service keeps and shows them like all that is said of its revisions.

use quorate_aws::exception::Exception;
use quorate_core::documents::NetworkMode;
use quorate_core::state::TaskDefinition;
use serde_json::Value;

/// Where a revision's document has it.
pub(crate) const MEMBER: &str = "networkConfiguration";

/// Refuses what does not go with the definition's network mode, in ECS's words. An empty configuration is none.
pub(crate) fn check(definition: &TaskDefinition, given: Option<&Value>) -> Result<(), Exception> {
    let own = given.map(|given| &given["awsvpcConfiguration"]);
    check_lists(own)?;
    let subnets = own.filter(|own| !own.is_null()).map(|own| &own["subnets"]);
    let has_subnets = subnets.map(|all| all.as_array().is_some_and(|all| !all.is_empty()));
    let wrong = match (definition.spec.network_mode, has_subnets) {
        (NetworkMode::Awsvpc, Some(true))
        | (NetworkMode::Bridge | NetworkMode::Host | NetworkMode::None, None) => return Ok(()),
        (NetworkMode::Awsvpc, Some(false)) => "subnets can not be empty.",
        (NetworkMode::Awsvpc, None) => {
            "Network Configuration must be provided when networkMode 'awsvpc' is specified."
        }
        (NetworkMode::Bridge | NetworkMode::Host | NetworkMode::None, Some(_)) => {
            "Network Configuration is not valid for the given networkMode of this task definition."
        }
    };
    Err(Exception::invalid_parameter(wrong))
}

/// ECS: how many of each a task's network may name.
const LISTS: [(&str, usize); 2] = [("subnets", 16), ("securityGroups", 5)];

fn check_lists(own: Option<&Value>) -> Result<(), Exception> {
    for (member, max) in LISTS {
        let list = own.and_then(|own| own[member].as_array());
        if list.is_some_and(|list| list.len() > max) {
            return Err(Exception::invalid_parameter(format!(
                "{member} can have at most {max} items."
            )));
        }
    }
    Ok(())
}
