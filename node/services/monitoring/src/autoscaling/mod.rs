//! Application Auto Scaling for ECS services.
//!
//! One row holds a scalable target with its policies, its scheduled actions and its cooldowns. The controller `autoscaling` acts on it.

mod actions;
mod activities;
pub mod memory;
mod policies;
pub mod queries;
pub mod targets;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

const NAME: &str = "application-autoscaling";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "AnyScaleFrontendService" },
    model: embedded_model!(Kind::VALIDATION),
    needs: targets::needs,
    operations: &[
        operation!(NAME, write, "RegisterScalableTarget", "scalable-target/{ResourceId}", targets::register),
        operation!(NAME, write, "DeregisterScalableTarget", "scalable-target/{ResourceId}", targets::deregister),
        operation!(NAME, list, "DescribeScalableTargets", "*", targets::describe).point_in_time(),
        operation!(NAME, write, "PutScalingPolicy", "scalable-target/{ResourceId}", policies::put),
        operation!(NAME, write, "DeleteScalingPolicy", "scalable-target/{ResourceId}", policies::delete),
        operation!(NAME, list, "DescribeScalingPolicies", "*", policies::describe).point_in_time(),
        operation!(NAME, write, "PutScheduledAction", "scalable-target/{ResourceId}", actions::put),
        operation!(NAME, write, "DeleteScheduledAction", "scalable-target/{ResourceId}", actions::delete),
        operation!(NAME, list, "DescribeScheduledActions", "*", actions::describe).point_in_time(),
        operation!(NAME, list, "DescribeScalingActivities", "*", activities::describe).point_in_time(),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceARN}", targets::find_tagged).point_in_time(),
        operation!(NAME, tag, "TagResource", "{ResourceARN}", targets::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceARN}", targets::find_tagged),
    ],
};
