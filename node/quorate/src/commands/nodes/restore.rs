//! `quorate backup restore`: a backup becomes the first node of a new cluster. Without `--data-dir` it also sets this machine up, as `init` does.

use std::io::{self, Write as _};
use std::net::{TcpListener, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_raft::{About, EngineKind};
use quorate_server::backups::disaster::{
    KeyFile, Loaded, RestoreError, Restored, RestoredNode, is_reachable, load, restore_state,
};
use quorate_server::{Config, FIRST_ACCESS_KEY};
use quorate_services::keychain::{KeyFileError, Keychain, write_secret};
use quorate_services::records::Changes;
use serde_json::{Map, Value, json};

use super::backup::Summary;
use super::backup_blobs::{self, Copied};
use super::backup_source::{Source, SourceArgs};
use crate::commands::machines::setup::Setup;
use crate::failure::{Exit, Failure};
use crate::outline::outline;
use crate::render::{Format, show_text};

const EFFECTS: &str = "This creates a new cluster. Nodes of the old one must not run beside it.\nAgents that connect to it keep the tasks that the backup has. They stop newer tasks. A newer task with a sticky volume keeps running until the volume's newest copy is found.\n\
The new cluster is on standby until an agent of the old cluster connects, or until you run `quorate backup take-over`. On standby it runs no schedules and sends no alerts.\n";
const DRILL_EFFECTS: &str = "This creates a drill. It only reads destinations, runs no schedules, sends no alerts, and accepts no agent of the original cluster. Its tasks reach only the outside ranges that --drill-allow names.\n";
const NEW_AGENTS: &str = "If the applications must run on new machines, join each with the line that `quorate token create` prints. Then run: quorate volume recover --all\n";
const STALE_COUNTS: &str = "Until agents connect, `quorate status` counts the instances and tasks that the backup recorded.\n";

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// A backup file, or the URL or directory of the off-site backup
    file: PathBuf,
    /// Rehearse the restore while the original cluster keeps running. The new cluster writes nothing to backup destinations, runs no schedules and sends no alerts
    #[arg(long)]
    drill: bool,
    /// Address range outside the cluster that the drill's tasks may connect to (repeatable) [default: none]
    #[arg(long, value_name = "CIDR", requires = "drill")]
    drill_allow: Vec<ipnet::Ipv4Net>,
    #[command(flatten)]
    source: SourceArgs,
    /// Restore into this data directory without setting up the machine. The directory must be empty except for a key file.
    /// Without this flag, the command also writes the node's settings and starts its systemd unit
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Key file of the cluster that was backed up [default: secret.key in the data directory]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Directory with the saved blobs (image layers and volume backups). `backup save --blobs` and the node setting `backup-blobs` write such a directory. Without the blobs, you must push
    /// images and back up volumes again
    #[arg(long, value_name = "DIR")]
    blobs: Option<PathBuf>,
    /// Id of the new node [default: the id of the node that had this machine's address; with --data-dir, the first id]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    node_id: Option<u64>,
    /// Address at which other nodes and agents will reach the new node [default: the node's peer address in the backup]
    #[arg(long, value_name = "HOST:PORT")]
    peer_address: Option<String>,
    /// Address at which API clients will reach the new node [default: the node's API address in the backup]
    #[arg(long, value_name = "HOST:PORT")]
    api_address: Option<String>,
    /// Address on which the new node serves /metrics and /readyz [default: 127.0.0.1:6572]
    #[arg(long, value_name = "ADDRESS", conflicts_with = "data_dir")]
    health: Option<String>,
    /// Storage engine of the new node's Raft log: sled or segments
    #[arg(long, value_name = "ENGINE", default_value = "sled")]
    log_engine: EngineKind,
}

