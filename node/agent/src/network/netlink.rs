//! Links, addresses, routes and neighbours of one network namespace, by netlink.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;

use futures::{Stream, TryStreamExt as _};
use ipnet::Ipv4Net;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::AddressAttribute;
use rtnetlink::packet_route::link::{
    InfoData, InfoKind, InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkMessage,
};
use rtnetlink::packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourState,
};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
    RouteType,
};
use rtnetlink::packet_route::rule::{RuleAction, RuleMessage};
use rtnetlink::{
    Handle, LinkUnspec, LinkVeth, LinkVxlan, LinkWireguard, NeighbourMessageBuilder,
    RouteMessageBuilder, RuleMessageBuilder,
};
use tokio_util::task::AbortOnDropHandle;

use super::names::{OVERLAY, vxlan_mac};
use super::wireguard::Device;

/// Marks our routes; `ip route show proto 81` lists them.
const PROTOCOL: RouteProtocol = RouteProtocol::Other(81);
const VNI: u32 = 81;
/// The mark on a task's replies to a client whose address the proxy has borrowed. The mark selects [`REPLY_TABLE`].
pub(super) const REPLY_MARK: u32 = 0x0006_0000;
/// The routing table that delivers such replies to the proxy. This is also the priority of its rule.
const REPLY_TABLE: u32 = 81;
/// The kernel interrupts a dump whose table changes meanwhile, as when containers start.
const DUMP_ATTEMPTS: usize = 20;

pub(super) struct Netlink {
    handle: Handle,
    _connection: AbortOnDropHandle<()>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) name: String,
    pub(super) alias: String,
    pub(super) mtu: u32,
    pub(super) is_up: bool,
    /// The local address and the port of a vxlan device.
    pub(super) vxlan: (Option<Ipv4Addr>, Option<u16>),
    /// Set for a WireGuard device.
    pub(super) wireguard: Option<Device>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Route {
    pub(super) destination: Ipv4Net,
    /// Without a link the destination is unreachable.
    pub(super) link: Option<u32>,
    pub(super) via: Option<Ipv4Addr>,
}

/// The kernel tables that map between IP addresses and MAC addresses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Neighbours {
    /// ARP: the MAC address of an IP address.
    Arp,
    /// A vxlan device's forwarding database: the machine behind a MAC address.
    Fdb,
}

fn failed(doing: &'static str) -> impl Fn(rtnetlink::Error) -> io::Error {
    move |error| match error {
        rtnetlink::Error::NetlinkError(message) => io::Error::new(
            message.to_io().kind(),
            format!("cannot {doing}: {}", message.to_io()),
        ),
        other => io::Error::other(format!("cannot {doing}: {other}")),
    }
}

/// Collects a dump, and repeats it if it was interrupted.
async fn dump<T, S>(start: impl Fn() -> S) -> Result<Vec<T>, rtnetlink::Error>
where
    S: Stream<Item = Result<T, rtnetlink::Error>>,
{
    for _ in 1..DUMP_ATTEMPTS {
        match start().try_collect().await {
            Err(rtnetlink::Error::IncompleteDump) => {}
            result => return result,
        }
    }
    start().try_collect().await
}

impl Netlink {
    /// Opens a netlink socket in the calling thread's network namespace.
    pub(super) fn connect() -> io::Result<Self> {
        let (connection, handle, _) = rtnetlink::new_connection()?;
        Ok(Self {
            handle,
            _connection: AbortOnDropHandle::new(tokio::spawn(async { drop(connection.await) })),
        })
    }

    pub(super) async fn links(&self) -> io::Result<Vec<Link>> {
        dump(|| self.handle.link().dump().execute().map_ok(parse_link))
            .await
            .map_err(failed("list links"))
    }

