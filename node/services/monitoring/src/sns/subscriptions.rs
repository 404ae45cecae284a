//! Subscriptions, and their confirmation.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_resources::Empty;
use quorate_services_automation::events::pattern::Pattern;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, check_json, check_size, derived_uuid, error};
use quorate_services_base::shared_rows::recipients::{
    Protocol, Recipient, TOPIC, parse_url, split_login,
};
use serde::Deserialize;
use subtle::ConstantTimeEq as _;

use super::topics::TopicRecord as _;
use super::topics::{self, ATTRIBUTES_BYTES_MAX, arn_of, invalid};
use super::types::*;
use crate::notifications::queue::{self, Message};

/// The maximum number of subscriptions of a topic. All deliveries of a message must fit into one log entry.
const SUBSCRIPTIONS_MAX: usize = 100;
const PENDING_MS: u64 = 2 * 86_400_000;
/// Limits a filter policy's size, because the leader matches each message against each policy.
const FILTER_BYTES_MAX: usize = 4096;

fn find(cx: &Context<'_>, arn: &str) -> Result<Record<Recipient>, Exception> {
    let id = arn
        .strip_prefix(&arn_of(cx, ""))
        .filter(|id| id.contains(':'))
        .ok_or_else(|| invalid("SubscriptionArn"))?;
    Record::get(cx.state, &format!("{TOPIC}{id}"))
        .ok_or_else(|| error("NotFoundException", "Subscription does not exist"))
}

/// Sets a subscription attribute. An empty value removes the attribute.
fn set(recipient: &mut Recipient, name: &str, given: &str) -> Result<(), Exception> {
    let value = if name == "RawMessageDelivery" {
        given.to_ascii_lowercase()
    } else {
        given.to_owned()
    };
    match (name, value.as_str()) {
        ("RawMessageDelivery", "true")
            if matches!(recipient.protocol, Protocol::Http | Protocol::Https) => {}
        ("RawMessageDelivery", "false")
        | ("FilterPolicyScope", "" | "MessageAttributes" | "MessageBody")
        | (
            "FilterPolicy"
            | "DeliveryPolicy"
            | "RedrivePolicy"
            | "ReplayPolicy"
            | "SubscriptionRoleArn",
            "" | "{}",
        ) => {}
        ("FilterPolicy", policy) => {
            check_size(name, &policy, FILTER_BYTES_MAX)?;
            Pattern::parse_new(policy)
                .map_err(|why| invalid(format_args!("FilterPolicy: {}", why.message())))?;
        }
        ("DeliveryPolicy" | "RedrivePolicy", policy) => {
            check_json("InvalidParameterException", name, policy)?;
        }
        ("ReplayPolicy" | "SubscriptionRoleArn", _) => {
            return Err(Exception::unsupported(name));
        }
        _ => {
            return Err(invalid(format_args!(
                "AttributeName {name:.64}, or its value"
            )));
        }
    }
    let attributes = &mut recipient.subscription.attributes;
    attributes.insert(name.to_owned(), value);
    attributes.retain(|_, value| !["", "{}", "false"].contains(&value.as_str()));
    check_size("Attributes", attributes, ATTRIBUTES_BYTES_MAX)
}

/// Attributes are flat, so a nested filter on them would drop every message.
fn check_scope(recipient: &Recipient) -> Result<(), Exception> {
    let get = |name| {
        recipient
            .subscription
            .attributes
            .get(name)
            .map_or("", String::as_str)
    };
    let filter: serde_json::Map<_, _> =
        serde_json::from_str(get("FilterPolicy")).unwrap_or_default();
    if get("FilterPolicyScope") != "MessageBody"
        && filter.values().any(serde_json::Value::is_object)
    {
        return Err(invalid(
            "Filter policy scope MessageAttributes does not support nested filter policy",
        ));
    }
    Ok(())
}

