//! Turns a delivery into an HTTP request or an e-mail. A topic's messages use SNS's format. The module does no I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use percent_encoding::percent_decode_str;
use quorate_aws::exception::Exception;
use quorate_aws::time::timestamp;
use quorate_resources::without_nulls;
use quorate_services_base::context::Context;
use quorate_services_base::outbound::Guard;
use quorate_services_base::records::Record;
use serde_json::json;

use super::queue::{Delivery, Message};
use super::recipients::{HEARTBEAT, Protocol, Recipient, parse_url, split_login};
use super::settings::{MailServer, NotificationSettings};
use super::signing::SigningKey;

/// The fields that are signed if the message has them, in signing order.
const SIGNED: [&str; 8] = [
    "Message",
    "MessageId",
    "Subject",
    "SubscribeURL",
    "Timestamp",
    "Token",
    "TopicArn",
    "Type",
];

/// Everything that one delivery attempt needs from the state. Signing takes milliseconds, so it is left to [`Self::render`].
pub struct Outgoing {
    /// The id of the delivery.
    pub id: String,
    recipient: Record<Recipient>,
    message: Record<Message>,
    endpoint: String,
    guard: Option<Guard>,
    mail_server: Option<MailServer>,
    sender_name: Option<String>,
    public_url: String,
    /// The path of the certificate, and the key.
    signing: (String, Vec<u8>),
}

/// A message that is ready to send.
pub enum Rendered {
    /// An HTTP request. If the [`Guard`] applies, it is in the request's extensions.
    Http(http::Request<Bytes>),
    /// A plain-text e-mail.
    Mail(Mail),
}

/// One e-mail.
pub struct Mail {
    /// The mail server and the sender's address.
    pub server: MailServer,
    /// The sender's name, on one line.
    pub sender_name: String,
    /// The message id. It is the same for each attempt, so that a mailbox can drop duplicates.
    pub id: String,
    /// The recipient's address.
    pub to: String,
    /// The subject, on one line.
    pub subject: String,
    /// Its text.
    pub body: String,
}

impl Outgoing {
    /// Collects the data for a delivery. Returns `None` while the signing key does not exist yet.
    pub fn of(
        cx: &Context<'_>,
        delivery: &Record<Delivery>,
        recipient: Record<Recipient>,
    ) -> Result<Option<Self>, Exception> {
        let message: Record<Message> = delivery
            .references
            .first()
            .and_then(|key| Record::at(cx.state, key))
            .ok_or_else(|| Exception::client("The message cannot be read."))?;
        let signing = match SigningKey::of(cx.state) {
            _ if message.data.topic_arn.is_empty() => Default::default(),
            Some(key) => (key.path(), key.der(cx)?),
            None => return Ok(None),
        };
        let (settings, is_mail) = (
            NotificationSettings::of(cx.state),
            matches!(
                recipient.data.protocol,
                Protocol::Email | Protocol::EmailJson
            ),
        );
        Ok(Some(Self {
            id: delivery.key.id.clone(),
            endpoint: recipient.endpoint(cx)?,
            guard: recipient.data.is_guarded.then(|| Guard::of(cx.state)),
            mail_server: is_mail.then(|| settings.mail_server(cx)).transpose()?,
            sender_name: crate::sns::topics::display_name(cx, &message.data.topic_arn),
            public_url: settings.public_url(cx),
            signing,
            recipient,
            message,
        }))
    }

    /// Formats and signs the message. The error is a message for the operator.
    pub fn render(mut self) -> Result<Rendered, String> {
        let Some(server) = self.mail_server.take() else {
            return self.request().map(Rendered::Http);
        };
        let Message {
            topic_arn,
            is_confirmation,
            subject,
            ..
        } = &self.message.data;
        let body = match self.recipient.data.protocol {
            Protocol::EmailJson => self.envelope()?,
            _ if *is_confirmation => format!(
                "This address was subscribed to the topic {topic_arn}.\n\nTo get its messages, open this link within two days:\n\n{}\n",
                self.link("ConfirmSubscription")
            ),
            _ if topic_arn.is_empty() => self.text().to_owned(),
            // No link to unsubscribe: mail scanners follow links.
            _ => format!(
                "{}\n\n-- \nThe subscription: {}\n",
                self.text(),
                self.recipient.data.subscription.arn
            ),
        };
        let subject = subject
            .as_deref()
            .unwrap_or(if *is_confirmation {
                "Quorate Notification - Subscription Confirmation"
            } else {
                "Quorate Notification Message"
            })
            .replace(char::is_control, " ");
        Ok(Rendered::Mail(Mail {
            server,
            sender_name: self.sender_name.unwrap_or_else(|| "Quorate".to_owned()),
            id: self.message.key.id,
            to: self.endpoint,
            subject,
            body,
        }))
    }

