//! Scaling policies: target tracking and step scaling.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::balancing::rows::{BALANCER, GROUP};
use quorate_core::table::RowKey;
use quorate_resources::autoscaling::{
    AdjustmentType, Policy, PolicyType, StepAdjustment, StepConfiguration, TrackingConfiguration,
};
use quorate_resources::{Empty, cloudwatch};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, check_size, error, validation};
use serde::Serialize;

use super::queries;
use super::targets::{self, name_in};
use super::types::*;

const TRACKING: &str = "TargetTrackingScalingPolicyConfiguration";
const STEPS: &str = "StepScalingPolicyConfiguration";
const POLICIES_MAX: usize = 20;
const POLICY_BYTES_MAX: usize = 4096;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    #[serde(flatten)]
    policy: Policy,
    alarms: Vec<Alarm>,
}

pub(super) fn put(
    cx: &Context<'_>,
    request: PutScalingPolicyRequest,
    changes: &mut Changes,
) -> Result<PutScalingPolicyResponse, Exception> {
    let (mut target, name) = (targets::find(cx, &name_in!(request))?, request.policy_name);
    let old = target.data.policies.get(&name);
    let policy_type = match request.policy_type.given() {
        Some(given) => {
            PolicyType::parse(given).ok_or_else(|| Exception::unsupported("Predictive scaling"))?
        }
        None => old.map_or(PolicyType::Steps, |old| old.policy_type),
    };
    let (tracking, steps) = (
        request.target_tracking_scaling_policy_configuration,
        request.step_scaling_policy_configuration,
    );
    match (policy_type, &tracking, &steps) {
        (PolicyType::Tracking, Some(tracking), None) => check_tracking(cx, tracking, target.id())?,
        (PolicyType::Steps, None, Some(steps)) => check_steps(steps)?,
        _ => {
            let member = if policy_type == PolicyType::Steps {
                STEPS
            } else {
                TRACKING
            };
            return Err(validation(format!(
                "A policy of the type {policy_type} must have a {member}, and no other configuration"
            )));
        }
    }
    let arn = target
        .data
        .arn_of(cx, "scalingPolicy", &format!("policyName/{name}"));
    let policy = Policy {
        target: target.data.settings.name.clone(),
        policy_name: name.clone(),
        arn: arn.clone(),
        policy_type,
        tracking,
        steps,
        creation_time: old.map_or(cx.now.as_epoch_seconds(), |old| old.creation_time),
    };
    target.data.policies.insert(name, policy);
    if target.data.policies.len() > POLICIES_MAX {
        return Err(error(
            "LimitExceededException",
            format!("A scalable target can have at most {POLICIES_MAX} scaling policies"),
        ));
    }
    changes.put(&target);
    Ok(PutScalingPolicyResponse {
        policy_arn: arn,
        alarms: Vec::new(),
    })
}

fn refuse_negative(members: [Option<i64>; 2]) -> Result<(), Exception> {
    if members.into_iter().flatten().any(i64::is_negative) {
        return Err(validation(
            "A cooldown or a minimum adjustment cannot be negative",
        ));
    }
    Ok(())
}

fn check_tracking(
    cx: &Context<'_>,
    configuration: &TrackingConfiguration,
    resource_id: &str,
) -> Result<(), Exception> {
    check_size(TRACKING, configuration, POLICY_BYTES_MAX)?;
    refuse_negative([
        configuration.scale_in_cooldown,
        configuration.scale_out_cooldown,
    ])?;
    if configuration.target_value <= 0.0 {
        return Err(validation(
            "For target tracking scaling, target value must be greater than 0",
        ));
    }
    queries::tracked_metric(configuration, resource_id)?;
    check_label(cx, configuration)
}

fn check_label(cx: &Context<'_>, configuration: &TrackingConfiguration) -> Result<(), Exception> {
    let Some((balancer, group)) = queries::resource_label(configuration) else {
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

fn check_steps(configuration: &StepConfiguration) -> Result<(), Exception> {
    check_size(STEPS, configuration, POLICY_BYTES_MAX)?;
    refuse_negative([
        configuration.cooldown,
        configuration.min_adjustment_magnitude,
    ])?;
    let steps = &configuration.step_adjustments;
    let mut intervals: Vec<(f64, f64)> = steps.iter().map(StepAdjustment::interval).collect();
    intervals.sort_by(|a, b| a.0.total_cmp(&b.0));
    let (Some(first), Some(last), Some(kind)) = (
        intervals.first(),
        intervals.last(),
        configuration.adjustment_type,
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
        } else if kind == AdjustmentType::Exact
            && steps.iter().any(|step| step.scaling_adjustment < 0)
        {
            "An exact capacity cannot be negative"
        } else {
            return Ok(());
        },
    ))
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteScalingPolicyRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let name = name_in!(request);
    let mut target = targets::find(cx, &name)?;
    target
        .data
        .policies
        .remove(&request.policy_name)
        .ok_or_else(|| targets::not_found("scaling policy", &name))?;
    target.data.memory.forget(&request.policy_name);
    changes.put(&target);
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeScalingPoliciesRequest,
    paging: &Paging,
) -> Result<DescribeScalingPoliciesResponse, Exception> {
    let names = &request.policy_names;
    let selected = targets::selected(
        cx,
        &request.service_namespace,
        request.scalable_dimension.given(),
        request.resource_id.given(),
    );
    let found = selected
        .flat_map(|target| target.data.policies.into_values())
        .filter(|policy| names.is_empty() || names.contains(&policy.policy_name));
    let page = targets::page(paging, Order::Ascending, found, |policy| {
        format!("{} {}", policy.target.resource_id, policy.policy_name)
    })?;
    let has_steps = page.items.iter().any(|policy| policy.steps.is_some());
    let alarms: Vec<_> = Record::<cloudwatch::Alarm>::list(cx.state, "")
        .take_while(|_| has_steps)
        .map(|alarm| alarm.data)
        .collect();
    let described = page.items.into_iter().map(|policy| {
        let triggers = alarms.iter().filter(|alarm| {
            policy.steps.is_some() && alarm.actions().any(|arn| *arn == policy.arn)
        });
        let alarms = triggers
            .map(|alarm| Alarm {
                alarm_name: alarm.alarm_name.clone(),
                alarm_arn: alarm.alarm_arn.clone(),
            })
            .collect();
        Described { policy, alarms }
    });
    Ok(DescribeScalingPoliciesResponse {
        scaling_policies: described.collect(),
        next_token: page.next_token,
    })
}
