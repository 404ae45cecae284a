//! The rules of a listener. Its default rule is no row: it is the listener's default action.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::paging::{Order, Paging};
use quorate_core::balancing::rows::{LISTENER, RULE, key};
use quorate_core::table::RowKey;

use super::rows::{self, Stored, find, invalid};
use super::{actions, conditions, listeners};
use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, error, text};

const RULES_MAX: usize = 1000;
/// The last part of a default rule's id.
const DEFAULT_ID: &str = "0000000000000000";

/// The listener of a rule's ARN.
fn listener_of(cx: &Context<'_>, arn: &str) -> Option<Stored> {
    let key = key(arn).filter(|key| key.kind == RULE && rows::arn_of(cx, key) == arn)?;
    Record::at(cx.state, &RowKey::new(LISTENER, key.id.rsplit_once('/')?.0))
}

/// The listener whose default rule has this ARN.
pub(crate) fn listener_of_default(cx: &Context<'_>, arn: &str) -> Option<Stored> {
    listener_of(cx, arn).filter(|_| arn.ends_with(DEFAULT_ID))
}

fn default_rule(cx: &Context<'_>, listener: &Stored) -> Stored {
    let key = RowKey::new(RULE, &format!("{}/{DEFAULT_ID}", listener.id()));
    let data = json!({"RuleArn": rows::arn_of(cx, &key), "Priority": "default", "Conditions": [], "Actions": listener.data["DefaultActions"], "IsDefault": true});
    Record::with_key(key, data)
}

/// A rule that can be changed, and its listener.
fn changeable(cx: &Context<'_>, arn: &str) -> Result<(Stored, Stored), Exception> {
    if listener_of_default(cx, arn).is_some() {
        return Err(error(
            "OperationNotPermittedException",
            "Default rule cannot be changed. Use ModifyListener.",
        ));
    }
    Ok((
        find(cx, RULE, arn)?,
        listener_of(cx, arn).ok_or_else(|| rows::not_found(RULE, arn))?,
    ))
}

fn priority_in_use(priority: &Value) -> Exception {
    error(
        "PriorityInUseException",
        format!("Priority '{}' is currently in use", text(priority)),
    )
}

fn set_actions(
    cx: &Context<'_>,
    request: &Request,
    listener: &Stored,
    rule: &mut Stored,
) -> Result<(), Exception> {
    (rule.data["Actions"], rule.references) = actions::parse(
        cx,
        request.list("Actions"),
        text(&listener.data["Protocol"]),
    )?;
    rule.references.push(listener.key.clone());
    Ok(())
}

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let listener = listeners::requested(cx, request)?;
    if !text(&listener.data["Protocol"]).starts_with("HTTP") {
        return Err(Exception::unsupported("A rule on a network load balancer"));
    }
    let data = json!({"Priority": request.get("Priority").to_string(), "Conditions": conditions::parse(request.list("Conditions"))?, "IsDefault": false});
    let mut rule = rows::create(cx, request, (RULE, "RuleArn"), listener.id(), data)?;
    set_actions(cx, request, &listener, &mut rule)?;
    let others = rows::children(cx, RULE, &listener);
    if others
        .iter()
        .any(|other| other.data["Priority"] == rule.data["Priority"])
    {
        return Err(priority_in_use(&rule.data["Priority"]));
    }
    rows::check_limit(
        others.len() + 1,
        RULES_MAX,
        "TooManyRulesException",
        "rules on a listener",
    )?;
    // Writing the listener orders concurrent calls, which could use one priority.
    changes.put(&listener);
    changes.put(&rule);
    Ok(json!({"Rules": [rule.data]}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let by_arn = |arn: &str| {
        listener_of_default(cx, arn).map_or_else(
            || find(cx, RULE, arn),
            |listener| Ok(default_rule(cx, &listener)),
        )
    };
    let mut found: Vec<Stored> = request
        .texts("RuleArns")
        .into_iter()
        .map(by_arn)
        .collect::<Result<_, _>>()?;
    match request.text("ListenerArn") {
        Some(arn) if found.is_empty() => {
            let listener = find(cx, LISTENER, arn)?;
            found = rows::children(cx, RULE, &listener);
            found.push(default_rule(cx, &listener));
        }
        None if !found.is_empty() => {}
        _ => {
            return Err(invalid(
                "You must specify either listener rule ARNs or a listener ARN",
            ));
        }
    }
    let order = |rule: &Stored| format!("{:0>7} {}", text(&rule.data["Priority"]), rule.id());
    found.sort_by_cached_key(order);
    let page = paging
        .clamped()
        .page(Order::Ascending, found.into_iter(), order)?;
    Ok(
        json!({"Rules": page.items.into_iter().map(|rule| rule.data).collect::<Value>(), "NextMarker": page.next_token}),
    )
}

pub(super) fn modify(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut rule, listener) = changeable(cx, request.required("RuleArn")?)?;
    // No rule has transforms to reset.
    request.get("ResetTransforms");
    if !request.list("Conditions").is_empty() {
        rule.data["Conditions"] = conditions::parse(request.list("Conditions"))?;
    }
    if !request.list("Actions").is_empty() {
        set_actions(cx, request, &listener, &mut rule)?;
    }
    changes.put(&rule);
    Ok(json!({"Rules": [rule.data]}))
}

pub(super) fn set_priorities(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let (mut changed, mut listeners) = (BTreeMap::new(), BTreeMap::new());
    rows::check_limit(
        request.list("RulePriorities").len(),
        crate::access::LIST_MAX,
        "ValidationError",
        "rules in one call",
    )?;
    for pair in request.list("RulePriorities") {
        let (mut rule, listener) = changeable(cx, text(&pair["RuleArn"]))?;
        rule.data["Priority"] = pair["Priority"]
            .as_u64()
            .ok_or_else(|| invalid("A priority must be specified"))?
            .to_string()
            .into();
        changed.insert(rule.key.clone(), rule);
        listeners.insert(listener.key.clone(), listener);
    }
    for listener in listeners.values() {
        let mut taken = BTreeSet::new();
        for rule in rows::children(cx, RULE, listener) {
            let priority = &changed.get(&rule.key).unwrap_or(&rule).data["Priority"];
            if !taken.insert(priority.to_string()) {
                return Err(priority_in_use(priority));
            }
        }
    }
    listeners
        .values()
        .chain(changed.values())
        .for_each(|record| changes.put(record));
    Ok(json!({"Rules": changed.into_values().map(|rule| rule.data).collect::<Value>()}))
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    changes.delete(&changeable(cx, request.required("RuleArn")?)?.0);
    Ok(json!({}))
}
