//! The devices and routes of one instance: a routed veth pair for each task, and a route over vxlan or WireGuard to each other machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use quorate_dataplane::{OwnNetwork, STABLE_RANGE, VIRTUAL_RANGE, gateway};
use quorate_proto::agent::Interface;

use super::firewall::Peer;
use super::names::{OVERLAY, address_of_veth, task_mac, veth_name, vxlan_mac};
use super::netlink::{Link, Neighbours, Netlink, Route};
use super::{namespace, wireguard};

const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

/// What carries packets to other machines.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlay {
    /// The machine is known only by loopback, or lacks the WireGuard that the cluster requires.
    None,
    Vxlan,
    WireGuard,
}

pub(super) struct Links<'a> {
    pub(super) overlay: Overlay,
    pub(super) netlink: &'a Netlink,
    pub(super) own: OwnNetwork,
    pub(super) mtu: u32,
}

impl Links<'_> {
    /// The instances that are on other machines.
    pub(super) fn remote<'p>(
        &self,
        hosts: &'p BTreeMap<String, Peer>,
    ) -> impl Iterator<Item = &'p Peer> + use<'p> {
        let (own, overlay) = (self.own, self.overlay);
        hosts.values().filter(move |peer| {
            !peer.host.is_loopback()
                && match overlay {
                    Overlay::None => false,
                    Overlay::Vxlan => peer.host != own.host,
                    Overlay::WireGuard => {
                        peer.subnet != own.subnet && wireguard::key_of(peer).is_some()
                    }
                }
        })
    }

    /// Sets up forwarding, the gateway's address and the routes to all other instances. Returns the overlay's device. Idempotent.
    pub(super) async fn sync_host(&self, hosts: &BTreeMap<String, Peer>) -> io::Result<Link> {
        if fs::read_to_string(FORWARDING)?.trim() != "1" {
            fs::write(FORWARDING, "1")?;
        }
        let device = match self.overlay {
            Overlay::None if self.own.host.is_loopback() => existing(self.netlink, "lo").await?,
            Overlay::None => {
                self.delete_overlay_unless(|_| false).await?;
                existing(self.netlink, "lo").await?
            }
            Overlay::Vxlan => self.vxlan().await?,
            Overlay::WireGuard => self.wireguard().await?,
        };
        self.set_gateway(&device).await?;
        let loopback = existing(self.netlink, "lo").await?;
        self.netlink
            .route_replies(loopback.index, self.own.range)
            .await?;
        let mut wanted = BTreeSet::from([
            Route {
                destination: self.own.range,
                link: None,
                via: None,
            },
            // This route makes the gateway the source of the machine's own connections, so that tasks on other machines can reply.
            Route {
                destination: STABLE_RANGE,
                link: Some(device.index),
                via: None,
            },
        ]);
        if self.overlay == Overlay::Vxlan {
            self.sync_neighbours(&device, hosts).await?;
        }
        wanted.extend(self.remote(hosts).map(|peer| Route {
            destination: peer.subnet,
            link: Some(device.index),
            via: (self.overlay == Overlay::Vxlan).then(|| gateway(peer.subnet)),
        }));
        for (route, is_ours) in self.netlink.routes().await? {
            if is_ours && !wanted.remove(&route) && route.link == Some(device.index) {
                self.netlink.delete_route(route).await?;
            }
        }
        for route in wanted {
            self.netlink
                .add_route(route, gateway(self.own.subnet))
                .await?;
        }
        Ok(device)
    }

    async fn sync_neighbours(
        &self,
        vxlan: &Link,
        hosts: &BTreeMap<String, Peer>,
    ) -> io::Result<()> {
        let entries = |key: fn(&Peer) -> Ipv4Addr| {
            self.remote(hosts)
                .map(|peer| (key(peer), vxlan_mac(peer.host)))
                .collect()
        };
        self.netlink
            .sync_neighbours(vxlan.index, Neighbours::Fdb, entries(|peer| peer.host))
            .await?;
        self.netlink
            .sync_neighbours(
                vxlan.index,
                Neighbours::Arp,
                entries(|peer| gateway(peer.subnet)),
            )
            .await
    }

    /// Returns whether the overlay's device is missing afterwards.
    async fn delete_overlay_unless(&self, is_right: impl Fn(&Link) -> bool) -> io::Result<bool> {
        match self.netlink.link(OVERLAY).await? {
            Some(link) if is_right(&link) => Ok(false),
            Some(outdated) => self.netlink.delete_link(&outdated).await.map(|()| true),
            None => Ok(true),
        }
    }

    async fn wireguard(&self) -> io::Result<Link> {
        if self
            .delete_overlay_unless(|link| link.wireguard.is_some())
            .await?
        {
            wireguard::create(self.netlink).await?;
            disable_ipv6(OVERLAY)?;
        }
        let link = existing(self.netlink, OVERLAY).await?;
        self.set_up(&link).await.map(|()| link)
    }

    async fn vxlan(&self) -> io::Result<Link> {
        let OwnNetwork {
            host, vxlan_port, ..
        } = self.own;
        if self
            .delete_overlay_unless(|link| link.vxlan == (Some(host), Some(vxlan_port)))
            .await?
        {
            // Another agent on this machine may create the device first.
            self.netlink
                .add_vxlan(host, vxlan_port)
                .await
                .or_else(|error| {
                    if error.kind() == io::ErrorKind::AlreadyExists {
                        Ok(())
                    } else {
                        Err(error)
                    }
                })?;
            disable_ipv6(OVERLAY)?;
        }
        let link = existing(self.netlink, OVERLAY).await?;
        self.set_up(&link).await.map(|()| link)
    }

    async fn set_up(&self, link: &Link) -> io::Result<()> {
        if link.is_up && link.mtu == self.mtu {
            Ok(())
        } else {
            self.netlink.set_up(link.index, self.mtu).await
        }
    }

    /// Adds the gateway's address only if it is missing, because every change wakes the machine's network daemons.
    async fn set_gateway(&self, link: &Link) -> io::Result<()> {
        let address = gateway(self.own.subnet);
        if self
            .netlink
            .addresses()
            .await?
            .contains(&(link.index, address))
        {
            Ok(())
        } else {
            self.netlink.add_address(link.index, address).await
        }
    }

    /// Creates the task's interface in `namespace`, unless it exists. The alias is set last, so a link without an alias is incomplete.
    pub(super) async fn attach(
        &self,
        task: &Interface,
        namespace: &File,
        is_exclusive: bool,
    ) -> io::Result<()> {
        let (address, inner_name) = (
            Ipv4Addr::from(task.address),
            if is_exclusive { "eth0" } else { "eth1" },
        );
        let (name, inside) = (veth_name(address), netlink_in(namespace)?);
        match self.netlink.link(&name).await? {
            Some(link)
                if link.alias == task.task_id && inside.link(inner_name).await?.is_some() =>
            {
                return self
                    .route_virtual_ranges(&inside, inner_name, address)
                    .await;
            }
            Some(link) => self.netlink.delete_link(&link).await?,
            None => {}
        }
        let veth = Veth {
            name: &name,
            inner_name,
            gateway: gateway(self.own.subnet),
            address,
            destination: if is_exclusive {
                Ipv4Net::default()
            } else {
                self.own.range
            },
            mtu: self.mtu,
        };
        let outer = add_veth(self.netlink, namespace, &veth).await?;
        if !is_exclusive {
            self.route_virtual_ranges(&inside, inner_name, address)
                .await?;
        }
        self.netlink.set_alias(outer.index, &task.task_id).await
    }

    /// A task whose default route is Docker's bridge has to reach aliases and stable addresses from its own address.
    async fn route_virtual_ranges(
        &self,
        inside: &Netlink,
        link: &str,
        address: Ipv4Addr,
    ) -> io::Result<()> {
        let (link, via) = (
            Some(existing(inside, link).await?.index),
            Some(gateway(self.own.subnet)),
        );
        for destination in [VIRTUAL_RANGE.parse().expect("it is a range"), STABLE_RANGE] {
            inside
                .add_route(
                    Route {
                        destination,
                        link,
                        via,
                    },
                    address,
                )
                .await?;
        }
        Ok(())
    }

    /// Deletes the links that belong to no task and repairs the rest. Returns the addresses of tasks without a link.
    pub(super) async fn sync_tasks(
        &self,
        tasks: &BTreeMap<Ipv4Addr, Interface>,
    ) -> io::Result<BTreeSet<Ipv4Addr>> {
        let mut missing: BTreeSet<Ipv4Addr> = tasks.keys().copied().collect();
        let (routes, addresses) = (
            self.netlink.routes().await?,
            self.netlink.addresses().await?,
        );
        for (address, link) in veths(self.netlink, self.own.subnet).await? {
            if tasks
                .get(&address)
                .is_none_or(|task| task.task_id != link.alias)
            {
                self.netlink.delete_link(&link).await?;
                continue;
            }
            missing.remove(&address);
            let is_intact = routes.contains(&(task_route(&link, address), true))
                && addresses.contains(&(link.index, gateway(self.own.subnet)));
            // Ignore the error if the link is gone, because the task may have just ended.
            if !is_intact
                && let Err(error) = connect(
                    self.netlink,
                    &link,
                    (gateway(self.own.subnet), address),
                    self.mtu,
                )
                .await
                && self.netlink.link(&link.name).await?.is_some()
            {
                return Err(error);
            }
        }
        Ok(missing)
    }
}

