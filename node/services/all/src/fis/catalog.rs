//! The operations that describe the available actions and resource types.

use std::collections::BTreeMap;

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::actions::{self, CLUSTER, Definition, TASK};
use super::{IdRequest, NAME, not_found, page};

/// Each resource type, with its description and its parameters.
pub(super) const RESOURCE_TYPES: [(&str, &str, &[&str]); 2] = [
    (CLUSTER, "An ECS cluster", &[]),
    (TASK, "A running ECS task", &["cluster", "service"]),
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TypeRequest {
    resource_type: String,
}

#[derive(Serialize)]
struct ShownAction {
    id: &'static str,
    arn: String,
    description: &'static str,
    targets: BTreeMap<&'static str, ResourceType>,
    parameters: Option<Parameters>,
    tags: Empty,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceType {
    resource_type: &'static str,
    description: Option<&'static str>,
    parameters: Option<Parameters>,
}

type Parameters = BTreeMap<&'static str, Parameter>;

#[derive(Serialize)]
struct Parameter {
    required: bool,
    description: String,
}

#[derive(Serialize)]
pub(super) struct ActionResponse {
    action: ShownAction,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TypeResponse {
    target_resource_type: ResourceType,
}

fn summary(cx: &Context<'_>, action: &Definition) -> ShownAction {
    let targets = action.target.iter().map(|&(key, resource_type)| {
        (
            key,
            ResourceType {
                resource_type,
                ..ResourceType::default()
            },
        )
    });
    ShownAction {
        id: action.id,
        arn: arn::regional(cx.arn_scope, NAME, &format!("action/{}", action.id)),
        description: action.description,
        targets: targets.collect(),
        parameters: None,
        tags: Empty {},
    }
}

pub(super) fn get_action(
    cx: &Context<'_>,
    IdRequest { id }: IdRequest,
) -> Result<ActionResponse, Exception> {
    let definition = actions::find(&id).map_err(|_| not_found("action", &id))?;
    let parameters = definition.parameters.iter().map(|(name, default)| {
        let description = default.map_or("There is no default.".to_owned(), |it| {
            format!("The default is {it}.")
        });
        (
            *name,
            Parameter {
                required: default.is_none(),
                description,
            },
        )
    });
    let mut action = summary(cx, definition);
    action.parameters = Some(parameters.collect());
    Ok(ActionResponse { action })
}

pub(super) fn list_actions(
    cx: &Context<'_>,
    _: IgnoredAny,
    paging: &Paging,
) -> Result<Value, Exception> {
    page(
        paging,
        "actions",
        actions::ALL
            .iter()
            .map(|it| (it.id.to_owned(), summary(cx, it)))
            .collect(),
    )
}

pub(super) fn get_resource_type(
    _: &Context<'_>,
    TypeRequest { resource_type }: TypeRequest,
) -> Result<TypeResponse, Exception> {
    let found = RESOURCE_TYPES.iter().find(|it| it.0 == resource_type);
    let (name, description, parameters) =
        found.ok_or_else(|| not_found("resource type", &resource_type))?;
    let parameters = parameters.iter().map(|name| {
        let description = format!("The {name} of the tasks");
        (
            *name,
            Parameter {
                required: false,
                description,
            },
        )
    });
    let target_resource_type = ResourceType {
        resource_type: name,
        description: Some(description),
        parameters: Some(parameters.collect()),
    };
    Ok(TypeResponse {
        target_resource_type,
    })
}

pub(super) fn list_resource_types(
    _: &Context<'_>,
    _: IgnoredAny,
    paging: &Paging,
) -> Result<Value, Exception> {
    let all = RESOURCE_TYPES.map(|(name, description, _)| {
        (
            name.to_owned(),
            ResourceType {
                resource_type: name,
                description: Some(description),
                parameters: None,
            },
        )
    });
    page(paging, "targetResourceTypes", all.into())
}
