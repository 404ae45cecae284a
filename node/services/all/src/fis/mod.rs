//! AWS Fault Injection Service (FIS): experiments on the cluster's own tasks.
//!
//! StartExperiment resolves and authorizes the targets. A controller then calls [`advance`] until the experiment has ended. Each
//! fault that an agent injects is a row of [`injections`], which nodes exchange with the agent in its heartbeats.

mod actions;
mod catalog;
pub(crate) mod drains;
pub(crate) mod experiments;
pub mod injections;
mod lever;
mod progress;
pub mod rows;
mod targets;
mod templates;

use quorate_aws::arn;
use quorate_aws::codec::Protocol;
use quorate_aws::exception::{Exception, Kind};
use quorate_core::table::RowKey;
use quorate_services_base::access::{Need, by_template, texts};
use quorate_services_base::context::Context;
use quorate_services_base::operation::{Operation, ServiceDefinition, embedded_model};
use quorate_services_base::records::{Record, Resource};
use quorate_services_base::typed::operation;
use quorate_services_identity::iam::task_roles::pass_role_to;
use serde::Deserialize;
use serde_json::{Map, Value};

pub(crate) use self::progress::end_after_restore;
pub use self::progress::{Audited, advance};
use self::rows::{Experiment, StoredTemplate};

const NAME: &str = "fis";
const PRINCIPAL: &str = "fis.amazonaws.com";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::RestJson,
    model: embedded_model!(Kind::VALIDATION),
    needs,
    operations: &[
        operation!(NAME, write, "CreateExperimentTemplate", "experiment-template/*", templates::create).also(&["action/*"]),
        operation!(NAME, write, "UpdateExperimentTemplate", "experiment-template/{id}", templates::update),
        operation!(NAME, write, "DeleteExperimentTemplate", "experiment-template/{id}", templates::delete),
        operation!(NAME, read, "GetExperimentTemplate", "experiment-template/{id}", templates::get),
        operation!(NAME, list, "ListExperimentTemplates", "*", templates::list),
        operation!(NAME, write, "StartExperiment", "experiment-template/{experimentTemplateId}", experiments::start).also(&["experiment/*"]),
        operation!(NAME, write, "StopExperiment", "experiment/{id}", experiments::stop),
        operation!(NAME, read, "GetExperiment", "experiment/{id}", experiments::get),
        operation!(NAME, list, "ListExperiments", "*", experiments::list),
        operation!(NAME, list, "ListExperimentResolvedTargets", "experiment/{experimentId}", experiments::list_targets),
        operation!(NAME, read, "GetAction", "action/{id}", catalog::get_action),
        operation!(NAME, list, "ListActions", "*", catalog::list_actions),
        operation!(NAME, read, "GetTargetResourceType", "*", catalog::get_resource_type),
        operation!(NAME, list, "ListTargetResourceTypes", "*", catalog::list_resource_types),
        operation!(NAME, read, "GetSafetyLever", "safety-lever/{id}", lever::get),
        operation!(NAME, write, "UpdateSafetyLeverState", "safety-lever/{id}", lever::update),
        operation!(NAME, list_tags, "ListTagsForResource", "{resourceArn}", find_tagged),
        operation!(NAME, tag, "TagResource", "{resourceArn}", find_tagged),
        operation!(NAME, untag, "UntagResource", "{resourceArn}", find_tagged),
    ],
};

#[derive(Deserialize)]
struct IdRequest {
    id: String,
}

