//! `quorate backup`: saves the cluster's state to a file, inspects backups, and dispatches the restore and off-site commands.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use quorate_client::{Client, Download};
use quorate_operations::admin;
use quorate_raft::{About, check_backup, read_backup};
use quorate_resources::without_nulls;
use quorate_services::keychain::{FileKey, Keychain, decrypted, remove_secret};
use serde::Serialize;
use serde_json::Value;

use super::backup_blobs::Copied;
use super::backup_source::SourceArgs;
use super::off_site::{self, OffSiteArgs};
use super::restore::{self, RestoreArgs};
use crate::commands::ClientArgs;
use crate::commands::workloads::volume::jobs::{confirm, note};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::outline::outline;
use crate::render::show_text;
use crate::response::Requests;

/// The size of the read buffer. It is large because backups are read sequentially.
const READ_BYTES: usize = 1 << 20;

/// The subcommands for backups.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Schedule encrypted backups to a bucket or a directory. They contain the cluster's state, its images and all volume backups
    Offsite(OffSiteArgs),
    /// Save the cluster's current state to an encrypted file, which only the cluster's key file opens. Containers are not included
    Save {
        /// File to write [default: quorate-TIME.backup]
        file: Option<PathBuf>,
        /// Check that this copy of the key file opens the backup
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Also copy new image layers and volume backups to this directory. Image layers are not encrypted
        #[arg(long, value_name = "DIR")]
        blobs: Option<PathBuf>,
    },
    /// Verify a backup and show its contents. Needs no running cluster
    Inspect {
        /// A backup file, or the URL or directory of the off-site backup
        file: PathBuf,
        #[command(flatten)]
        source: SourceArgs,
        /// The cluster's key file [default: the key file of this machine's node]
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
    },
    /// Restore a backup as a new cluster, with this machine as its first node. Needs no running cluster
    Restore(RestoreArgs),
    /// After a restore: confirm that the original cluster is gone, so that this cluster takes its place
    TakeOver {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// Take over even if the original cluster has made backups since the restore
        #[arg(long)]
        force: bool,
    },
}

pub(crate) async fn run(command: BackupCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let summary = match command {
        BackupCommand::Save {
            file,
            key_file,
            blobs,
        } => {
            Box::pin(save(
                file.unwrap_or_else(default_name),
                key_file.as_deref(),
                blobs,
                client_args,
            ))
            .await?
        }
        BackupCommand::Inspect {
            file,
            key_file,
            source,
        } => match source.open(&file, key_file.as_deref())? {
            Some(off_site) => {
                let (loaded, names) = Box::pin(source.load(&off_site)).await?;
                let mut summary = contents(&loaded);
                summary.off_site_backups = Some(names);
                summary
            }
            None => inspect(&file, key_file.as_deref())?,
        },
        BackupCommand::Restore(args) => {
            return Box::pin(restore::run(&args, client_args.output)).await;
        }
        BackupCommand::Offsite(args) => {
            return Box::pin(off_site::run(
                &client_args.access.client()?,
                args,
                client_args.output,
            ))
            .await;
        }
        BackupCommand::TakeOver { yes, force } => return take_over(client_args, yes, force).await,
    };
    show_text(
        client_args.output,
        &summary,
        &outline(&without_nulls(&summary)),
    )
}

async fn take_over(
    client_args: &ClientArgs,
    is_confirmed: bool,
    force: bool,
) -> Result<(), Failure> {
    if !is_confirmed {
        note(
            "This cluster will run the schedules, send the alerts and the off-site backups, and expire the backups of the original cluster. Never do this in a rehearsal.",
        );
        confirm("Is the original cluster gone for good?")?;
    }
    let client = client_args.access.client()?;
    // A new backup at a destination shows that the original cluster still runs.
    for cluster in &crate::commands::machines::cluster::describe_all(&client)
        .await?
        .clusters
    {
        crate::commands::workloads::volume::backups::refresh(&client, &cluster.cluster_name).await;
    }
    let answer = client.request_json(&admin::TakeOver { force }).await?;
    show_text(
        client_args.output,
        &answer,
        "This cluster has taken the place of the original cluster.\n",
    )
}

