//! The scalable target and the policy of an Express service.

use quorate_aws::exception::Exception;
use quorate_core::ids::ServiceKey;
use quorate_operations as api;

use super::row::{Express, id};
use crate::apps::steps::Steps;

const POLICY: &str = "express";

const NAMESPACE: &str = "ecs";
const DIMENSION: &str = "ecs:service:DesiredCount";

fn resource_id(key: &ServiceKey) -> String {
    format!("service/{}", id(key))
}

pub(super) fn remove(steps: &mut Steps<'_>, key: &ServiceKey) {
    steps.remove(&api::autoscaling::DeregisterScalableTarget {
        service_namespace: NAMESPACE.to_owned(),
        scalable_dimension: DIMENSION.to_owned(),
        resource_id: resource_id(key),
    });
}

/// A fixed count needs no policy.
pub(super) fn ensure(
    steps: &mut Steps<'_>,
    key: &ServiceKey,
    row: &mut Express,
    group: &str,
) -> Result<(), Exception> {
    let scaling = &row.scaling;
    let target = api::autoscaling::RegisterScalableTarget {
        service_namespace: NAMESPACE.to_owned(),
        scalable_dimension: DIMENSION.to_owned(),
        resource_id: resource_id(key),
        min_capacity: Some(scaling.min_task_count),
        max_capacity: Some(scaling.max_task_count),
    };
    row.scalable_target = steps.call(&target)?.scalable_target_arn;
    if scaling.min_task_count == scaling.max_task_count {
        row.policy.clear();
        steps.remove(&api::autoscaling::DeleteScalingPolicy {
            service_namespace: NAMESPACE.to_owned(),
            scalable_dimension: DIMENSION.to_owned(),
            resource_id: resource_id(key),
            policy_name: POLICY.to_owned(),
        });
        return Ok(());
    }
    let label = row
        .ingress
        .balancer
        .split_once('/')
        .zip(group.rsplit_once(':'))
        .filter(|_| scaling.metric().starts_with("ALB"))
        .map(|(balancer, group)| format!("{}/{}", balancer.1, group.1));
    let tracking = api::autoscaling::TargetTrackingScalingPolicyConfiguration {
        target_value: scaling.auto_scaling_target_value as f64,
        predefined_metric_specification: api::autoscaling::PredefinedMetricSpecification {
            predefined_metric_type: scaling.metric().to_owned(),
            resource_label: label.unwrap_or_default(),
        },
        ..Default::default()
    };
    let policy = api::autoscaling::PutScalingPolicy {
        service_namespace: NAMESPACE.to_owned(),
        scalable_dimension: DIMENSION.to_owned(),
        resource_id: resource_id(key),
        policy_name: POLICY.to_owned(),
        policy_type: "TargetTrackingScaling".into(),
        target_tracking_scaling_policy_configuration: Some(tracking),
    };
    row.policy = steps.call(&policy)?.policy_arn;
    Ok(())
}
