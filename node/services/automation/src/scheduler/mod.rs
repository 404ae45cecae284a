//! Amazon EventBridge Scheduler: schedules that start tasks, and their groups.

pub mod groups;
pub mod schedules;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

const NAME: &str = "scheduler";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::RestJson,
    model: embedded_model!(Kind::VALIDATION),
    needs: schedules::needs,
    operations: &[
        operation!(NAME, write, "CreateSchedule", "schedule/{GroupName}/{Name}", schedules::create),
        operation!(NAME, write, "UpdateSchedule", "schedule/{GroupName}/{Name}", schedules::update),
        operation!(NAME, write, "DeleteSchedule", "schedule/{GroupName}/{Name}", schedules::delete),
        operation!(NAME, read, "GetSchedule", "schedule/{GroupName}/{Name}", schedules::get),
        operation!(NAME, list, "ListSchedules", "*", schedules::list),
        operation!(NAME, write, "CreateScheduleGroup", "schedule-group/{Name}", groups::create),
        operation!(NAME, write, "DeleteScheduleGroup", "schedule-group/{Name}", groups::delete),
        operation!(NAME, read, "GetScheduleGroup", "schedule-group/{Name}", groups::get),
        operation!(NAME, list, "ListScheduleGroups", "*", groups::list),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceArn}", groups::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceArn}", groups::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceArn}", groups::find_tagged),
    ],
};
