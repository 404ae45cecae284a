//! Application Auto Scaling for ECS services.
//!
//! One row holds a scalable target with its policies, its scheduled actions and its cooldowns. The leader changes that row and the service's desired
//! count in one atomic command, so a new leader neither repeats a step nor forgets a cooldown.

mod actions;
mod activities;
mod decide;
mod evaluation;
mod policies;
mod signals;
pub(crate) mod targets;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_core::StateVersion;

pub use self::evaluation::Evaluation;
use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;

const NAME: &str = "application-autoscaling";
const SINCE: StateVersion = StateVersion::AUTOMATION;

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "AnyScaleFrontendService" },
    model: embedded_model!(Kind::VALIDATION),
    needs: targets::needs,
    operations: &[
        operation!(NAME, write, "RegisterScalableTarget", "scalable-target/{ResourceId}", targets::register).since(SINCE),
        operation!(NAME, write, "DeregisterScalableTarget", "scalable-target/{ResourceId}", targets::deregister).since(SINCE),
        operation!(NAME, list, "DescribeScalableTargets", "*", targets::describe),
        operation!(NAME, write, "PutScalingPolicy", "scalable-target/{ResourceId}", policies::put).since(SINCE),
        operation!(NAME, write, "DeleteScalingPolicy", "scalable-target/{ResourceId}", policies::delete).since(SINCE),
        operation!(NAME, list, "DescribeScalingPolicies", "*", policies::describe),
        operation!(NAME, write, "PutScheduledAction", "scalable-target/{ResourceId}", actions::put).since(SINCE),
        operation!(NAME, write, "DeleteScheduledAction", "scalable-target/{ResourceId}", actions::delete).since(SINCE),
        operation!(NAME, list, "DescribeScheduledActions", "*", actions::describe),
        operation!(NAME, list, "DescribeScalingActivities", "*", activities::describe),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceARN}", targets::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceARN}", targets::find_tagged).since(SINCE),
        operation!(NAME, untag, "UntagResource", "{ResourceARN}", targets::find_tagged).since(SINCE),
    ],
};
