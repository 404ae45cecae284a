//! The probes between instances, which run on all of them at once in a round of `quorate network check`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use futures::future::try_join_all;
use quorate_dataplane::{Table, listener_ports};
use quorate_proto::agent::table_entry::Value;

use super::hop::{HostPort, allow_elsewhere};
use super::sockets::{ECHO_PORT, IP_AND_UDP_HEADER_BYTES, Origin, SMALL_BYTES};
use super::wiring::{Probe, probe_address};
use crate::network::firewall::Peer;

/// How long to wait for a peer's probe, whose container may still be starting.
const PEER_LIMIT: Duration = Duration::from_secs(10);
const LISTENERS_MAX: usize = 16;

/// Probes each peer from this instance's probe task and proxy. Returns the problems by instance id.
pub(super) async fn unreached(
    task: &Probe,
    mtu: u32,
    peers: &[Peer],
) -> io::Result<BTreeMap<String, String>> {
    let echo = |peer: &Peer| SocketAddrV4::new(probe_address(peer.subnet), ECHO_PORT);
    let (targets, full_size) = (
        BTreeSet::from_iter(peers.iter().map(echo)),
        mtu as usize - IP_AND_UDP_HEADER_BYTES,
    );
    let (from_task, from_proxy) = tokio::try_join!(
        Origin::Namespace(&task.namespace).targets_without_echo(
            targets.clone(),
            full_size,
            PEER_LIMIT
        ),
        Origin::Proxy.targets_without_echo(targets, SMALL_BYTES, PEER_LIMIT),
    )?;
    let problem = |peer: &Peer| {
        let from = match (
            from_task.contains(&echo(peer)),
            from_proxy.contains(&echo(peer)),
        ) {
            (true, true) => "neither a task nor the load balancer here reaches",
            (true, false) => "a task here does not reach",
            (false, true) => "the load balancer here does not reach",
            (false, false) => return None,
        };
        let Peer { instance, host, .. } = peer;
        let text = format!(
            "{from} a task on {instance} at {host}, although that machine answers on the task network. Either its probe container did not start in time, or one of the firewalls does not forward on qtask+ and quorate0; `quorate doctor` on each machine prints the fix"
        );
        Some((instance.clone(), text))
    };
    Ok(peers.iter().filter_map(problem).collect())
}

/// An instance that serves load balancers, with their TCP ports.
pub(super) struct Listeners {
    instance: String,
    addresses: Vec<SocketAddrV4>,
}

impl Listeners {
    /// The listeners of the next serving machine in address order, so that each machine is not tested by all the others.
    pub(super) fn after(table: &Table, own: Ipv4Addr) -> Option<Self> {
        let serving = table.values().filter_map(|value| match value {
            Value::Ingress(one)
                if one.is_available && !one.is_at_other_site && one.failed_balancers.is_empty() =>
            {
                Some((Ipv4Addr::from(one.address), one))
            }
            _ => None,
        });
        let others = serving.filter(|(host, _)| *host != own && !host.is_loopback());
        let (host, ingress) = others.min_by_key(|(host, _)| (*host < own, *host))?;
        let tcp = listener_ports(table)
            .into_iter()
            .filter(|port| !port.is_udp && port.floating_address.is_none());
        Some(Self {
            instance: ingress.instance_id.clone(),
            addresses: tcp
                .take(LISTENERS_MAX)
                .map(|port| SocketAddrV4::new(host, port.number))
                .collect(),
        })
    }

    /// Describes each port to which this machine cannot connect.
    pub(super) async fn problems(&self) -> io::Result<Vec<String>> {
        let connected = try_join_all(
            self.addresses
                .iter()
                .map(|to| Origin::Machine.connects(*to)),
        )
        .await?;
        let closed = self
            .addresses
            .iter()
            .zip(connected)
            .filter(|(_, is_open)| !is_open);
        let problem = |(address, _): (&SocketAddrV4, bool)| {
            let fix = allow_elsewhere(HostPort::tcp(address.port(), "a load balancer"));
            format!(
                "this machine cannot reach the load balancer of {} at {address}; there, run {fix}",
                self.instance
            )
        };
        Ok(closed.map(problem).collect())
    }
}