    fn text(&self) -> &str {
        self.message.data.text_for(&self.recipient.data)
    }

    fn kind(&self) -> &'static str {
        if self.message.data.is_confirmation {
            "SubscriptionConfirmation"
        } else {
            "Notification"
        }
    }

    fn link(&self, action: &str) -> String {
        format!(
            "{}/?Action={action}&TopicArn={}&Token={}",
            self.public_url, self.message.data.topic_arn, self.recipient.data.subscription.token
        )
    }

    fn envelope(&self) -> Result<String, String> {
        let (message, subscription) = (&self.message.data, &self.recipient.data.subscription);
        let mut members = without_nulls(&json!({
                    "Type": self.kind(), "MessageId": self.message.id(), "TopicArn": message.topic_arn, "Subject": message.subject, "Message": self.text(),
                    "Timestamp": format!("{:.3}", timestamp(message.at)),
                    "Token": message.is_confirmation.then_some(&subscription.token),
                    "SubscribeURL": message.is_confirmation.then(|| self.link("ConfirmSubscription")),
                    "UnsubscribeURL": (!message.is_confirmation && self.recipient.data.protocol != Protocol::EmailJson).then(|| format!("{}&SubscriptionArn={}", self.link("Unsubscribe"), subscription.arn)),
                    "MessageAttributes": (!message.attributes.is_empty()).then_some(&message.attributes),
                    "SignatureVersion": if message.uses_sha256 { "2" } else { "1" },
                    "SigningCertURL": format!("{}{}", self.public_url, self.signing.0),
        }));
        let signed: String = SIGNED
            .iter()
            .filter_map(|name| Some(format!("{name}\n{}\n", members[name].as_str()?)))
            .collect();
        let signature = quorate_pki::sign_message(&self.signing.1, message.uses_sha256, &signed)
            .ok_or("the signing key is damaged")?;
        members["Signature"] = STANDARD.encode(signature).into();
        Ok(format!("{members:#}"))
    }

    fn request(&self) -> Result<http::Request<Bytes>, String> {
        let (url, message, subscription) = (
            parse_url(&self.endpoint).ok_or("the URL is invalid")?,
            &self.message.data,
            &self.recipient.data.subscription,
        );
        let mut head = http::Request::post(&url);
        if let (Some(login), _) = split_login(&url) {
            head = head
                .uri(self.endpoint.replacen(&format!("{login}@"), "", 1))
                .header(
                    AUTHORIZATION,
                    format!(
                        "Basic {}",
                        STANDARD.encode(Vec::from_iter(
                            percent_decode_str(login).chain((!login.contains(':')).then_some(b':'))
                        ))
                    ),
                );
        }
        if let Some(guard) = &self.guard {
            head = head.extension(guard.clone());
        }
        let request = if self.recipient.id().starts_with(HEARTBEAT) {
            head.method("GET")
                .header(USER_AGENT, "quorate")
                .body(Bytes::new())
        } else if message.topic_arn.is_empty() {
            head.header(USER_AGENT, "quorate")
                .header(CONTENT_TYPE, "application/json")
                .body(self.text().to_owned().into())
        } else {
            // Receivers match on the `User-Agent` header.
            head = head
                .header(USER_AGENT, "Amazon Simple Notification Service Agent")
                .header(
                    CONTENT_TYPE,
                    content_type(&subscription.attributes, "/requestPolicy")
                        .or(message.content_type.clone())
                        .unwrap_or_else(|| "text/plain; charset=UTF-8".to_owned()),
                )
                .header("x-amz-sns-message-type", self.kind())
                .header("x-amz-sns-message-id", self.message.id())
                .header("x-amz-sns-topic-arn", &message.topic_arn);
            if !message.is_confirmation {
                head = head.header("x-amz-sns-subscription-arn", &subscription.arn);
            }
            match !message.is_confirmation
                && subscription
                    .attributes
                    .get("RawMessageDelivery")
                    .is_some_and(|value| value == "true")
            {
                true => head
                    .header("x-amz-sns-rawdelivery", "true")
                    .body(self.text().to_owned().into()),
                false => head.body(self.envelope()?.into()),
            }
        };
        request.map_err(|error| error.to_string())
    }
}

/// The content type from a delivery policy. No other member of the policy is applied.
pub(crate) fn content_type(
    attributes: &std::collections::BTreeMap<String, String>,
    pointer: &str,
) -> Option<String> {
    let policy: serde_json::Value = serde_json::from_str(attributes.get("DeliveryPolicy")?).ok()?;
    Some(
        policy.pointer(pointer)?["headerContentType"]
            .as_str()?
            .to_owned(),
    )
}
