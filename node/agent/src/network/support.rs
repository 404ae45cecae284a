//! Decides whether this machine can join the task network, and describes it to the node.

use std::io;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs as _, UdpSocket};

use ipnet::Ipv4Net;
use quorate_dataplane::OwnNetwork;
use quorate_proto::agent::NetworkOffer;

use super::firewall::Firewall;
use super::netlink::Netlink;
use super::{VXLAN_OVERHEAD, netfilter, subnet};
use crate::config::{Config, TaskNetworkChoice};

/// A registration stays small even on a machine with a full routing table.
const ROUTES_MAX: usize = 4096;
/// Shorter prefixes are default routes, or the halves of one.
const ROUTE_PREFIX_MIN: u8 = 8;
pub(super) const ETHERNET_MTU: u32 = 1500;

/// The offer and the MTU of tasks, or why there can be none. `bridge` is this machine's address on Docker's default bridge.
pub(super) async fn examine(
    netlink: &Netlink,
    config: &Config,
    address: Option<&String>,
    bridge: Option<Ipv4Addr>,
) -> io::Result<(NetworkOffer, u32)> {
    let lacking = |text: &str| io::Error::other(text.to_owned());
    if !rustix::process::geteuid().is_root() {
        return Err(lacking("the agent does not run as root"));
    }
    if bridge.is_none_or(|bridge| UdpSocket::bind((bridge, 0)).is_err()) {
        return Err(lacking(
            "Docker's default bridge is not on this machine, or not in the agent's network namespace",
        ));
    }
    let host: Ipv4Addr = address.and_then(|text| text.parse().ok()).ok_or_else(|| {
        lacking(
            "the machine has no IPv4 address towards the nodes; set the attribute quorate.address",
        )
    })?;
    let mtu = if host.is_loopback() {
        ETHERNET_MTU
    } else {
        let owner = netlink
            .addresses()
            .await?
            .into_iter()
            .find(|(_, one)| *one == host);
        let link = netlink
            .links()
            .await?
            .into_iter()
            .find(|link| owner.is_some_and(|(index, _)| index == link.index));
        let link = link.ok_or_else(|| {
            lacking("no interface of this machine has the address in the attribute quorate.address")
        })?;
        if link.name == "lo" {
            ETHERNET_MTU
        } else {
            link.mtu
        }
    };
    // Any range will do: nothing is applied.
    let sample = Ipv4Net::new_assert(Ipv4Addr::new(192, 0, 2, 0), 24);
    let script = Firewall::new(
        OwnNetwork {
            host,
            subnet: sample,
            range: sample,
            vxlan_port: 1,
        },
        1,
    )
    .replace();
    netfilter::check(&script).await.map_err(|error| {
        lacking(&format!(
            "nftables is needed, from the package nftables: {error}"
        ))
    })?;
    let offer = NetworkOffer {
        host: host.into(),
        routes: used_ranges(netlink, config)
            .await?
            .into_iter()
            .map(Into::into)
            .collect(),
        is_required: config.task_network == TaskNetworkChoice::Required,
        claimed: subnet::claimed().into_iter().map(Into::into).collect(),
    };
    Ok((
        offer,
        config
            .task_mtu
            .map_or(mtu.saturating_sub(VXLAN_OVERHEAD), u32::from),
    ))
}

/// What the task network must not hide: the machine's routes, and the nodes and name servers, which it may reach by its default route.
pub(super) async fn used_ranges(netlink: &Netlink, config: &Config) -> io::Result<Vec<Ipv4Net>> {
    let routes = netlink
        .routes()
        .await?
        .into_iter()
        .filter(|(route, is_ours)| !is_ours && route.destination.prefix_len() >= ROUTE_PREFIX_MIN);
    let nodes = config
        .nodes
        .iter()
        .filter_map(|node| node.to_socket_addrs().ok())
        .flatten()
        .map(|node| node.ip());
    // With systemd-resolved the first names only its stub.
    let files = [
        config.resolv_conf.as_path(),
        "/run/systemd/resolve/resolv.conf".as_ref(),
    ];
    let resolvers = files.into_iter().flat_map(|file| {
        quorate_dataplane::name_servers(&std::fs::read_to_string(file).unwrap_or_default())
    });
    let hosts = nodes.chain(resolvers).filter_map(|address| {
        if let IpAddr::V4(address) = address {
            Some(address.into())
        } else {
            None
        }
    });
    let mut ranges = Ipv4Net::aggregate(
        &routes
            .map(|(route, _)| route.destination)
            .chain(hosts)
            .collect(),
    );
    ranges.truncate(ROUTES_MAX);
    Ok(ranges)
}
