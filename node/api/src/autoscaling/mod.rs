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
mod targets;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_core::StateVersion;

pub use self::evaluation::Evaluation;
use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;
use crate::untyped::json_operation as row;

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
        row!(NAME, write, "RegisterScalableTarget", "scalable-target/{ResourceId}", targets::register).since(SINCE),
        row!(NAME, write, "DeregisterScalableTarget", "scalable-target/{ResourceId}", targets::deregister).since(SINCE),
        row!(NAME, list, "DescribeScalableTargets", "*", targets::describe),
        row!(NAME, write, "PutScalingPolicy", "scalable-target/{ResourceId}", policies::put).since(SINCE),
        row!(NAME, write, "DeleteScalingPolicy", "scalable-target/{ResourceId}", policies::delete).since(SINCE),
        row!(NAME, list, "DescribeScalingPolicies", "*", policies::describe),
        row!(NAME, write, "PutScheduledAction", "scalable-target/{ResourceId}", actions::put).since(SINCE),
        row!(NAME, write, "DeleteScheduledAction", "scalable-target/{ResourceId}", actions::delete).since(SINCE),
        row!(NAME, list, "DescribeScheduledActions", "*", actions::describe),
        row!(NAME, list, "DescribeScalingActivities", "*", activities::describe),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceARN}", targets::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceARN}", targets::find_tagged).since(SINCE),
        operation!(NAME, untag, "UntagResource", "{ResourceARN}", targets::find_tagged).since(SINCE),
    ],
};