fn default_name() -> PathBuf {
    let now = jiff::Timestamp::now();
    PathBuf::from(format!("quorate-{}.backup", now.strftime("%Y%m%dT%H%M%SZ")))
}

/// Downloads a backup to a temporary name, and renames it once it is fsynced and verified.
async fn save(
    path: PathBuf,
    key_file: Option<&Path>,
    blobs: Option<PathBuf>,
    client_args: &ClientArgs,
) -> Result<Summary, Failure> {
    let keychain = key_file
        .map(Keychain::load)
        .transpose()
        .map_err(|error| Failure::new(Exit::Config, "nothing was saved").because(error))?;
    let client = client_args.access.client()?;
    let key = file_key(&client, keychain.as_ref()).await?;
    let download = client.backup().await?;
    let unfinished = path.with_added_extension("unfinished");
    let failed = |action| file_failure(action, &unfinished);
    let bytes = receive(download, &unfinished, &key).await?;
    let reopen = || {
        key.decrypted(BufReader::with_capacity(
            READ_BYTES,
            File::open(&unfinished)?,
        ))
    };
    let checked = check_backup(reopen().map_err(failed("read"))?);
    let (about, digest) = checked.map_err(|error| {
        Failure::new(Exit::Unreachable, "the node did not send the whole backup")
            .because(error)
            .next("run the command again; it uses another node if this node is down")
    })?;
    // A restore takes one key file, for both the file and the secrets in it.
    if keychain.is_some_and(|keychain| !about.key_file.is_empty() && !keychain.has(&about.key_file))
    {
        remove_secret(&unfinished).map_err(failed("remove"))?;
        return Err(Failure::new(
            Exit::Config,
            format!(
                "nothing was saved: --key-file is not the cluster's key file, {}",
                about.key_file
            ),
        ));
    }
    let copied = match blobs {
        Some(blobs) => Some(
            super::backup_blobs::save(&client, reopen().map_err(failed("read"))?, blobs).await?,
        ),
        None => None,
    };
    if path.exists() {
        let _ = writeln!(
            io::stderr(),
            "quorate: warning: replacing {}",
            escape::lines(&path.display().to_string())
        );
    }
    fs::rename(&unfinished, &path).map_err(failed("rename"))?;
    let mut summary = Summary {
        file: Some(path.display().to_string()),
        bytes: Some(bytes),
        encrypted: Some(true),
        ..Summary::of(&about, &digest.to_string())
    };
    if let Some(copied) = copied {
        require_all_blobs(&path, &copied)?;
        summary.blobs = Some(copied);
    }
    Ok(summary)
}

/// The key that encrypts the backup. It comes from a node, unless the user has the key file.
async fn file_key(client: &Client, keychain: Option<&Keychain>) -> Result<FileKey, Failure> {
    let Some(keychain) = keychain else {
        let answer = client.request(&admin::SaveBackup).await?;
        return serde_json::from_value(answer.file_key).map_err(|error| {
            Failure::new(
                Exit::Failed,
                "nothing was saved: the node's key for the backup cannot be read",
            )
            .because(error)
        });
    };
    // Encrypt with the key that the cluster uses. The newest key may come from a failed rotation, and be missing from other copies of the file.
    if keychain.current_fingerprint() != keychain.fingerprint() {
        let security = client.request(&admin::DescribeSecurity).await?;
        keychain.select(&security.key_file.fingerprint);
    }
    Ok(FileKey::new(keychain))
}

/// Encrypts the download into a new file, and fsyncs the file. Returns its size in bytes.
async fn receive(mut download: Download, path: &Path, key: &FileKey) -> Result<u64, Failure> {
    let failed = |action| file_failure(action, path);
    remove_secret(path).map_err(failed("remove"))?;
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(failed("create"))?;
    let mut encryptor = key.encryptor(&file).map_err(failed("write"))?;
    while let Some(piece) = download.next().await? {
        encryptor.write_all(&piece).map_err(failed("write"))?;
    }
    encryptor.finish().map_err(failed("write"))?;
    let bytes = file
        .sync_all()
        .and_then(|()| file.metadata())
        .map_err(failed("sync"))?
        .len();
    Ok(bytes)
}

