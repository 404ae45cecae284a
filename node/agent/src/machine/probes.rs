//! The probes of `quorate doctor` and `quorate join`, which run beside the agent or before it.

use std::collections::BTreeSet;

use quorate_dataplane::listener_ports;
use quorate_proto::agent::table_entry::Value;
use quorate_resources::sites::{WIREGUARD_PORT, is_public};

use crate::config::{Config, TaskNetworkChoice};
use crate::network;
use crate::network::probe::{self, BlockedHop, HostFirewall, HostPort, Site};
use crate::runtime::{Docker, with_causes};
use crate::tasks::metadata;

/// Limits the ports that are probed, because each probe takes two sockets.
const TARGET_PORTS_MAX: usize = 100;

/// What probe containers found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskProbes {
    /// Probe containers cannot run on this machine, for the given reason.
    NotRun(String),
    /// A container or its link could not be created.
    Failed(String),
    /// The probes ran. The list holds the network hops that did not respond.
    Ran(Vec<BlockedHop>),
}

/// Starts probe containers and removes them. With `expects_agent`, an agent that has joined the task network has to answer them.
pub async fn probe_tasks(config: &Config, expects_agent: bool) -> TaskProbes {
    let docker = match Docker::connect(config).await {
        Ok(docker) => docker,
        Err(error) => return TaskProbes::NotRun(with_causes(&error)),
    };
    if let Some(obstacle) = docker.probe_obstacle() {
        return TaskProbes::NotRun(obstacle.to_owned());
    }
    let wants_task_network = config.task_network != TaskNetworkChoice::Off;
    let site = Site {
        wants_task_network,
        own: network::stored_table(&config.data_dir)
            .own()
            .filter(|_| expects_agent && wants_task_network),
        metadata_port: metadata::expected_port(config),
    };
    match Box::pin(probe::probe_tasks(&docker, site)).await {
        Ok(blocked) => TaskProbes::Ran(blocked),
        Err(error) => TaskProbes::Failed(error.to_string()),
    }
}

/// The ports that the agent was last told to serve to other machines; `None` before it has joined.
#[must_use]
pub fn served_ports(config: &Config) -> Option<Vec<HostPort>> {
    let table = network::stored_table(&config.data_dir);
    table.local()?;
    let overlay = table
        .own()
        .filter(|own| !own.host.is_loopback())
        .map(|own| {
            if own.is_encrypted {
                WIREGUARD_PORT
            } else {
                own.vxlan_port
            }
        })
        .map(|port| HostPort::udp(port, "the task network"));
    let listeners = listener_ports(&table)
        .into_iter()
        .filter(|_| table.ingress().is_some());
    let mut ports = Vec::from_iter(overlay.into_iter().chain(listeners.map(|port| HostPort {
        is_udp: port.is_udp,
        number: port.number,
        purpose: "a load balancer",
    })));
    ports.dedup();
    Some(ports)
}

/// What manages this machine's firewall.
pub async fn host_firewall(config: &Config) -> HostFirewall {
    let own = network::stored_table(&config.data_dir).own();
    HostFirewall::detect(own.map(|own| own.host).filter(|host| !host.is_loopback())).await
}

/// The ports of this machine to which load balancers send traffic.
#[must_use]
pub fn target_ports(config: &Config) -> Vec<HostPort> {
    let table = network::stored_table(&config.data_dir);
    let host = table.own().map(|own| own.host.to_bits());
    let targets = table.values().flat_map(|value| match value {
        Value::Targets(targets) => &targets.targets[..],
        _ => &[],
    });
    let own = targets.filter(|one| one.is_healthy && Some(one.address) == host);
    let ports = BTreeSet::from_iter(own.filter_map(|one| one.port.try_into().ok()));
    ports
        .into_iter()
        .take(TARGET_PORTS_MAX)
        .map(|port| HostPort::tcp(port, "a task behind a load balancer"))
        .collect()
}

/// This machine's public address, if its task network carries clear text from there.
#[must_use]
pub fn unencrypted_public_address(config: &Config) -> Option<std::net::Ipv4Addr> {
    let own = network::stored_table(&config.data_dir).own()?;
    (!own.is_encrypted && is_public(own.host)).then_some(own.host)
}
