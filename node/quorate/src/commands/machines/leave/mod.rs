//! `quorate leave`: takes this machine out of its cluster, and erases its keys and its state.

mod erase;

use std::io::{self, IsTerminal as _};
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_agent::{AgentError, LocalInstance};
use quorate_operations::admin::{Node, NodeList};
use tokio::time::{Instant, sleep};

use self::erase::Erased;
use super::instance;
use crate::commands::ClientArgs;
use crate::commands::daemons::{agent, server};
use crate::commands::nodes::node::{self, NodeCommand};
use crate::commands::workloads::volume::jobs::{confirm, note};
use crate::failure::{Exit, Failure};
use crate::render::print;
use crate::settings::Given;
use crate::unit::Unit;

/// How long a removed agent or node gets to exit by itself. An agent first stops its tasks.
const EXIT_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(250);

const AFTER_AGENT: &str = "The agent had the secrets of its tasks. If it served load balancers, it also had their certificates' private keys.\n\
    If someone else gets this machine or its disk, replace those secrets and certificates.\n";
const AFTER_NODE: &str = "The node had the key file, which decrypts every secret and access key, and the key of the certificate authority.\n\
    If someone else gets this machine or its disk, run `quorate key-file rotate` and `quorate ca rotate`, and replace the access keys and the secrets.\n";

#[derive(Args, Debug)]
pub(crate) struct LeaveArgs {
    /// Data directory that `quorate init` or `quorate join` was given (repeatable) [default: the directories of this machine's node and agent]
    #[arg(long = "data-dir", value_name = "DIR")]
    data_dirs: Vec<PathBuf>,
    /// First move the current copies of sticky volumes to other instances
    #[arg(long, conflicts_with = "erase_only")]
    move_volumes: bool,
    /// Delete this machine's copies of sticky volumes without asking
    #[arg(long, conflicts_with = "keep_volumes")]
    delete_volumes: bool,
    /// Leave this machine's copies of sticky volumes in Docker without asking
    #[arg(long)]
    keep_volumes: bool,
    /// Do not call the cluster. Use this after `quorate instance remove` and `quorate node remove`, or if the cluster is gone
    #[arg(long)]
    erase_only: bool,
    /// Do not wait for tasks to move, and leave even with the current copy of a volume, or if the number of voters becomes even. With --erase-only, erase the cluster's last node
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation. This does not answer the question about volumes
    #[arg(long, short)]
    yes: bool,
}

/// The settings of a node or an agent on this machine.
struct Installed<C> {
    config: C,
    file: Option<PathBuf>,
}

impl LeaveArgs {
    /// The unit's settings file. The outer `None` means that the named directories have no such role.
    fn settings_file(&self, unit: &Unit) -> Option<Option<PathBuf>> {
        if self.data_dirs.is_empty() {
            return Some(unit.existing_file());
        }
        self.data_dirs
            .iter()
            .map(|directory| unit.file_in(directory))
            .find(|file| file.exists())
            .map(Some)
    }

    async fn agent(
        &self,
    ) -> Result<Option<(Installed<quorate_agent::Config>, LocalInstance)>, Failure> {
        let Some(file) = self.settings_file(&Unit::AGENT) else {
            return Ok(None);
        };
        let (config, ..) = agent::settings(Given::here(&serde_json::Map::new(), file.clone()))?;
        let instance = Box::pin(quorate_agent::local_instance(&config))
            .await
            .map_err(agent_failure)?;
        Ok(instance.map(|instance| (Installed { config, file }, instance)))
    }

    fn node(&self) -> Result<Option<Installed<quorate_server::Config>>, Failure> {
        let Some(file) = self.settings_file(&Unit::SERVER) else {
            return Ok(None);
        };
        let (config, _) =
            server::load_settings(Given::here(&serde_json::Map::new(), file.clone()))?;
        Ok(
            (config.consensus_dir().exists() || config.key_file().exists())
                .then_some(Installed { config, file }),
        )
    }

