//! The targets of a rule: ECS clusters and API destinations.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use serde_json::{Value, json};

use super::rules::{self, Rule};
use super::{destinations, input};
use crate::automation::target::{Invocation, TARGET_BYTES_MAX};
use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, check_size, error, refuse_others, text, validation};

/// AWS's quota.
const TARGETS_MAX: usize = 5;

fn all_succeeded() -> Value {
    json!({"FailedEntryCount": 0, "FailedEntries": []})
}

/// All of them or none.
pub(super) fn put(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut rule = rules::find(cx, request, "Rule")?;
    for target in request.list("Targets") {
        check(cx, &rule.data, target)?;
        rule.data.targets.retain(|old| old["Id"] != target["Id"]);
        rule.data.targets.push(target.clone());
    }
    if rule.data.targets.len() > TARGETS_MAX {
        return Err(error(
            "LimitExceededException",
            format!("A rule can have at most {TARGETS_MAX} targets."),
        ));
    }
    rule.data
        .targets
        .sort_by(|a, b| text(&a["Id"]).cmp(text(&b["Id"])));
    changes.put(&rule);
    Ok(all_succeeded())
}

fn check(cx: &Context<'_>, rule: &Rule, target: &Value) -> Result<(), Exception> {
    let (arn, id) = (text(&target["Arn"]), text(&target["Id"]));
    let parameters = match arn.split(':').nth(2) {
        Some("ecs") => "EcsParameters",
        Some("events") if arn.contains(":api-destination/") => "HttpParameters",
        _ => {
            return Err(Exception::unsupported(
                "A target that is neither an ECS cluster nor an API destination",
            ));
        }
    };
    check_size("A target", target, TARGET_BYTES_MAX)?;
    refuse_others(
        target,
        &[
            "Id",
            "Arn",
            "RoleArn",
            "Input",
            "InputPath",
            "InputTransformer",
            "RetryPolicy",
            parameters,
        ],
    )?;
    if target["RoleArn"].is_null() {
        return Err(validation(format!("RoleArn is required for target {id}.")));
    }
    input::check(target)?;
    if parameters == "HttpParameters" {
        return destinations::with_arn(cx, arn)?
            .data
            .request(cx, &target[parameters], "")
            .map(drop);
    }
    Invocation {
        input: text(&target["Input"]).to_owned(),
        ..rule.invocation(target, &Value::Null)
    }
    .check_task(cx)
}

pub(super) fn remove(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    request.get("Force");
    let (mut rule, ids) = (rules::find(cx, request, "Rule")?, request.list("Ids"));
    rule.data
        .targets
        .retain(|target| !ids.contains(&target["Id"]));
    changes.put(&rule);
    Ok(all_succeeded())
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let targets = rules::find(cx, request, "Rule")?.data.targets;
    let page = paging.page(Order::Ascending, targets.into_iter(), |target| {
        text(&target["Id"]).to_owned()
    })?;
    Ok(json!({"Targets": page.items, "NextToken": page.next_token}))
}

pub(super) fn list_rules(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    rules::check_bus(cx, request.text("EventBusName"))?;
    let arn = request.get("TargetArn");
    let found = Record::<Rule>::list(cx.state, "")
        .filter(|rule| rule.data.targets.iter().any(|target| target["Arn"] == *arn));
    let page = paging.page(
        Order::Ascending,
        found.map(|rule| rule.key.id),
        Clone::clone,
    )?;
    Ok(json!({"RuleNames": page.items, "NextToken": page.next_token}))
}
