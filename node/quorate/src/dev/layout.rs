//! Computes the name, arguments, ports, directory and log file of every process of `quorate dev`. Nothing is started here.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use super::defaults;
use crate::failure::{Exit, Failure};

/// The name of the key file that all nodes share, in the top-level data directory.
pub(crate) const KEY_FILE: &str = "secret.key";

/// One process of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    /// `node 1`, `agent 2`.
    pub(crate) name: String,
    pub(crate) arguments: Vec<String>,
    /// Variables for this process alone.
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) data_dir: PathBuf,
    pub(crate) log: PathBuf,
}

/// A node and its three listeners.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) member: Member,
    pub(crate) api: SocketAddr,
    pub(crate) peer: SocketAddr,
    pub(crate) health: SocketAddr,
}

/// The whole cluster.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    pub(crate) nodes: Vec<Node>,
    pub(crate) agents: Vec<Member>,
    /// The secret of the administrator's access key.
    pub(crate) secret: String,
}

impl Layout {
    /// Lays out `nodes` nodes and `agents` agents of one runtime under a directory.
    pub(crate) fn new(
        directory: &Path,
        base_port: u16,
        nodes: u16,
        agents: u16,
        runtime: &str,
        secret: &str,
    ) -> Result<Self, Failure> {
        let last =
            u32::from(base_port) + u32::from(defaults::PORTS_PER_NODE) * u32::from(nodes - 1) + 2;
        if last > u32::from(u16::MAX) {
            return Err(Failure::new(
                Exit::Config,
                format!("{nodes} nodes from port {base_port} on would need port {last}"),
            )
            .next("choose a lower --base-port"));
        }
        let port =
            |number: u16, offset: u16| base_port + defaults::PORTS_PER_NODE * (number - 1) + offset;
        let address =
            |number, offset| SocketAddr::from((Ipv4Addr::LOCALHOST, port(number, offset)));
        let member_list: Vec<String> = (1..=nodes)
            .map(|n| format!("{n}={}/{}", address(n, 1), address(n, 0)))
            .collect();
        let peers: Vec<String> = (1..=nodes).map(|n| address(n, 1).to_string()).collect();

        let key_file = directory.join(KEY_FILE);
        let node = |number: u16| {
            let (api, peer, health) = (address(number, 0), address(number, 1), address(number, 2));
            let data_dir = directory.join(format!("node-{number}"));
            let flags = [
                ("--node-id", number.to_string()),
                ("--data-dir", data_dir.display().to_string()),
                ("--api", api.to_string()),
                ("--peer", peer.to_string()),
                ("--health", health.to_string()),
                ("--nodes", member_list.join(",")),
                ("--region", defaults::REGION.to_owned()),
                ("--task-network-range", task_network_range(base_port)),
                ("--key-file", key_file.display().to_string()),
            ];
            // The key is passed in a variable, because every user can see a process's arguments.
            let pair = format!("{}:{secret}", defaults::ACCESS_KEY_ID);
            let variables = vec![("QUORATE_SERVER_ACCESS_KEY".to_owned(), pair)];
            let log = directory.join(format!("node-{number}.log"));
            let member = Member {
                name: format!("node {number}"),
                arguments: arguments("server", &flags),
                variables,
                data_dir,
                log,
            };
            Node {
                member,
                api,
                peer,
                health,
            }
        };
        let agent = |number| agent_member(directory, base_port, number, agents, runtime, &peers);
        Ok(Self {
            nodes: (1..=nodes).map(node).collect(),
            agents: (1..=agents).map(agent).collect(),
            secret: secret.to_owned(),
        })
    }

    /// Fails if a port is taken, before anything has been started.
    pub(crate) fn check_ports(&self) -> Result<(), Failure> {
        for node in &self.nodes {
            for (address, flag) in [
                (node.api, "API"),
                (node.peer, "peer"),
                (node.health, "health"),
            ] {
                TcpListener::bind(address).map_err(|error| {
                    Failure::new(
                        Exit::PortTaken,
                        format!(
                            "cannot listen on {address}, the {flag} address of {}",
                            node.member.name
                        ),
                    )
                    .because(error)
                    .next("if another `quorate dev` is running, stop it. Otherwise choose another --base-port")
                })?;
            }
        }
        Ok(())
    }
}