    /// Asks before anything is changed, so that a script without an answer changes nothing.
    fn deletes(&self, volumes: &[String]) -> Result<bool, Failure> {
        if volumes.is_empty() || self.delete_volumes || self.keep_volumes {
            return Ok(self.delete_volumes && !volumes.is_empty());
        }
        let what = format!(
            "this machine has copies of sticky volumes: {}",
            volumes.join(", ")
        );
        if !io::stdin().is_terminal() {
            return Err(
                Failure::new(Exit::Usage, format!("nothing was changed: {what}"))
                    .next("add --delete-volumes or --keep-volumes. To move the current copies to other machines first, also add --move-volumes"),
            );
        }
        note(&format!("Note that {what}."));
        Ok(confirm("Delete them from this machine, once it has left?").is_ok())
    }
}

fn agent_failure(error: AgentError) -> Failure {
    Failure::with_code(error.exit_code(), "the agent's state was not erased").because(error)
}

fn confirm_erasure(
    args: &LeaveArgs,
    agent: Option<&quorate_agent::Config>,
    node: Option<&quorate_server::Config>,
) -> Result<(), Failure> {
    let is_last_node = node
        .and_then(quorate_server::last_known_peers)
        .is_some_and(|peers| peers.is_empty());
    if is_last_node && args.erase_only && !args.force {
        return Err(Failure::new(Exit::Failed, "nothing was changed: this is the cluster's only node")
            .next("erasing it deletes the cluster's images, its backups and its key file, without which no off-site backup can be restored. Copy what you need, and add --force"));
    }
    if args.yes {
        return Ok(());
    }
    let of_agent = agent.iter().map(|config| &config.data_dir);
    for path in of_agent.chain(node.iter().map(|config| &config.data_dir)) {
        note(&format!(
            "This erases the keys and the state in {}.",
            path.display()
        ));
    }
    confirm("Take this machine out of its cluster?")
}

pub(crate) async fn run(args: &LeaveArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let agent = args.agent().await?;
    let node = args.node()?;
    if agent.is_none() && node.is_none() {
        return Err(
            Failure::new(Exit::NotFound, "this machine has no node and no agent")
                .next("run the command as root, or name the directory with --data-dir"),
        );
    }
    let node_config = node.as_ref().map(|node| &node.config);
    confirm_erasure(
        args,
        agent.as_ref().map(|(agent, _)| &agent.config),
        node_config,
    )?;
    let volumes = agent
        .as_ref()
        .map_or(&[][..], |(_, instance)| &instance.volumes);
    let deletes_volumes = args.deletes(volumes)?;
    if !args.erase_only {
        let instance = agent
            .as_ref()
            .map(|(_, instance)| instance)
            .filter(|it| !it.id.is_empty());
        Box::pin(remove_from_cluster(
            args,
            client_args,
            instance,
            node_config,
        ))
        .await?;
    }
    let mut erased = Erased::default();
    let mut advice = String::new();
    if let Some((agent, instance)) = &agent {
        Box::pin(stop_agent(args, &agent.config)).await?;
        if deletes_volumes {
            let deletion = quorate_agent::delete_volumes(&agent.config, &instance.volumes);
            Box::pin(deletion).await.map_err(agent_failure)?;
        } else {
            let described = |name| format!("the Docker volume {name}");
            erased.kept.extend(instance.volumes.iter().map(described));
        }
        erased.agent(&agent.config, agent.file.as_deref())?;
        advice += AFTER_AGENT;
    }
    if let Some(node) = &node {
        stop_node(args, &node.config).await?;
        erased.node(&node.config, node.file.as_deref())?;
        advice += AFTER_NODE;
    }
    let kept = String::from_iter(
        erased
            .kept
            .iter()
            .map(|what| format!("Kept: {}\n", crate::escape::value(what))),
    );
    print(&format!(
        "This machine has left, and its keys and state are deleted. Deleted files may still be recoverable from the disk.\n{kept}\n{advice}"
    ))
}

