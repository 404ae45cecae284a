//! Decides whether this machine can join the task network, and describes it to the node.

use std::io;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use ipnet::Ipv4Net;
use quorate_dataplane::OwnNetwork;
use quorate_proto::agent::NetworkOffer;

use super::firewall::Firewall;
use super::netlink::Netlink;
use super::{guard, netfilter, subnet};
use crate::config::{Config, TaskNetworkChoice};

/// Limits the reported routes, so that a registration stays small even with a full routing table.
const ROUTES_MAX: usize = 4096;
/// Shorter prefixes are default routes, or the halves of one.
const ROUTE_PREFIX_MIN: u8 = 8;
pub(super) const ETHERNET_MTU: u32 = 1500;

/// Builds the network offer for the registration, which later fills in `host`. Fails with the reason if the machine cannot join.
/// `bridge` is this machine's address on Docker's default bridge.
pub(super) async fn examine(
    netlink: &Netlink,
    config: &Config,
    bridge: Option<Ipv4Addr>,
) -> io::Result<NetworkOffer> {
    let lacking = |text: &str| io::Error::other(text.to_owned());
    if !rustix::process::geteuid().is_root() {
        return Err(lacking("the agent does not run as root"));
    }
    if bridge.is_none_or(|bridge| UdpSocket::bind((bridge, 0)).is_err()) {
        return Err(lacking(
            "Docker's default bridge is not on this machine, or not in the agent's network namespace",
        ));
    }
    // Any range will do: nothing is applied.
    let sample = Ipv4Net::new_assert(Ipv4Addr::new(192, 0, 2, 0), 24);
    let script = Firewall::new(
        OwnNetwork {
            host: sample.addr(),
            subnet: sample,
            range: sample,
            vxlan_port: 1,
            is_encrypted: false,
        },
        1,
    )
    .replace()
        + guard::SUPPORT_PROBE;
    // A slow machine still joins. Its tasks get no address until the real rules are in place.
    if let Err(error) = netfilter::check(&script).await
        && error.kind() != io::ErrorKind::TimedOut
    {
        return Err(lacking(&format!(
            "nftables is needed, with Linux 5.12 and nft 1.0 or newer, from the package nftables: {error}"
        )));
    }
    Ok(NetworkOffer {
        host: 0,
        routes: used_ranges(netlink, config)
            .await?
            .into_iter()
            .map(Into::into)
            .collect(),
        is_required: config.task_network == TaskNetworkChoice::Required,
        claimed: subnet::claimed().into_iter().map(Into::into).collect(),
    })
}

/// The MTU of tasks on this machine; `None` while no interface has the machine's address.
pub(super) async fn task_mtu(
    netlink: &Netlink,
    config: &Config,
    own: OwnNetwork,
) -> io::Result<Option<u32>> {
    if let Some(mtu) = config.task_mtu {
        return Ok(Some(mtu.into()));
    }
    let owner = netlink
        .addresses()
        .await?
        .into_iter()
        .find(|(_, one)| *one == own.host);
    let link = netlink
        .links()
        .await?
        .into_iter()
        .find(|link| owner.is_some_and(|(index, _)| index == link.index));
    Ok(link.map(|it| {
        if it.name == "lo" {
            ETHERNET_MTU
        } else {
            it.mtu
        }
        .saturating_sub(super::overhead(own))
    }))
}

/// The address ranges that the task network must not overlap: the machine's routes, the nodes and the name servers.
/// Nodes and name servers are added because the machine may reach them by its default route.
pub(super) async fn used_ranges(netlink: &Netlink, config: &Config) -> io::Result<Vec<Ipv4Net>> {
    let routes = netlink
        .routes()
        .await?
        .into_iter()
        .filter(|(route, is_ours)| !is_ours && route.destination.prefix_len() >= ROUTE_PREFIX_MIN);
    let nodes = config
        .nodes
        .iter()
        .flat_map(|node| crate::connection::tcp::last_resolved(node))
        .map(|node| node.ip());
    // With systemd-resolved, the first file lists only the local stub resolver.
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
