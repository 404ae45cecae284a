//! Amazon EventBridge: rules on the default bus that start a task or call an API destination, on a schedule or for ECS's events.

mod connections;
pub(crate) mod destinations;
mod input;
mod matching;
mod pattern;
pub(crate) mod rules;
mod targets;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_core::StateVersion;

pub use self::matching::Matcher;
use crate::operation::{ServiceDefinition, embedded_model};
use crate::typed::operation;
use crate::untyped::json_operation as row;

const NAME: &str = "events";
const SINCE: StateVersion = StateVersion::AUTOMATION;

#[rustfmt::skip]
pub(crate) const SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "AWSEvents" },
    model: embedded_model!(Kind::VALIDATION),
    needs: rules::needs,
    operations: &[
        row!(NAME, write, "PutRule", "rule/{Name}", rules::put).since(SINCE),
        row!(NAME, write, "DeleteRule", "rule/{Name}", rules::delete).since(SINCE),
        row!(NAME, write, "EnableRule", "rule/{Name}", rules::switch).since(SINCE),
        row!(NAME, write, "DisableRule", "rule/{Name}", rules::switch).since(SINCE),
        row!(NAME, read, "DescribeRule", "rule/{Name}", rules::describe),
        row!(NAME, list, "ListRules", "*", rules::list),
        row!(NAME, read, "DescribeEventBus", "event-bus/{Name}", rules::describe_bus),
        row!(NAME, read, "TestEventPattern", "*", pattern::test),
        row!(NAME, write, "PutTargets", "rule/{Rule}", targets::put).since(SINCE),
        row!(NAME, write, "RemoveTargets", "rule/{Rule}", targets::remove).since(SINCE),
        row!(NAME, list, "ListTargetsByRule", "rule/{Rule}", targets::list),
        row!(NAME, list, "ListRuleNamesByTarget", "*", targets::list_rules),
        row!(NAME, write, "CreateConnection", "connection/{Name}", connections::create).since(SINCE),
        row!(NAME, write, "UpdateConnection", "connection/{Name}", connections::update).since(SINCE),
        row!(NAME, write, "DeleteConnection", "connection/{Name}", connections::delete).since(SINCE),
        row!(NAME, read, "DescribeConnection", "connection/{Name}", connections::describe),
        row!(NAME, list, "ListConnections", "*", connections::list),
        row!(NAME, write, "CreateApiDestination", "api-destination/{Name}", destinations::create).since(SINCE).also(&["connection/*"]),
        row!(NAME, write, "UpdateApiDestination", "api-destination/{Name}", destinations::update).since(SINCE).also(&["connection/*"]),
        row!(NAME, write, "DeleteApiDestination", "api-destination/{Name}", destinations::delete).since(SINCE),
        row!(NAME, read, "DescribeApiDestination", "api-destination/{Name}", destinations::describe).also(&["connection/*"]),
        row!(NAME, list, "ListApiDestinations", "*", destinations::list),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceARN}", rules::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceARN}", rules::find_tagged).since(SINCE),
        operation!(NAME, untag, "UntagResource", "{ResourceARN}", rules::find_tagged).since(SINCE),
    ],
};