pub(crate) async fn run(args: &RestoreArgs, output: Format) -> Result<(), Failure> {
    if let Some(path) = args.blobs.as_ref().filter(|path| !path.is_dir()) {
        return Err(not_restored(Exit::NotFound)
            .because(format!("--blobs: {} is not a directory", path.display())));
    }
    let default_key_file = || {
        args.data_dir
            .as_ref()
            .map_or_else(|| Config::default().key_file(), |it| it.join("secret.key"))
    };
    let key_file = args.key_file.clone().unwrap_or_else(default_key_file);
    let (restored, copied, mut next) = match &args.data_dir {
        Some(data_dir) => Box::pin(write_directory(args, data_dir, key_file)).await?,
        None => Box::pin(set_up(args, key_file)).await?,
    };
    if restored.state.instances().any(|it| it.knows_generations()) {
        next.push_str(NEW_AGENTS);
        next.extend((!args.drill).then_some(STALE_COUNTS));
    }
    let effects = if args.drill { DRILL_EFFECTS } else { EFFECTS };
    let mut summary = Summary::of(&restored.about, &restored.digest.to_string());
    summary.restored = Some(
        json!({"clusterId": restored.cluster_id, "nodeId": restored.node.node.0, "peerAddress": restored.node.peer_address}),
    );
    if quorate_blobstore::records(&restored.state).next().is_some() {
        summary.blobs = Some(copied.clone());
    }
    if !copied.missing_volume_backups.is_empty() {
        next.insert_str(0, "The missing volume backups cannot be restored. Back those volumes up again, or copy their blobs into the node's blob-dir.\n");
    }
    if !copied.missing_images.is_empty() {
        next.insert_str(0, "The missing images cannot be pulled. Push them again, or copy their blobs into the node's blob-dir.\n");
    }
    let saved_at = summary.saved_at.as_deref().unwrap_or("an unknown time");
    let blobs = summary
        .blobs
        .as_ref()
        .map(|it| outline(&json!({"blobs": it})))
        .unwrap_or_default();
    let text = format!(
        "Restored the backup that was saved at {saved_at}.\nAccess keys, policies and security groups are as they were then. Repeat any later revocation.\n{blobs}\n{effects}{next}"
    );
    show_text(output, &summary, &text)
}

fn not_restored(exit: Exit) -> Failure {
    Failure::new(exit, "nothing was restored")
}

fn refused(error: RestoreError) -> Failure {
    let exit = match &error {
        RestoreError::Open { .. } => Exit::NotFound,
        RestoreError::NoAddress { .. } => Exit::Usage,
        RestoreError::NotEmpty { .. } | RestoreError::Directory { .. } => Exit::DataDir,
        RestoreError::Backup { .. } | RestoreError::Write(_) => Exit::Failed,
    };
    not_restored(exit).because(error)
}

/// Reads the backup. An off-site backup also gives the destination, which has its blobs.
async fn read(args: &RestoreArgs, key_file: &Path) -> Result<(Loaded, Option<Source>), Failure> {
    Ok(match args.source.open(&args.file, Some(key_file))? {
        Some(source) => (args.source.load(&source).await?.0, Some(source)),
        None => (load(&args.file, key_file).map_err(refused)?, None),
    })
}

/// Says why the original cluster seems to be running, unless this is a drill.
async fn running_original(args: &RestoreArgs, about: &About) -> Option<String> {
    let probes = about
        .members
        .iter()
        .filter(|_| !args.drill)
        .map(async |it| {
            is_reachable(&it.peer_address)
                .await
                .then_some(it.peer_address.as_str())
        });
    let answering = Vec::from_iter(
        futures::future::join_all(probes)
            .await
            .into_iter()
            .flatten(),
    );
    (2 * answering.len() > about.members.len()).then(|| {
        format!(
            "the original cluster seems to be running: its nodes answer at {}",
            answering.join(", ")
        )
    })
}

