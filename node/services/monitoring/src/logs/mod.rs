//! Amazon CloudWatch Logs. Groups, and streams that were created or deleted through the API, are replicated; events are in the nodes' log stores.

mod destination;
mod events;
mod groups;
pub mod metric_filters;
pub mod resource_policies;
pub mod rows;
mod scan;
mod streams;
pub mod tasks;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub use self::destination::{LogDestination, MissingGroup};
pub use self::rows::Retention;

const NAME: &str = "logs";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "Logs_20140328" },
    model: embedded_model!(Kind::InvalidParameter),
    needs: rows::needs,
    operations: &[
        operation!(NAME, write, "CreateLogGroup", "log-group:{logGroupName}:log-stream:", groups::create),
        operation!(NAME, write, "DeleteLogGroup", "log-group:{logGroupName}:log-stream:", groups::delete),
        operation!(NAME, monitor_list, "DescribeLogGroups", "log-group::log-stream:", groups::describe),
        operation!(NAME, write, "PutRetentionPolicy", "log-group:{logGroupName}:log-stream:", groups::set_retention),
        operation!(NAME, write, "DeleteRetentionPolicy", "log-group:{logGroupName}:log-stream:", groups::delete_retention),
        operation!(NAME, write, "PutLogGroupDeletionProtection", "log-group:{logGroupIdentifier}:log-stream:", groups::set_protection),
        operation!(NAME, write, "CreateLogStream", "log-group:{logGroupName}:log-stream:{logStreamName}", streams::create),
        operation!(NAME, write, "DeleteLogStream", "log-group:{logGroupName}:log-stream:{logStreamName}", streams::delete),
        operation!(NAME, monitor_list, "DescribeLogStreams", "log-group:{logGroupName}:log-stream:", streams::describe),
        operation!(NAME, monitor, "PutLogEvents", "log-group:{logGroupName}:log-stream:{logStreamName}", events::put),
        operation!(NAME, monitor, "GetLogEvents", "log-group:{logGroupName}:log-stream:{logStreamName}", events::get),
        operation!(NAME, monitor, "FilterLogEvents", "log-group:{logGroupName}:log-stream:", events::filter),
        operation!(NAME, list_tags, "ListTagsForResource", "{resourceArn}", rows::find_tagged),
        operation!(NAME, tag, "TagResource", "{resourceArn}", rows::find_tagged),
        operation!(NAME, untag, "UntagResource", "{resourceArn}", rows::find_tagged),
        operation!(NAME, list_tags, "ListTagsLogGroup", "log-group:{logGroupName}:log-stream:", rows::find_tagged),
        operation!(NAME, tag, "TagLogGroup", "log-group:{logGroupName}:log-stream:", rows::find_tagged),
        operation!(NAME, write, "UntagLogGroup", "log-group:{logGroupName}:log-stream:", groups::untag),
        operation!(NAME, write, "AssociateKmsKey", "log-group:{logGroupName}:log-stream:", groups::set_key).stored_only("Logs are not encrypted with the KMS key."),
        operation!(NAME, write, "DisassociateKmsKey", "log-group:{logGroupName}:log-stream:", groups::set_key),
        operation!(NAME, write, "PutMetricFilter", "log-group:{logGroupName}:log-stream:", metric_filters::put),
        operation!(NAME, write, "DeleteMetricFilter", "log-group:{logGroupName}:log-stream:", metric_filters::delete),
        operation!(NAME, list, "DescribeMetricFilters", "log-group:{logGroupName}:log-stream:", metric_filters::describe),
        operation!(NAME, read, "TestMetricFilter", "*", metric_filters::test).expensive(),
        operation!(NAME, write, "PutResourcePolicy", "*", resource_policies::put).stored_only("The policy allows nothing. Only IAM policies decide who may write logs."),
        operation!(NAME, list, "DescribeResourcePolicies", "*", resource_policies::describe),
        operation!(NAME, write, "DeleteResourcePolicy", "*", resource_policies::delete),
    ],
};
