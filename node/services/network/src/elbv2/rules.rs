//! The rules of a listener. The default rule has no row, and is derived from the listener's default action.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::balancing::rows::{RULE, key};
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::elbv2::{Listener, Rule};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, error};

use super::rows::{self, find, invalid};
use super::types::*;
use super::{actions, conditions, listeners};

const RULES_MAX: usize = 1000;
/// The last part of a default rule's id.
const DEFAULT_ID: &str = "0000000000000000";

/// The listener of a rule's ARN.
fn listener_of(cx: &Context<'_>, arn: &str) -> Option<Record<Listener>> {
    let key = key(arn).filter(|key| key.kind == RULE && rows::arn_of(cx, key) == arn)?;
    Record::get(cx.state, key.id.rsplit_once('/')?.0)
}

/// The listener whose default rule has this ARN.
pub fn listener_of_default(cx: &Context<'_>, arn: &str) -> Option<Record<Listener>> {
    listener_of(cx, arn).filter(|_| arn.ends_with(DEFAULT_ID))
}

fn default_rule(cx: &Context<'_>, listener: Record<Listener>) -> Record<Rule> {
    let key = RowKey::new(RULE, &format!("{}/{DEFAULT_ID}", listener.id()));
    let rule = Rule {
        rule_arn: rows::arn_of(cx, &key),
        priority: "default".to_owned(),
        is_default: true,
        conditions: Vec::new(),
        actions: listener.data.default_actions,
    };
    Record::with_key(key, rule)
}

/// A rule that can be changed, and its listener.
fn changeable(cx: &Context<'_>, arn: &str) -> Result<(Record<Rule>, Record<Listener>), Exception> {
    if listener_of_default(cx, arn).is_some() {
        return Err(error(
            "OperationNotPermittedException",
            "Default rule cannot be changed. Use ModifyListener.",
        ));
    }
    Ok((
        find(cx, arn)?,
        listener_of(cx, arn).ok_or_else(|| rows::not_found(RULE, arn))?,
    ))
}

fn priority_in_use(priority: &str) -> Exception {
    error(
        "PriorityInUseException",
        format!("Priority '{priority}' is currently in use"),
    )
}

fn set_actions(
    cx: &Context<'_>,
    given: Vec<Action>,
    listener: &Record<Listener>,
    rule: &mut Record<Rule>,
) -> Result<(), Exception> {
    let new = actions::parse(given)?;
    actions::check_change(cx, (&rule.data.actions, &new), &listener.data)?;
    rule.data.actions = new;
    rule.references = actions::check(cx, &rule.data.actions, listener.data.protocol)?;
    rule.references.push(listener.key.clone());
    Ok(())
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateRuleInput,
    changes: &mut Changes,
) -> Result<CreateRuleOutput, Exception> {
    let listener = listeners::requested(cx, &request.listener_arn)?;
    if !listener.data.protocol.is_http() {
        return Err(Exception::unsupported("A rule on a network load balancer"));
    }
    let (priority, conditions) = (
        request.priority.to_string(),
        conditions::parse(request.conditions)?,
    );
    let new = |rule_arn| Rule {
        rule_arn,
        priority,
        is_default: false,
        conditions,
        actions: Vec::new(),
    };
    let mut rule = rows::create(cx, listener.id(), &request.tags, new)?;
    set_actions(cx, request.actions, &listener, &mut rule)?;
    let others = rows::children::<Rule>(cx, &listener.key);
    if others
        .iter()
        .any(|other| other.data.priority == rule.data.priority)
    {
        return Err(priority_in_use(&rule.data.priority));
    }
    rows::check_limit(
        others.len() + 1,
        RULES_MAX,
        "TooManyRulesException",
        "rules on a listener",
    )?;
    // Writing the listener serializes concurrent calls, so that two rules cannot take the same priority.
    changes.put(&listener);
    changes.put(&rule);
    Ok(CreateRuleOutput {
        rules: vec![rule.data],
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeRulesInput,
    paging: &Paging,
) -> Result<DescribeRulesOutput, Exception> {
    let by_arn = |arn: &String| {
        listener_of_default(cx, arn)
            .map_or_else(|| find(cx, arn), |listener| Ok(default_rule(cx, listener)))
    };
    let mut found: Vec<Record<Rule>> = request
        .rule_arns
        .iter()
        .map(by_arn)
        .collect::<Result<_, _>>()?;
    match request.listener_arn.given() {
        Some(arn) if found.is_empty() => {
            let listener = find::<Listener>(cx, arn)?;
            found = rows::children(cx, &listener.key);
            found.push(default_rule(cx, listener));
        }
        None if !found.is_empty() => {}
        _ => {
            return Err(invalid(
                "You must specify either listener rule ARNs or a listener ARN",
            ));
        }
    }
    let order = |rule: &Record<Rule>| format!("{:0>7} {}", rule.data.priority, rule.id());
    found.sort_by_cached_key(order);
    let page = paging
        .clamped()
        .page(Order::Ascending, found.into_iter(), order)?;
    Ok(DescribeRulesOutput {
        rules: page.items.into_iter().map(|rule| rule.data).collect(),
        next_marker: page.next_token,
    })
}

pub(super) fn modify(
    cx: &Context<'_>,
    request: ModifyRuleInput,
    changes: &mut Changes,
) -> Result<CreateRuleOutput, Exception> {
    let (mut rule, listener) = changeable(cx, request.rule_arn.required("RuleArn")?)?;
    // No rule has transforms to reset.
    let _ = request.reset_transforms;
    if !request.conditions.is_empty() {
        rule.data.conditions = conditions::parse(request.conditions)?;
    }
    if !request.actions.is_empty() {
        set_actions(cx, request.actions, &listener, &mut rule)?;
    }
    changes.put(&rule);
    Ok(CreateRuleOutput {
        rules: vec![rule.data],
    })
}

pub(super) fn set_priorities(
    cx: &Context<'_>,
    request: SetRulePrioritiesInput,
    changes: &mut Changes,
) -> Result<CreateRuleOutput, Exception> {
    let (mut changed, mut listeners) = (BTreeMap::new(), BTreeMap::new());
    rows::check_limit(
        request.rule_priorities.len(),
        quorate_services_base::access::LIST_MAX,
        "ValidationError",
        "rules in one call",
    )?;
    for pair in request.rule_priorities {
        let (mut rule, listener) = changeable(cx, pair.rule_arn.or_empty())?;
        rule.data.priority = pair
            .priority
            .ok_or_else(|| invalid("A priority must be specified"))?
            .to_string();
        changed.insert(rule.key.clone(), rule);
        listeners.insert(listener.key.clone(), listener);
    }
    for listener in listeners.values() {
        let mut taken = BTreeSet::new();
        for rule in rows::children::<Rule>(cx, &listener.key) {
            let priority = &changed.get(&rule.key).unwrap_or(&rule).data.priority;
            if !taken.insert(priority.clone()) {
                return Err(priority_in_use(priority));
            }
        }
        changes.put(listener);
    }
    changed.values().for_each(|rule| changes.put(rule));
    Ok(CreateRuleOutput {
        rules: changed.into_values().map(|rule| rule.data).collect(),
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteRuleInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    changes.delete(&changeable(cx, request.rule_arn.required("RuleArn")?)?.0);
    Ok(Empty {})
}