/// Restores the blobs and then the state. In this order, a failed download can be retried.
async fn restore_to(
    args: &RestoreArgs,
    (loaded, source): (Loaded, Option<Source>),
    target: &RestoredNode,
    blob_dir: PathBuf,
) -> Result<(Restored, Copied), Failure> {
    target.check().map_err(refused)?;
    let copied =
        backup_blobs::restore(&loaded, source.as_ref(), args.blobs.as_deref(), blob_dir).await?;
    let mut changes = Changes::default();
    // The destination may have another address or key than it had at the time of the backup.
    if let Some(Source {
        destination,
        keychain,
        ..
    }) = &source
    {
        keychain.select(&loaded.0.key_file);
        quorate_services::volumes::destinations::store(
            destination,
            &loaded.1,
            keychain,
            &mut changes,
        )
        .map_err(|why| not_restored(Exit::Usage).because(why.message().to_owned()))?;
    }
    let restored = restore_state(
        loaded,
        target,
        args.drill.then_some(args.drill_allow.as_slice()),
        changes,
    )
    .map_err(refused)?;
    let used = &restored.about.key_file;
    if Keychain::load(&target.key_file)
        .is_ok_and(|keys| keys.has(used) && keys.current_fingerprint() != *used)
    {
        writeln!(
            io::stderr(),
            "warning: the key file was rotated after this backup, so the new cluster uses the older key and CA. Rotate again: quorate key-file rotate"
        )?;
    }
    Ok((restored, copied))
}

