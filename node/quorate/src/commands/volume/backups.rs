//! The list of backups, their settings and destinations, and access for plain restic.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead as _, Read as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use quorate_api::volumes::repository::from_layout;
use quorate_client::Client;
use quorate_responses::admin::{
    BackupDestinationList, VolumeBackupList, VolumeRepository, VolumeRepositoryFiles,
};
use serde_json::json;

use super::jobs::progress;
use super::{Named, size};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{Format, row, show, show_text, table, time};
use crate::response::Typed as _;

const SECRET_MAX_BYTES: u64 = 4096;

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// List a volume's backups and settings, or the newest backup of each volume
    Backups {
        /// Name of the volume
        name: Option<String>,
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
    /// Set when and how a volume is backed up, such as schedule=daily keep=7
    Configure {
        #[command(flatten)]
        volume: Named,
        /// schedule, keep, keep-daily, destination, consistency, pause-limit, before, after or container. KEY= goes back to the label or the default
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = setting)]
        settings: Vec<(String, String)>,
    },
    /// Print the variables with which plain restic reads a volume's backups. Keep them off the cluster
    Password(Named),
    /// Download the backups in the cluster's own store, as a restic repository
    Export {
        #[command(flatten)]
        volume: Named,
        /// It must be empty or absent
        directory: PathBuf,
    },
    /// Buckets and directories that take backups
    #[command(subcommand)]
    Destination(DestinationCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DestinationCommand {
    /// List them
    Ls,
    /// Add one, or change its address or key
    Set {
        /// What a volume's setting `destination` calls it
        name: String,
        /// https://HOST/BUCKET[/PREFIX], or a directory that every node has mounted
        url: String,
        /// Of the bucket. Its secret is read from standard input
        #[arg(long, value_name = "ID")]
        access_key: Option<String>,
        /// [default: us-east-1]
        #[arg(long, value_name = "REGION", requires = "access_key")]
        bucket_region: Option<String>,
    },
    /// Remove one that has no backups
    Rm {
        /// Its name
        name: String,
    },
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .ok_or("expected KEY=VALUE, such as schedule=daily")
}

pub(super) async fn run(
    client: &Client,
    command: BackupCommand,
    output: Format,
) -> Result<(), Failure> {
    match command {
        BackupCommand::Backups { name, cluster } => {
            let answer = client
                .call_quorate(
                    "DescribeVolumeBackups",
                    json!({"cluster": cluster, "name": name}),
                )
                .await?;
            show(
                output,
                &answer,
                if name.is_some() { details } else { overview },
            )
        }
        BackupCommand::Configure { volume, settings } => {
            client
                .call_quorate(
                    "ConfigureVolumeBackups",
                    volume.with(json!({"settings": BTreeMap::from_iter(settings)})),
                )
                .await?;
            show(
                output,
                &client
                    .call_quorate("DescribeVolumeBackups", volume.with(json!({})))
                    .await?,
                summary,
            )
        }
        BackupCommand::Password(volume) => show(
            output,
            &client
                .call_quorate("GetVolumePassword", volume.with(json!({})))
                .await?,
            |it: &VolumeRepository| {
                let locations = it.locations.values().map(|location| {
                    format!(
                        "export RESTIC_REPOSITORY='{}'\n",
                        location.replace('\'', "'\\''")
                    )
                });
                format!(
                    "export RESTIC_PASSWORD={}\n{}",
                    it.password,
                    String::from_iter(locations)
                )
            },
        ),
        BackupCommand::Export { volume, directory } => {
            let bytes = export(client, &volume, &directory).await?;
            show_text(
                output,
                &json!({"bytes": bytes}),
                &format!(
                    "wrote {} to {}; for restic: quorate volume password {}\n",
                    size(bytes),
                    directory.display(),
                    volume.name
                ),
            )
        }
        BackupCommand::Destination(command) => destination(client, command, output).await,
    }
}

async fn destination(
    client: &Client,
    command: DestinationCommand,
    output: Format,
) -> Result<(), Failure> {
    match command {
        DestinationCommand::Ls => {}
        DestinationCommand::Rm { name } => drop(
            client
                .call_quorate("DeleteBackupDestination", json!({"name": name}))
                .await?,
        ),
        DestinationCommand::Set {
            name,
            url,
            access_key,
            bucket_region,
        } => {
            let secret = access_key
                .as_ref()
                .and_then(|_| io::stdin().lock().take(SECRET_MAX_BYTES).lines().next())
                .transpose()?;
            let input = json!({"name": name, "url": url, "region": bucket_region, "accessKeyId": access_key, "secretAccessKey": secret.as_deref().map(str::trim)});
            client
                .call_quorate("CheckBackupDestination", input.clone())
                .await?;
            client.call_quorate("PutBackupDestination", input).await?;
        }
    }
    show(
        output,
        &client
            .call_quorate("DescribeBackupDestinations", json!({}))
            .await?,
        |list: &BackupDestinationList| {
            let others = list.destinations.iter().map(|(name, url)| row![name, url]);
            table(
                &["DESTINATION", "ADDRESS"],
                [row!["cluster", "the nodes' blob store"]]
                    .into_iter()
                    .chain(others),
            )
        },
    )
}

/// Snapshots come last, so an interrupted export has none that is incomplete.
async fn export(client: &Client, volume: &Named, directory: &Path) -> Result<u64, Failure> {
    let failed = |why: io::Error| {
        Failure::new(Exit::Failed, format!("export to {}", directory.display())).because(why)
    };
    if fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(failed(io::ErrorKind::DirectoryNotEmpty.into()));
    }
    let read = async |input| {
        client
            .call_quorate("ReadVolumeRepository", volume.with(input))
            .await?
            .typed::<VolumeRepositoryFiles>()
    };
    let list = read(json!({})).await?;
    for (stored, size) in &list.sizes {
        let (path, mut data) = (directory.join(stored), Vec::new());
        while (data.len() as u64) < *size {
            let piece = STANDARD
                .decode(
                    read(json!({"path": stored, "start": data.len()}))
                        .await?
                        .data,
                )
                .ok();
            data.extend(
                piece
                    .filter(|it| !it.is_empty())
                    .ok_or_else(|| failed(io::ErrorKind::UnexpectedEof.into()))?,
            );
        }
        from_layout(stored).ok_or_else(|| failed(io::ErrorKind::InvalidFilename.into()))?;
        path.parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&path, data))
            .map_err(failed)?;
    }
    if !list.missing_backups.is_empty() {
        return Err(failed(io::Error::other(format!(
            "the export was written but lacks the backups {}, whose files no node has. See: quorate volume backups {}",
            list.missing_backups.join(", "),
            volume.name
        ))));
    }
    Ok(list.sizes.values().sum())
}