    pub(super) async fn link(&self, name: &str) -> io::Result<Option<Link>> {
        let found: Result<Vec<Link>, _> = self
            .handle
            .link()
            .dump()
            .match_name(name)
            .execute()
            .map_ok(parse_link)
            .try_collect()
            .await;
        match found {
            Err(rtnetlink::Error::NetlinkError(message))
                if message.to_io().raw_os_error()
                    == Some(rustix::io::Errno::NODEV.raw_os_error()) =>
            {
                Ok(None)
            }
            other => other
                .map(|mut all| all.pop())
                .map_err(failed("find a link")),
        }
    }

    pub(super) async fn add_vxlan(&self, host: Ipv4Addr, port: u16) -> io::Result<()> {
        let link = LinkVxlan::new(OVERLAY, VNI)
            .local(host)
            .port(port)
            .learning(false)
            .address(vxlan_mac(host));
        self.handle
            .link()
            .add(link.build())
            .execute()
            .await
            .map_err(failed("create the vxlan device"))
    }

    pub(super) async fn add_wireguard(&self) -> io::Result<()> {
        self.handle
            .link()
            .add(LinkWireguard::new(OVERLAY).build())
            .execute()
            .await
            .map_err(failed("create the WireGuard device"))
    }

    /// Creates a veth pair whose `inner` end is in `namespace`.
    pub(super) async fn add_veth(
        &self,
        outer: &str,
        (inner, mac): (&str, Vec<u8>),
        namespace: &File,
    ) -> io::Result<()> {
        let peer = LinkUnspec::new_with_name(inner)
            .address(mac)
            .setns_by_fd(namespace.as_raw_fd())
            .build();
        // An explicit MAC address keeps udev from changing the link.
        let link = LinkVeth::new(outer, inner)
            .address(vec![0x02, 0x51, 0, 0, 0, 0])
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer)]));
        self.handle
            .link()
            .add(link.build())
            .execute()
            .await
            .map_err(failed("create a veth pair"))
    }

    pub(super) async fn set_up(&self, link: u32, mtu: u32) -> io::Result<()> {
        self.handle
            .link()
            .set(LinkUnspec::new_with_ifindex(link).mtu(mtu).up().build())
            .execute()
            .await
            .map_err(failed("set a link up"))
    }

    pub(super) async fn set_alias(&self, link: u32, alias: &str) -> io::Result<()> {
        self.handle
            .link()
            .set(LinkUnspec::new_with_ifindex(link).alias(alias).build())
            .execute()
            .await
            .map_err(failed("name a link"))
    }

    /// Deletes a link. Succeeds if the kernel has already removed the link together with its namespace.
    pub(super) async fn delete_link(&self, link: &Link) -> io::Result<()> {
        match self.handle.link().del_ifindex(link.index).execute().await {
            Err(error) if self.link(&link.name).await?.is_some() => {
                Err(failed("delete a link")(error))
            }
            _ => Ok(()),
        }
    }

    /// Pairs of a link and an IPv4 address.
    pub(super) async fn addresses(&self) -> io::Result<Vec<(u32, Ipv4Addr)>> {
        let all = dump(|| self.handle.address().dump().execute())
            .await
            .map_err(failed("list addresses"))?;
        let local = |attribute: &AddressAttribute| match attribute {
            AddressAttribute::Local(IpAddr::V4(address)) => Some(*address),
            _ => None,
        };
        Ok(all
            .iter()
            .filter_map(|one| Some((one.header.index, one.attributes.iter().find_map(local)?)))
            .collect())
    }

    pub(super) async fn add_address(&self, link: u32, address: Ipv4Addr) -> io::Result<()> {
        self.handle
            .address()
            .replace_ip(link, address.into(), 32)
            .execute()
            .await
            .map_err(failed("add an address"))
    }

    pub(super) async fn delete_address(&self, link: u32, address: Ipv4Addr) -> io::Result<()> {
        self.handle
            .address()
            .del_ip(link, address.into(), 32)
            .execute()
            .await
            .map_err(failed("delete an address"))
    }

    /// The routes of the main table, each with whether it is ours.
    pub(super) async fn routes(&self) -> io::Result<Vec<(Route, bool)>> {
        let routes = self.handle.route();
        let all = dump(|| routes.dump().match_family(AddressFamily::Inet).execute())
            .await
            .map_err(failed("list routes"))?;
        // The kernel also lists what it has cached about single addresses, such as a path's MTU.
        let main = all.iter().filter(|one| {
            one.header.table == RouteHeader::RT_TABLE_MAIN
                && !one.header.flags.contains(RouteFlags::Cloned)
        });
        Ok(main
            .filter_map(|one| Some((parse_route(one)?, one.header.protocol == PROTOCOL)))
            .collect())
    }

    /// Adds or replaces a route. `source` is the preferred source address for local packets.
    pub(super) async fn add_route(&self, route: Route, source: Ipv4Addr) -> io::Result<()> {
        let message = route_message(route);
        let message = if route.link.is_some() {
            message.pref_source(source)
        } else {
            message
        };
        self.handle
            .route()
            .replace(message.build())
            .execute()
            .await
            .map_err(failed("add a route"))
    }

    pub(super) async fn delete_route(&self, route: Route) -> io::Result<()> {
        self.handle
            .route()
            .del(route_message(route).build())
            .execute()
            .await
            .map_err(failed("delete a route"))
    }

    /// Delivers the packets with [`REPLY_MARK`] to local sockets, whatever their destination. `range` is left to the main table, which
    /// the kernel may ask whether such a packet's source is valid.
    pub(super) async fn route_replies(&self, loopback: u32, range: Ipv4Net) -> io::Result<()> {
        let rules = self.handle.rule();
        let added = rules
            .add(reply_rule())
            .execute()
            .await
            .map_err(failed("add a routing rule"));
        if added
            .as_ref()
            .is_err_and(|it| it.kind() != io::ErrorKind::AlreadyExists)
        {
            return added;
        }
        let route = || {
            RouteMessageBuilder::<Ipv4Addr>::new_static()
                .table_id(REPLY_TABLE)
                .protocol(PROTOCOL)
        };
        let local = route()
            .kind(RouteType::Local)
            .scope(RouteScope::Host)
            .output_interface(loopback);
        let others = route()
            .kind(RouteType::Throw)
            .destination_prefix(range.network(), range.prefix_len());
        for message in [others, local] {
            self.handle
                .route()
                .replace(message.build())
                .execute()
                .await
                .map_err(failed("add a route"))?;
        }
        Ok(())
    }

    /// Removes what [`Self::route_replies`] has added, as far as it exists.
    pub(super) async fn unroute_replies(&self) -> io::Result<()> {
        let routes = self.handle.route();
        let all = dump(|| routes.dump().match_family(AddressFamily::Inet).execute())
            .await
            .map_err(failed("list routes"))?;
        for route in all.into_iter().filter(|it| {
            u32::from(it.header.table) == REPLY_TABLE && it.header.protocol == PROTOCOL
        }) {
            routes
                .del(route)
                .execute()
                .await
                .map_err(failed("delete a route"))?;
        }
        let deleted = self
            .handle
            .rule()
            .del(reply_rule())
            .execute()
            .await
            .map_err(failed("delete a routing rule"));
        deleted.or_else(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                Ok(())
            } else {
                Err(error)
            }
        })
    }

    /// Makes the permanent entries of a link equal to `wanted`.
    pub(super) async fn sync_neighbours(
        &self,
        link: u32,
        table: Neighbours,
        mut wanted: BTreeMap<Ipv4Addr, Vec<u8>>,
    ) -> io::Result<()> {
        let (neighbours, family) = (
            self.handle.neighbour(),
            if table == Neighbours::Arp {
                AddressFamily::Inet
            } else {
                AddressFamily::Bridge
            },
        );
        let all = dump(|| neighbours.dump().match_family(family).execute())
            .await
            .map_err(failed("list neighbours"))?;
        for found in all.into_iter().filter(|one| {
            one.header.ifindex == link
                && u16::from(one.header.state) & u16::from(NeighbourState::Permanent) != 0
        }) {
            let (mut address, mut mac) = (None, None);
            for attribute in &found.attributes {
                match attribute {
                    NeighbourAttribute::Destination(NeighbourAddress::Inet(one)) => {
                        address = Some(*one);
                    }
                    NeighbourAttribute::LinkLayerAddress(one) => mac = Some(one),
                    _ => {}
                }
            }
            match address.filter(|address| wanted.get(address) == mac) {
                Some(address) => drop(wanted.remove(&address)),
                None => neighbours
                    .del(found)
                    .execute()
                    .await
                    .map_err(failed("delete a neighbour"))?,
            }
        }
        for (address, mac) in wanted {
            let entry = NeighbourMessageBuilder::new()
                .ifindex(link)
                .family(family)
                .destination(address.into())
                .link_layer_address(&mac);
            let entry = match table {
                Neighbours::Arp => entry,
                Neighbours::Fdb => entry.flags(NeighbourFlags::Own),
            };
            neighbours
                .replace(entry.build())
                .execute()
                .await
                .map_err(failed("add a neighbour"))?;
        }
        Ok(())
    }
}

