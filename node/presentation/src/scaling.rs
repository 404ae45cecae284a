//! The policies of Application Auto Scaling.

use quorate_operations::autoscaling;

/// The metric and the target value of a target tracking policy.
pub fn tracked(policy: &autoscaling::ScalingPolicy) -> Option<(String, f64)> {
    let tracking = policy
        .target_tracking_scaling_policy_configuration
        .as_ref()?;
    // A policy has either a predefined or a customized metric, and the other name is empty.
    let metric = tracking
        .predefined_metric_specification
        .predefined_metric_type
        .clone()
        + &tracking.customized_metric_specification.metric_name;
    Some((metric, tracking.target_value))
}
