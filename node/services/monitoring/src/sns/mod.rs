//! Amazon SNS: standard topics, with subscriptions by HTTP, HTTPS and e-mail. [`crate::notifications`] queues and formats their messages.

pub mod publish;
pub mod subscriptions;
pub mod topics;
mod types;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

const NAME: &str = "sns";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Query,
    model: embedded_model!(Kind::InvalidParameter),
    needs: topics::needs,
    operations: &[
        operation!(NAME, write, "CreateTopic", "{Name}", topics::create),
        operation!(NAME, write, "DeleteTopic", "{TopicArn}", topics::delete),
        operation!(NAME, list, "ListTopics", "*", topics::list),
        operation!(NAME, read, "GetTopicAttributes", "{TopicArn}", topics::attributes),
        operation!(NAME, write, "SetTopicAttributes", "{TopicArn}", topics::set_attribute),
        operation!(NAME, write, "Subscribe", "{TopicArn}", subscriptions::create),
        operation!(NAME, write, "ConfirmSubscription", "{TopicArn}", subscriptions::confirm),
        operation!(NAME, write, "Unsubscribe", "{SubscriptionArn}", subscriptions::delete),
        operation!(NAME, list, "ListSubscriptions", "*", subscriptions::list),
        operation!(NAME, list, "ListSubscriptionsByTopic", "{TopicArn}", subscriptions::list),
        operation!(NAME, read, "GetSubscriptionAttributes", "{SubscriptionArn}", subscriptions::attributes),
        operation!(NAME, write, "SetSubscriptionAttributes", "{SubscriptionArn}", subscriptions::set_attribute),
        operation!(NAME, write, "Publish", "{TopicArn}", publish::publish).audited(false),
        operation!(NAME, tag, "TagResource", "{ResourceArn}", topics::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceArn}", topics::find_tagged),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceArn}", topics::find_tagged),
    ],
};
