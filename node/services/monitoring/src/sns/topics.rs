//! Topics, their attributes and their policies.

use std::collections::BTreeMap;

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_aws::policy::{Policy, PolicyKind};
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_services_base::access::{Need, texts};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, check_json, check_size, error};
use quorate_services_base::shared_rows::recipients::{Recipient, TOPIC};
use quorate_services_base::tags::pairs;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::types::*;

pub(super) const ATTRIBUTES_BYTES_MAX: usize = 48 << 10;

/// A stored topic. The row's id is its name.
#[derive(Default, Serialize, Deserialize)]
pub struct Topic {
    pub(super) attributes: BTreeMap<String, String>,
}

impl Resource for Topic {
    const KIND: &'static str = "sns:topic";
}

pub(super) fn invalid(what: impl std::fmt::Display) -> Exception {
    Exception::invalid_parameter(format!("Invalid parameter: {what}"))
}

pub(super) fn arn_of(cx: &Context<'_>, name: &str) -> String {
    arn::regional(cx.arn_scope, super::NAME, name)
}

pub(super) fn find(cx: &Context<'_>, arn: &str) -> Result<Record<Topic>, Exception> {
    let name = arn.strip_prefix(&arn_of(cx, "")).ok_or_else(|| {
        invalid(format_args!(
            "TopicArn must have the form {}",
            arn_of(cx, "NAME")
        ))
    })?;
    Record::try_at(cx.state, &RowKey::new(Topic::KIND, name))?
        .ok_or_else(|| error("NotFoundException", "Topic does not exist"))
}

/// The sender's name in a topic's e-mails: its `DisplayName`, on one line and within SNS's limit of 100 characters.
pub(crate) fn display_name(cx: &Context<'_>, arn: &str) -> Option<String> {
    let name = find(cx, arn).ok()?.data.attributes.remove("DisplayName")?;
    Some(format!("{name:.100}").replace(char::is_control, " "))
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    find(cx, texts(input, "ResourceArn").next().unwrap_or_default())
        .map(|topic| topic.key)
        .map_err(|why| error("ResourceNotFoundException", why.message()))
}

