//! The members of a cluster (its nodes and agents) and their command lines. Members are saved in the cluster's state file.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::machine::Machine;
use super::options::{ClusterOptions, REGION};
use super::process::{Invocation, ProcessId};

/// The start of the agents' dynamic port ranges. The ranges of fifty agents fit above the kernel's ephemeral ports.
const DYNAMIC_PORTS_FIRST: usize = 61_000;
const DYNAMIC_PORTS_EACH: usize = 90;

/// Whether a member is a node or an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// A node of the control plane.
    Node,
    /// An agent.
    Agent,
}

/// The three addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// The address of the ECS API.
    pub api: String,
    /// The address that other nodes and agents connect to.
    pub peer: String,
    /// The address of the health endpoints.
    pub health: String,
}

/// The access key with which clients sign requests to a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyPair {
    /// The access key id.
    pub id: String,
    /// The secret access key. It needs no protection, because the cluster is local and exists only for a test.
    pub secret: String,
}

/// The account and access key that all members of a cluster share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Identity {
    /// A random twelve-digit account id. It distinguishes this cluster's ARNs and container labels from those of other clusters on the host.
    pub account: String,
    /// The key pair that the nodes accept.
    pub key_pair: KeyPair,
}

/// A node or agent of a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// `n1`, `a1` and so on.
    pub name: String,
    /// Whether the member is a node or an agent.
    pub role: Role,
    /// A node's addresses; none for an agent.
    pub addresses: Option<Addresses>,
    /// The member's current or most recent process.
    pub process: Option<ProcessId>,
    pub(super) invocation: Invocation,
}

impl Member {
    /// The `quorate` binary that the member runs.
    #[must_use]
    pub fn binary(&self) -> &Path {
        &self.invocation.program
    }

    /// Whether the member's process exists. A paused process counts as alive.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.process.is_some_and(ProcessId::is_alive)
    }

    /// The member's state: `running`, `paused` or `down`.
    #[must_use]
    pub fn condition(&self) -> &'static str {
        match self.process {
            Some(process) if process.is_paused() => "paused",
            Some(process) if process.is_alive() => "running",
            _ => "down",
        }
    }

    /// The member's data directory inside the cluster's `directory`.
    #[must_use]
    pub fn data_dir(&self, directory: &Path) -> std::path::PathBuf {
        directory.join(&self.name)
    }

    /// The path of the member's log file, which is kept across restarts.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.invocation.log
    }
}

/// The member names for a new cluster, nodes first.
pub(super) fn names(options: &ClusterOptions) -> Vec<String> {
    let nodes = (1..=options.nodes).map(|id| format!("n{id}"));
    let agents = (1..=options.agents).map(|id| format!("a{id}"));
    nodes.chain(agents).collect()
}

/// Node addresses on the loopback interface. Each node takes three of `ports`.
pub(super) fn on_loopback(ports: &[u16]) -> Vec<Addresses> {
    let nodes = ports.as_chunks().0.iter();
    let at = |&[api, peer, health]: &[u16; 3]| Addresses {
        api: local(api),
        peer: local(peer),
        health: local(health),
    };
    nodes.map(at).collect()
}

/// Node addresses on separate machines, with Quorate's default ports.
pub(super) fn on_machines(machines: &[Machine], nodes: usize) -> Vec<Addresses> {
    let at = |machine: &Machine| Addresses {
        api: format!("{}:6570", machine.address),
        peer: format!("{}:6571", machine.address),
        health: format!("{}:6572", machine.address),
    };
    machines.iter().take(nodes).map(at).collect()
}

/// Builds the members of a new cluster with their command lines. Starts no processes.
pub(super) fn build_members(
    options: &ClusterOptions,
    identity: &Identity,
    addresses: &[Addresses],
    machines: &[Machine],
) -> Vec<Member> {
    let everyone = |each: fn(usize, &Addresses) -> String| {
        addresses
            .iter()
            .enumerate()
            .map(|(at, addresses)| each(at + 1, addresses))
            .collect::<Vec<_>>()
            .join(",")
    };
    let nodes = everyone(|id, at| format!("{id}={}/{}", at.peer, at.api));
    let peers = everyone(|_, at| at.peer.clone());
    let servers = addresses.iter().enumerate().map(|(at, addresses)| {
        let id = at + 1;
        let mut arguments = words(&["server", "--node-id", &id.to_string(), "--nodes", &nodes]);
        arguments.extend(words(&[
            "--api",
            &addresses.api,
            "--peer",
            &addresses.peer,
            "--health",
            &addresses.health,
        ]));
        let key_file = options.directory.join(super::KEY_FILE);
        arguments.extend(words(&["--key-file", &key_file.to_string_lossy()]));
        arguments.extend(words(&["--region", REGION, "--account", &identity.account]));
        arguments.extend(words(&[
            "--lost-after",
            &format!("{}ms", options.lost_after.as_millis()),
        ]));
        arguments.extend(options.node_arguments.iter().cloned());
        let key = format!("{}:{}", identity.key_pair.id, identity.key_pair.secret);
        let environment = BTreeMap::from([("QUORATE_SERVER_ACCESS_KEY".to_owned(), key)]);
        member(
            options,
            format!("n{id}"),
            Role::Node,
            Some(addresses.clone()),
            arguments,
            environment,
        )
    });
    let agents = (1..=options.agents).map(|id| {
        let mut arguments = words(&[
            "agent",
            "--nodes",
            &peers,
            "--runtime",
            options.runtime.name(),
            "--dynamic-ports",
            &dynamic_ports(id),
        ]);
        arguments.extend(options.agent_arguments.iter().cloned());
        let name = format!("a{id}");
        if let Some(machine) = machines.iter().find(|machine| machine.name == name) {
            let zone = format!("ecs.availability-zone={}", machine.zone);
            arguments.extend(["--attribute".to_owned(), zone]);
        }
        // These agents share Docker's network namespace, which a test cluster must not modify. A flag can override this variable.
        let variables = (options.runtime == super::Runtime::Docker)
            .then(|| ("QUORATE_AGENT_TASK_NETWORK".to_owned(), "off".to_owned()));
        member(
            options,
            name,
            Role::Agent,
            None,
            arguments,
            variables.into_iter().collect(),
        )
    });
    servers.chain(agents).collect()
}

fn member(
    options: &ClusterOptions,
    name: String,
    role: Role,
    addresses: Option<Addresses>,
    mut arguments: Vec<String>,
    environment: BTreeMap<String, String>,
) -> Member {
    arguments.extend(words(&[
        "--data-dir",
        &options.directory.join(&name).to_string_lossy(),
    ]));
    let log = options.directory.join(format!("{name}.log"));
    let invocation = Invocation {
        program: options.binary.clone(),
        arguments,
        environment,
        log,
    };
    Member {
        name,
        role,
        addresses,
        process: None,
        invocation,
    }
}

/// An agent's range of dynamic host ports. The ranges of agents on the same host must not overlap.
fn dynamic_ports(agent: usize) -> String {
    let first = DYNAMIC_PORTS_FIRST + (agent - 1) * DYNAMIC_PORTS_EACH;
    format!("{first}-{}", first + DYNAMIC_PORTS_EACH - 1)
}

fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
