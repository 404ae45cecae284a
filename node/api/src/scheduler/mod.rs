//! Amazon EventBridge Scheduler: schedules that start tasks, and their groups.

mod groups;
pub(crate) mod schedules;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_core::StateVersion;

use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;
use crate::untyped::json_operation as row;

const NAME: &str = "scheduler";
const SINCE: StateVersion = StateVersion::AUTOMATION;

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::RestJson,
    model: embedded_model!(Kind::VALIDATION),
    needs: schedules::needs,
    operations: &[
        row!(NAME, write, "CreateSchedule", "schedule/{GroupName}/{Name}", schedules::create).since(SINCE),
        row!(NAME, write, "UpdateSchedule", "schedule/{GroupName}/{Name}", schedules::update).since(SINCE),
        row!(NAME, write, "DeleteSchedule", "schedule/{GroupName}/{Name}", schedules::delete).since(SINCE),
        row!(NAME, read, "GetSchedule", "schedule/{GroupName}/{Name}", schedules::get),
        row!(NAME, list, "ListSchedules", "*", schedules::list),
        row!(NAME, write, "CreateScheduleGroup", "schedule-group/{Name}", groups::create),
        row!(NAME, write, "DeleteScheduleGroup", "schedule-group/{Name}", groups::delete),
        row!(NAME, read, "GetScheduleGroup", "schedule-group/{Name}", groups::get),
        row!(NAME, list, "ListScheduleGroups", "*", groups::list),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceArn}", groups::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceArn}", groups::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceArn}", groups::find_tagged),
    ],
};