fn needs(cx: &Context<'_>, operation: &Operation, input: &Map<String, Value>) -> Vec<Need> {
    let on = |resource: &str| {
        Need::new(
            operation.action(),
            arn::regional(cx.arn_scope, NAME, resource),
        )
    };
    let mut needs = by_template(cx, operation, input);
    match operation.name {
        "StartExperiment" => needs.push(on("experiment/*")),
        "CreateExperimentTemplate" | "UpdateExperimentTemplate" => {
            if operation.name == "CreateExperimentTemplate" {
                needs = vec![on(operation.resource)];
            }
            // An update that keeps the role still decides what that role does.
            let stored = texts(input, "id")
                .find_map(|id| Record::<StoredTemplate>::get(cx.state, id))
                .map(|it| it.data.template);
            let role = texts(input, "roleArn")
                .next()
                .or(stored.as_ref().map(|it| it.role_arn.as_str()));
            needs.extend(role.map(|it| pass_role_to(cx.state, cx.arn_scope, it, PRINCIPAL)));
            let ids: Vec<&str> = match input.get("actions").and_then(Value::as_object) {
                Some(given) => given
                    .values()
                    .filter_map(|it| it["actionId"].as_str())
                    .collect(),
                None => stored
                    .iter()
                    .flat_map(|it| it.actions.values())
                    .map(|it| it.action_id.as_str())
                    .collect(),
            };
            needs.extend(ids.iter().map(|id| on(&format!("action/{id}"))));
        }
        _ => {}
    }
    needs
}

fn not_found(what: &str, id: &str) -> Exception {
    Exception::new(
        Kind::ResourceNotFound,
        format!("The {what} {id} does not exist."),
    )
}

fn find<T: Resource>(cx: &Context<'_>, id: &str) -> Result<Record<T>, Exception> {
    Record::get(cx.state, id)
        .ok_or_else(|| not_found(&T::KIND[NAME.len() + 1..].replace('-', " "), id))
}

fn arn_of<T: Resource>(cx: &Context<'_>, id: &str) -> String {
    arn::regional(
        cx.arn_scope,
        NAME,
        &format!("{}/{id}", &T::KIND[NAME.len() + 1..]),
    )
}

fn find_tagged(cx: &Context<'_>, input: &Map<String, Value>) -> Result<RowKey, Exception> {
    let arn = texts(input, "resourceArn").next().unwrap_or_default();
    if let Some(id) = arn.strip_prefix(&arn_of::<Experiment>(cx, "")) {
        return Ok(find::<Experiment>(cx, id)?.key);
    }
    let id = arn
        .strip_prefix(&arn_of::<StoredTemplate>(cx, ""))
        .ok_or_else(|| not_found("resource", arn))?;
    Ok(find::<StoredTemplate>(cx, id)?.key)
}

/// The id of what a request creates. It derives from the client token, so a retry finds the row of the first attempt.
fn new_id(cx: &Context<'_>, prefix: &str, client_token: &str) -> String {
    quorate_services_base::request::derived_id(prefix, format!("{} {client_token}", cx.caller.arn))
        .replace('-', "")
}

/// The members that identify a row in a response, followed by the members of each of `parts`.
fn render<T: Resource>(
    cx: &Context<'_>,
    record: &Record<T>,
    parts: impl IntoIterator<Item = Value>,
) -> Value {
    let tags: Value = record
        .tags
        .iter()
        .map(|it| (it.key.clone(), it.value.clone()))
        .collect();
    let mut all =
        serde_json::json!({"id": record.id(), "arn": arn_of::<T>(cx, record.id()), "tags": tags});
    parts.into_iter().for_each(|part| merge(&mut all, part));
    all
}

/// Adds the members of `part` to `into`, at any depth. Null members are left out.
fn merge(into: &mut Value, part: Value) {
    match part {
        Value::Object(members) if !members.is_empty() => {
            for (name, value) in members.into_iter().filter(|it| !it.1.is_null()) {
                merge(&mut into[name], value);
            }
        }
        other => *into = other,
    }
}

/// One page of a list whose items are sorted by their keys.
fn page(
    paging: &quorate_aws::paging::Paging,
    member: &str,
    items: std::collections::BTreeMap<String, impl serde::Serialize>,
) -> Result<Value, Exception> {
    let page = paging.page(
        quorate_aws::paging::Order::Ascending,
        items.into_iter(),
        |it| it.0.clone(),
    )?;
    let mut response = Value::Null;
    merge(
        &mut response,
        serde_json::json!({member: Vec::from_iter(page.items.into_iter().map(|it| it.1)), "nextToken": page.next_token}),
    );
    Ok(response)
}
