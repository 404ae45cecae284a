//! TagResource, UntagResource and ListTagsForResource, for every taggable ECS resource.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::{Input, check_at_most, check_list};
use quorate_core::Command;
use quorate_core::arn::DefinitionReference;
use quorate_core::command::Tagged;
use quorate_core::documents::tags::{self, TagError, is_reserved};
use quorate_core::documents::{Tag, Tags};
use quorate_core::ids::{ClusterName, ServiceKey};
use quorate_core::state::{ClusterStatus, InstanceStatus, ServiceStatus, TaskStatus};
use quorate_resources::reason::ErrorReason;
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize};

use super::{refusals, render};

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TagRequest {
    resource_arn: String,
    tags: Tags,
    tag_keys: Vec<String>,
}

/// TagResource: adds tags, and overwrites the values of existing keys.
pub fn tag(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: TagRequest = input.read()?;
    let resource = changeable(cx, &request.resource_arn)?;
    check_list("Tags", &request.tags, tags::TAGS_MAX)?;
    tags::check(&request.tags).map_err(|error| refusals::tags(&error))?;
    Ok(Intent::Change(Command::Tag {
        resource,
        tags: request.tags,
    }))
}

/// UntagResource: removes tags, and ignores unknown keys.
pub fn untag(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: TagRequest = input.read()?;
    let resource = changeable(cx, &request.resource_arn)?;
    check_at_most("Tag keys", &request.tag_keys, tags::TAGS_MAX)?;
    if let Some(key) = request.tag_keys.iter().find(|key| is_reserved(key)) {
        return Err(refusals::tags(&TagError::Key(key.clone())));
    }
    Ok(Intent::Change(Command::Untag {
        resource,
        keys: request.tag_keys,
    }))
}

/// Renders the response of TagResource and UntagResource: an empty object.
pub fn changed(_: &Context<'_>, _: &Outcome) -> Result<Bytes, Exception> {
    Ok(Bytes::from_static(b"{}"))
}

#[derive(Serialize)]
struct Listed<'a> {
    tags: &'a [Tag],
}

/// Handles ListTagsForResource. It also works for a stopped or inactive resource that can still be described.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let request: TagRequest = input.read()?;
    let resource = named(cx, &request.resource_arn)?;
    let tags = cx.state.tags_of(&resource);
    let tags = tags.ok_or_else(|| match resource {
        Tagged::Cluster(_) => Exception::cluster_not_found(),
        // The model has no ResourceNotFoundException here.
        _ => Exception::invalid_parameter(NOT_FOUND).because(ErrorReason::NotFound),
    })?;
    Ok(render::body(&Listed { tags }))
}

const NOT_FOUND: &str =
    "The specified resource was not found. Specify a valid resource ARN and try again.";

/// The error for changing the tags of a resource that does not exist.
pub(crate) fn not_found(resource: &Tagged) -> Exception {
    match resource {
        Tagged::Cluster(_) => Exception::cluster_not_found(),
        _ => Exception::new(Kind::ResourceNotFound, NOT_FOUND),
    }
}

/// The resource, if it exists and has not ended.
fn changeable(cx: &Context<'_>, arn: &str) -> Result<Tagged, Exception> {
    let resource = named(cx, arn)?;
    if cx.state.tags_of(&resource).is_none() {
        return Err(not_found(&resource));
    }
    let state = cx.state;
    let ended = match &resource {
        Tagged::Cluster(name) => {
            let cluster = state.cluster(name);
            let is_inactive = cluster.is_some_and(|one| one.status == ClusterStatus::Inactive);
            is_inactive.then_some("cluster is inactive. Specify an active cluster")
        }
        Tagged::Service(key) => {
            let service = state.service(key);
            let is_inactive = service.is_some_and(|one| one.status == ServiceStatus::Inactive);
            is_inactive.then_some("service is inactive. Specify an active service")
        }
        Tagged::Instance(id) => {
            let instance = state.instance(id);
            let is_inactive = instance.is_some_and(|one| one.status == InstanceStatus::Inactive);
            is_inactive
                .then_some("container instance is inactive. Specify an active container instance")
        }
        Tagged::Task(id) => {
            let last = state.task(id).map(|task| task.last);
            let last = last.or_else(|| state.waiting_task(id).map(|task| task.last()));
            (last == Some(TaskStatus::Stopped)).then_some("task is stopped. Specify a running task")
        }
        Tagged::Definition(_) | Tagged::TaskSet(_) | Tagged::Provider(_) => None,
    };
    match ended {
        Some(text) => Err(Exception::invalid_parameter(format!(
            "The specified {text} and try again."
        ))),
        None => Ok(resource),
    }
}

/// Parses a resource's ARN, without checking that the resource exists. A bare name is rejected, because its type would be ambiguous.
pub fn named(cx: &Context<'_>, arn: &str) -> Result<Tagged, Exception> {
    let arn_scope = cx.arn_scope;
    let wrong = || {
        Exception::invalid_parameter(format!(
            "Invalid identifier: {arn:?} is not the ARN of a resource that has tags."
        ))
    };
    // arn:aws:ecs:REGION:ACCOUNT:KIND/...
    let resource = arn.splitn(6, ':').nth(5).ok_or_else(wrong)?;
    let (kind, _) = resource.split_once('/').ok_or_else(wrong)?;
    let parsed = match kind {
        "cluster" => arn_scope.parse_cluster(arn).map(Tagged::Cluster),
        "task-definition" => match arn_scope.parse_definition(arn) {
            Ok(DefinitionReference::Exact(id)) => Ok(Tagged::Definition(id)),
            Ok(DefinitionReference::Newest(_)) => return Err(wrong()),
            Err(error) => Err(error),
        },
        "task" => arn_scope.parse_task(arn).map(|one| Tagged::Task(one.id)),
        "container-instance" => arn_scope
            .parse_instance(arn)
            .map(|one| Tagged::Instance(one.id)),
        "service" => arn_scope.parse_service(arn).map(|one| {
            Tagged::Service(ServiceKey {
                cluster: one.cluster.unwrap_or_else(ClusterName::default_cluster),
                name: one.id,
            })
        }),
        "task-set" => {
            // A placeholder: the parser uses the service only for a bare id, and this is an ARN.
            let placeholder = ServiceKey {
                cluster: ClusterName::default_cluster(),
                name: "none".parse().map_err(|_| wrong())?,
            };
            arn_scope
                .parse_task_set(arn, &placeholder)
                .map(Tagged::TaskSet)
        }
        "capacity-provider" => arn_scope.parse_provider(arn).map(Tagged::Provider),
        _ => return Err(wrong()),
    };
    parsed.map_err(|error| refusals::reference(&error))
}