async fn remove_from_cluster(
    args: &LeaveArgs,
    client_args: &ClientArgs,
    instance: Option<&LocalInstance>,
    node: Option<&quorate_server::Config>,
) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let members = node::nodes(&client).await.map_err(|failure| {
        failure.next(
            "nothing was changed. Give this command an administrator's key and a node's address. Or run `quorate instance remove` and \
             `quorate node remove` elsewhere, and then here: quorate leave --erase-only",
        )
    })?;
    let own = node
        .map(|config| own_node(config, &members.value))
        .transpose()?;
    let own_id = own.map(|node| node.node_id);
    let others = || members.nodes.iter().filter(|it| Some(it.node_id) != own_id);
    // `node remove` promotes a learner in place of a voter.
    let voters_left =
        others().filter(|it| it.votes).count() + usize::from(others().any(|it| !it.votes));
    if own.is_some_and(|node| node.votes)
        && (voters_left == 0 || voters_left.is_multiple_of(2) && !args.force)
    {
        return Err(Failure::new(Exit::Failed, format!("nothing was changed: the cluster would have {voters_left} voting nodes"))
            .next(match voters_left {
                0 => "first join another node. To erase the last node, and the cluster with it, use --erase-only --force",
                _ => "first join another node. To accept an even number, add --force",
            }));
    }
    if let Some(instance) = instance {
        let removal = instance::remove::remove_one(
            &client,
            &instance.cluster,
            &instance.id,
            args.move_volumes,
            args.force,
        );
        Box::pin(removal).await?;
    }
    match own_id {
        Some(node) => {
            node::run(
                NodeCommand::Remove {
                    node,
                    force: args.force,
                },
                client_args,
            )
            .await
        }
        None => Ok(()),
    }
}

/// This machine's node among the members.
fn own_node<'a>(
    config: &quorate_server::Config,
    members: &'a NodeList,
) -> Result<&'a Node, Failure> {
    let advertised = config.address(config.node_id.unwrap_or_default()).peer;
    // Without `advertise`, the node follows its machine's address, which can be bound only here.
    let is_local = |address: &str| {
        address.parse::<std::net::SocketAddr>().is_ok_and(|it| {
            it.port() == config.peer.port()
                && config.peer.ip().is_unspecified()
                && TcpListener::bind((it.ip(), 0)).is_ok()
        })
    };
    members
        .nodes
        .iter()
        .find(|it| it.peer_address == advertised || is_local(&it.peer_address))
        .ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("nothing was changed: the cluster that this command calls has no node at {advertised}"))
                .next("check the cluster with `quorate node ls`. If this machine's node has been removed already, add --erase-only")
        })
}

/// Stops the unit, unless the user has named another installation's directories.
fn stop_unit(args: &LeaveArgs, unit: &Unit) -> Result<(), Failure> {
    if args.data_dirs.is_empty() && unit.packaged_file().is_some() {
        unit.systemctl("disable")?;
        unit.systemctl("stop")?;
    }
    Ok(())
}

fn still_runs(what: &str) -> Failure {
    Failure::new(
        Exit::DataDir,
        format!("the {what} still runs, so its state was not erased"),
    )
    .next("stop it, and repeat this command with --erase-only")
}

/// Waits until the agent has exited, and then removes its containers and its network.
async fn stop_agent(args: &LeaveArgs, config: &quorate_agent::Config) -> Result<(), Failure> {
    stop_unit(args, &Unit::AGENT)?;
    note("Waiting for the agent to exit. If it runs in the foreground and goes on, stop it.");
    let deadline = Instant::now() + EXIT_LIMIT;
    loop {
        match Box::pin(quorate_agent::clean(config)).await {
            Err(AgentError::DataDirInUse { .. }) if Instant::now() < deadline => sleep(POLL).await,
            Err(AgentError::DataDirInUse { .. }) => return Err(still_runs("agent")),
            result => return result.map(drop).map_err(agent_failure),
        }
    }
}

async fn stop_node(args: &LeaveArgs, config: &quorate_server::Config) -> Result<(), Failure> {
    stop_unit(args, &Unit::SERVER)?;
    note("Waiting for the node to exit. If it runs in the foreground and goes on, stop it.");
    let deadline = Instant::now() + EXIT_LIMIT;
    while TcpListener::bind(config.peer)
        .is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    {
        if Instant::now() >= deadline {
            return Err(still_runs("node"));
        }
        sleep(POLL).await;
    }
    Ok(())
}
