//! Recipients: the subscriptions of topics, and the endpoints of alerts and heartbeats.

use std::collections::BTreeMap;

use http::Uri;
use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::outbound;
use crate::records::{Changes, Encrypted, Record, Resource};

const URL_BYTES_MAX: usize = 2048;
const STATUS_PART: &str = "status";
/// The prefixes of recipient ids.
pub const ALERTS: &str = "alerts/";
pub const HEARTBEAT: &str = "heartbeat/";
pub const TOPIC: &str = "topic/";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Protocol {
    Http,
    Https,
    Email,
    EmailJson,
}

impl Protocol {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Email => "email",
            Self::EmailJson => "email-json",
        }
    }
}

#[derive(Serialize, Deserialize)]
pub struct Recipient {
    pub protocol: Protocol,
    /// Encrypted, because a webhook's URL is its credential.
    endpoint: Encrypted,
    /// The endpoint for display, without the parts that may be secret.
    pub label: String,
    /// Whether the endpoint must pass the [`outbound`] guard.
    pub is_guarded: bool,
    /// The SNS subscription's attributes. A recipient of alerts has the default value.
    pub subscription: Subscription,
}

impl Resource for Recipient {
    const KIND: &'static str = "quorate:recipient";
}

#[derive(Default, Serialize, Deserialize)]
pub struct Subscription {
    pub arn: String,
    pub is_pending: bool,
    pub attributes: BTreeMap<String, String>,
    /// It was confirmed with `AuthenticateOnUnsubscribe`.
    pub is_authenticated: bool,
    /// The secret in the subscription's links, which work without a signature.
    pub token: String,
}

/// The delivery status, stored as a part of the recipient. Only the controller writes it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveryStatus {
    pub delivered: u64,
    pub failed_attempts: u64,
    pub failures_in_row: u64,
    pub dropped: u64,
    pub dropped_at: Option<Millis>,
    /// Why the last attempt failed.
    pub failure: Option<String>,
}

impl Record<Recipient> {
    pub fn recipient(
        cx: &Context<'_>,
        id: &str,
        protocol: Protocol,
        endpoint: &str,
    ) -> Result<Self, Exception> {
        let (label, is_guarded) = match protocol {
            Protocol::Email | Protocol::EmailJson => {
                check_mail_address(endpoint).map(|()| (endpoint.to_owned(), false))?
            }
            Protocol::Http | Protocol::Https => {
                let scheme = protocol.as_str();
                let url = parse_url(endpoint).filter(|url| url.scheme_str() == Some(scheme)).ok_or_else(|| Exception::invalid_parameter(format!("Invalid parameter: Endpoint must be an {scheme} URL of at most {URL_BYTES_MAX} bytes.")))?;
                (
                    format!("{scheme}://{}", split_login(&url).1),
                    outbound::admit(cx, &url).map_err(Exception::invalid_parameter)?,
                )
            }
        };
        let endpoint = Encrypted::new(cx.keychain, &RowKey::new(Recipient::KIND, id), endpoint);
        Ok(Self::new(
            id,
            Recipient {
                protocol,
                endpoint,
                label,
                is_guarded,
                subscription: Subscription::default(),
            },
        ))
    }

    pub fn endpoint(&self, cx: &Context<'_>) -> Result<String, Exception> {
        self.data.endpoint.decrypt(cx.keychain, &self.key)
    }

    /// `alerts`, `heartbeat`, or `topic` and its name.
    pub fn receives(&self) -> String {
        match self.id().split_once(':') {
            Some((topic, _)) => topic.replace('/', " "),
            None => self.id().split('/').next().unwrap_or_default().to_owned(),
        }
    }

    #[must_use]
    pub fn status(&self, state: &State) -> DeliveryStatus {
        self.part(state, STATUS_PART).unwrap_or_default()
    }

    pub fn set_status(&self, status: &DeliveryStatus, changes: &mut Changes) {
        changes.expect(self);
        changes.put_part(self, STATUS_PART, status);
    }
}

/// Parses a URL. It must have a host, and its port, if any, must be valid.
pub fn parse_url(text: &str) -> Option<Uri> {
    let url: Uri = text
        .parse()
        .ok()
        .filter(|_| text.len() <= URL_BYTES_MAX && text.is_ascii())?;
    let host = url.host().filter(|host| !host.is_empty())?;
    (split_login(&url).1 == host || url.port_u16().is_some()).then_some(url)
}

/// Splits a URL's authority into `USER:PASSWORD` and the host with its port.
pub fn split_login(url: &Uri) -> (Option<&str>, &str) {
    let authority = url.authority().map_or("", http::uri::Authority::as_str);
    authority
        .rsplit_once('@')
        .map_or((None, authority), |(login, host)| (Some(login), host))
}

/// Validates an e-mail address against the unquoted form of RFC 5321.
pub(crate) fn check_mail_address(text: &str) -> Result<(), Exception> {
    let consists_of = |part: &str, signs: &[u8]| {
        part.split('.').all(|word| {
            !word.is_empty()
                && word
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || signs.contains(&byte))
        })
    };
    let is_valid = text.len() <= 254
        && text.split_once('@').is_some_and(|(user, domain)| {
            user.len() <= 64
                && consists_of(user, b"!#$%&'*+-=?^_`{|}~")
                && consists_of(domain, b"-")
        });
    is_valid.then_some(()).ok_or_else(|| {
        Exception::invalid_parameter(
            "Invalid parameter: Email address must have the form name@example.com.",
        )
    })
}
