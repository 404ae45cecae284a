//! The targets of a rule: ECS clusters, topics and API destinations.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_resources::events::Target;
use quorate_resources::object;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, check_size, error, refuse_others, validation};
use serde_json::Value;

use super::rules::{self, Rule};
use super::types::*;
use super::{destinations, input};
use crate::automation::target::{Invocation, TARGET_BYTES_MAX, TargetKind};

/// AWS's quota of targets per rule.
const TARGETS_MAX: usize = 5;
const ALL_SUCCEEDED: PutTargetsResponse = PutTargetsResponse {
    failed_entry_count: 0,
    failed_entries: Vec::new(),
};

/// Handles PutTargets. Either all targets are stored, or none.
pub(super) fn put(
    cx: &Context<'_>,
    request: PutTargetsRequest,
    changes: &mut Changes,
) -> Result<PutTargetsResponse, Exception> {
    let mut rule = rules::find(cx, request.event_bus_name.given(), &request.rule)?;
    for target in request.targets {
        check(cx, &rule.data, &target)?;
        rule.data.targets.retain(|old| old.id != target.id);
        rule.data.targets.push(target);
    }
    if rule.data.targets.len() > TARGETS_MAX {
        return Err(error(
            "LimitExceededException",
            format!("A rule can have at most {TARGETS_MAX} targets."),
        ));
    }
    rule.data.targets.sort_by(|a, b| a.id.cmp(&b.id));
    changes.put(&rule);
    changes.touch(crate::automation::targets_key());
    Ok(ALL_SUCCEEDED)
}

fn check(cx: &Context<'_>, rule: &Rule, target: &Target) -> Result<(), Exception> {
    let is_task = match target.arn.split(':').nth(2) {
        Some("ecs") => true,
        Some("sns") => false,
        Some("events") if target.arn.contains(":api-destination/") => false,
        _ => {
            return Err(Exception::unsupported(
                "A target that is not an ECS cluster, a topic or an API destination",
            ));
        }
    };
    let is_topic = TargetKind::of(target) == TargetKind::Topic;
    check_size("A target", target, TARGET_BYTES_MAX)?;
    refuse_others(&target.others)?;
    match (&target.ecs_parameters, &target.http_parameters) {
        (Some(_), _) if !is_task => return Err(Exception::unsupported("EcsParameters")),
        (_, Some(http)) if (is_task || is_topic) && !object(http).is_empty() => {
            return Err(Exception::unsupported("HttpParameters"));
        }
        _ => {}
    }
    if target.role_arn.is_none() && !is_topic {
        return Err(validation(format!(
            "RoleArn is required for target {}.",
            target.id.or_empty()
        )));
    }
    input::check(target)?;
    if !is_task && !is_topic {
        return destinations::with_arn(cx, &target.arn)?
            .data
            .request(cx, target.http_parameters.as_ref(), "")
            .map(drop);
    }
    Invocation {
        input: target.input.or_empty().to_owned(),
        ..rule.invocation(target, &Value::Null)
    }
    .check(cx)
}

pub(super) fn remove(
    cx: &Context<'_>,
    request: RemoveTargetsRequest,
    changes: &mut Changes,
) -> Result<PutTargetsResponse, Exception> {
    let _concerns_only_rules_that_aws_manages = request.force;
    let mut rule = rules::find(cx, request.event_bus_name.given(), &request.rule)?;
    rule.data
        .targets
        .retain(|target| request.ids.iter().all(|id| id != target.id.or_empty()));
    changes.put(&rule);
    Ok(ALL_SUCCEEDED)
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListTargetsByRuleRequest,
    paging: &Paging,
) -> Result<ListTargetsByRuleResponse, Exception> {
    let targets = rules::find(cx, request.event_bus_name.given(), &request.rule)?
        .data
        .targets;
    let page = paging.page(Order::Ascending, targets.into_iter(), |target| {
        target.id.or_empty().to_owned()
    })?;
    Ok(ListTargetsByRuleResponse {
        targets: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn list_rules(
    cx: &Context<'_>,
    request: ListRuleNamesByTargetRequest,
    paging: &Paging,
) -> Result<ListRuleNamesByTargetResponse, Exception> {
    rules::check_bus(cx, request.event_bus_name.given())?;
    let found = Record::<Rule>::list(cx.state, "").filter(|rule| {
        rule.data
            .targets
            .iter()
            .any(|target| target.arn == request.target_arn)
    });
    let page = paging.page(
        Order::Ascending,
        found.map(|rule| rule.key.id),
        Clone::clone,
    )?;
    Ok(ListRuleNamesByTargetResponse {
        rule_names: page.items,
        next_token: page.next_token,
    })
}