/// Writes only the data directory. The returned text lists the user's next steps.
async fn write_directory(
    args: &RestoreArgs,
    data_dir: &Path,
    key_file: PathBuf,
) -> Result<(Restored, Copied, String), Failure> {
    let target = RestoredNode {
        data_dir: data_dir.to_owned(),
        key_file,
        node: args.node_id,
        peer_address: args.peer_address.clone(),
        api_address: args.api_address.clone(),
        log_engine: args.log_engine,
    };
    target.check().map_err(refused)?;
    let backup = read(args, &target.key_file).await?;
    if let Some(why) = running_original(args, &backup.0.0).await {
        crate::commands::workloads::volume::jobs::note(&format!(
            "quorate: warning: {why}. For a rehearsal, restore with --drill."
        ));
    }
    let (restored, copied) = restore_to(args, backup, &target, data_dir.join("blobs")).await?;
    let (path, print, node) = (
        target.key_file.display(),
        &restored.about.key_file,
        &restored.node,
    );
    let key_file = match &restored.key_file {
        KeyFile::Unneeded => "The backup contains no access keys.".to_owned(),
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
    let next = format!(
        "{key_file}\nWith --data-dir no settings file is written. The node must listen at {} and {}, or agents do not find it.\n\
         next: start node {} with the settings it had, and --data-dir {} --key-file {path}\n",
        node.peer_address,
        node.api_address,
        node.node,
        data_dir.display()
    );
    Ok((restored, copied, next))
}

/// Writes the data directory, the key file, an administrator's key and the settings, and starts the unit. All that can be checked is checked first.
async fn set_up(
    args: &RestoreArgs,
    key_file: PathBuf,
) -> Result<(Restored, Copied, String), Failure> {
    let keychain = Keychain::load(&key_file).map_err(|error| {
        let next = match error {
            KeyFileError::Mode { .. } => "change the file's mode, and run this command again",
            _ => "name the original cluster's key file with --key-file",
        };
        not_restored(Exit::Config).because(error).next(next)
    })?;
    let backup = read(args, &key_file).await?;
    let about = backup.0.0.clone();
    if !about.key_file.is_empty() && !keychain.has(&about.key_file) {
        let why = format!(
            "{} is not the key file of this backup, {}",
            key_file.display(),
            about.key_file
        );
        return Err(not_restored(Exit::Config).because(why));
    }
    // A drill and the loss of a site both need new agents, so any address will do.
    let own_host = (args.drill || backup.1.is_some()).then(|| {
        quorate_server::address_toward(&Vec::from_iter(
            about.members.iter().map(|it| it.peer_address.clone()),
        ))
    });
    let place = Place::choose(args, &about, is_local, own_host.flatten())?;
    let mut setup = Setup::of_restored(&place.settings(args, &about)?)?;
    setup.follows_address = args.peer_address.is_none();
    if let Some(why) = running_original(args, &about).await {
        return Err(not_restored(Exit::Usage)
            .because(why)
            .next("for a rehearsal, add --drill. To replace that cluster, stop its nodes first"));
    }
    let config = setup.config().clone();
    let kept = existing_keychain(&config, &keychain)?;
    let target = RestoredNode {
        data_dir: config.data_dir.clone(),
        key_file: key_file.clone(),
        node: Some(place.node),
        peer_address: Some(place.peer.clone()),
        api_address: Some(place.api.clone()),
        log_engine: args.log_engine,
    };
    let (restored, copied) = restore_to(args, backup, &target, config.blob_dir()).await?;
    let failed = |error| {
        Failure::new(
            Exit::DataDir,
            format!(
                "cannot write the key files in {}",
                config.data_dir.display()
            ),
        )
        .because(error)
    };
    std::fs::read_to_string(&key_file)
        .and_then(|keys| match &kept {
            // The existing key file may have newer keys, which later backups need.
            Some(kept) => kept.add_keys(&keys, &config.key_file()),
            None => write_secret(&config.key_file(), &keys),
        })
        .map_err(failed)?;
    let has_key =
        quorate_server::write_restored_access_key(&config, &restored, &keychain).map_err(failed)?;

    let running = setup.install_restored()?;
    let next = next_steps(args, &about, &config, place.node, &running, has_key);
    Ok((restored, copied, next))
}

/// Loads the key file that this machine already has, if any. Fails if the file is not of the same deployment as `keychain`.
fn existing_keychain(config: &Config, keychain: &Keychain) -> Result<Option<Keychain>, Failure> {
    let kept = Keychain::load(&config.key_file()).ok();
    if config.key_file().exists()
        && kept
            .as_ref()
            .is_none_or(|kept| kept.fingerprint() != keychain.fingerprint())
    {
        let why = format!(
            "{} is another key file; move it away",
            config.key_file().display()
        );
        return Err(not_restored(Exit::DataDir).because(why));
    }
    Ok(kept)
}

/// What is left to do after this machine has been set up as the node `node`.
fn next_steps(
    args: &RestoreArgs,
    about: &About,
    config: &Config,
    node: u64,
    running: &str,
    has_key: bool,
) -> String {
    let access = match has_key {
        true => format!(
            "To call the cluster as its administrator: . {}\n",
            config.data_dir.join(FIRST_ACCESS_KEY).display()
        ),
        false => String::new(),
    };
    let settings = match about.settings.is_empty() {
        true => {
            "The backup is of a release that saved no settings. If the old nodes had another region, account or task network, set them and restart the node."
        }
        false => {
            "The old nodes' scaling-groups, floating-address, tls-cert, blob-s3-url and access-key are not in a backup. Add those that you had."
        }
    };
    let nodes = if args.drill {
        ""
    } else {
        "Add more nodes last, when the applications run again: quorate token create --role node\n"
    };
    format!("{settings}\n\nThis machine is node {node}.\n{running}\n{access}{nodes}")
}

/// The new node's id and addresses.
#[derive(Debug, PartialEq, Eq)]
struct Place {
    node: u64,
    peer: String,
    api: String,
}

impl Place {
    /// Agents know only the old nodes' addresses, so the node takes one of these unless another is given. `fallback` is for a machine that has none of them.
    fn choose(
        args: &RestoreArgs,
        about: &About,
        is_local: impl Fn(&str) -> bool,
        fallback: Option<std::net::IpAddr>,
    ) -> Result<Self, Failure> {
        let mut candidates = about
            .members
            .iter()
            .filter(|one| args.node_id.is_none_or(|id| id == one.node));
        let known = match &args.peer_address {
            Some(peer) => candidates.find(|one| one.peer_address == *peer),
            None => candidates.find(|one| is_local(&one.peer_address)),
        };
        let Some(peer) = args
            .peer_address
            .clone()
            .or(known.map(|one| one.peer_address.clone()))
            .or(fallback.map(|host| format!("{host}:{}", Config::default().peer.port())))
        else {
            let nodes = about
                .members
                .iter()
                .map(|one| format!("node {} at {}", one.node, one.peer_address));
            let why = format!(
                "this machine has none of the old nodes' addresses; the backup has {}",
                Vec::from_iter(nodes).join(", ")
            );
            return Err(not_restored(Exit::Usage).because(why).next(
                "give the machine one of these addresses. Or name another with --peer-address, and run `quorate join` again on each agent. For a rehearsal, also add --drill",
            ));
        };
        let api = args
            .api_address
            .clone()
            .or(known.map(|one| one.api_address.clone()));
        let default_api = format!("{}:{}", split(&peer)?.0, Config::default().api.port());
        let first = about.members.iter().map(|one| one.node).min();
        Ok(Self {
            node: known
                .map(|one| one.node)
                .or(args.node_id)
                .or(first)
                .unwrap_or(1),
            api: api.unwrap_or(default_api),
            peer,
        })
    }

    /// Returns the new node's settings, in the form of flags of `quorate server`.
    fn settings(&self, args: &RestoreArgs, about: &About) -> Result<Map<String, Value>, Failure> {
        let ((host, peer_port), (api_host, api_port)) = (split(&self.peer)?, split(&self.api)?);
        if host != api_host {
            let why =
                format!("a node has one host for peers and the API, not {host} and {api_host}");
            return Err(not_restored(Exit::Usage)
                .because(why)
                .next("name them with --peer-address and --api-address"));
        }
        let listener = match host.parse::<std::net::IpAddr>() {
            Ok(ip) if ip.is_loopback() => host,
            _ if host.starts_with('[') => "[::]",
            _ => "0.0.0.0",
        };
        let mut settings = Config::restored_settings(&about.settings);
        let own = [
            ("advertise", Some(host.to_owned())),
            ("peer", Some(format!("{listener}:{peer_port}"))),
            ("api", Some(format!("{listener}:{api_port}"))),
            ("health", args.health.clone()),
            (
                "log-engine",
                json!(args.log_engine).as_str().map(str::to_owned),
            ),
        ];
        settings.extend(
            own.into_iter()
                .filter_map(|(key, value)| Some((key.to_owned(), value?.into()))),
        );
        Ok(settings)
    }
}

fn split(address: &str) -> Result<(&str, u16), Failure> {
    let parts = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| not_restored(Exit::Usage).because(format!("{address} is not HOST:PORT")))
}

