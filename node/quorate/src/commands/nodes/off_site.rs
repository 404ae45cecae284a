//! `quorate backup offsite`, and the flags that give access to a destination.

use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _};
use std::time::Duration;

use clap::Args;
use quorate_client::Client;
use quorate_operations::admin;
use quorate_operations::admin::OffSiteBackup;
use quorate_services::volumes::off_site::DESTINATION;
use tokio::time::sleep;

use crate::commands::workloads::volume::jobs::note;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{Format, show_text};
use crate::response::Requests;

const SECRET_MAX_BYTES: u64 = 4096;
const POLL: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub(crate) struct BucketArgs {
    /// Access key id for the bucket. The secret key is read from standard input
    #[arg(long, value_name = "ID")]
    pub(crate) access_key: Option<String>,
    /// The bucket's region [default: us-east-1]
    #[arg(long, value_name = "REGION", requires = "access_key")]
    bucket_region: Option<String>,
}

impl BucketArgs {
    /// Reads the secret, if there is an access key.
    pub(crate) fn destination(
        &self,
        name: &str,
        url: &str,
    ) -> Result<admin::DestinationRequest, Failure> {
        if self.access_key.is_some() && io::stdin().is_terminal() {
            write!(io::stderr(), "Secret of the access key: ")?;
        }
        let secret = self
            .access_key
            .as_ref()
            .and_then(|_| io::stdin().lock().take(SECRET_MAX_BYTES).lines().next())
            .transpose()?;
        if url.starts_with("http") && secret.is_none() {
            return Err(
                Failure::new(Exit::Failed, "a bucket needs an access key and its secret")
                    .next("add --access-key ID, and give the secret on standard input"),
            );
        }
        Ok(admin::DestinationRequest {
            name: name.to_owned(),
            url: url.to_owned(),
            region: self.bucket_region.clone(),
            access_key_id: self.access_key.clone(),
            secret_access_key: secret.map(|it| it.trim().to_owned()),
        })
    }
}

/// Asks a node to test the destination.
pub(crate) async fn check(
    client: &Client,
    destination: &admin::DestinationRequest,
) -> Result<(), Failure> {
    let checked = client
        .request(&admin::CheckBackupDestination(destination.clone()))
        .await?;
    if checked.may_delete == Some(false) {
        note(
            "This key may not delete. Backups work, but expired backups stay at the destination, so it keeps growing.",
        );
    }
    Ok(())
}

#[derive(Args, Debug)]
pub(crate) struct OffSiteArgs {
    /// Destination: `https://HOST/BUCKET[/PREFIX]`, or a directory that every node has mounted. Without any argument, the command
    /// shows the settings and the status
    url: Option<String>,
    #[command(flatten)]
    bucket: BucketArgs,
    /// When to back up: hourly, daily, weekly, rate(...) or cron(...). Volumes without their own schedule use this schedule too
    /// [default: hourly]
    #[arg(long, value_name = "WHEN")]
    schedule: Option<String>,
    /// Keep the last backup of each day for this many days [default: 7]
    #[arg(long, value_name = "DAYS")]
    keep_daily: Option<usize>,
    /// Back up every volume now, and then send an off-site backup
    #[arg(long)]
    now: bool,
    /// Back up as with --now, then read back all copied files and resend damaged files
    #[arg(long)]
    verify: bool,
    /// Do not wait for the backup
    #[arg(long)]
    detach: bool,
    /// Stop sending off-site backups. No file is deleted
    #[arg(long, conflicts_with_all = ["url", "access_key", "schedule", "keep_daily", "now", "verify", "detach"])]
    off: bool,
}

