//! The scalable target and the policy of an Express service.

use quorate_aws::exception::Exception;
use quorate_core::ids::ServiceKey;
use quorate_responses::autoscaling;
use serde_json::{Value, json};

use super::row::{Express, id};
use crate::steps::Steps;

const POLICY: &str = "express";

pub(super) fn request(key: &ServiceKey, mut more: Value) -> Value {
    (
        more["ServiceNamespace"],
        more["ScalableDimension"],
        more["ResourceId"],
    ) = (
        "ecs".into(),
        "ecs:service:DesiredCount".into(),
        format!("service/{}", id(key)).into(),
    );
    more
}

/// A fixed count needs no policy.
pub(super) fn ensure(
    steps: &mut Steps<'_>,
    key: &ServiceKey,
    row: &mut Express,
    group: &str,
) -> Result<(), Exception> {
    let (scaling, body) = (
        &row.scaling,
        request(
            key,
            json!({"MinCapacity": row.scaling.min_task_count, "MaxCapacity": row.scaling.max_task_count}),
        ),
    );
    row.scalable_target = steps
        .call::<autoscaling::RegisterScalableTargetResponse>(
            "application-autoscaling:RegisterScalableTarget",
            body,
        )?
        .scalable_target_arn;
    if scaling.min_task_count == scaling.max_task_count {
        row.policy.clear();
        steps.remove(
            "application-autoscaling:DeleteScalingPolicy",
            request(key, json!({"PolicyName": POLICY})),
        );
        return Ok(());
    }
    let label = row
        .ingress
        .balancer
        .split_once('/')
        .zip(group.rsplit_once(':'))
        .filter(|_| scaling.metric().starts_with("ALB"))
        .map(|(balancer, group)| format!("{}/{}", balancer.1, group.1));
    let tracking = json!({"TargetValue": scaling.auto_scaling_target_value, "PredefinedMetricSpecification": {"PredefinedMetricType": scaling.metric(), "ResourceLabel": label}});
    let body = request(
        key,
        json!({"PolicyName": POLICY, "PolicyType": "TargetTrackingScaling", "TargetTrackingScalingPolicyConfiguration": tracking}),
    );
    row.policy = steps
        .call::<autoscaling::PutScalingPolicyResponse>(
            "application-autoscaling:PutScalingPolicy",
            body,
        )?
        .policy_arn;
    Ok(())
}
