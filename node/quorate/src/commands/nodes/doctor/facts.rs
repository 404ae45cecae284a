//! Collects the facts that the checks need. It connects only to Docker, this cluster's nodes, and its own probes, which it
//! removes afterwards.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_agent::{RuntimeChoice, TaskNetworkChoice};

use tokio::process::Command;
use tokio::time::timeout;

use super::firewall::{Firewall, Ports};
use super::latency::{self, Latency};
use crate::commands::daemons::{agent, server};
use crate::failure::{Exit, Failure};
use crate::settings::Given;

const WAIT: Duration = Duration::from_secs(10);
const DNS_PORT: u16 = 6574;

#[derive(Default)]
pub(super) struct Facts {
    pub(super) is_root: bool,
    pub(super) settings_errors: Vec<String>,
    pub(super) ignored_ecs_settings: Vec<String>,
    /// An address in the node's settings that the machine does not have.
    pub(super) foreign_address: Option<std::net::IpAddr>,
    /// Leftovers of an earlier installation, each with its fix.
    pub(super) leftovers: Vec<(String, String)>,
    /// A description of the Docker engine, or the connection error. `None` with the process runtime.
    pub(super) engine: Option<Result<String, String>>,
    /// `None` unless an engine answers.
    pub(super) engine_health: Option<quorate_agent::EngineHealth>,
    pub(super) controllers: BTreeSet<String>,
    /// `None` if systemd cannot say.
    pub(super) is_clock_synchronized: Option<bool>,
    pub(super) ports: Vec<Port>,
    /// The address of each node, with the error if connecting to it failed.
    pub(super) nodes: Vec<(String, Option<String>)>,
    pub(super) wants_task_network: bool,
    /// The machine's address, if it is public and the task network is not encrypted.
    pub(super) unencrypted_public_address: Option<std::net::Ipv4Addr>,
    pub(super) firewall: Firewall,
    /// The name and MTU of the default route's interface.
    pub(super) uplink: Option<(String, u64)>,
    pub(super) docker_mtu: Option<u64>,
    pub(super) task_mtu: Option<u64>,
    /// Directories with their free and total bytes.
    pub(super) disks: Vec<(PathBuf, u64, u64)>,
    /// `None` on a machine that is only an agent, and if the node's settings are invalid.
    pub(super) latency: Option<Latency>,
}

pub(super) struct Port {
    pub(super) number: u16,
    pub(super) protocol: &'static str,
    pub(super) purpose: &'static str,
    /// The program that listens on the port, unless that is Quorate.
    pub(super) holder: Option<String>,
}

/// A program's output, if it succeeds in time.
pub(crate) async fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let path = format!(
        "{}:/usr/sbin:/sbin",
        std::env::var("PATH").unwrap_or_default()
    );
    let output = timeout(
        WAIT,
        Command::new(program)
            .args(arguments)
            .env("PATH", path)
            .kill_on_drop(true)
            .output(),
    )
    .await
    .ok()?
    .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(super) async fn read(agent_file: Option<PathBuf>, node_file: Option<PathBuf>) -> Facts {
    let mut facts = Facts {
        is_root: rustix::process::geteuid().is_root(),
        controllers: controllers(),
        ..Facts::default()
    };
    let given = |file| Given::here(&serde_json::Map::new(), file);
    let (agent, _, ignored) = agent::settings(given(agent_file))
        .map_err(|error| facts.settings_errors.push(error.to_string()))
        .unwrap_or_default();
    let node = server::load_settings(given(node_file));
    let has_valid_node_settings = node.is_ok();
    let (node, _) = node
        .map_err(|error| facts.settings_errors.push(Failure::from(error).to_string()))
        .unwrap_or_default();
    (facts.ignored_ecs_settings, facts.task_mtu) = (ignored, agent.task_mtu.map(u64::from));
    facts.unencrypted_public_address = quorate_agent::unencrypted_public_address(&agent);
    facts.foreign_address = quorate_server::foreign_address(&node);
    facts.leftovers = Box::pin(quorate_agent::leftovers(&agent)).await;
    facts.leftovers.extend(node_without_settings(&node));
    if agent.runtime != RuntimeChoice::Process {
        let docker = quorate_agent::Config {
            runtime: RuntimeChoice::Docker,
            ..agent.clone()
        };
        let detected = quorate_agent::engine_version(&docker).await;
        facts.engine = Some(
            detected
                .map(|version| format!("Docker engine {version} answers"))
                .map_err(|error| {
                    Failure::new(Exit::Failed, "Docker does not answer")
                        .because(error)
                        .to_string()
                }),
        );
        facts.engine_health = quorate_agent::check_engine(&docker).await.ok();
        facts.wants_task_network = agent.task_network != TaskNetworkChoice::Off;
    }
    facts.is_clock_synchronized = output(
        "timedatectl",
        &["show", "--property=NTPSynchronized", "--value"],
    )
    .await
    .map(|text| text.trim() == "yes");
    let nodes = quorate_agent::first_nodes(&agent);
    let errors = futures::future::join_all(nodes.iter().map(|it| connect_error(&agent, it))).await;
    facts.nodes = nodes.into_iter().zip(errors).collect();
    let (links, routes) = (ip(&["link"]).await, ip(&["route", "show", "default"]).await);
    let mtu = |name: &str| links.iter().find(|link| link.ifname == name)?.mtu;
    let uplink = routes
        .first()
        .map(|route| route.dev.clone())
        .unwrap_or_default();
    (facts.docker_mtu, facts.uplink) = (mtu("docker0"), mtu(&uplink).map(|mtu| (uplink, mtu)));
    facts.ports = read_ports(&node, facts.wants_task_network, mtu("quorate0").is_some()).await;
    facts.firewall = Firewall::probe(&agent, Ports::of(Some(&node), &agent), true).await;
    if has_valid_node_settings {
        facts.latency = latency::measure(&node, &agent).await;
    }
    let engines = facts.engine_health.iter().flat_map(|it| &it.directories);
    facts.disks = [node.data_dir, agent.data_dir]
        .into_iter()
        .chain(engines.map(Into::into))
        .filter_map(disk)
        .collect();
    facts
}