pub(crate) async fn run(client: &Client, args: OffSiteArgs, output: Format) -> Result<(), Failure> {
    let is_change = args.url.is_some()
        || args.bucket.access_key.is_some()
        || args.schedule.is_some()
        || args.keep_daily.is_some();
    if is_change {
        let mut change = admin::PutOffSiteBackup {
            access_key_id: args.bucket.access_key.clone(),
            schedule: args.schedule.clone(),
            keep_daily: args.keep_daily,
            ..Default::default()
        };
        if let Some(url) = &args.url {
            let destination = args.bucket.destination(DESTINATION, url)?;
            check(client, &destination).await?;
            change.url = Some(destination.url);
            change.region = destination.region;
            change.access_key_id = destination.access_key_id;
            change.secret_access_key = destination.secret_access_key;
        }
        client.request(&change).await?;
    }
    if args.now || args.verify {
        client
            .request(&admin::StartOffSiteBackup {
                verify: args.verify,
            })
            .await?;
    }
    if args.off {
        client.request(&admin::DeleteOffSiteBackup).await?;
        note(
            "The schedule and the number of days are not remembered. Volumes without a schedule of their own are no longer backed up. See: quorate volume backups",
        );
    }
    let waits = (is_change || args.now || args.verify) && !args.detach;
    let shown = describe(client, waits).await?;
    let mut text = status_text(&shown);
    if args.verify && waits && shown.url.is_some() && shown.failure.is_none() {
        text.push_str(
            "Verified: all copied files were read back, and any damaged file was sent again.\n",
        );
    }
    if args.url.is_some() {
        text.push_str(match args.bucket.access_key {
            Some(_) => "A restore needs the URL, the bucket's key,",
            None => "A restore needs that directory,",
        });
        text.push_str(" and the key file `secret.key` from a node's data directory. Keep them away from this site.\n");
    }
    show_text(output, &shown, &text)?;
    match shown.failure.filter(|_| waits) {
        Some(_) => Err(Failure::new(
            Exit::Failed,
            "the off-site backup is set up, but this backup is incomplete",
        )
        .next("see `quorate status`, correct the cause, and run: quorate backup offsite --now")),
        None => Ok(()),
    }
}

async fn describe(client: &Client, waits: bool) -> Result<OffSiteBackup, Failure> {
    if waits {
        note("Backing up the volumes, and then sending everything. Ctrl-C only stops waiting.");
    }
    let mut pending: Option<OffSiteBackup> = None;
    loop {
        match client.request(&admin::DescribeOffSiteBackup).await {
            Err(error) if waits && error.is_passing() => {}
            other => match other? {
                shown if waits && shown.in_progress => pending = Some(shown),
                shown if pending.as_ref().is_some_and(|it| is_abandoned(it, &shown)) => {
                    let why = "the backup was abandoned, because the control plane was restored or the off-site backup was turned off";
                    return Err(Failure::new(Exit::Failed, why)
                        .next("see `quorate status`, and run: quorate backup offsite --now"));
                }
                shown => return Ok(shown),
            },
        }
        sleep(POLL).await;
    }
}

/// Whether a request that was in progress at `pending` has ended with neither a failure nor a newer backup.
fn is_abandoned(pending: &OffSiteBackup, ended: &OffSiteBackup) -> bool {
    ended.failure.is_none() && ended.complete_at <= pending.complete_at
}

fn status_text(shown: &OffSiteBackup) -> String {
    let lines = [
        shown.url.as_ref().map(|it| format!("URL: {it}")),
        shown.schedule.as_ref().map(|it| format!("Schedule: {it}")),
        shown.keep_daily.map(|it| format!("Days kept: {it}")),
        Some(shown.summary.clone()),
        shown
            .failure
            .as_ref()
            .map(|it| format!("The last backup is incomplete: {it}")),
        shown
            .in_progress
            .then(|| "A requested backup is in progress.".to_owned()),
    ];
    lines
        .iter()
        .flatten()
        .map(|line| format!("{}\n", escape::value(line)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_ends_without_a_newer_backup_is_abandoned() {
        let at = |complete_at| OffSiteBackup {
            complete_at,
            ..OffSiteBackup::default()
        };
        assert!(is_abandoned(&at(Some(2.0)), &at(Some(2.0))));
        assert!(is_abandoned(&at(Some(2.0)), &at(Some(1.0))));
        assert!(!is_abandoned(&at(Some(2.0)), &at(Some(3.0))));
        assert!(!is_abandoned(&at(None), &at(Some(1.0))));
    }
}
