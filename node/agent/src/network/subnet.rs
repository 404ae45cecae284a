//! One subnet as it is installed on this machine: its claim, firewall, links and data plane.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use ipnet::Ipv4Net;
use quorate_dataplane::{Change, OwnNetwork, Table, gateway};
use quorate_proto::agent::table_entry::Value;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

use super::conntrack::Conntrack;
use super::dataplane::Dataplane;
use super::firewall::Firewall;
use super::guard::{self, Guard};
use super::links::{self, Links, Overlay};
use super::names::{subnets_in, table_name};
use super::netlink::Netlink;
use super::wireguard::Tunnel;
use super::{dataplane, netfilter, resets};

pub(super) struct Subnet {
    pub(super) own: OwnNetwork,
    pub(super) firewall: Firewall,
    /// The kernel has the rules that `firewall` describes.
    pub(super) is_filtering: bool,
    guard: Guard,
    mtu: u32,
    /// Set while the machine exchanges traffic over WireGuard.
    pub(super) tunnel: Option<Tunnel>,
    /// Reserves the subnet. Abstract sockets are local to a network namespace, and the kernel frees them when the process exits.
    _claim: UnixDatagram,
}

/// The subnets of the agents that run on this machine.
pub(super) fn claimed() -> Vec<Ipv4Net> {
    subnets_in(&String::from_utf8_lossy(
        &std::fs::read("/proc/net/unix").unwrap_or_default(),
    ))
}

