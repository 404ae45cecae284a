//! The list of backups, their settings and destinations, and access for plain restic.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use quorate_client::Client;
use quorate_operations::admin;
use quorate_operations::admin::{
    BackupDestinationList, VolumeBackup, VolumeBackupList, VolumeRepository,
};
use quorate_services::volumes::repository::{from_layout, restic_location};
use serde_json::json;

use super::Named;
use super::jobs::{note, progress};
use crate::commands::nodes::backup_source::Source;
use crate::commands::nodes::off_site::{self, BucketArgs};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{Format, row, show, show_text, table, time};
use crate::response::Requests;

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
        /// Settings to change. The keys are schedule, keep, keep-daily, destination, verify, consistency, pause-limit, before,
        /// after and container. An empty value resets a key. The volume's label in the task definition then applies, or the default if there is no label
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = setting)]
        settings: Vec<(String, String)>,
    },
    /// Let a volume's old backups expire again. Quorate suspends their expiry after a suspicious change, such as a volume that has shrunk sharply
    Acknowledge(Named),
    /// Print the environment variables that the restic tool needs to read a volume's backups
    Password {
        #[command(flatten)]
        volume: Named,
        /// Print the variables for the restic repository that contains this backup [default: the newest backup]
        #[arg(long, value_name = "ID", conflicts_with = "from")]
        backup: Option<String>,
        /// Find the volume's repositories in this bucket or directory, without a running cluster
        #[arg(long, value_name = "URL", requires = "key_file")]
        from: Option<PathBuf>,
        /// With --from: the cluster's key file
        #[arg(long, value_name = "FILE", requires = "from")]
        key_file: Option<PathBuf>,
        #[command(flatten)]
        bucket: BucketArgs,
    },
    /// Download a volume's backups as a restic repository. Covers only the backups that are stored in the cluster itself
    Export {
        #[command(flatten)]
        volume: Named,
        /// Directory to write the repository to. It must be empty or not exist yet
        directory: PathBuf,
    },
    /// Manage backup destinations: the buckets and directories that store volume backups
    #[command(subcommand)]
    Destination(DestinationCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DestinationCommand {
    /// List the backup destinations
    Ls,
    /// Add a backup destination, or change its address or access key
    Set {
        /// Name of the destination, for use in a volume's `destination` setting
        name: String,
        /// https://HOST/BUCKET[/PREFIX], or a directory that every node has mounted
        url: String,
        #[command(flatten)]
        bucket: BucketArgs,
    },
    /// Remove a backup destination that holds no backups
    Rm {
        /// Name of the destination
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
            show_backups(client, &cluster, name.as_deref(), output).await
        }
        BackupCommand::Configure { volume, settings } => {
            configure(
                client,
                &volume,
                BTreeMap::from_iter(settings),
                false,
                output,
            )
            .await
        }
        BackupCommand::Acknowledge(volume) => {
            configure(client, &volume, BTreeMap::new(), true, output).await
        }
        BackupCommand::Password {
            volume,
            from: Some(url),
            key_file,
            bucket,
            ..
        } => {
            let all = repositories_at(&Source::open(&url, &bucket, key_file.as_deref())?, &volume)
                .await?;
            show_repositories(&all, output)
        }
        BackupCommand::Password { bucket, .. } if bucket.access_key.is_some() => {
            Err(Failure::new(Exit::Usage, "--access-key needs --from"))
        }
        BackupCommand::Password { volume, backup, .. } => {
            let request = admin::GetVolumePassword {
                cluster: Some(volume.cluster),
                name: volume.name,
                backup,
            };
            show(output, &client.request_json(&request).await?, variables)
        }
        BackupCommand::Export { volume, directory } => {
            let bytes = export(client, &volume, &directory).await?;
            show_text(
                output,
                &json!({"bytes": bytes}),
                &format!(
                    "wrote {} to {}; for restic: quorate volume password {}\n",
                    quorate_presentation::bytes(bytes),
                    directory.display(),
                    volume.name
                ),
            )
        }
        BackupCommand::Destination(command) => destination(client, command, output).await,
    }
}

async fn show_backups(
    client: &Client,
    cluster: &str,
    name: Option<&str>,
    output: Format,
) -> Result<(), Failure> {
    refresh(client, cluster).await;
    let answer = client
        .request_json(&admin::DescribeVolumeBackups {
            cluster: Some(cluster.to_owned()),
            name: name.map(str::to_owned),
        })
        .await?;
    show(
        output,
        &answer,
        if name.is_some() { details } else { overview },
    )
}

/// Prints restic's variables for the first repository, or all repositories as JSON.
fn show_repositories(all: &[VolumeRepository], output: Format) -> Result<(), Failure> {
    if all.len() > 1 {
        note(
            "The volume has several repositories there. These variables are for the repository with the newest backup. To see all, add --output json.",
        );
    }
    show_text(
        output,
        &json!({"repositories": all}),
        &all.first().map(variables).unwrap_or_default(),
    )
}

/// Asks a node to refresh its lists of backups from the destinations. Errors are ignored, because the caller's next
/// request reports them.
pub(crate) async fn refresh(client: &Client, cluster: &str) {
    let answer = client
        .request(&admin::RefreshVolumeBackups {
            cluster: Some(cluster.to_owned()),
        })
        .await
        .unwrap_or_default();
    for name in answer.late_destinations {
        note(&format!(
            "quorate: warning: the destination {name} did not answer in time, so its backups are shown as of the last listing"
        ));
    }
}

