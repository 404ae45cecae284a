//! `quorate alerts`: manages the recipients of alerts and the mail settings.

use std::io::{self, BufRead as _, Read as _};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_operations::admin;
use quorate_operations::admin::{Alerts, Recipient};
use tokio::time::{Instant, sleep};

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{row, show, table};
use crate::response::Requests;

const PASSWORD_MAX_BYTES: u64 = 4096;
/// How long `alerts test` waits. It is longer than one delivery attempt.
const TEST_LIMIT: Duration = Duration::from_secs(45);

#[derive(Debug, Subcommand)]
pub(crate) enum AlertsCommand {
    /// Add a recipient, who is notified whenever a problem appears in `quorate status` or is resolved
    Add {
        /// Webhook URL or e-mail address
        url: String,
        /// Send heartbeats instead of alerts. The URL receives a GET request every minute, so an external monitor can detect that the cluster is down
        #[arg(long)]
        heartbeat: bool,
    },
    /// List the recipients of alerts and of SNS topics, with their delivery failures
    Ls,
    /// Remove a recipient of alerts or heartbeats
    Rm {
        /// Id, URL or e-mail address of the recipient
        id: String,
    },
    /// Send a test message to each recipient of alerts. Exits with 1 if a delivery fails
    Test,
    /// Set the mail server and other settings of alerts and SNS topics. An empty value resets a setting
    Configure(Settings),
}

#[derive(Args, Debug)]
#[group(required = true)]
pub(crate) struct Settings {
    /// The mail server: `smtp://HOST:587` (STARTTLS), `smtps://HOST:465` or `smtp+plain://HOST:25`
    #[arg(long, value_name = "URL")]
    smtp: Option<String>,
    /// User name at the mail server. The password is read from standard input
    #[arg(long, value_name = "USER")]
    smtp_user: Option<String>,
    /// Sender address of e-mails
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// URL at which subscribers reach the API, used for links in messages [default: the leader's address]
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    /// Allow non-administrators to use webhook URLs in this address range (repeatable). By default, they cannot use loopback or link-local addresses. Replaces the current list
    #[arg(long, value_name = "CIDR")]
    allow_address: Option<Vec<String>>,
}

pub(crate) async fn run(command: AlertsCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let (client, mut has_failed) = (client_args.access.client()?, false);
    match command {
        AlertsCommand::Ls => {}
        AlertsCommand::Add { url, heartbeat } => {
            client
                .request(&admin::AddAlertRecipient {
                    endpoint: url.clone(),
                    is_heartbeat: heartbeat,
                })
                .await?;
        }
        AlertsCommand::Rm { id } => {
            client
                .request(&admin::RemoveAlertRecipient {
                    endpoint: id.clone(),
                })
                .await?;
        }
        AlertsCommand::Test => has_failed = !test(&client).await?,
        AlertsCommand::Configure(it) => {
            let password = it
                .smtp_user
                .as_ref()
                .and_then(|_| io::stdin().lock().take(PASSWORD_MAX_BYTES).lines().next())
                .transpose()?;
            let input = admin::ConfigureNotifications {
                smtp: it.smtp.clone(),
                smtp_user: it.smtp_user.clone(),
                smtp_password: password.clone(),
                from: it.from.clone(),
                public_url: it.public_url.clone(),
                allowed_addresses: it.allow_address.clone(),
            };
            client.request(&input).await?;
        }
    }
    show(
        client_args.output,
        &client.request_json(&admin::DescribeAlerts).await?,
        render,
    )?;
    if has_failed {
        return Err(Failure::new(
            Exit::Failed,
            "the test message was not delivered to every recipient",
        ));
    }
    Ok(())
}

/// Sends a test message, and waits until each recipient has received all its messages or has failed once. Returns whether all succeeded.
async fn test(client: &Client) -> Result<bool, Failure> {
    let (before, deadline): (Alerts, _) = (
        client.request(&admin::TestAlerts).await?,
        Instant::now() + TEST_LIMIT,
    );
    while Instant::now() < deadline {
        let now: Alerts = client.request(&admin::DescribeAlerts).await?;
        let mut tested = now.recipients.iter().filter_map(|it| {
            Some((
                it.waiting,
                it.failed_attempts
                    > before
                        .recipients
                        .iter()
                        .find(|old| old.id == it.id)?
                        .failed_attempts,
            ))
        });
        if tested
            .clone()
            .all(|(waiting, has_failed)| waiting == 0 || has_failed)
        {
            return Ok(tested.all(|(_, has_failed)| !has_failed));
        }
        sleep(Duration::from_millis(200)).await;
    }
    Ok(false)
}

fn render(alerts: &Alerts) -> String {
    let row = |it: &Recipient| {
        row![
            format!("{:.8}", it.id),
            it.receives,
            it.endpoint,
            it.delivered,
            it.waiting,
            it.dropped,
            it.status,
            it.detail
        ]
    };
    let mut lines = vec![
        match alerts.recipients.is_empty() {
            true => {
                "Alerts have no recipients. To add a webhook or an e-mail address, run: quorate alerts add URL"
                    .to_owned()
            }
            false => table(
                &[
                    "ID", "RECEIVES", "ENDPOINT", "SENT", "WAITING", "DROPPED", "STATUS", "DETAIL",
                ],
                alerts.recipients.iter().map(row),
            )
            .trim_end()
            .to_owned(),
        },
        String::new(),
    ];
    lines.extend(
        alerts
            .smtp
            .as_ref()
            .zip(alerts.from.as_ref())
            .map(|(server, from)| format!("Mail server: {server}, as {from}")),
    );
    lines.extend(
        alerts
            .allowed_addresses
            .iter()
            .map(|range| format!("Allowed for everyone: {range}")),
    );
    lines.push(format!(
        "Address in SNS confirmation and unsubscribe links: {}\n",
        alerts.public_url
    ));
    lines.join("\n")
}