/// Lays out agent `number` of `agents`, which connects to the nodes at `peers`.
fn agent_member(
    directory: &Path,
    base_port: u16,
    number: u16,
    agents: u16,
    runtime: &str,
    peers: &[String],
) -> Member {
    let data_dir = directory.join(format!("agent-{number}"));
    let flags = [
        ("--nodes", peers.join(",")),
        ("--data-dir", data_dir.display().to_string()),
        ("--runtime", runtime.to_owned()),
        ("--ecs-config", String::new()),
        ("--dynamic-ports", dynamic_ports(number, agents)),
        ("--ingress-address", Ipv4Addr::LOCALHOST.to_string()),
        (
            "--proxy-metrics",
            format!(
                "127.0.0.{number}:{}",
                base_port.saturating_add(defaults::PROXY_METRICS_OFFSET)
            ),
        ),
    ];
    // Only the first agent gets the GPUs, because agents on one machine must not share a GPU.
    let no_gpus = ("QUORATE_AGENT_GPUS".to_owned(), "[]".to_owned());
    let variables = Vec::from_iter((number > 1).then_some(no_gpus));
    let log = directory.join(format!("agent-{number}.log"));
    Member {
        name: format!("agent {number}"),
        arguments: arguments("agent", &flags),
        variables,
        data_dir,
        log,
    }
}

/// Derives the task network's range from the base port, avoiding the default range, so that several clusters can share this machine.
fn task_network_range(base_port: u16) -> String {
    format!("10.{}.0.0/19", 100 + base_port / 10 % 100)
}

/// The dynamic port range of agent `number`. The ranges of agents on one machine must not overlap.
fn dynamic_ports(number: u16, agents: u16) -> String {
    let (first, last) = defaults::DYNAMIC_PORTS;
    let share = (last - first + 1) / agents;
    let start = first + share * (number - 1);
    format!("{start}-{}", start + (share - 1))
}

fn arguments(role: &str, flags: &[(&str, String)]) -> Vec<String> {
    let flags = flags
        .iter()
        .flat_map(|(flag, value)| [(*flag).to_owned(), value.clone()]);
    std::iter::once(role.to_owned()).chain(flags).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn three_nodes_lie_ten_ports_apart() {
        let layout = Layout::new(Path::new("d"), 6570, 3, 2, "process", "the-secret").unwrap();
        let ports: Vec<_> = layout
            .nodes
            .iter()
            .map(|node| [node.api, node.peer, node.health].map(|address| address.port()))
            .collect();
        assert_eq!(
            ports,
            [[6570, 6571, 6572], [6580, 6581, 6582], [6590, 6591, 6592]]
        );
        let nodes = layout.nodes[2].member.arguments.join(" ");
        let members = "1=127.0.0.1:6571/127.0.0.1:6570,2=127.0.0.1:6581/127.0.0.1:6580,3=127.0.0.1:6591/127.0.0.1:6590";
        assert!(
            nodes.starts_with("server --node-id 3 --data-dir d/node-3 ") && nodes.contains(members),
            "{nodes}"
        );
        let agent = layout.agents[1].arguments.join(" ");
        assert_eq!(
            agent,
            "agent --nodes 127.0.0.1:6571,127.0.0.1:6581,127.0.0.1:6591 --data-dir d/agent-2 --runtime process --ecs-config  --dynamic-ports 63268-65535 --ingress-address 127.0.0.1 --proxy-metrics 127.0.0.2:6576"
        );
    }

    #[test]
    fn the_secret_is_not_among_the_arguments() {
        let layout = Layout::new(Path::new("d"), 6570, 1, 0, "process", "the-secret").unwrap();
        assert!(
            !layout.nodes[0]
                .member
                .arguments
                .join(" ")
                .contains("the-secret")
        );
    }

    #[test]
    fn a_taken_port_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let failure = Layout::new(Path::new("d"), port, 1, 0, "process", "the-secret")
            .unwrap()
            .check_ports()
            .unwrap_err();
        assert!(
            failure.code == 98
                && failure
                    .to_string()
                    .contains(&format!("127.0.0.1:{port}, the API address of node 1")),
            "{failure}"
        );
    }

    #[test]
    fn ports_end_at_65535() {
        assert_eq!(
            Layout::new(Path::new("d"), 65520, 3, 0, "process", "the-secret")
                .unwrap_err()
                .code,
            64
        );
    }
}