async fn configure(
    client: &Client,
    volume: &Named,
    settings: BTreeMap<String, String>,
    acknowledge: bool,
    output: Format,
) -> Result<(), Failure> {
    client
        .request(&admin::ConfigureVolumeBackups {
            cluster: Some(volume.cluster.clone()),
            name: volume.name.clone(),
            settings,
            acknowledge,
        })
        .await?;
    show(
        output,
        &client.request_json(&volume.backups()).await?,
        summary,
    )
}

/// The volume's repositories that the key file opens. The repository with the newest backup comes first.
async fn repositories_at(
    source: &Source,
    Named { name, cluster }: &Named,
) -> Result<Vec<VolumeRepository>, Failure> {
    let mut found = source
        .store
        .repositories(Some(cluster))
        .await
        .map_err(|error| source.failed(error))?;
    found.retain(|it| it.volume == format!("{cluster}/{name}"));
    let url = &source.destination.url;
    let mut dated = Vec::new();
    for repository in &found {
        let Some(password) = repository.password(&source.keychain) else {
            continue;
        };
        let newest = source
            .store
            .newest_snapshot_ms(repository, &password)
            .await
            .map_err(|error| source.failed(error))?;
        let locations = [(url.clone(), restic_location(url, &repository.path()))].into();
        dated.push((
            newest,
            VolumeRepository {
                password,
                locations,
            },
        ));
    }
    dated.sort_by_key(|it| std::cmp::Reverse(it.0));
    let all = Vec::from_iter(dated.into_iter().map(|it| it.1));
    if all.is_empty() {
        return Err(Failure::new(
            Exit::NotFound,
            format!(
                "{url} has no repository of the volume {name} in the cluster {cluster} that this key file opens"
            ),
        ));
    }
    Ok(all)
}

fn variables(repository: &VolumeRepository) -> String {
    let locations = repository.locations.values().map(|location| {
        format!(
            "export RESTIC_REPOSITORY='{}'\n",
            location.replace('\'', "'\\''")
        )
    });
    format!(
        "export RESTIC_PASSWORD={}\n{}",
        repository.password,
        String::from_iter(locations)
    )
}

async fn destination(
    client: &Client,
    command: DestinationCommand,
    output: Format,
) -> Result<(), Failure> {
    match command {
        DestinationCommand::Ls => {}
        DestinationCommand::Rm { name } => {
            client
                .request(&admin::DeleteBackupDestination { name: name.clone() })
                .await?;
        }
        DestinationCommand::Set { name, url, bucket } => {
            let destination = bucket.destination(&name, &url)?;
            off_site::check(client, &destination).await?;
            client
                .request(&admin::PutBackupDestination(destination))
                .await?;
        }
    }
    show(
        output,
        &client
            .request_json(&admin::DescribeBackupDestinations)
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

/// Downloads the repository, and returns its size. Snapshots are written last, so an interrupted export has no incomplete snapshot.
async fn export(client: &Client, volume: &Named, directory: &Path) -> Result<u64, Failure> {
    let failed = |why: io::Error| {
        Failure::new(
            Exit::Failed,
            format!("cannot export to {}", directory.display()),
        )
        .because(why)
    };
    if fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(failed(io::ErrorKind::DirectoryNotEmpty.into()));
    }
    let read = async |path: Option<&String>, start: usize| {
        client
            .request(&admin::ReadVolumeRepository {
                cluster: Some(volume.cluster.clone()),
                name: volume.name.clone(),
                path: path.cloned(),
                start: start as u32,
            })
            .await
    };
    let list = read(None, 0).await?;
    for (stored, size) in &list.sizes {
        let (path, mut data) = (directory.join(stored), Vec::new());
        while (data.len() as u64) < *size {
            let piece = STANDARD
                .decode(read(Some(stored), data.len()).await?.data)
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
                .filter(|it| it.owner != "OTHER_CLUSTER")
                .chain(&it.default_backup)
                .find(|it| !it.missing)
                .map(|it| it.age.clone()),
            time(it.next_backup_at),
            time(it.verified_at),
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
            "VERIFIED",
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

fn notes(backup: &VolumeBackup) -> String {
    let kept = format!("kept until {}", time(backup.kept_until));
    let all = [
        (backup.damaged, "damaged"),
        (backup.off_site, "off-site"),
        (
            backup.owner == "ORIGINAL_CLUSTER",
            "of the original cluster",
        ),
        (backup.owner == "OTHER_CLUSTER", "of another cluster"),
        (backup.kept_until.is_some(), &kept),
    ];
    Vec::from_iter(all.iter().filter(|it| it.0).map(|it| it.1)).join(", ")
}

fn details(list: &VolumeBackupList) -> String {
    let rows = list.volumes.iter().flat_map(|it| &it.backups).map(|it| {
        row![
            it.id,
            time(it.started_at),
            quorate_presentation::bytes(it.bytes),
            quorate_presentation::bytes(it.added_bytes),
            it.consistency,
            it.destination,
            format!("{:.8}", it.snapshot),
            it.pinned,
            it.missing,
            notes(it)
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
                "MISSING",
                "NOTES"
            ],
            rows
        )
    )
}
