//! The queue of undelivered messages. A message is stored once, and each of its deliveries refers to it.

use std::collections::BTreeMap;

use quorate_core::table::Row;
use quorate_core::{Millis, State};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use serde::{Deserialize, Serialize};

use super::recipients::Recipient;

/// A queued message. The row's id is the `MessageId`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Message {
    pub at: Millis,
    /// Empty for an alert.
    pub topic_arn: String,
    pub is_confirmation: bool,
    /// `SignatureVersion` 2.
    pub uses_sha256: bool,
    /// The content type that the topic configures.
    pub content_type: Option<String>,
    pub subject: Option<String>,
    pub text: String,
    /// Texts that replace `text` for specific protocols.
    pub texts: BTreeMap<String, String>,
    pub attributes: BTreeMap<String, Attribute>,
}

impl Resource for Message {
    const KIND: &'static str = "quorate:message";
}

impl Message {
    pub(crate) fn text_for(&self, recipient: &Recipient) -> &str {
        self.texts
            .get(recipient.protocol.as_str())
            .unwrap_or(&self.text)
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Attribute {
    pub(crate) r#type: String,
    pub(crate) value: String,
}

/// A pending delivery. The row's id is the recipient's id, the table's revision and the message's id, separated by spaces.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery {
    pub failures: u32,
    /// When to retry, by the machine's clock.
    pub retry_at: Millis,
    /// Whether later messages may be sent first. The recipient failed on this message, but may accept others.
    pub can_be_overtaken: bool,
}

impl Resource for Delivery {
    const KIND: &'static str = "quorate:delivery";
}

/// The id of a delivery's recipient.
#[must_use]
pub fn recipient_of(delivery: &str) -> &str {
    delivery.split(' ').next().unwrap_or_default()
}

/// The pending deliveries of a recipient, oldest first.
#[must_use]
pub fn waiting<'a>(state: &'a State, recipient: &str) -> Vec<&'a Row> {
    state
        .table()
        .resources(Delivery::KIND, &format!("{recipient} "))
        .collect()
}

/// Queues a message for its recipients. Does nothing if there are no recipients.
pub fn add(
    cx: &Context<'_>,
    id: &str,
    message: Message,
    to: &[Record<Recipient>],
    changes: &mut Changes,
) {
    let message = Record::new(
        id,
        Message {
            at: cx.wall,
            ..message
        },
    );
    for recipient in to {
        let mut delivery = Record::new(
            &format!(
                "{} {:016} {id}",
                recipient.id(),
                cx.state.table().revision()
            ),
            Delivery::default(),
        );
        delivery.references.push(message.key.clone());
        changes.put(&delivery);
    }
    if !to.is_empty() {
        changes.put(&message);
    }
}

/// The maximum total size of all queued messages, which every node holds in memory.
const BYTES_MAX: usize = 128 << 20;

/// How full the queue is, in percent. At 100, `Publish` is rejected.
#[must_use]
pub fn used_percent(state: &State) -> usize {
    let bytes: usize = state
        .table()
        .resources(Message::KIND, "")
        .map(|row| row.value.body.text().len())
        .sum();
    (bytes * 100 / BYTES_MAX).max(
        state.table().count(Delivery::KIND) * 100
            / quorate_services_base::quotas::limit(state, Delivery::KIND).max(1),
    )
}