/// A routed link between this machine and a namespace.
pub(super) struct Veth<'a> {
    pub(super) name: &'a str,
    pub(super) inner_name: &'a str,
    /// The address of the machine's end.
    pub(super) gateway: Ipv4Addr,
    pub(super) address: Ipv4Addr,
    /// The address range that the namespace routes over the link.
    pub(super) destination: Ipv4Net,
    pub(super) mtu: u32,
}

/// Creates and configures a veth pair. Returns its end on the machine.
pub(super) async fn add_veth(
    netlink: &Netlink,
    namespace: &File,
    veth: &Veth<'_>,
) -> io::Result<Link> {
    let inside = netlink_in(namespace)?;
    netlink
        .add_veth(
            veth.name,
            (veth.inner_name, task_mac(veth.address)),
            namespace,
        )
        .await?;
    disable_ipv6(veth.name)?;
    let (outer, inner) = (
        existing(netlink, veth.name).await?,
        existing(&inside, veth.inner_name).await?,
    );
    connect(netlink, &outer, (veth.gateway, veth.address), veth.mtu).await?;
    inside.set_up(inner.index, veth.mtu).await?;
    inside.add_address(inner.index, veth.address).await?;
    let route = Route {
        destination: veth.destination,
        link: Some(inner.index),
        via: Some(veth.gateway),
    };
    inside.add_route(route, veth.address).await.map(|()| outer)
}

