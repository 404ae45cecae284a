//! `quorate backup`: the state of a cluster in a file, and a new cluster from it.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use quorate_api::keychain::{Encryptor, Keychain, decrypted, remove_secret};
use quorate_raft::{About, EngineKind, check_backup, read_backup};
use quorate_server::disaster::{KeyFile, RestoreError, Restored, Target, restore};
use serde_json::{Value, json};

use super::Asking;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::outline::outline;
use crate::render::show;

/// A read from the disk; large, because all is read in order.
const READ_BYTES: usize = 1 << 20;

/// What can be done with backups.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Save the state as of now, from any node: all but the containers themselves. Access keys in it stay sealed with the key file
    Save {
        /// Where to [default: quorate-TIME.backup]
        file: Option<PathBuf>,
        /// Encrypt the backup with this key file, which must be the cluster's
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
    },
    /// Say what is in a backup, and whether it is whole. Asks no node
    Inspect {
        /// The backup
        file: PathBuf,
        /// The key file, for an encrypted backup
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
    },
    /// Make a data directory that begins a new cluster with the backup. Asks no node
    Restore(RestoreArgs),
}

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// The backup
    file: PathBuf,
    /// Data directory of the new node; nothing may be in it but a key file
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The key file of the deployment that was saved; it may be put there later [default: secret.key in --data-dir]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Id of the new node [default: the first that the backup knows]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    node_id: Option<u64>,
    /// Where other nodes and agents will reach it [default: where the backup knows that node]
    #[arg(long, value_name = "HOST:PORT")]
    peer_address: Option<String>,
    /// Where people will reach it [default: the same]
    #[arg(long, value_name = "HOST:PORT")]
    api_address: Option<String>,
    /// How its log is kept, as the server's setting: sled or segments
    #[arg(long, value_name = "ENGINE", default_value = "sled")]
    log_engine: EngineKind,
}

pub(crate) async fn run(command: BackupCommand, asking: &Asking) -> Result<(), Failure> {
    let told = match command {
        BackupCommand::Save { file, key_file } => {
            save(
                file.unwrap_or_else(default_name),
                key_file.as_deref(),
                asking,
            )
            .await?
        }
        BackupCommand::Inspect { file, key_file } => inspect(&file, key_file.as_deref())?,
        BackupCommand::Restore(args) => {
            let restored = begin(&args)?;
            return show(asking.output, &restored_shown(&restored), |value| {
                outline(value) + &next_steps(&args, &restored)
            });
        }
    };
    show(asking.output, &told, outline)
}

fn default_name() -> PathBuf {
    let now = jiff::Timestamp::now();
    PathBuf::from(format!("quorate-{}.backup", now.strftime("%Y%m%dT%H%M%SZ")))
}

/// Receives a backup under another name, and gives it its own once it is whole and on disk.
async fn save(path: PathBuf, key_file: Option<&Path>, asking: &Asking) -> Result<Value, Failure> {
    let keychain = key_file
        .map(Keychain::load)
        .transpose()
        .map_err(|error| Failure::new(Exit::Config, "nothing was saved").because(error))?;
    let mut download = asking.access.client()?.backup().await?;
    let unfinished = path.with_added_extension("unfinished");
    let doing = |what: &str| format!("{what} {}", unfinished.display());
    let failed = |what: &str| {
        let what = doing(what);
        move |error: io::Error| Failure::new(Exit::Failed, what).because(error)
    };
    remove_secret(&unfinished).map_err(failed("remove"))?;
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&unfinished)
        .map_err(failed("create"))?;
    let mut encryptor = keychain
        .as_ref()
        .map(|keychain| Encryptor::new(keychain, &file))
        .transpose()
        .map_err(failed("write"))?;
    while let Some(piece) = download.next().await? {
        encryptor
            .as_mut()
            .map_or_else(|| (&file).write_all(&piece), |to| to.write_all(&piece))
            .map_err(failed("write"))?;
    }
    encryptor
        .map(Encryptor::finish)
        .transpose()
        .map_err(failed("write"))?;
    let bytes = file
        .sync_all()
        .and_then(|()| file.metadata())
        .map_err(failed("sync"))?
        .len();
    let checked = check_backup(open(&unfinished, key_file).map_err(failed("read"))?);
    let (about, digest) = checked.map_err(|error| {
        Failure::new(Exit::Unreachable, "the node did not send the whole backup")
            .because(error)
            .next("run the command again; another node is asked if that one is gone")
    })?;
    // A restore takes one key file, for both the file and the secrets in it.
    if keychain.is_some_and(|keychain| {
        !about.key_file.is_empty() && keychain.fingerprint() != about.key_file
    }) {
        remove_secret(&unfinished).map_err(failed("remove"))?;
        return Err(Failure::new(
            Exit::Config,
            format!(
                "nothing was saved: --key-file is not the cluster's key file, {}",
                about.key_file
            ),
        ));
    }
    if path.exists() {
        let _ = writeln!(
            io::stderr(),
            "quorate: warning: replacing {}",
            escape::lines(&path.display().to_string())
        );
    }
    fs::rename(&unfinished, &path).map_err(failed("rename"))?;
    let mut told = shown(&about, &digest.to_string());
    told["file"] = path.display().to_string().into();
    told["bytes"] = bytes.into();
    told["encrypted"] = key_file.is_some().into();
    Ok(told)
}