/// Whether the host of `address` is this machine.
fn is_local(address: &str) -> bool {
    let mut resolved = address.to_socket_addrs().into_iter().flatten();
    resolved.any(|one| TcpListener::bind((one.ip(), 0)).is_ok())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use clap::FromArgMatches as _;

    use super::*;

    fn place(flags: &[&str], local: &str) -> Result<(u64, String, String), u8> {
        let command = RestoreArgs::augment_args(clap::Command::new("restore"));
        let args = RestoreArgs::from_arg_matches(
            &command.get_matches_from([&["restore", "file"], flags].concat()),
        )
        .unwrap();
        let mut about = About::default();
        about.members.resize_with(2, Default::default);
        for (member, id) in about.members.iter_mut().zip(1..) {
            (member.node, member.peer_address, member.api_address) =
                (id, format!("n{id}:1"), format!("n{id}:2"));
        }
        let place = Place::choose(&args, &about, |address| address.starts_with(local), None);
        place
            .map(|it| (it.node, it.peer, it.api))
            .map_err(|failure| failure.code)
    }

    #[test]
    fn the_node_is_the_one_that_had_this_address() {
        let found = |node, peer: &str, api: &str| Ok((node, peer.to_owned(), api.to_owned()));
        assert_eq!(place(&[], "n2"), found(2, "n2:1", "n2:2"));
        assert_eq!(place(&[], "other"), Err(Exit::Usage as u8));
        assert_eq!(place(&["--node-id", "1"], "n2"), Err(Exit::Usage as u8));
        assert_eq!(
            place(&["--peer-address", "new:1"], "n2"),
            found(1, "new:1", "new:6570")
        );
    }
}
