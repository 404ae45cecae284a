//! Validates `networkConfiguration`. ECS requires it for the network mode `awsvpc`, and rejects it for other modes. The subnets
//! and security groups must exist, and must belong to one VPC.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_length;
use quorate_core::documents::NetworkMode;
use quorate_core::network::{NetworkRequest, rows};
use quorate_core::state::{RegisteredDefinition, State};
use quorate_core::table::RowKey;
use quorate_resources::reason::ErrorReason;
use serde_json::Value;

/// The member's name in a revision's document.
pub(crate) const MEMBER: &str = "networkConfiguration";

/// Rejects a configuration that does not match the definition's network mode, with ECS's messages. An empty configuration counts as absent.
pub(crate) fn check(
    state: &State,
    definition: &RegisteredDefinition,
    given: Option<&Value>,
) -> Result<NetworkRequest, Exception> {
    let own = given.map(|given| &given["awsvpcConfiguration"]);
    check_lists(own)?;
    let subnets = own.filter(|own| !own.is_null()).map(|own| &own["subnets"]);
    let has_subnets = subnets.map(|all| all.as_array().is_some_and(|all| !all.is_empty()));
    let wrong = match (definition.spec.network_mode, has_subnets) {
        (NetworkMode::Awsvpc, Some(true))
        | (NetworkMode::Bridge | NetworkMode::Host | NetworkMode::None, None) => {
            let request = given.map(NetworkRequest::of).unwrap_or_default();
            return check_ids(state, &request).map(|()| request);
        }
        (NetworkMode::Awsvpc, Some(false)) => "subnets can not be empty.",
        (NetworkMode::Awsvpc, None) => {
            let text =
                "Network Configuration must be provided when networkMode 'awsvpc' is specified.";
            return Err(Exception::invalid_parameter(text).because(ErrorReason::NetworkMissing));
        }
        (NetworkMode::Bridge | NetworkMode::Host | NetworkMode::None, Some(_)) => {
            "Network Configuration is not valid for the given networkMode of this task definition."
        }
    };
    Err(Exception::invalid_parameter(wrong))
}

/// ECS's limits on a task's subnets and security groups.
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

/// Limits the length of an id, because the ids are stored with every task.
const ID_MAX_CHARS: usize = 255;

fn check_ids(state: &State, request: &NetworkRequest) -> Result<(), Exception> {
    for id in request.subnets.iter().chain(&request.security_groups) {
        check_length("A subnet or security group id", id, ID_MAX_CHARS)?;
    }
    let mut vpcs = request
        .subnets
        .iter()
        .filter_map(|id| rows::subnet(state, id))
        .map(|subnet| subnet.vpc_id);
    let vpc = vpcs.next();
    if vpcs.any(|other| Some(&other) != vpc.as_ref()) {
        return Err(Exception::invalid_parameter(
            "Subnets must belong to the same VPC.",
        ));
    }
    if state.is_migrated() {
        check_known(state, request, vpc.clone())?;
    }
    for id in &request.security_groups {
        if state
            .table()
            .get(&RowKey::new(rows::DELETED_GROUP, id))
            .is_some()
        {
            return Err(Exception::invalid_parameter(format!(
                "The security group '{id}' was deleted."
            )));
        }
        let is_shared = state
            .table()
            .get(&RowKey::new(rows::GROUP, id))
            .is_some_and(|row| {
                row.value
                    .tags
                    .iter()
                    .any(|tag| tag.key == quorate_resources::ec2::COMPOSE_NETWORK_TAG)
            });
        if let Some(own) =
            rows::vpc_of_group(state, id).filter(|own| !is_shared && Some(own) != vpc.as_ref())
        {
            return Err(Exception::invalid_parameter(format!(
                "The security group '{id}' belongs to {own}. Name a subnet of that VPC."
            )));
        }
    }
    Ok(())
}

/// Rejects unknown ids with ECS's messages, followed by the command that creates all of them.
fn check_known(
    state: &State,
    request: &NetworkRequest,
    vpc: Option<String>,
) -> Result<(), Exception> {
    let subnets = Vec::from_iter(
        request
            .subnets
            .iter()
            .filter(|id| !rows::exists(state, rows::SUBNET, id)),
    );
    let groups = Vec::from_iter(
        request
            .security_groups
            .iter()
            .filter(|id| !rows::exists(state, rows::GROUP, id)),
    );
    let refusal = match (subnets.first(), groups.first()) {
        (Some(id), _) => format!(
            "Error retrieving subnet information for [{id}]: The subnet ID '{id}' does not exist (ErrorCode: InvalidSubnetID.NotFound)."
        ),
        (None, Some(id)) => format!(
            "Error retrieving security group information for [{id}]: The security group '{id}' does not exist (ErrorCode: InvalidGroup.NotFound)."
        ),
        (None, None) => return Ok(()),
    };
    let vpc = vpc.or_else(|| {
        request
            .security_groups
            .iter()
            .find_map(|id| rows::vpc_of_group(state, id))
    });
    let advice = rows::creation_advice(subnets.into_iter().chain(groups), vpc.as_deref());
    Err(Exception::invalid_parameter(format!("{refusal} {advice}")))
}
