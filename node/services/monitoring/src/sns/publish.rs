//! Publishes a message to a topic: for a caller, an alarm, a rule or a schedule.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::policy::{Decision, Keys, Request, evaluate};
use quorate_services_automation::automation::target::Invocation;
use quorate_services_automation::events::pattern::Pattern;
use quorate_services_base::access;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, check_size, derived_uuid, error};
use serde_json::{Map, Value};

use super::topics::TopicRecord as _;
use super::topics::{self, Topic, invalid};
use super::types::*;
use crate::notifications::queue::{self, Attribute, Message};

const ACTION: &str = "sns:Publish";
const CLOUDWATCH: &str = "cloudwatch.amazonaws.com";
/// SNS's limits. The first is for the text and the attributes together.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
pub(crate) const SUBJECT_CHARS_MAX: usize = 100;
const ATTRIBUTE_NAME_BYTES_MAX: usize = 256;
/// The maximum size of a stored message, including JSON escapes.
const STORED_BYTES_MAX: usize = 640 << 10;

pub(super) fn message(
    cx: &Context<'_>,
    topic: &Record<Topic>,
    subject: Option<String>,
    text: String,
) -> Message {
    Message {
        topic_arn: topics::arn_of(cx, topic.id()),
        content_type: crate::notifications::outgoing::content_type(
            &topic.data.attributes,
            "/http/defaultRequestPolicy",
        ),
        uses_sha256: topic
            .data
            .attributes
            .get("SignatureVersion")
            .is_some_and(|it| it == "2"),
        subject,
        text,
        ..Message::default()
    }
}

/// Queues a message for each confirmed subscription whose filter it passes. Returns the message's id.
fn fan_out(
    cx: &Context<'_>,
    topic: &Record<Topic>,
    message: Message,
    changes: &mut Changes,
) -> String {
    let mut to = topic.subscriptions(cx);
    {
        let attributes: Value = message
            .attributes
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), filtered_value(it)?)))
            .collect();
        let body = LazyCell::new(|| serde_json::from_str::<Value>(&message.text).ok());
        to.retain(|recipient| {
            let own = &recipient.data.subscription;
            let is_on_body = own
                .attributes
                .get("FilterPolicyScope")
                .is_some_and(|scope| scope == "MessageBody");
            let passes = |filter: Pattern| {
                if is_on_body {
                    body.as_ref().is_some_and(|body| filter.matches(body))
                } else {
                    !message.attributes.is_empty() && filter.matches(&attributes)
                }
            };
            !own.is_pending
                && own
                    .attributes
                    .get("FilterPolicy")
                    .is_none_or(|text| Pattern::parse(text).is_ok_and(passes))
        });
    }
    let id = derived_uuid(format_args!("{} {}", cx.request, topic.id()));
    queue::add(cx, &id, message, &to, changes);
    id
}

/// An attribute's value for filtering. `None` for a binary value, and for a value that does not match its declared type.
fn filtered_value(Attribute { r#type, value }: &Attribute) -> Option<Value> {
    match r#type.split('.').next()? {
        _ if r#type == "String.Array" => serde_json::from_str(value).ok().filter(Value::is_array),
        "String" => Some(value.as_str().into()),
        "Number" => serde_json::Number::from_f64(value.parse().ok()?).map(Value::Number),
        _ => None,
    }
}

fn check_room(cx: &Context<'_>) -> Result<(), Exception> {
    if queue::used_percent(cx.state) >= 100 {
        return Err(Exception::new(
            Kind::Throttling,
            "Too many messages wait for their recipients. See: quorate alerts ls",
        ));
    }
    Ok(())
}

fn check_attribute_name(name: &str) -> Result<(), Exception> {
    let lower = name.to_ascii_lowercase();
    // SNS defines attributes of its own for text messages and mobile push.
    let is_reserved = ["aws.", "amazon."].iter().any(|it| lower.starts_with(it))
        && !["AWS.SNS.", "AWS.MM."]
            .iter()
            .any(|it| name.starts_with(it));
    let is_word = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if is_reserved || name.len() > ATTRIBUTE_NAME_BYTES_MAX || !name.split('.').all(is_word) {
        return Err(error(
            "InvalidParameterValueException",
            format!(
                "The message attribute name '{:.256}' is invalid. A name has up to {ATTRIBUTE_NAME_BYTES_MAX} letters, digits, hyphens and underscores, with single periods between them. It cannot start with 'AWS.' or 'Amazon.'.",
                name.escape_debug().collect::<String>()
            ),
        ));
    }
    Ok(())
}

fn attribute(name: &str, given: MessageAttributeValue) -> Result<Attribute, Exception> {
    check_attribute_name(name)?;
    let is_binary = given.data_type.split('.').next() == Some("Binary");
    let (value, other) = if is_binary {
        (given.binary_value, given.string_value)
    } else {
        (given.string_value, given.binary_value)
    };
    let attribute = value
        .filter(|it| !it.is_empty() && other.is_none())
        .map(|value| Attribute {
            r#type: given.data_type,
            value,
        });
    attribute.filter(|it| is_binary || filtered_value(it).is_some())
.ok_or_else(|| error("InvalidParameterValueException", format!("The message attribute '{name:.256}' must have one value of its type, which is String, String.Array, Number or Binary.")))
}