/// Handles Subscribe. A repeated call sends the confirmation again.
pub(super) fn create(
    cx: &Context<'_>,
    request: SubscribeInput,
    changes: &mut Changes,
) -> Result<SubscribeResponse, Exception> {
    let protocol: Protocol =
        serde_json::from_value(request.protocol.as_str().into()).map_err(|_| {
            Exception::unsupported(&format!(
                "The protocol {:.32} (use http, https, email or email-json)",
                request.protocol
            ))
        })?;
    let (topic, endpoint) = (
        topics::find(cx, &request.topic_arn)?,
        request.endpoint.or_empty(),
    );
    let (id, others) = (
        format!("{}:{}", topic.id(), derived_uuid(cx.request)),
        topic.subscriptions(cx),
    );
    let mut record = Record::recipient(cx, &format!("{TOPIC}{id}"), protocol, endpoint)?;
    request
        .attributes
        .iter()
        .try_for_each(|(name, value)| set(&mut record.data, name, value))?;
    check_scope(&record.data)?;
    let (is_full, new) = (
        others.len() >= SUBSCRIPTIONS_MAX,
        &mut record.data.subscription,
    );
    match others.into_iter().find(|it| {
        it.data.protocol == protocol && it.endpoint(cx).is_ok_and(|known| known == endpoint)
    }) {
        Some(old)
            if !request.attributes.is_empty()
                && old.data.subscription.attributes != new.attributes =>
        {
            return Err(invalid(
                "Attributes Reason: Subscription already exists with different attributes",
            ));
        }
        Some(old) => record = old,
        None if is_full => {
            return Err(error(
                "SubscriptionLimitExceededException",
                format!("A topic can have at most {SUBSCRIPTIONS_MAX} subscriptions."),
            ));
        }
        None => {
            (new.arn, new.is_pending, new.token) = (
                arn_of(cx, &id),
                true,
                hex::encode::<[u8; 32]>(quorate_services_base::entropy::bytes()),
            );
        }
    }
    let is_pending = record.data.subscription.is_pending;
    if is_pending {
        record.expires_at = Some(cx.now.plus_ms(PENDING_MS));
        // Writing the topic serializes concurrent calls.
        changes.put(&topic);
        changes.put(&record);
        queue_confirmation(cx, &topic, &request.topic_arn, &record, changes);
    }
    let is_hidden = is_pending && request.return_subscription_arn != Some(true);
    Ok(SubscribeResponse {
        subscription_arn: Some(if is_hidden {
            "pending confirmation".to_owned()
        } else {
            record.data.subscription.arn
        }),
    })
}

fn queue_confirmation(
    cx: &Context<'_>,
    topic: &Record<topics::Topic>,
    topic_arn: &str,
    record: &Record<Recipient>,
    changes: &mut Changes,
) {
    let text = format!(
        "You have chosen to subscribe to the topic {topic_arn}.\nTo confirm the subscription, visit the SubscribeURL included in this message."
    );
    let message = Message {
        is_confirmation: true,
        ..super::publish::message(cx, topic, None, text)
    };
    queue::add(
        cx,
        &derived_uuid(format_args!("confirmation {}", cx.request)),
        message,
        std::slice::from_ref(record),
        changes,
    );
}

/// Finds the subscription with this token. The error does not reveal whether the topic exists.
fn with_token(
    cx: &Context<'_>,
    topic_arn: &str,
    token: &str,
) -> Result<Record<Recipient>, Exception> {
    let mut all = topics::find(cx, topic_arn)
        .into_iter()
        .flat_map(|topic| topic.subscriptions(cx));
    all.find(|it| {
        it.data
            .subscription
            .token
            .as_bytes()
            .ct_eq(token.as_bytes())
            .into()
    })
    .ok_or_else(|| invalid("Token"))
}

pub(super) fn confirm(
    cx: &Context<'_>,
    request: ConfirmSubscriptionInput,
    changes: &mut Changes,
) -> Result<SubscribeResponse, Exception> {
    let mut record = with_token(cx, &request.topic_arn, &request.token)?;
    (record.expires_at, record.data.subscription.is_pending) = (None, false);
    record.data.subscription.is_authenticated |= request
        .authenticate_on_unsubscribe
        .or_empty()
        .eq_ignore_ascii_case("true");
    changes.put(&record);
    Ok(SubscribeResponse {
        subscription_arn: Some(record.data.subscription.arn),
    })
}

/// The parameters of a `SubscribeURL` or an `UnsubscribeURL`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Link {
    action: String,
    topic_arn: String,
    token: String,
}

