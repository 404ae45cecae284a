//! Amazon EventBridge Scheduler: schedule groups and their tags.

mod groups;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;

use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;

const NAME: &str = "scheduler";

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::RestJson,
    model: embedded_model!(Kind::VALIDATION),
    needs: crate::access::by_template,
    operations: &[
        operation!(NAME, write, "CreateScheduleGroup", "schedule-group/{Name}", groups::create),
        operation!(NAME, write, "DeleteScheduleGroup", "schedule-group/{Name}", groups::delete),
        operation!(NAME, read, "GetScheduleGroup", "schedule-group/{Name}", groups::get),
        operation!(NAME, list, "ListScheduleGroups", "*", groups::list),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceArn}", groups::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceArn}", groups::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceArn}", groups::find_tagged),
    ],
};
