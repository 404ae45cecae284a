//! Amazon SNS: standard topics, with subscriptions by HTTP, HTTPS and e-mail. [`crate::notifications`] queues and formats their messages.

pub mod publish;
pub mod subscriptions;
pub mod topics;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_core::StateVersion;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

const NAME: &str = "sns";
const SINCE: StateVersion = StateVersion::NOTIFICATIONS;

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Query,
    model: embedded_model!(Kind::InvalidParameter),
    needs: topics::needs,
    operations: &[
        operation!(NAME, write, "CreateTopic", "{Name}", topics::create).since(SINCE),
        operation!(NAME, write, "DeleteTopic", "{TopicArn}", topics::delete).since(SINCE),
        operation!(NAME, list, "ListTopics", "*", topics::list),
        operation!(NAME, read, "GetTopicAttributes", "{TopicArn}", topics::attributes),
        operation!(NAME, write, "SetTopicAttributes", "{TopicArn}", topics::set_attribute).since(SINCE),
        operation!(NAME, write, "Subscribe", "{TopicArn}", subscriptions::create).since(SINCE),
        operation!(NAME, write, "ConfirmSubscription", "{TopicArn}", subscriptions::confirm).since(SINCE),
        operation!(NAME, write, "Unsubscribe", "{SubscriptionArn}", subscriptions::delete).since(SINCE),
        operation!(NAME, list, "ListSubscriptions", "*", subscriptions::list),
        operation!(NAME, list, "ListSubscriptionsByTopic", "{TopicArn}", subscriptions::list),
        operation!(NAME, read, "GetSubscriptionAttributes", "{SubscriptionArn}", subscriptions::attributes),
        operation!(NAME, write, "SetSubscriptionAttributes", "{SubscriptionArn}", subscriptions::set_attribute).since(SINCE),
        operation!(NAME, write, "Publish", "{TopicArn}", publish::publish).audited(false).since(SINCE),
        operation!(NAME, tag, "TagResource", "{ResourceArn}", topics::find_tagged).since(SINCE),
        operation!(NAME, untag, "UntagResource", "{ResourceArn}", topics::find_tagged).since(SINCE),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceArn}", topics::find_tagged),
    ],
};