/// Configures the machine's end of a task's link.
async fn connect(
    netlink: &Netlink,
    link: &Link,
    (gateway, address): (Ipv4Addr, Ipv4Addr),
    mtu: u32,
) -> io::Result<()> {
    netlink.set_up(link.index, mtu).await?;
    netlink.add_address(link.index, gateway).await?;
    netlink.add_route(task_route(link, address), gateway).await
}

fn netlink_in(namespace: &File) -> io::Result<Netlink> {
    let runtime = tokio::runtime::Handle::current();
    namespace::enter(namespace, || {
        let _context = runtime.enter();
        Netlink::connect()
    })
}

/// Removes a subnet's links and gateway. With `is_last`, also removes the overlay's device and the routes that all agents share.
pub(super) async fn remove(netlink: &Netlink, subnet: Ipv4Net, is_last: bool) -> io::Result<()> {
    for (_, link) in veths(netlink, subnet).await? {
        netlink.delete_link(&link).await?;
    }
    for (link, address) in netlink.addresses().await? {
        if address == gateway(subnet) {
            netlink.delete_address(link, address).await?;
        }
    }
    if is_last {
        netlink.unroute_replies().await?;
        if let Some(link) = netlink.link(OVERLAY).await? {
            netlink.delete_link(&link).await?;
        }
        for (route, _) in netlink
            .routes()
            .await?
            .into_iter()
            .filter(|(_, is_ours)| *is_ours)
        {
            netlink.delete_route(route).await?;
        }
    }
    Ok(())
}

async fn veths(netlink: &Netlink, subnet: Ipv4Net) -> io::Result<Vec<(Ipv4Addr, Link)>> {
    let links = netlink.links().await?.into_iter();
    Ok(links
        .filter_map(|link| {
            Some((
                address_of_veth(&link.name).filter(|address| subnet.contains(address))?,
                link,
            ))
        })
        .collect())
}

async fn existing(netlink: &Netlink, name: &str) -> io::Result<Link> {
    netlink
        .link(name)
        .await?
        .ok_or_else(|| io::Error::other(format!("the link {name} is gone")))
}

fn task_route(link: &Link, address: Ipv4Addr) -> Route {
    Route {
        destination: address.into(),
        link: Some(link.index),
        via: None,
    }
}

/// Security groups filter IPv4 only, so a task must not reach its machine by a link-local address.
fn disable_ipv6(link: &str) -> io::Result<()> {
    match fs::write(format!("/proc/sys/net/ipv6/conf/{link}/disable_ipv6"), "1") {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}