pub(super) fn publish(
    cx: &Context<'_>,
    request: PublishInput,
    changes: &mut Changes,
) -> Result<PublishResponse, Exception> {
    let topic = topics::find(
        cx,
        request
            .topic_arn
            .given()
            .xor(request.target_arn.given())
            .ok_or_else(|| invalid("TopicArn or TargetArn Reason: exactly one is required"))?,
    )?;
    if request.subject.as_ref().is_some_and(|it| {
        !(1..=SUBJECT_CHARS_MAX).contains(&it.chars().count()) || it.contains(char::is_control)
    }) {
        return Err(invalid("Subject"));
    }
    let mut message = message(cx, &topic, request.subject, request.message);
    for (name, given) in request.message_attributes {
        message
            .attributes
            .insert(name.clone(), attribute(&name, given)?);
    }
    let bytes = message
        .attributes
        .iter()
        .map(|(name, it)| name.len() + it.r#type.len() + it.value.len());
    if message.text.is_empty() {
        return Err(invalid("Empty message"));
    }
    if bytes.sum::<usize>() + message.text.len() > MESSAGE_BYTES_MAX
        || check_size("", &message, STORED_BYTES_MAX).is_err()
    {
        return Err(invalid("Message too long"));
    }
    match request.message_structure.given() {
        None => {}
        Some("json") => {
            let texts: BTreeMap<String, Value> = serde_json::from_str(&message.text)
                .map_err(|_| invalid("Message Structure - JSON message body failed to parse"))?;
            message.texts.extend(
                texts
                    .into_iter()
                    .filter_map(|(protocol, text)| Some((protocol, text.as_str()?.to_owned()))),
            );
            message.text = message.texts.remove("default").ok_or_else(|| {
                invalid("Message Structure - No default entry in JSON message body")
            })?;
        }
        Some(_) => return Err(invalid("MessageStructure")),
    }
    check_room(cx)?;
    Ok(PublishResponse {
        message_id: fan_out(cx, &topic, message, changes),
    })
}

/// Only the topic's policy can let a service publish.
fn check_service(
    cx: &Context<'_>,
    topic: &Record<Topic>,
    principal: &str,
    source_arn: &str,
) -> Result<(), Exception> {
    let (mut keys, account, arn) = (
        Keys::default(),
        cx.arn_scope.account.as_str(),
        topics::arn_of(cx, topic.id()),
    );
    access::add_environment(&mut keys, cx.arn_scope, cx.now);
    keys.remove("aws:PrincipalAccount");
    let owner = (principal == CLOUDWATCH).then_some(("SourceOwner", account));
    for (name, value) in [
        ("SourceAccount", account),
        ("SourceArn", source_arn),
        ("SecureTransport", "true"),
        ("PrincipalIsAWSService", "true"),
        ("PrincipalServiceName", principal),
    ]
    .into_iter()
    .chain(owner)
    {
        keys.add(format!("aws:{name}"), value);
    }
    let request = Request {
        action: ACTION,
        resource: &arn,
        keys: &keys,
        principals: &[principal, "*"],
    };
    if topic
        .policy(cx)
        .is_some_and(|policy| matches!(evaluate([("", &policy)], &request), Decision::Allowed(..)))
    {
        return Ok(());
    }
    Err(Exception::new(
        Kind::AccessDenied,
        format!(
            "The policy of the topic {} does not allow {ACTION} to the service {principal}.",
            topic.id()
        ),
    ))
}

/// Publishes an alarm's notification. `texts` has the JSON form and the text for e-mail.
pub(crate) fn for_alarm(
    cx: &Context<'_>,
    (alarm_arn, topic_arn): (&str, &str),
    subject: String,
    [json, mail]: [String; 2],
    changes: &mut Changes,
) -> Result<(), Exception> {
    let topic = topics::find(cx, topic_arn)?;
    check_service(cx, &topic, CLOUDWATCH, alarm_arn)?;
    fan_out(
        cx,
        &topic,
        Message {
            texts: [("email".to_owned(), mail)].into(),
            ..message(cx, &topic, Some(subject), json)
        },
        changes,
    );
    Ok(())
}

/// Publishes for a schedule or a rule, as the target's role if it has one, and otherwise as the service principal. Returns the
/// message's id.
pub fn for_run(
    cx: &Context<'_>,
    invocation: &Invocation,
    changes: &mut Changes,
) -> Result<String, Exception> {
    let arn = &invocation.target.arn;
    let topic = topics::find(cx, arn)?;
    if invocation.target.role_arn.given().is_some() {
        let cx = Context {
            caller: &invocation.assume_role(cx)?,
            ..*cx
        };
        access::check_all(
            &cx,
            &[topics::need(&cx, ACTION.to_owned(), arn)],
            &Map::new(),
        )?;
    } else {
        check_service(cx, &topic, &invocation.principal, &invocation.source_arn)?;
    }
    check_room(cx)?;
    Ok(fan_out(
        cx,
        &topic,
        message(
            cx,
            &topic,
            None,
            invocation.input.given().unwrap_or("{}").to_owned(),
        ),
        changes,
    ))
}