/// Why a TCP connection to the address fails, if it does.
async fn connect_error(agent: &quorate_agent::Config, address: &str) -> Option<String> {
    timeout(WAIT, quorate_agent::reach_node(agent, address))
        .await
        .map_or(Some("no answer".to_owned()), |result| {
            result.err().map(|error| error.to_string())
        })
}

/// The ports that Quorate needs, each with the other program that has it, if any.
async fn read_ports(
    node: &quorate_server::Config,
    wants_task_network: bool,
    has_vxlan_link: bool,
) -> Vec<Port> {
    let mut needed = vec![
        (node.api.port(), "tcp", "a node's API"),
        (node.peer.port(), "tcp", "a node's peers"),
        (node.health.port(), "tcp", "a node's metrics"),
    ];
    if wants_task_network {
        needed.extend([
            (node.vxlan_port, "udp", "the task network"),
            (DNS_PORT, "udp", "the tasks' DNS"),
        ]);
    }
    let mut ports = Vec::new();
    for (number, protocol, purpose) in needed {
        let holder = holder(number, protocol, has_vxlan_link).await;
        ports.push(Port {
            number,
            protocol,
            purpose,
            holder,
        });
    }
    ports
}

/// Detects a cluster member's data directory whose settings were reset by purging the package. Returns the problem and its fix.
fn node_without_settings(node: &quorate_server::Config) -> Option<(String, String)> {
    let peers = quorate_server::last_known_peers(node)?;
    let is_remote = |peer: &String| !peer.starts_with("127.") && !peer.starts_with("localhost:");
    (node.peer.ip().is_loopback() && peers.iter().any(is_remote)).then(|| {
        (
            format!("{} holds a node of the cluster at {}, but the settings make that node listen only on loopback", node.data_dir.display(), peers.join(", ")),
            "restore the node's settings. If the node was removed from its cluster, delete the directory".to_owned(),
        )
    })
}

/// A link or a route, as `ip -json` prints it.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct IpEntry {
    ifname: String,
    mtu: Option<u64>,
    dev: String,
}

async fn ip(arguments: &[&str]) -> Vec<IpEntry> {
    serde_json::from_str(
        &output("ip", &[&["-json"], arguments].concat())
            .await
            .unwrap_or_default(),
    )
    .unwrap_or_default()
}

/// Returns the other program that listens on the port. A socket without a process belongs to the kernel, as with Quorate's own VXLAN link.
async fn holder(port: u16, protocol: &str, has_vxlan_link: bool) -> Option<String> {
    let sockets = output(
        "ss",
        &[
            "-Hlnp",
            &format!("--{protocol}"),
            &format!("sport = :{port}"),
        ],
    )
    .await?;
    let name = sockets.lines().next()?.split('"').nth(1);
    (name.map_or(!(has_vxlan_link && protocol == "udp"), |name| {
        name != "quorate"
    }))
    .then(|| {
        name.unwrap_or("the kernel or another user's process")
            .to_owned()
    })
}

fn controllers() -> BTreeSet<String> {
    if let Ok(unified) = fs::read_to_string("/sys/fs/cgroup/cgroup.controllers") {
        return unified.split_whitespace().map(str::to_owned).collect();
    }
    let table = fs::read_to_string("/proc/cgroups").unwrap_or_default();
    table
        .lines()
        .filter(|line| line.ends_with("\t1"))
        .filter_map(|line| line.split('\t').next())
        .map(str::to_owned)
        .collect()
}

/// Returns the directory with its disk's free and total bytes. If the directory does not exist yet, its nearest ancestor is measured.
fn disk(directory: PathBuf) -> Option<(PathBuf, u64, u64)> {
    let disk = directory
        .ancestors()
        .find_map(|path: &Path| rustix::fs::statvfs(path).ok())?;
    Some((
        directory,
        disk.f_bavail * disk.f_frsize,
        disk.f_blocks * disk.f_frsize,
    ))
}