/// Methods of the stored row. They are in an extension trait, because `Record` belongs to another crate.
pub(super) trait TopicRecord: Sized {
    fn subscriptions(&self, cx: &Context<'_>) -> Vec<Record<Recipient>>;
    /// The topic's policy. The default policy allows the services that set `AWS:SourceOwner`, such as CloudWatch.
    fn policy_text(&self, cx: &Context<'_>) -> String;
    fn policy(&self, cx: &Context<'_>) -> Option<Policy>;
}

impl TopicRecord for Record<Topic> {
    fn subscriptions(&self, cx: &Context<'_>) -> Vec<Record<Recipient>> {
        Record::list(cx.state, &format!("{TOPIC}{}:", self.id())).collect()
    }

    fn policy_text(&self, cx: &Context<'_>) -> String {
        let actions = [
            "GetTopicAttributes",
            "SetTopicAttributes",
            "AddPermission",
            "RemovePermission",
            "DeleteTopic",
            "Subscribe",
            "ListSubscriptionsByTopic",
            "Publish",
        ]
        .map(|name| format!("SNS:{name}"));
        let statement = json!({
                    "Sid": "__default_statement_ID", "Effect": "Allow", "Principal": {"AWS": "*"}, "Action": actions, "Resource": arn_of(cx, self.id()),
                    "Condition": {"StringEquals": {"AWS:SourceOwner": cx.arn_scope.account}},
        });
        self.data.attributes.get("Policy").cloned().unwrap_or_else(|| json!({"Version": "2008-10-17", "Id": "__default_policy_ID", "Statement": [statement]}).to_string())
    }

    fn policy(&self, cx: &Context<'_>) -> Option<Policy> {
        let aliases = quorate_services_base::shared_rows::account_aliases::AccountAliases::of(
            cx.state,
            cx.arn_scope,
        );
        Policy::parse(
            &aliases.resolve_policy(&self.policy_text(cx)),
            PolicyKind::Resource,
        )
        .ok()
    }
}

pub(super) fn need(cx: &Context<'_>, action: String, arn: &str) -> Need {
    let Ok(topic) = find(cx, arn) else {
        return Need::new(action, arn);
    };
    // An administrator can always repair a policy.
    let is_exempt = action.ends_with("TopicAttributes")
        && quorate_services_base::access::Subject::of(cx).is_unrestricted();
    Need {
        resource_policy: topic.policy(cx).filter(|_| !is_exempt),
        ..Need::new(action, arn).tagged(Some(&topic.tags))
    }
}

/// The permissions that a call needs. A call on a subscription is authorized on its topic.
pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let member = |name| texts(input, name).find(|text| !text.is_empty());
    let named = member("TopicArn")
        .or(member("TargetArn"))
        .or(member("ResourceArn"))
        .or_else(|| Some(member("SubscriptionArn")?.rsplit_once(':')?.0));
    let arn = named.map_or_else(|| arn_of(cx, member("Name").unwrap_or("*")), str::to_owned);
    vec![need(cx, operation.action(), &arn)]
}

/// Sets a topic attribute. An empty value removes the attribute.
fn set(topic: &mut Topic, name: &str, value: &str) -> Result<(), Exception> {
    let is_feedback = [
        "SuccessFeedbackRoleArn",
        "SuccessFeedbackSampleRate",
        "FailureFeedbackRoleArn",
    ]
    .iter()
    .filter_map(|end| name.strip_suffix(end))
    .any(|start| ["Application", "Firehose", "HTTP", "Lambda", "SQS"].contains(&start));
    match (name, value) {
        (
            "FifoTopic" | "ContentBasedDeduplication" | "ArchivePolicy" | "FifoThroughputScope",
            "" | "false" | "{}",
        ) => return Ok(()),
        (
            "FifoTopic" | "ContentBasedDeduplication" | "ArchivePolicy" | "FifoThroughputScope",
            _,
        ) => return Err(Exception::unsupported("A FIFO topic")),
        ("DisplayName" | "KmsMasterKeyId" | "TracingConfig", _)
        | ("SignatureVersion", "" | "1" | "2")
        | ("Policy" | "DeliveryPolicy", "") => {}
        ("Policy", _) => drop(
            quorate_services_identity::iam::documents::parse_policy(value, PolicyKind::Resource)
                .map_err(|why| invalid(format_args!("Policy Error: {}", why.message())))?,
        ),
        ("DeliveryPolicy", _) => check_json("InvalidParameterException", name, value)?,
        _ if is_feedback => {}
        _ => {
            return Err(invalid(format_args!(
                "AttributeName {name:.64}, or its value"
            )));
        }
    }
    topic.attributes.insert(name.to_owned(), value.to_owned());
    topic.attributes.retain(|_, value| !value.is_empty());
    check_size("Attributes", topic, ATTRIBUTES_BYTES_MAX)
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateTopicInput,
    changes: &mut Changes,
) -> Result<CreateTopicResponse, Exception> {
    let (name, mut topic) = (&request.name, Record::new(&request.name, Topic::default()));
    request
        .attributes
        .iter()
        .try_for_each(|(name, value)| set(&mut topic.data, name, value))?;
    if !(1..=256).contains(&name.len())
        || !name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    {
        return Err(invalid(
            "Topic Name can have up to 256 letters, digits, hyphens and underscores",
        ));
    }
    topic.tag(pairs(&request.tags))?;
    match Record::<Topic>::get(cx.state, name) {
        None => changes.put(&topic),
        Some(old) if topic.tags.iter().any(|tag| !old.tags.contains(tag)) => {
            return Err(invalid(
                "Tags Reason: Topic already exists with different tags",
            ));
        }
        Some(old)
            if topic
                .data
                .attributes
                .iter()
                .any(|(name, value)| old.data.attributes.get(name) != Some(value)) =>
        {
            return Err(invalid(
                "Attributes Reason: Topic already exists with different attributes",
            ));
        }
        Some(_) => {}
    }
    Ok(CreateTopicResponse {
        topic_arn: Some(arn_of(cx, name)),
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteTopicInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    match find(cx, &request.topic_arn) {
        Ok(topic) => {
            topic
                .subscriptions(cx)
                .iter()
                .for_each(|one| changes.delete(one));
            changes.delete(&topic);
        }
        Err(why) if why.kind().name() == "NotFoundException" => {}
        Err(why) => return Err(why),
    }
    Ok(Empty {})
}

pub(super) fn list(
    cx: &Context<'_>,
    _: ListTopicsInput,
    paging: &Paging,
) -> Result<ListTopicsResponse, Exception> {
    let page = paging.page(
        Order::Ascending,
        cx.state.table().resources(Topic::KIND, ""),
        |row| row.key.id.clone(),
    )?;
    Ok(ListTopicsResponse {
        topics: page
            .items
            .iter()
            .map(|row| CreateTopicResponse {
                topic_arn: Some(arn_of(cx, &row.key.id)),
            })
            .collect(),
        next_token: page.next_token,
    })
}

pub(super) fn attributes(
    cx: &Context<'_>,
    request: GetTopicAttributesInput,
) -> Result<GetTopicAttributesResponse, Exception> {
    let topic = find(cx, &request.topic_arn)?;
    let subscriptions = topic.subscriptions(cx);
    let count = |is_pending| {
        subscriptions
            .iter()
            .filter(|it| it.data.subscription.is_pending == is_pending)
            .count()
            .to_string()
    };
    let derived = [
        ("TopicArn", request.topic_arn),
        ("Owner", cx.arn_scope.account.clone()),
        ("DisplayName", String::new()),
        ("Policy", topic.policy_text(cx)),
        ("SubscriptionsPending", count(true)),
        ("SubscriptionsConfirmed", count(false)),
        ("SubscriptionsDeleted", "0".to_owned()),
    ];
    Ok(GetTopicAttributesResponse {
        attributes: derived
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .chain(topic.data.attributes)
            .collect(),
    })
}

pub(super) fn set_attribute(
    cx: &Context<'_>,
    request: SetTopicAttributesInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut topic = find(cx, &request.topic_arn)?;
    set(
        &mut topic.data,
        &request.attribute_name,
        request.attribute_value.or_empty(),
    )?;
    changes.put(&topic);
    Ok(Empty {})
}
