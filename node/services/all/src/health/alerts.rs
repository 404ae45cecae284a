//! Alerts: manages their recipients, and builds the message that reports new and resolved items of the attention list.

use quorate_aws::exception::{Exception, Kind};
use quorate_operations::admin;
use quorate_operations::admin::AddAlertRecipient;
use quorate_operations::admin::RemoveAlertRecipient;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::derived_uuid;
use quorate_services_base::shared_rows::notification_settings::NotificationSettings;
use quorate_services_base::shared_rows::recipients::{ALERTS, HEARTBEAT, Protocol, Recipient};
use quorate_services_monitoring::notifications::queue::{self, Delivery, Message};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::health::attention::{self, Item};

const RECIPIENTS_MAX: usize = 20;
/// The maximum numbers of items in a message's JSON and in its text.
pub const ITEMS_MAX: usize = 100;
const LINES_MAX: usize = 20;
const DETAIL_BYTES_MAX: usize = 500;

/// A problem that was reported and has not ended. Its id is [`Alert::id`].
#[derive(Clone, Serialize, Deserialize)]
pub struct Alert {
    kind: String,
    cluster: Option<String>,
    name: String,
    status: String,
    detail: String,
    /// The alert is sent again when this rises.
    #[serde(default)]
    pub severity: attention::Severity,
}

impl Resource for Alert {
    const KIND: &'static str = "quorate:alert";
}

impl Alert {
    /// The alert for an item of the attention list.
    #[must_use]
    pub fn of(item: &Item) -> Self {
        let line = |text: &str| {
            text[..text.floor_char_boundary(DETAIL_BYTES_MAX)].replace(char::is_control, " ")
        };
        Self {
            kind: item.kind.as_str().to_owned(),
            cluster: item.cluster.as_ref().map(ToString::to_string),
            name: line(&item.name),
            status: item.condition.status.to_owned(),
            detail: line(&item.condition.detail),
            severity: item.condition.severity,
        }
    }

    /// Whether the item only shows the progress of a normal step, and so raises no alert.
    #[must_use]
    pub fn is_routine(item: &Item) -> bool {
        item.condition.detail == quorate_services_volumes::volumes::off_site::SENDING_FIRST
    }

    fn title(&self) -> String {
        // The name of a node's item already starts with "node".
        if self.kind == attention::SubjectKind::Node.as_str() && self.name.starts_with("node ") {
            return self.name.clone();
        }
        self.resource()
    }

    fn resource(&self) -> String {
        format!(
            "{} {}{}",
            self.kind,
            self.cluster
                .as_ref()
                .map(|it| format!("{it}/"))
                .unwrap_or_default(),
            self.name
        )
    }

    /// Identifies the problem. A service that lacks tasks alternates between several statuses, which count as one problem.
    #[must_use]
    pub fn id(&self) -> String {
        let is_short = self.kind == attention::SubjectKind::Service.as_str()
            && ["Failing", "Degraded", "Blocked"].contains(&self.status.as_str());
        format!(
            "{} {}",
            self.resource(),
            if is_short { "" } else { &self.status }
        )
    }
}

/// Queues one message for each recipient in `to`.
pub fn send(
    cx: &Context<'_>,
    (problems, resolved): (&[Alert], &[Alert]),
    to: &[Record<Recipient>],
    changes: &mut Changes,
) {
    let summary = match (problems, resolved) {
        ([], []) => "This is a test of alerts".to_owned(),
        ([one], []) => format!("{}: {}", one.title(), one.status),
        ([], [one]) => format!("{} is resolved", one.title()),
        _ => format!(
            "problems: {} new, {} resolved",
            problems.len(),
            resolved.len()
        ),
    };
    let subject = format!("[Quorate {:.8}] {summary}", cx.cluster_id);
    let each = problems
        .iter()
        .map(|it| format!("PROBLEM {}: {}. {}", it.title(), it.status, it.detail))
        .chain(
            resolved
                .iter()
                .map(|it| format!("RESOLVED {} (was: {}).", it.title(), it.status)),
        );
    let mut lines = Vec::from_iter([subject.clone()].into_iter().chain(each));
    if lines.len() > LINES_MAX {
        let rest = lines.split_off(LINES_MAX).len();
        lines.push(format!("And {rest} more. See: quorate status"));
    }
    let (id, text) = (derived_uuid(cx.request), lines.join("\n"));
    // Escapes the characters that a chat would turn into links and mentions.
    let escaped = text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('@', "@\u{200b}")
        .replace("](", "] (");
    let time = quorate_aws::time::timestamp(cx.wall).to_string();
    let body = json!({"text": escaped, "id": id, "time": time, "controlPlane": cx.cluster_id, "problems": problems, "resolved": resolved});
    let texts = [(
        Protocol::Email.as_str().to_owned(),
        format!("{text}\n\nNoticed at {time}.\n"),
    )]
    .into();
    queue::add(
        cx,
        &id,
        Message {
            subject: Some(subject),
            text: body.to_string(),
            texts,
            ..Message::default()
        },
        to,
        changes,
    );
}