impl Subnet {
    /// Reserves the subnet for this agent, without installing anything.
    pub(super) fn claim(
        own: OwnNetwork,
        table: &Table,
        mtu: u32,
        metadata_port: u16,
        tunnel: Option<Tunnel>,
        guard: Guard,
    ) -> io::Result<Self> {
        let claim =
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(table_name(own.subnet))?);
        let claim = claim.map_err(|_| io::Error::other(format!("another agent on this machine uses {}; give its cluster another task-network-range", own.subnet)))?;
        let mut firewall = Firewall::new(own, metadata_port);
        firewall.has_ipv6 = netfilter::has_ipv6();
        firewall.apply(&table.as_changes());
        Ok(Self {
            own,
            firewall,
            is_filtering: false,
            guard,
            mtu,
            tunnel: tunnel.filter(|_| own.is_encrypted && !own.host.is_loopback()),
            _claim: claim,
        })
    }

    pub(super) fn links<'a>(&self, netlink: &'a Netlink) -> Links<'a> {
        let overlay = match self.tunnel {
            Some(_) => Overlay::WireGuard,
            None if self.own.is_encrypted || self.own.host.is_loopback() => Overlay::None,
            None => Overlay::Vxlan,
        };
        Links {
            overlay,
            netlink,
            own: self.own,
            mtu: self.mtu,
        }
    }

    /// Makes the overlay's device, routes and peers match the endpoint table.
    async fn sync_hosts(&mut self, netlink: &Netlink) -> io::Result<()> {
        let (links, hosts) = (self.links(netlink), &self.firewall.hosts);
        let device = links.sync_host(hosts).await?.wireguard;
        let own = hosts.values().find(|it| it.subnet == self.own.subnet);
        if let (Some(tunnel), Some(device), Some(own)) = (&mut self.tunnel, device, own) {
            tunnel
                .sync(
                    device,
                    own,
                    &Vec::from_iter(links.remote(hosts)),
                    self.own.range,
                )
                .await?;
        }
        Ok(())
    }

    /// Applies changes of the endpoint table to the kernel incrementally.
    pub(super) async fn follow(&mut self, netlink: &Netlink, changes: &[Change]) -> io::Result<()> {
        let script = self.firewall.apply(changes);
        if !self.is_filtering || !script.is_empty() && netfilter::apply(&script).await.is_err() {
            self.replace_rules().await?;
        }
        if changes
            .iter()
            .flat_map(|change| [&change.old, &change.new])
            .any(|value| matches!(value, Some(Value::Host(_))))
        {
            self.sync_hosts(netlink).await?;
        }
        Ok(())
    }

    /// Deletes stale flows to destinations that were removed from stable addresses, and finds the tasks that still have flows.
    pub(super) async fn review_flows(&mut self) -> io::Result<()> {
        let Firewall {
            drains,
            translations,
            ..
        } = &mut self.firewall;
        if !drains.is_due {
            return Ok(());
        }
        let failed = |error| {
            io::Error::other(format!(
                "cannot list the connections to stable addresses: {error}"
            ))
        };
        let flows = spawn_blocking(|| Conntrack::open()?.flows())
            .await?
            .map_err(failed)?;
        let unrouted = std::mem::take(&mut drains.unrouted);
        let (reset, flows): (Vec<_>, _) = flows
            .into_iter()
            .partition(|(flow, _)| unrouted.contains(&flow.destination));
        let stale = drains.review(flows, translations, tokio::time::Instant::now());
        spawn_blocking(|| {
            let conntrack = Conntrack::open()?;
            let directions = Vec::from_iter(reset.iter().filter_map(|(_, it)| it.directions));
            stale
                .into_iter()
                .chain(reset.into_iter().map(|(_, tuple)| tuple))
                .try_for_each(|tuple| conntrack.delete(tuple))?;
            // The clients come first, because the server's machine may be dead.
            let sockets = (0..2).flat_map(|side| directions.iter().map(move |it| it[side]));
            resets::provoke(&Vec::from_iter(sockets))
        })
        .await?
    }

    async fn replace_rules(&mut self) -> io::Result<()> {
        self.is_filtering = false;
        netfilter::apply(&self.firewall.replace()).await?;
        self.is_filtering = true;
        Ok(())
    }

    /// Compares everything with what it should be, and returns the addresses of tasks that have no link. The rules come first, so that
    /// nothing is ever forwarded without them.
    pub(super) async fn repair(
        &mut self,
        netlink: &Netlink,
        dataplane: &Dataplane,
        is_thorough: bool,
    ) -> io::Result<BTreeSet<Ipv4Addr>> {
        if !self.is_filtering || is_thorough {
            self.replace_rules().await?;
        } else if netfilter::object_count(self.own.subnet).await.ok()
            != Some(self.firewall.object_count())
        {
            warn!("something else changed the firewall rules of the task network; restoring them");
            self.replace_rules().await?;
        }
        self.guard.ensure().await?;
        if is_thorough {
            self.remove_abandoned(netlink).await?;
        }
        // A fault of the overlay must not keep this machine's own tasks and DNS from being repaired.
        let overlay = self.sync_hosts(netlink).await;
        let links = self.links(netlink);
        netfilter::set_docker_exceptions(true).await?;
        let missing = links.sync_tasks(&self.firewall.local).await?;
        dataplane.ensure(Some(gateway(self.own.subnet))).await?;
        overlay.map(|()| missing)
    }

    /// Removes subnets that have neither an agent nor a data plane. They are left over from a deleted data directory.
    async fn remove_abandoned(&self, netlink: &Netlink) -> io::Result<()> {
        for subnet in netfilter::tables().await? {
            if !claimed().contains(&subnet) && !dataplane::is_running(gateway(subnet)) {
                remove(netlink, subnet).await?;
            }
        }
        Ok(())
    }
}

/// Removes all that a subnet has on this machine. The rules go last, when no link is left to filter.
pub(super) async fn remove(netlink: &Netlink, subnet: Ipv4Net) -> io::Result<()> {
    info!(%subnet, "removing a subnet of the task network");
    dataplane::stop(gateway(subnet))?;
    let is_last = netfilter::tables()
        .await?
        .iter()
        .all(|other| *other == subnet);
    links::remove(netlink, subnet, is_last).await?;
    if is_last {
        netfilter::set_docker_exceptions(false).await?;
    }
    guard::remove(subnet).await?;
    netfilter::delete_table(subnet).await
}
