//! Registers, describes, lists and deregisters task definitions. Also resolves the definition that RunTask or StartTask names.

use std::sync::Arc;

use std::ops::Bound;

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::paging::Order;
use quorate_core::arn::DefinitionReference;
use quorate_core::documents::definition::DOCUMENT_MAX_BYTES;
use quorate_core::documents::{DefinitionError, DefinitionSpec, NetworkMode, Tag, Tags, tags};
use quorate_core::ids::{DefinitionId, Family};
use quorate_core::state::{DefinitionStatus, FamilyRecord, RegisteredDefinition};
use quorate_core::{Command, Reply};
use quorate_resources::reason::ErrorReason;
use quorate_resources::task_definition::TaskDefinition;
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::render::definition::definition;
use super::render::raw_object::RawObject;
use super::{refusals, render};

/// The definition that a new task may use.
pub fn usable<'a>(cx: &Context<'a>, text: &str) -> Result<&'a RegisteredDefinition, Exception> {
    let not_found =
        || Exception::client("TaskDefinition not found.").because(ErrorReason::DefinitionNotFound);
    match reference(cx, text)? {
        DefinitionReference::Exact(id) => {
            let found = cx.state.definition(&id).ok_or_else(not_found)?;
            match found.status {
                DefinitionStatus::Active => Ok(found),
                DefinitionStatus::Inactive | DefinitionStatus::DeleteInProgress => {
                    Err(refusals::definition_inactive())
                }
            }
        }
        DefinitionReference::Newest(family) => {
            let all_inactive = cx.state.definitions_of(&family).next().is_some();
            cx.state.newest_definition(&family).ok_or_else(|| {
                if all_inactive {
                    refusals::definition_inactive()
                } else {
                    not_found()
                }
            })
        }
    }
}

/// One revision, ACTIVE or not.
pub(crate) fn exact<'a>(
    cx: &Context<'a>,
    id: &DefinitionId,
) -> Result<&'a RegisteredDefinition, Exception> {
    let found = cx.state.definition(id);
    found.ok_or_else(Exception::task_definition_not_found)
}

fn reference(cx: &Context<'_>, text: &str) -> Result<DefinitionReference, Exception> {
    let reference = cx.arn_scope.parse_definition(text);
    reference.map_err(|error| refusals::reference(&error))
}

/// Handles RegisterTaskDefinition.
pub fn register(cx: &Context<'_>, mut input: Input) -> Result<Intent, Exception> {
    let given = input
        .take("tags")
        .unwrap_or_else(|| Value::Array(Vec::new()));
    let given: Tags = serde_json::from_value(given)
        .map_err(|error| Exception::invalid_parameter(format!("Invalid tags: {error}.")))?;
    tags::check(&given).map_err(|error| refusals::tags(&error))?;
    let family = input
        .object()
        .get("family")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let family: Family = family.parse().map_err(|_| {
        Exception::client(
            "Invalid family: up to 255 letters, numbers, hyphens and underscores are allowed.",
        )
    })?;
    if input.document().text().len() > DOCUMENT_MAX_BYTES {
        return Err(refusals::definition(&DefinitionError::TooLarge));
    }
    let definition = parse(input.object())?;
    let spec = validate(&definition)?;
    fill_in(&mut input, &definition, &spec);
    Ok(Intent::Change(Command::RegisterDefinition {
        family,
        document: input.document(),
        spec: Arc::new(spec),
        tags: given,
        registered_by: cx.caller.arn.clone(),
        owner: None,
    }))
}

/// Reads a definition whose types the caller has checked against the model.
pub fn parse(document: &serde_json::Map<String, Value>) -> Result<TaskDefinition, Exception> {
    TaskDefinition::from_object(document).map_err(|error| refusals::definition(&error.into()))
}

/// Runs the checks of RegisterTaskDefinition on the definition's content.
pub fn validate(definition: &TaskDefinition) -> Result<DefinitionSpec, Exception> {
    let spec = DefinitionSpec::of(definition).map_err(|error| refusals::definition(&error))?;
    super::placement::PlacementRequest::default().rules(&spec)?;
    quorate_services_volumes::volumes::policy::check_labels(definition)?;
    super::labels::check(definition)?;
    Ok(spec)
}

/// Adds the members that ECS derives at registration. They are stored, so that the description of a definition from an earlier
/// release does not change.
fn fill_in(input: &mut Input, definition: &TaskDefinition, spec: &DefinitionSpec) {
    let fits_fargate =
        spec.network_mode == NetworkMode::Awsvpc && spec.cpu_units > 0 && spec.memory_mib > 0;
    let is_fargate = fits_fargate
        || definition
            .requires_compatibilities
            .iter()
            .any(|one| one == "FARGATE");
    let all = ["EXTERNAL", "EC2", "FARGATE"];
    input.put("compatibilities", &all[..if is_fargate { 3 } else { 2 }]);
    if !matches!(spec.network_mode, NetworkMode::Awsvpc | NetworkMode::Host) {
        return;
    }
    let mut containers = input.take("containerDefinitions").unwrap_or_default();
    let lists = containers
        .as_array_mut()
        .into_iter()
        .flatten()
        .filter_map(|one| one.get_mut("portMappings")?.as_array_mut());
    for mapping in lists.flatten() {
        if let Some(port) = mapping.get("containerPort").cloned() {
            mapping["hostPort"] = port;
        }
    }
    input.put("containerDefinitions", containers);
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer<'a> {
    task_definition: RawObject<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tags: Option<&'a [Tag]>,
}