/// Handles FollowSubscriptionLink.
pub fn follow_link(
    cx: &Context<'_>,
    Link {
        action,
        topic_arn,
        token,
    }: Link,
    changes: &mut Changes,
) -> Result<serde_json::Value, Exception> {
    if action != "Unsubscribe" {
        return Ok(serde_json::json!(confirm(
            cx,
            ConfirmSubscriptionInput {
                topic_arn,
                token,
                authenticate_on_unsubscribe: None
            },
            changes
        )?));
    }
    let record = with_token(cx, &topic_arn, &token)?;
    if record.data.subscription.is_authenticated {
        return Err(error(
            "AuthorizationErrorException",
            "This subscription can be deleted only by a signed request.",
        ));
    }
    changes.delete(&record);
    Ok(serde_json::json!({}))
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: UnsubscribeInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    match find(cx, &request.subscription_arn) {
        Ok(record) => changes.delete(&record),
        Err(why) if why.kind().name() == "NotFoundException" => {}
        Err(why) => return Err(why),
    }
    Ok(Empty {})
}

/// Renders a subscription. As in SNS, a password in its URL is hidden.
fn shown(cx: &Context<'_>, record: &Record<Recipient>) -> Result<Subscription, Exception> {
    let (mut endpoint, own) = (record.endpoint(cx)?, &record.data.subscription);
    if let Some(url) = parse_url(&endpoint)
        && let Some((_, password)) = split_login(&url).0.and_then(|login| login.split_once(':'))
    {
        endpoint = endpoint.replacen(&format!(":{password}@"), ":****@", 1);
    }
    Ok(Subscription {
        endpoint: Some(endpoint),
        owner: Some(cx.arn_scope.account.clone()),
        protocol: Some(record.data.protocol.as_str().to_owned()),
        subscription_arn: Some(
            if own.is_pending {
                "PendingConfirmation"
            } else {
                &own.arn
            }
            .to_owned(),
        ),
        topic_arn: own.arn.rsplit_once(':').map(|(topic, _)| topic.to_owned()),
    })
}

/// Lists all subscriptions, or the subscriptions of one topic.
pub(super) fn list(
    cx: &Context<'_>,
    request: ListSubscriptionsByTopicInput,
    paging: &Paging,
) -> Result<ListSubscriptionsResponse, Exception> {
    let all = if cx.operation == "ListSubscriptions" {
        Record::list(cx.state, TOPIC).collect()
    } else {
        topics::find(cx, &request.topic_arn)?.subscriptions(cx)
    };
    let page = paging.page(Order::Ascending, all.into_iter(), |it| it.key.id.clone())?;
    Ok(ListSubscriptionsResponse {
        subscriptions: page
            .items
            .iter()
            .map(|it| shown(cx, it))
            .collect::<Result<_, _>>()?,
        next_token: page.next_token,
    })
}

pub(super) fn attributes(
    cx: &Context<'_>,
    request: GetSubscriptionAttributesInput,
) -> Result<GetTopicAttributesResponse, Exception> {
    let record = find(cx, &request.subscription_arn)?;
    let (shown, own) = (shown(cx, &record)?, record.data.subscription);
    let derived = [
        ("SubscriptionArn", Some(own.arn)),
        ("TopicArn", shown.topic_arn),
        ("Owner", shown.owner),
        ("Protocol", shown.protocol),
        ("Endpoint", shown.endpoint),
        ("PendingConfirmation", Some(own.is_pending.to_string())),
        (
            "ConfirmationWasAuthenticated",
            Some(own.is_authenticated.to_string()),
        ),
        ("RawMessageDelivery", Some(false.to_string())),
        (
            "FilterPolicyScope",
            own.attributes
                .contains_key("FilterPolicy")
                .then(|| "MessageAttributes".to_owned()),
        ),
    ];
    Ok(GetTopicAttributesResponse {
        attributes: derived
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .chain(own.attributes)
            .collect(),
    })
}

pub(super) fn set_attribute(
    cx: &Context<'_>,
    request: SetSubscriptionAttributesInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut record = find(cx, &request.subscription_arn)?;
    set(
        &mut record.data,
        &request.attribute_name,
        request.attribute_value.or_empty(),
    )?;
    check_scope(&record.data)?;
    changes.put(&record);
    Ok(Empty {})
}