fn recipients(cx: &Context<'_>) -> impl Iterator<Item = Record<Recipient>> {
    [ALERTS, HEARTBEAT]
        .into_iter()
        .flat_map(|prefix| Record::list(cx.state, prefix))
}

pub(crate) fn short_id(recipient: &Record<Recipient>) -> &str {
    recipient.id().rsplit(['/', ':']).next().unwrap_or_default()
}

/// Handles AddAlertRecipient. The new recipient is sent the alerts that are already open.
pub(crate) fn add(
    cx: &Context<'_>,
    request: AddAlertRecipient,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let endpoint = request.endpoint.trim().trim_start_matches("mailto:");
    let protocol = match endpoint.split_once("://") {
        Some(("http", _)) => Protocol::Http,
        Some(("https", _)) => Protocol::Https,
        None if endpoint.contains('@') && !request.is_heartbeat => {
            NotificationSettings::of(cx.state)
                .mail_server(cx)
                .map(|_| Protocol::Email)?
        }
        _ => {
            return Err(Exception::invalid_parameter(
                "Give a URL that begins with https:// or http://. Alerts, but not heartbeats, can also go to an e-mail address.",
            ));
        }
    };
    let prefix = if request.is_heartbeat {
        HEARTBEAT
    } else {
        ALERTS
    };
    if Record::<Recipient>::list(cx.state, prefix)
        .any(|it| it.endpoint(cx).is_ok_and(|known| known == endpoint))
    {
        return Ok(Empty {});
    }
    if recipients(cx).count() >= RECIPIENTS_MAX {
        return Err(Exception::new(
            Kind::LimitExceeded,
            format!("Alerts and heartbeats can have at most {RECIPIENTS_MAX} recipients."),
        ));
    }
    let recipient = Record::recipient(
        cx,
        &format!("{prefix}{:.8}", derived_uuid(cx.request)),
        protocol,
        endpoint,
    )?;
    changes.put(&recipient);
    let known = Vec::from_iter(
        Record::<Alert>::list(cx.state, "")
            .take(ITEMS_MAX)
            .map(|it| it.data),
    );
    if !known.is_empty() && !request.is_heartbeat {
        send(cx, (&known, &[]), &[recipient], changes);
    }
    Ok(Empty {})
}

/// Handles RemoveAlertRecipient.
pub(crate) fn remove(
    cx: &Context<'_>,
    RemoveAlertRecipient { endpoint }: RemoveAlertRecipient,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let found = recipients(cx).find(|it| {
        short_id(it) == endpoint
            || it
                .endpoint(cx)
                .is_ok_and(|known| known == endpoint.trim_start_matches("mailto:"))
    });
    changes.delete(&found.ok_or_else(|| Exception::new(Kind::ResourceNotFound, "No recipient of alerts has that id or URL; see `quorate alerts ls`. To remove a topic's subscription, run `aws sns unsubscribe`."))?);
    Ok(Empty {})
}

/// Handles TestAlerts. Messages that wait for a retry are sent at once. Returns the delivery counts from before the test.
pub(crate) fn test(
    cx: &Context<'_>,
    _: IgnoredAny,
    changes: &mut Changes,
) -> Result<admin::Alerts, Exception> {
    let to = Vec::from_iter(recipients(cx));
    if to.is_empty() {
        return Err(Exception::invalid_parameter(
            "Alerts have no recipient. Add one: quorate alerts add URL",
        ));
    }
    for mut first in to
        .iter()
        .filter_map(|it| Record::<Delivery>::of(queue::waiting(cx.state, it.id()).first()?))
    {
        first.data.retry_at = cx.wall;
        changes.put(&first);
    }
    send(cx, (&[], &[]), &to, changes);
    Ok(render(cx, to.into_iter()))
}

/// Handles DescribeAlerts. The response also lists the subscriptions of topics.
pub(crate) fn describe(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::Alerts, Exception> {
    Ok(render(cx, Record::list(cx.state, "")))
}

fn render(cx: &Context<'_>, all: impl Iterator<Item = Record<Recipient>>) -> admin::Alerts {
    let shown = |recipient: Record<Recipient>| {
        let (status, condition) = (
            recipient.status(cx.state),
            attention::notifications::condition(cx, &recipient),
        );
        admin::Recipient {
            id: short_id(&recipient).to_owned(),
            receives: recipient.receives(),
            status: condition.status.to_owned(),
            detail: condition.detail,
            waiting: queue::waiting(cx.state, recipient.id()).len(),
            endpoint: recipient.data.label,
            delivered: status.delivered,
            failed_attempts: status.failed_attempts,
            dropped: status.dropped,
        }
    };
    let settings = NotificationSettings::of(cx.state);
    admin::Alerts {
        recipients: all.map(shown).collect(),
        public_url: settings.public_url(cx),
        smtp: settings.smtp,
        from: settings.from,
        allowed_addresses: settings
            .allowed_addresses
            .iter()
            .map(ToString::to_string)
            .collect(),
    }
}