fn answer(cx: &Context<'_>, found: &RegisteredDefinition, tags: Option<&[Tag]>) -> Bytes {
    render::body(&Answer {
        task_definition: definition(cx.arn_scope, found),
        tags,
    })
}

/// Renders the response of RegisterTaskDefinition.
pub fn registered(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let found = changed(cx, outcome)?;
    Ok(answer(cx, found, Some(&found.tags)))
}

/// Renders the response of DeregisterTaskDefinition.
pub fn deregistered(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    Ok(answer(cx, changed(cx, outcome)?, None))
}

fn changed<'a>(cx: &Context<'a>, outcome: &Outcome) -> Result<&'a RegisteredDefinition, Exception> {
    let Reply::Definition(id) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    // It may have been deleted since.
    exact(cx, id)
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Named {
    task_definition: String,
    include: Vec<String>,
}

/// DescribeTaskDefinition: a family means its newest ACTIVE revision.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let named: Named = input.read()?;
    let found = match reference(cx, &named.task_definition)? {
        DefinitionReference::Exact(id) => cx.state.definition(&id),
        DefinitionReference::Newest(family) => cx.state.newest_definition(&family),
    };
    let found = found.ok_or_else(Exception::task_definition_not_found)?;
    let with_tags = named.include.iter().any(|field| field == "TAGS");
    Ok(answer(
        cx,
        found,
        Some(render::tags(&found.tags, with_tags)),
    ))
}

/// Handles DeregisterTaskDefinition. The request must name a revision, and not only a family.
pub fn deregister(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let named: Named = input.read()?;
    match reference(cx, &named.task_definition)? {
        DefinitionReference::Exact(id) => Ok(Intent::Change(Command::DeregisterDefinition { id })),
        DefinitionReference::Newest(family) => Err(Exception::client(format!(
            "A revision must be given: {family}:REVISION."
        ))),
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Filter {
    family_prefix: Option<String>,
    status: Option<String>,
    sort: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    task_definition_arns: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// ListTaskDefinitions: lists ACTIVE revisions by default. As in ECS, `familyPrefix` must match the whole family name in this operation.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let filter: Filter = input.read()?;
    let status = filter.status.as_deref().unwrap_or("ACTIVE");
    let family = filter
        .family_prefix
        .as_deref()
        .filter(|family| !family.is_empty());
    let shows = quorate_services_base::ownership::family_filter(cx);
    let wanted = |definition: &&RegisteredDefinition| {
        definition.status.as_str() == status
            && family.is_none_or(|family| definition.id.family.as_str() == family)
            && shows(&definition.id.family)
    };
    let key = |definition: &&RegisteredDefinition| definition.id.clone();
    let last = paging
        .after::<DefinitionId>()?
        .map_or(Bound::Unbounded, Bound::Excluded);
    let all = |range| cx.state.definitions_in(range).filter(wanted);
    let page = if filter.sort.as_deref() == Some("DESC") {
        paging.page(Order::Descending, all((Bound::Unbounded, last)).rev(), key)?
    } else {
        paging.page(Order::Ascending, all((last, Bound::Unbounded)), key)?
    };
    let arn = |definition: &&RegisteredDefinition| -> String { arn(cx, &definition.id) };
    Ok(render::body(&Listed {
        task_definition_arns: page.items.iter().map(arn).collect(),
        next_token: page.next_token,
    }))
}

fn arn(cx: &Context<'_>, id: &DefinitionId) -> String {
    cx.arn_scope.definition(id)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Families<'a> {
    families: Vec<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// ListTaskDefinitionFamilies: lists families, optionally filtered by whether they have an ACTIVE revision.
pub fn families(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let filter: Filter = input.read()?;
    let prefix = filter.family_prefix.unwrap_or_default();
    // A family whose revisions were all deleted keeps its revision counter, but is no longer listed.
    let exists = |family: &Family| cx.state.definitions_of(family).next().is_some();
    let has_status = |family: &Family, record: &FamilyRecord| match filter.status.as_deref() {
        Some("ACTIVE") => record.active_count > 0,
        Some("INACTIVE") => record.active_count == 0 && exists(family),
        _ => record.active_count > 0 || exists(family),
    };
    let shows = quorate_services_base::ownership::family_filter(cx);
    let wanted = cx.state.families().filter(|(family, record)| {
        family.as_str().starts_with(&prefix) && has_status(family, record) && shows(family)
    });
    let page = paging.page(Order::Ascending, wanted, |(family, _)| (*family).clone())?;
    Ok(render::body(&Families {
        families: page
            .items
            .iter()
            .map(|(family, _)| family.as_str())
            .collect(),
        next_token: page.next_token,
    }))
}