/// Reads a backup, encrypted or not.
fn open(path: &Path, key_file: Option<&Path>) -> io::Result<Box<dyn Read>> {
    let keychain = || {
        Keychain::load(key_file.ok_or("name it with --key-file")?)
            .map_err(|error| error.to_string())
    };
    decrypted(
        BufReader::with_capacity(READ_BYTES, File::open(path)?),
        keychain,
    )
}

fn inspect(path: &Path, key_file: Option<&Path>) -> Result<Value, Failure> {
    let failed = || format!("{} cannot be restored", path.display());
    let file = open(path, key_file).map_err(|error| {
        Failure::new(Exit::NotFound, format!("open {}", path.display())).because(error)
    })?;
    let read = read_backup(file);
    let (about, state, digest) =
        read.map_err(|error| Failure::new(Exit::Failed, failed()).because(error))?;
    let mut told = shown(&about, &digest.to_string());
    told["contents"] = json!({
        "clusters": state.clusters().count(),
        "containerInstances": state.instances().count(),
        "taskDefinitions": state.definitions().count(),
        "services": state.services().count(),
        "tasks": state.tasks().count(),
        "accessKeys": state.access_keys().count(),
    });
    Ok(told)
}

fn shown(about: &About, digest: &str) -> Value {
    let at = i64::try_from(about.at_ms).ok();
    let at = at.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    let members = about.members.iter();
    json!({
        "savedAt": at.map(|at| at.to_string()),
        "clusterId": about.cluster_id,
        "appliedIndex": about.index,
        "digest": digest,
        "savedByNode": about.node,
        "nodes": members.map(|member| format!("{} {}", member.node, member.peer_address)).collect::<Vec<_>>(),
        "version": about.version,
        "keyFile": Some(&about.key_file).filter(|print| !print.is_empty()),
    })
}

fn begin(args: &RestoreArgs) -> Result<Restored, Failure> {
    let target = Target {
        data_dir: args.data_dir.clone(),
        key_file: key_file(args),
        node: args.node_id,
        peer_address: args.peer_address.clone(),
        api_address: args.api_address.clone(),
        log_engine: args.log_engine,
    };
    restore(&args.file, &target).map_err(|error| {
        let exit = match &error {
            RestoreError::Open { .. } => Exit::NotFound,
            RestoreError::NoAddress { .. } => Exit::Usage,
            RestoreError::NotEmpty { .. } | RestoreError::Directory { .. } => Exit::DataDir,
            RestoreError::Backup { .. } | RestoreError::Write(_) => Exit::Failed,
        };
        Failure::new(exit, "nothing was restored").because(error)
    })
}

fn key_file(args: &RestoreArgs) -> PathBuf {
    let otherwise = || args.data_dir.join("secret.key");
    args.key_file.clone().unwrap_or_else(otherwise)
}

fn restored_shown(restored: &Restored) -> Value {
    let mut told = shown(&restored.about, &restored.digest.to_string());
    told["restored"] = json!({"clusterId": restored.cluster_id, "nodeId": restored.node.node.0, "peerAddress": restored.node.peer_address});
    told
}

/// What there is to do before the node starts, and what will be different.
fn next_steps(args: &RestoreArgs, restored: &Restored) -> String {
    let path = key_file(args);
    let (path, print) = (path.display(), &restored.about.key_file);
    let key_file = match &restored.key_file {
        KeyFile::Unneeded => "There are no access keys in it.".to_owned(),
        KeyFile::Fits => {
            format!("Access keys are sealed with the key file, and {path} opens them.")
        }
        KeyFile::Missing(why) => format!(
            "Access keys are sealed with the key file {print} of the deployment that was saved. Put it at {path} before you start the node ({why})."
        ),
        KeyFile::Other(other) => format!(
            "Access keys are sealed with the key file {print}, but {path} is {other}: put the right one there before you start the node."
        ),
    };
    format!(
        "\nThis begins a new cluster: nodes of the old one are strangers to it, and must not run beside it.\n{key_file}\n\
         Agents that find it stop tasks that the backup does not know, and go on with those it does.\n\
         next: start node {}, with the settings it had, on {}\n",
        restored.node.node,
        args.data_dir.display()
    )
}