fn file_failure(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Failure + use<> {
    let what = format!("cannot {action} {}", path.display());
    move |error: io::Error| Failure::new(Exit::Failed, what).because(error)
}

/// Fails if the backup at `path` refers to blobs that could not be copied.
fn require_all_blobs(path: &Path, copied: &Copied) -> Result<(), Failure> {
    let kinds = [
        ("these images", &copied.missing_images),
        (
            "the backups of these volumes",
            &copied.missing_volume_backups,
        ),
    ];
    let missing = kinds.iter().filter(|(_, names)| !names.is_empty());
    let missing =
        Vec::from_iter(missing.map(|(kind, names)| format!("{kind}: {}", names.join(", "))));
    if !missing.is_empty() {
        return Err(Failure::new(
            Exit::Failed,
            format!(
                "{} was saved, but without all blobs of {}",
                path.display(),
                missing.join("; and of ")
            ),
        ).next("save again, in case blobs were deleted meanwhile; `quorate status` names what the cluster has lost"));
    }
    Ok(())
}

/// Reads a backup, encrypted or not.
fn open(path: &Path, key_file: Option<&Path>) -> io::Result<Box<dyn Read>> {
    let keychain = || {
        let own = Some(quorate_server::Config::default().key_file()).filter(|path| path.exists());
        Keychain::load(
            key_file
                .or(own.as_deref())
                .ok_or("name it with --key-file")?,
        )
        .map_err(|error| error.to_string())
    };
    decrypted(
        BufReader::with_capacity(READ_BYTES, File::open(path)?),
        keychain,
    )
}

fn inspect(path: &Path, key_file: Option<&Path>) -> Result<Summary, Failure> {
    let failed = || format!("{} cannot be restored", path.display());
    let file = open(path, key_file).map_err(|error| {
        Failure::new(Exit::NotFound, format!("cannot open {}", path.display())).because(error)
    })?;
    let read = read_backup(file);
    let (about, state, digest) =
        read.map_err(|error| Failure::new(Exit::Failed, failed()).because(error))?;
    if let Some(why) = key_file.and_then(|key_file| key_file_mismatch(key_file, &about)) {
        writeln!(io::stderr(), "quorate: warning: {}", escape::lines(&why))?;
    }
    Ok(contents(&(about, state, digest)))
}

fn contents((about, state, digest): &quorate_server::backups::disaster::Loaded) -> Summary {
    let counts = [
        ("clusters", state.clusters().count()),
        ("containerInstances", state.instances().count()),
        ("taskDefinitions", state.definitions().count()),
        ("services", state.services().count()),
        ("tasks", state.tasks().count()),
        ("accessKeys", state.access_keys().count()),
    ];
    Summary {
        contents: Some(counts.into()),
        ..Summary::of(about, &digest.to_string())
    }
}

/// Returns the reason why a restore could not use this key file, if there is one.
fn key_file_mismatch(path: &Path, about: &About) -> Option<String> {
    match Keychain::load(path) {
        Ok(keychain) if about.key_file.is_empty() || keychain.has(&about.key_file) => None,
        Ok(_) => Some(format!(
            "{} is not the key file of this backup, {}",
            path.display(),
            about.key_file
        )),
        Err(error) => Some(error.to_string()),
    }
}

/// What the backup commands print.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    pub(crate) saved_at: Option<String>,
    cluster_id: String,
    applied_index: u64,
    digest: String,
    saved_by_node: u64,
    nodes: Vec<String>,
    version: String,
    key_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encrypted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    contents: Option<BTreeMap<&'static str, usize>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    off_site_backups: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) blobs: Option<Copied>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restored: Option<Value>,
}

impl Summary {
    pub(crate) fn of(about: &About, digest: &str) -> Self {
        let at = i64::try_from(about.at_ms).ok();
        let at = at.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        Self {
            saved_at: at.map(|at| at.to_string()),
            cluster_id: about.cluster_id.clone(),
            applied_index: about.index,
            digest: digest.to_owned(),
            saved_by_node: about.node,
            nodes: about
                .members
                .iter()
                .map(|member| format!("{} {}", member.node, member.peer_address))
                .collect(),
            version: about.version.clone(),
            key_file: (!about.key_file.is_empty()).then(|| about.key_file.clone()),
            ..Self::default()
        }
    }
}