fn parse_link(message: LinkMessage) -> Link {
    let mut link = Link {
        index: message.header.index,
        is_up: message.header.flags.contains(LinkFlags::Up),
        ..Link::default()
    };
    for attribute in message.attributes {
        match attribute {
            LinkAttribute::IfName(name) => link.name = name,
            LinkAttribute::IfAlias(alias) => link.alias = alias,
            LinkAttribute::Mtu(mtu) => link.mtu = mtu,
            LinkAttribute::LinkInfo(infos) => {
                link.wireguard = infos.iter().find_map(|info| match info {
                    LinkInfo::Kind(InfoKind::Wireguard) => Some(Device::Kernel),
                    LinkInfo::Kind(InfoKind::Tun) => Some(Device::Userspace),
                    _ => None,
                });
                link.vxlan = infos.into_iter().find_map(parse_vxlan).unwrap_or_default();
            }
            _ => {}
        }
    }
    link
}

fn parse_vxlan(info: LinkInfo) -> Option<(Option<Ipv4Addr>, Option<u16>)> {
    let LinkInfo::Data(InfoData::Vxlan(options)) = info else {
        return None;
    };
    Some(
        options
            .into_iter()
            .fold((None, None), |found, option| match option {
                InfoVxlan::Local(address) => (Some(address), found.1),
                InfoVxlan::Port(port) => (found.0, Some(port)),
                _ => found,
            }),
    )
}

