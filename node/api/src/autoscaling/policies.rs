//! Scaling policies: target tracking and step scaling.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::balancing::rows::{BALANCER, GROUP};
use quorate_core::table::RowKey;
use serde_json::{Value, json};

use super::{signals, targets};
use crate::cloudwatch::alarms;
use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, check_size, error, items, text, validation};

pub(super) const TRACKING: &str = "TargetTrackingScalingPolicyConfiguration";
pub(super) const STEPS: &str = "StepScalingPolicyConfiguration";
const POLICIES_MAX: usize = 20;
const POLICY_BYTES_MAX: usize = 4096;

pub(super) fn put(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut target, name) = (targets::find(cx, request)?, text(request.get("PolicyName")));
    let old = target.data.policies.get(name).cloned().unwrap_or_default();
    let kind = request
        .text("PolicyType")
        .or(old["PolicyType"].as_str())
        .unwrap_or("StepScaling");
    let (member, other) = match kind {
        "TargetTrackingScaling" => (TRACKING, STEPS),
        "StepScaling" => (STEPS, TRACKING),
        _ => return Err(Exception::unsupported("Predictive scaling")),
    };
    let configuration = request.get(member);
    if configuration.is_null() || !request.get(other).is_null() {
        return Err(validation(format!(
            "A policy of the type {kind} must have a {member}, and no other configuration"
        )));
    }
    check_size(member, configuration, POLICY_BYTES_MAX)?;
    if [
        "Cooldown",
        "ScaleInCooldown",
        "ScaleOutCooldown",
        "MinAdjustmentMagnitude",
    ]
    .iter()
    .any(|one| configuration[one].as_i64().is_some_and(i64::is_negative))
    {
        return Err(validation(
            "A cooldown or a minimum adjustment cannot be negative",
        ));
    }
    if member == STEPS {
        check_steps(configuration)?;
    } else if configuration["TargetValue"]
        .as_f64()
        .is_none_or(|value| value <= 0.0)
    {
        return Err(validation(
            "For target tracking scaling, target value must be greater than 0",
        ));
    } else {
        signals::tracked_metric(configuration, target.id())?;
        check_label(cx, configuration)?;
    }
    let arn = target
        .data
        .arn_of(cx, "scalingPolicy", &format!("policyName/{name}"));
    let created = old["CreationTime"]
        .as_f64()
        .unwrap_or(cx.now.as_epoch_seconds());
    let policy = target.data.owned(json!({"PolicyName": name, "PolicyARN": arn, "PolicyType": kind, member: configuration, "CreationTime": created}));
    target.data.policies.insert(name.to_owned(), policy);
    if target.data.policies.len() > POLICIES_MAX {
        return Err(error(
            "LimitExceededException",
            format!("A scalable target can have at most {POLICIES_MAX} scaling policies"),
        ));
    }
    changes.put(&target);
    Ok(json!({"PolicyARN": arn, "Alarms": []}))
}

/// The lower and the upper bound of a step.
pub(super) fn interval(step: &Value) -> (f64, f64) {
    (
        step["MetricIntervalLowerBound"]
            .as_f64()
            .unwrap_or(f64::NEG_INFINITY),
        step["MetricIntervalUpperBound"]
            .as_f64()
            .unwrap_or(f64::INFINITY),
    )
}

fn check_label(cx: &Context<'_>, configuration: &Value) -> Result<(), Exception> {
    let Some((balancer, group)) = signals::resource_label(configuration) else {
        return Ok(());
    };
    let missing = [(BALANCER, balancer), (GROUP, group)]
        .into_iter()
        .find(|(kind, id)| cx.state.table().get(&RowKey::new(kind, id)).is_none());
    missing.map_or(Ok(()), |(_, id)| {
        Err(validation(format!(
            "Invalid ResourceLabel: there is no load balancer or target group {id}"
        )))
    })
}

fn check_steps(configuration: &Value) -> Result<(), Exception> {
    let steps = items(&configuration["StepAdjustments"]);
    let mut intervals: Vec<(f64, f64)> = steps.iter().map(interval).collect();
    intervals.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (Some(first), Some(last), Some(kind)) = (
        intervals.first(),
        intervals.last(),
        configuration["AdjustmentType"].as_str(),
    ) else {
        return Err(validation(
            "A step scaling policy needs an AdjustmentType and at least one step adjustment",
        ));
    };
    Err(validation(
        if intervals
            .iter()
            .any(|(lower, upper)| lower >= upper || lower.is_infinite() && upper.is_infinite())
        {
            "A step adjustment needs a bound, and its lower bound must be less than its upper bound"
        } else if intervals.windows(2).any(|pair| {
            pair[0]
                .1
                .partial_cmp(&pair[1].0)
                .is_none_or(std::cmp::Ordering::is_ne)
        }) {
            "The ranges of step adjustments cannot overlap or have a gap"
        } else if first.0 < 0.0 && first.0.is_finite() {
            "There must be a step adjustment with an unspecified lower bound when one step adjustment has a negative lower bound"
        } else if last.1 > 0.0 && last.1.is_finite() {
            "There must be a step adjustment with an unspecified upper bound when one step adjustment has a positive upper bound"
        } else if kind == "ExactCapacity"
            && steps
                .iter()
                .any(|step| step["ScalingAdjustment"].as_u64().is_none())
        {
            "An exact capacity cannot be negative"
        } else {
            return Ok(());
        },
    ))
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut target, name) = (targets::find(cx, request)?, text(request.get("PolicyName")));
    target
        .data
        .policies
        .remove(name)
        .ok_or_else(|| targets::not_found("scaling policy", request))?;
    target.data.memory.forget(name);
    changes.put(&target);
    Ok(json!({}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let (names, all_alarms) = (
        request.texts("PolicyNames"),
        std::cell::LazyCell::new(|| alarms::all(cx, "").collect::<Vec<_>>()),
    );
    let policies = targets::selected(cx, request).flat_map(|target| target.data.policies);
    let found = policies
        .filter(|(name, _)| names.is_empty() || names.contains(&name.as_str()))
        .map(|(name, mut policy)| {
            let with_steps = if policy[STEPS].is_null() {
                &[][..]
            } else {
                &all_alarms[..]
            };
            let triggers = with_steps
                .iter()
                .filter(|alarm| alarms::has_action(&alarm.data, text(&policy["PolicyARN"])));
            policy["Alarms"] = triggers
                .map(|alarm| json!({"AlarmName": alarm.id(), "AlarmARN": alarm.data["AlarmArn"]}))
                .collect();
            (format!("{} {name}", text(&policy["ResourceId"])), policy)
        });
    targets::page(paging, "ScalingPolicies", Order::Ascending, found)
}
