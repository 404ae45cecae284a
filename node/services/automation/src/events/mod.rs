//! Amazon EventBridge: rules on the default bus that start a task or call an API destination, on a schedule or for ECS's events.

pub mod connections;
pub mod destinations;
mod input;
mod named;
pub mod pattern;
pub mod rules;
mod targets;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

const NAME: &str = "events";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "AWSEvents" },
    model: embedded_model!(Kind::VALIDATION),
    needs: rules::needs,
    operations: &[
        operation!(NAME, write, "PutRule", "rule/{Name}", rules::put),
        operation!(NAME, write, "DeleteRule", "rule/{Name}", rules::delete),
        operation!(NAME, write, "EnableRule", "rule/{Name}", rules::switch),
        operation!(NAME, write, "DisableRule", "rule/{Name}", rules::switch),
        operation!(NAME, read, "DescribeRule", "rule/{Name}", rules::describe),
        operation!(NAME, list, "ListRules", "*", rules::list),
        operation!(NAME, read, "DescribeEventBus", "event-bus/{Name}", rules::describe_bus),
        operation!(NAME, read, "TestEventPattern", "*", pattern::test).expensive(),
        operation!(NAME, write, "PutTargets", "rule/{Rule}", targets::put),
        operation!(NAME, write, "RemoveTargets", "rule/{Rule}", targets::remove),
        operation!(NAME, list, "ListTargetsByRule", "rule/{Rule}", targets::list),
        operation!(NAME, list, "ListRuleNamesByTarget", "*", targets::list_rules),
        operation!(NAME, write, "CreateConnection", "connection/{Name}", connections::create),
        operation!(NAME, write, "UpdateConnection", "connection/{Name}", connections::update),
        operation!(NAME, write, "DeleteConnection", "connection/{Name}", connections::delete),
        operation!(NAME, read, "DescribeConnection", "connection/{Name}", connections::describe),
        operation!(NAME, list, "ListConnections", "*", connections::list),
        operation!(NAME, write, "CreateApiDestination", "api-destination/{Name}", destinations::create).also(&["connection/*"]),
        operation!(NAME, write, "UpdateApiDestination", "api-destination/{Name}", destinations::update).also(&["connection/*"]),
        operation!(NAME, write, "DeleteApiDestination", "api-destination/{Name}", destinations::delete),
        operation!(NAME, read, "DescribeApiDestination", "api-destination/{Name}", destinations::describe).also(&["connection/*"]),
        operation!(NAME, list, "ListApiDestinations", "*", destinations::list),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceARN}", rules::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceARN}", rules::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceARN}", rules::find_tagged),
    ],
};
