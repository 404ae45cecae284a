//! Service-linked roles. Quorate's services need no role, so such a role has no policy and trusts nobody.

use quorate_aws::exception::Exception;
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::EntityKind;
use quorate_services_base::records::Changes;
use quorate_services_base::request::{error, validation};
use serde::Deserialize;
use serde::Serialize;
use serde_json::{Value, json};

use super::entities;
use super::request::Request;

const PATH: &str = "/aws-service-role/";
/// The services whose role is not named after the first label of the service's name.
const NAMES: [(&str, &str); 6] = [
    ("autoscaling", "AutoScaling"),
    ("ecs", "ECS"),
    (
        "ecs.application-autoscaling",
        "ApplicationAutoScaling_ECSService",
    ),
    ("elasticloadbalancing", "ElasticLoadBalancing"),
    ("rds", "RDS"),
    ("spot", "EC2Spot"),
];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreateRequest {
    #[serde(rename = "AWSServiceName")]
    service: String,
    custom_suffix: Option<String>,
    description: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Deletion {
    deletion_task_id: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DeletionStatus {
    status: &'static str,
}

/// The path and the name of a service's role.
pub(super) fn place(service: &str, suffix: Option<&str>) -> (String, String) {
    let short = service.trim_end_matches(".amazonaws.com");
    let name = NAMES
        .iter()
        .find(|(known, _)| *known == short)
        .map_or(short, |(_, name)| name);
    let suffix = suffix.map(|it| format!("_{it}")).unwrap_or_default();
    (
        format!("{PATH}{service}/"),
        format!("AWSServiceRoleFor{name}{suffix}"),
    )
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateRequest,
    changes: &mut Changes,
) -> Result<entities::OneEntity, Exception> {
    let (path, name) = place(&request.service, request.custom_suffix.as_deref());
    if !request.service.ends_with(".amazonaws.com") || name.len() > 64 {
        return Err(error(
            "InvalidInputException",
            "AWSServiceName must end in .amazonaws.com, and the role's name can have at most 64 characters.",
        ));
    }
    if EntityKind::Role.get(cx.state, &name).is_some() {
        return Err(error(
            "InvalidInputException",
            format!(
                "Service role name {name} has been taken in this account, please try a different suffix."
            ),
        ));
    }
    let mut role = entities::new(cx, EntityKind::Role, &name, Some(&path))?;
    role.data.description = request.description;
    role.data.trust_policy = Some(json!({"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Principal": "*", "Action": "sts:AssumeRole"}]}).to_string());
    changes.put(&role);
    Ok(entities::response(cx, &role))
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Deletion, Exception> {
    let role = request.entity(cx)?.data;
    if !role.path.starts_with(PATH) {
        return Err(validation(format!(
            "{} is not a service-linked role.",
            role.name
        )));
    }
    entities::delete(cx, request, changes)?;
    Ok(Deletion {
        deletion_task_id: format!("task{}{}/{}", role.path, role.name, cx.request),
    })
}

/// A deletion is complete when its call returns.
#[expect(clippy::unnecessary_wraps, reason = "it is a handler")]
pub(super) fn deletion_status(_: &Context<'_>, _: Value) -> Result<DeletionStatus, Exception> {
    Ok(DeletionStatus {
        status: "SUCCEEDED",
    })
}
