//! Amazon CloudWatch Logs. Groups, and streams that were created or deleted through the API, are replicated; events are in the nodes' log stores.

mod destination;
mod events;
mod groups;
mod rows;
mod scan;
mod streams;
pub(crate) mod tasks;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_core::StateVersion;

pub use self::destination::{Destination, MissingGroup};
pub use self::rows::Retention;
use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;
use crate::untyped::json_operation as row;

const NAME: &str = "logs";
const SINCE: StateVersion = StateVersion::MONITORING;

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "Logs_20140328" },
    model: embedded_model!(Kind::InvalidParameter),
    needs: rows::needs,
    operations: &[
        row!(NAME, write, "CreateLogGroup", "log-group:{logGroupName}:log-stream:", groups::create).since(SINCE),
        row!(NAME, write, "DeleteLogGroup", "log-group:{logGroupName}:log-stream:", groups::delete).since(SINCE),
        row!(NAME, monitor_list, "DescribeLogGroups", "log-group::log-stream:", groups::describe),
        row!(NAME, write, "PutRetentionPolicy", "log-group:{logGroupName}:log-stream:", groups::set_retention).since(SINCE),
        row!(NAME, write, "DeleteRetentionPolicy", "log-group:{logGroupName}:log-stream:", groups::set_retention).since(SINCE),
        row!(NAME, write, "PutLogGroupDeletionProtection", "log-group:{logGroupIdentifier}:log-stream:", groups::set_protection).since(SINCE),
        row!(NAME, write, "CreateLogStream", "log-group:{logGroupName}:log-stream:{logStreamName}", streams::create).since(SINCE),
        row!(NAME, write, "DeleteLogStream", "log-group:{logGroupName}:log-stream:{logStreamName}", streams::delete).since(SINCE),
        row!(NAME, monitor_list, "DescribeLogStreams", "log-group:{logGroupName}:log-stream:", streams::describe),
        row!(NAME, monitor, "PutLogEvents", "log-group:{logGroupName}:log-stream:{logStreamName}", events::put),
        row!(NAME, monitor, "GetLogEvents", "log-group:{logGroupName}:log-stream:{logStreamName}", events::get),
        row!(NAME, monitor, "FilterLogEvents", "log-group:{logGroupName}:log-stream:", events::filter),
        operation!(NAME, list_tags, "ListTagsForResource", "{resourceArn}", rows::find_tagged),
        operation!(NAME, tag, "TagResource", "{resourceArn}", rows::find_tagged).since(SINCE),
        operation!(NAME, untag, "UntagResource", "{resourceArn}", rows::find_tagged).since(SINCE),
        operation!(NAME, list_tags, "ListTagsLogGroup", "log-group:{logGroupName}:log-stream:", rows::find_tagged),
        operation!(NAME, tag, "TagLogGroup", "log-group:{logGroupName}:log-stream:", rows::find_tagged).since(SINCE),
        row!(NAME, write, "UntagLogGroup", "log-group:{logGroupName}:log-stream:", groups::untag).since(SINCE),
    ],
};