fn parse_route(message: &RouteMessage) -> Option<Route> {
    let (mut destination, mut link, mut via) = (Ipv4Addr::UNSPECIFIED, None, None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(address)) => destination = *address,
            RouteAttribute::Gateway(RouteAddress::Inet(address)) => via = Some(*address),
            RouteAttribute::Oif(index) => link = Some(*index),
            _ => {}
        }
    }
    Some(Route {
        destination: Ipv4Net::new(destination, message.header.destination_prefix_length).ok()?,
        link,
        via,
    })
}

fn reply_rule() -> RuleMessage {
    let rule = RuleMessageBuilder::<Ipv4Addr>::new()
        .priority(REPLY_TABLE)
        .fw_mark(REPLY_MARK);
    rule.action(RuleAction::ToTable)
        .table_id(REPLY_TABLE)
        .build()
}

fn route_message(route: Route) -> RouteMessageBuilder<Ipv4Addr> {
    let message = RouteMessageBuilder::<Ipv4Addr>::new_static()
        .destination_prefix(route.destination.network(), route.destination.prefix_len())
        .protocol(PROTOCOL);
    match (route.link, route.via) {
        (Some(link), Some(via)) => message.output_interface(link).gateway(via).onlink(),
        (Some(link), None) => message.output_interface(link).scope(RouteScope::Link),
        (None, _) => message.kind(RouteType::Unreachable),
    }
}
