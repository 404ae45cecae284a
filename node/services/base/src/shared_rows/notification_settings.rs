//! The settings for notifications: the mail server, the URL in links, and the addresses that are exempt from the outbound guard.

use http::Uri;
use ipnet::IpNet;
use quorate_aws::exception::{Exception, Kind};
use quorate_core::State;
use quorate_core::table::RowKey;
use quorate_operations::admin::ConfigureNotifications;
use quorate_resources::Empty;
use serde::{Deserialize, Serialize};

use crate::access::Subject;
use crate::context::Context;
use crate::outbound;
use crate::records::{Changes, Encrypted, Record, Resource};
use crate::request::{Given as _, check_size};
use crate::shared_rows::recipients::{check_mail_address, parse_url};
use crate::shared_rows::security_settings;

const ID: &str = "cluster";
const BYTES_MAX: usize = 8 << 10;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NotificationSettings {
    pub smtp: Option<String>,
    login: Option<(String, Encrypted)>,
    pub from: Option<String>,
    public_url: Option<String>,
    pub allowed_addresses: Vec<IpNet>,
}

impl Resource for NotificationSettings {
    const KIND: &'static str = "quorate:notification-settings";
}

/// How a connection to a mail server is protected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MailSecurity {
    /// `smtps://`.
    Tls,
    /// `smtp://`.
    StartTls,
    /// `smtp+plain://`, and `smtp://` on loopback.
    None,
}

/// The operator's SMTP server.
pub struct MailServer {
    /// A name or an address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The protection that the URL's scheme selects.
    pub security: MailSecurity,
    /// A user and a password.
    pub login: Option<(String, String)>,
    /// The sender's address.
    pub from: String,
}

impl NotificationSettings {
    pub fn of(state: &State) -> Self {
        state.table().read(ID).unwrap_or_default()
    }

    /// The URL at which subscribers reach the API. The default is the sending node's address.
    pub fn public_url(&self, cx: &Context<'_>) -> String {
        let scheme = if security_settings::SecuritySettings::of(cx.state).is_closed {
            "https"
        } else {
            "http"
        };
        self.public_url.clone().unwrap_or_else(|| {
            format!(
                "{scheme}://{}",
                cx.state
                    .node(cx.node)
                    .map_or("localhost", |node| &node.api_address)
            )
        })
    }

    pub fn mail_server(&self, cx: &Context<'_>) -> Result<MailServer, Exception> {
        let (url, from) = self.smtp.as_ref().zip(self.from.clone()).ok_or_else(|| Exception::invalid_parameter("E-mail needs a server and a sender: quorate alerts configure --smtp URL --from ADDRESS"))?;
        let invalid = || {
            Exception::invalid_parameter(
                "The mail server must be smtp://HOST[:PORT], smtps://HOST[:PORT] or smtp+plain://HOST[:PORT]. Give a user with --smtp-user.",
            )
        };
        let url: Uri = parse_url(url)
            .filter(|it| !url.contains(['@', '?']) && it.path().len() <= 1)
            .ok_or_else(invalid)?;
        let (host, _) = outbound::host_and_port(&url);
        let is_local = host == "localhost"
            || host
                .parse::<std::net::IpAddr>()
                .is_ok_and(|ip| ip.is_loopback());
        let (security, port) = match url.scheme_str() {
            Some("smtps") => (MailSecurity::Tls, 465),
            Some("smtp") if !is_local => (MailSecurity::StartTls, 587),
            Some("smtp" | "smtp+plain") => (MailSecurity::None, 25),
            _ => return Err(invalid()),
        };
        check_mail_address(&from)?;
        let login = self
            .login
            .as_ref()
            .map(|(user, password)| {
                password
                    .decrypt(cx.keychain, &RowKey::new(Self::KIND, ID))
                    .map(|it| (user.clone(), it))
            })
            .transpose()?;
        Ok(MailServer {
            host: host.to_owned(),
            port: url.port_u16().unwrap_or(port),
            security,
            login,
            from,
        })
    }
}

/// Handles ConfigureNotifications.
pub fn configure(
    cx: &Context<'_>,
    request: ConfigureNotifications,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    if !Subject::of(cx).is_unrestricted() {
        return Err(Exception::new(
            Kind::AccessDenied,
            "Only an administrator can change these settings, because they decide where nodes connect.",
        ));
    }
    let mut record = Record::upsert(cx.state, ID, NotificationSettings::of(cx.state));
    let settings = &mut record.data;
    match (request.smtp_user, request.smtp_password.given()) {
        (Some(user), Some(password)) => {
            settings.login = Some((user, Encrypted::new(cx.keychain, &record.key, password)));
        }
        (None, None) => drop(settings.login.take_if(|_| request.smtp.is_some())),
        _ => {
            return Err(Exception::invalid_parameter(
                "A user of the mail server needs a password.",
            ));
        }
    }
    let public_url = request
        .public_url
        .map(|url| url.trim_end_matches('/').to_owned());
    for (stored, given) in [
        (&mut settings.smtp, request.smtp),
        (&mut settings.from, request.from),
        (&mut settings.public_url, public_url),
    ] {
        *stored = given.or(stored.take()).filter(|text| !text.is_empty());
    }
    if let Some(ranges) = request.allowed_addresses {
        let parse = |text: &str| {
            text.parse()
                .or_else(|_| text.parse::<std::net::IpAddr>().map(IpNet::from))
                .map_err(|_| {
                    Exception::invalid_parameter(format!(
                        "{text:.64?} is neither an IP address nor a range such as 10.0.0.0/24."
                    ))
                })
        };
        settings.allowed_addresses = ranges
            .iter()
            .filter_map(String::given)
            .map(parse)
            .collect::<Result<_, _>>()?;
    }
    if settings.public_url.as_ref().is_some_and(|url| {
        url.contains(['?', '#', '@'])
            || !parse_url(url).is_some_and(|it| matches!(it.scheme_str(), Some("http" | "https")))
    }) {
        return Err(Exception::invalid_parameter(
            "The public URL must be the URL of the API, such as https://quorate.example.com:6570.",
        ));
    }
    if settings.smtp.is_some() || settings.login.is_some() {
        settings.mail_server(cx)?;
    }
    check_size("The settings", settings, BYTES_MAX)?;
    changes.put(&record);
    Ok(Empty {})
}
