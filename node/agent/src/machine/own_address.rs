//! Tracks the address at which other machines reach this machine (the attribute `quorate.address`). Unless the address is
//! configured, it is detected again when the machine's network changes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use crate::connection::tcp;
use crate::machine::host::{ADDRESS, Host};

/// Reserved for documentation, so the route to it is the default route. Nothing is sent to it.
const ANY_OTHER_HOST: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9);

/// Where the address comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OwnAddress {
    /// The agent is not on a real machine, so nothing is looked up.
    #[default]
    Given,
    /// A setting names the address. Its interface, such as a tunnel, may come up after the agent.
    Configured { is_local: bool },
    /// The address is the machine's source address on the route to the nodes.
    Detected,
}

impl OwnAddress {
    /// Updates the host's attribute. Returns whether the agent has to register again.
    pub(crate) fn refresh(&mut self, host: &mut Host, nodes: &[String]) -> bool {
        let current = host
            .attributes
            .get(ADDRESS)
            .and_then(|it| it.parse::<IpAddr>().ok());
        match self {
            Self::Given => false,
            Self::Configured { is_local } => {
                let is_local_now = current.is_some_and(|it| UdpSocket::bind((it, 0)).is_ok());
                std::mem::replace(is_local, is_local_now) != is_local_now
            }
            Self::Detected => {
                let new = detect(nodes, current).filter(|it| Some(*it) != current);
                // While the network is down, only a node on this machine has a route.
                let new = new.filter(|it| !it.is_loopback() || current.is_none());
                host.attributes
                    .extend(new.map(|it| (ADDRESS.to_owned(), it.to_string())));
                new.is_some()
            }
        }
    }

    /// The address for the task network, or why there is none. `None` leaves the network's own offer as it is.
    pub(crate) fn for_task_network(self, host: &Host) -> Option<Result<Ipv4Addr, &'static str>> {
        match self {
            Self::Given => None,
            Self::Configured { is_local: false } => Some(Err(
                "no interface of this machine has the address in the attribute quorate.address",
            )),
            Self::Configured { .. } | Self::Detected => {
                let address = host.attributes.get(ADDRESS).and_then(|it| it.parse().ok());
                Some(address.ok_or("the machine has no IPv4 address towards the nodes; set the attribute quorate.address"))
            }
        }
    }
}

/// The machine's address toward one of `nodes`. Loopback is the last choice, IPv4 comes before IPv6, and among equals `current` stays.
pub(crate) fn detect(nodes: &[String], current: Option<IpAddr>) -> Option<IpAddr> {
    let mut targets = Vec::new();
    for node in nodes {
        let hop = tcp::first_hop(node);
        let resolved = tcp::last_resolved(&hop);
        // Debian resolves a machine's own name to 127.0.1.1, and a proxy may run on loopback.
        let is_name = node.parse::<SocketAddr>().is_err() && !node.starts_with("localhost:");
        let hides_address =
            (is_name || hop != *node) && resolved.iter().any(|it| it.ip().is_loopback());
        targets.extend(
            resolved
                .into_iter()
                .chain(hides_address.then_some(ANY_OTHER_HOST)),
        );
    }
    targets
        .into_iter()
        .filter_map(source_toward)
        .min_by_key(|it| (it.is_loopback(), it.is_ipv6(), Some(*it) != current))
}

/// Connecting a datagram socket sends nothing; it asks the kernel for the route.
fn source_toward(target: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = if target.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
