//! DeleteTaskDefinitions. An INACTIVE revision is removed as soon as no stored task and no service uses it.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_list};
use quorate_core::arn::DefinitionReference;
use quorate_core::ids::DefinitionId;
use quorate_core::state::DefinitionStatus;
use quorate_core::{Command, Reply};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize};

use super::render::definition::definition;
use super::render::raw_object::RawObject;
use super::render::{self, Failure};

/// ECS's limit on the number of revisions in one call.
const DELETED_MAX: usize = 10;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DeleteDefinitionsRequest {
    task_definitions: Vec<String>,
}

/// DeleteTaskDefinitions, by `family:revision` or ARN.
pub fn delete(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let asked: DeleteDefinitionsRequest = input.read()?;
    check_list("Task definitions", &asked.task_definitions, DELETED_MAX)?;
    let (mut ids, mut failures) = (Vec::new(), Vec::new());
    for text in asked.task_definitions {
        match deletable(cx, &text) {
            Ok(id) if ids.contains(&id) => {}
            Ok(id) => ids.push(id),
            Err((reason, detail)) => failures.push(Failure {
                arn: text,
                reason,
                detail: Some(detail.to_owned()),
            }),
        }
    }
    if ids.is_empty() {
        let reply = Reply::Definitions(ids);
        return Ok(Intent::Already(Outcome { reply, failures }));
    }
    let command = Command::DeleteDefinitions { ids };
    Ok(Intent::ChangeSome { command, failures })
}

/// Resolves the revision to delete. The error becomes an entry of `failures`.
fn deletable(cx: &Context<'_>, text: &str) -> Result<DefinitionId, (String, &'static str)> {
    let invalid = |detail| ("InvalidParameterException".to_owned(), detail);
    let reference = cx.arn_scope.parse_definition(text);
    let reference = reference.map_err(|_| invalid("The specified task definition identifier is invalid. Specify a valid name or ARN and try again."))?;
    let DefinitionReference::Exact(id) = reference else {
        return Err(invalid(
            "A revision must be given: specify family:revision or an ARN and try again.",
        ));
    };
    match cx.state.definition(&id).map(|one| one.status) {
        None => Err(invalid("The specified task definition does not exist.")),
        Some(DefinitionStatus::Active) => Err(invalid(
            "The specified task definition is still in ACTIVE status. Please deregister the target and try again.",
        )),
        Some(DefinitionStatus::Inactive | DefinitionStatus::DeleteInProgress) => Ok(id),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer<'a> {
    task_definitions: Vec<RawObject<'a>>,
    failures: &'a [Failure],
}

/// Renders the response of DeleteTaskDefinitions.
pub fn deleted(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Definitions(ids) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    // An unused revision may already have been removed.
    let remaining = ids.iter().filter_map(|id| cx.state.definition(id));
    Ok(render::body(&Answer {
        task_definitions: remaining.map(|one| definition(cx.arn_scope, one)).collect(),
        failures: &outcome.failures,
    }))
}