fn overview(list: &VolumeBackupList) -> String {
    let rows = list.volumes.iter().map(|it| {
        row![
            it.name,
            it.status,
            it.settings.get("schedule").cloned(),
            it.backups
                .iter()
                .find(|it| !it.missing)
                .map(|it| it.age.clone()),
            time(it.next_backup_at),
            it.job.as_ref().map(progress)
        ]
    });
    table(
        &[
            "VOLUME",
            "STATUS",
            "SCHEDULE",
            "AGE OF NEWEST",
            "NEXT",
            "JOB",
        ],
        rows,
    )
}

fn summary(list: &VolumeBackupList) -> String {
    let settings = list
        .volumes
        .iter()
        .flat_map(|it| &it.settings)
        .map(|(key, value)| row![key, value]);
    let problems = list
        .volumes
        .iter()
        .filter(|it| !it.detail.is_empty())
        .map(|it| format!("{}\n", escape::value(&it.detail)));
    format!(
        "{}{}\n{}",
        overview(list),
        String::from_iter(problems),
        table(&["SETTING", "VALUE"], settings)
    )
}

fn details(list: &VolumeBackupList) -> String {
    let rows = list.volumes.iter().flat_map(|it| &it.backups).map(|it| {
        row![
            it.id,
            time(it.started_at),
            size(it.bytes),
            size(it.added_bytes),
            it.consistency,
            it.destination,
            format!("{:.8}", it.snapshot),
            it.pinned,
            it.missing
        ]
    });
    format!(
        "{}\n{}",
        summary(list),
        table(
            &[
                "BACKUP",
                "STARTED",
                "SIZE",
                "ADDED",
                "CONSISTENCY",
                "DESTINATION",
                "SNAPSHOT",
                "PINNED",
                "MISSING"
            ],
            rows
        )
    )
}
