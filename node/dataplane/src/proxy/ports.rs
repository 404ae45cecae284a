//! Decides which sockets an ingress instance needs, and which listeners are behind each. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use quorate_proto::agent::Ingress;
use quorate_resources::elbv2::BalancerType;
use quorate_resources::shared_ports::{
    HostName, NameSource, can_share, host_names, is_on_instances, precedence,
};

use super::frontend::Frontend;
use super::hosts::VirtualHosts;
use super::records::{Balancer, Listener, Records};
use super::sockets::{Port, Purpose};
use crate::table::{Table, gateway};

const DELEGATED_DNS_PORT: u16 = 53;

pub(super) struct Compiled<'a> {
    pub(super) balancer: &'a Balancer,
    pub(super) listener: &'a Listener,
    pub(super) frontend: Arc<Frontend>,
}

/// Returns the sockets to open. Balancers with a listener that cannot share its port are added to `problems`.
pub(super) fn plan(
    records: &Records,
    mut all: Vec<Compiled<'_>>,
    addresses: &Addresses,
    problems: &mut BTreeMap<String, String>,
) -> BTreeMap<Port, Purpose> {
    all.sort_by_key(|one| precedence(one.balancer, one.listener));
    let (mut wanted, mut shared) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
    let mut add = |address, port, is_udp, purpose| {
        wanted
            .entry(Port {
                address: SocketAddrV4::new(address, port),
                is_udp,
            })
            .or_insert(purpose);
    };
    for one @ Compiled {
        balancer, listener, ..
    } in &all
    {
        let single = |stable| {
            Purpose::Listener(Arc::new(VirtualHosts::single(
                Arc::clone(&one.frontend),
                stable,
            )))
        };
        for &is_udp in listener.protocol.transports() {
            if let Some(address) = balancer.floating_address {
                add(
                    listener.bind_address.unwrap_or(address),
                    listener.port,
                    is_udp,
                    single(None),
                );
            }
            if let (Some(gateway), Some(port), Some(stable)) = (
                addresses.gateway,
                listener.gateway_port,
                balancer.stable_address,
            ) {
                add(
                    gateway,
                    port,
                    is_udp,
                    single(Some(SocketAddrV4::new(stable, listener.port))),
                );
            }
            if is_on_instances(balancer, listener) {
                shared.entry((listener.port, is_udp)).or_default().push(one);
            }
        }
    }
    for ((port, is_udp), mut candidates) in shared {
        let first = candidates[0];
        remove_conflicts(port, &mut candidates, problems);
        let purpose = Purpose::Listener(Arc::new(virtual_hosts(records, &candidates)));
        for address in first
            .listener
            .bind_address
            .map_or_else(|| addresses.shared(is_udp), |only| [only].into())
        {
            add(address, port, is_udp, purpose.clone());
        }
    }
    for (port, is_udp) in dns_ports(records, &all, addresses) {
        add(addresses.outside(), port, is_udp, Purpose::Dns);
    }
    wanted
}

/// Removes the candidates that cannot share the port with the first, and adds their balancers to `problems`.
fn remove_conflicts(
    port: u16,
    candidates: &mut Vec<&Compiled<'_>>,
    problems: &mut BTreeMap<String, String>,
) {
    let first = candidates[0];
    for other in candidates.extract_if(1.., |other| !can_share(first.listener, other.listener)) {
        let problem = format!(
            "port {port} is taken by the load balancer {}; give one of them a floating address",
            first.frontend.name
        );
        problems.insert(other.balancer.load_balancer_arn.clone(), problem);
    }
}

/// The ports that serve DNS on the outside address, and whether each is UDP.
fn dns_ports(records: &Records, all: &[Compiled<'_>], addresses: &Addresses) -> Vec<(u16, bool)> {
    // Another program may need port 53, so bind it only if a zone's name server has an address record.
    let is_name_server =
        records.recorded.iter().any(|name| {
            name.split('.').next() == Some(quorate_resources::route53::NAME_SERVERS[0])
        }) && all
            .iter()
            .all(|one| one.listener.port != DELEGATED_DNS_PORT);
    let mut ports = Vec::new();
    // On the gateway address, the DNS port belongs to the tasks' resolver.
    if Some(addresses.outside()) != addresses.gateway {
        for is_udp in [false, true] {
            ports.push((crate::DNS_PORT, is_udp));
            if is_name_server {
                ports.push((DELEGATED_DNS_PORT, is_udp));
            }
        }
    }
    ports
}

fn virtual_hosts(records: &Records, present: &[&Compiled<'_>]) -> VirtualHosts {
    // Only application balancers count as absent. A network balancer's name is valid here, because it may forward to this port.
    let absent = records.balancers.values().filter(|other| {
        other.r#type == BalancerType::Application
            && other.floating_address.is_none()
            && present
                .iter()
                .all(|one| one.balancer.dns_name != other.dns_name)
    });
    let deleted = records
        .names
        .iter()
        .filter(|(name, _)| records.balancers.values().all(|one| one.dns_name != **name));
    VirtualHosts::shared(
        present
            .iter()
            .map(|one| {
                (
                    Arc::clone(&one.frontend),
                    records.host_names(one.balancer, one.listener.protocol.has_tls()),
                )
            })
            .collect(),
        absent
            .flat_map(|other| {
                host_names(
                    other,
                    &records.names,
                    std::iter::empty(),
                    std::iter::empty(),
                )
            })
            .chain(
                deleted
                    .flat_map(|(_, names)| names)
                    .map(|(source, name)| HostName::new(*source, name)),
            )
            .filter(|name| name.source <= NameSource::Tag),
        &records.recorded,
        present[0].balancer.hostnames.is_empty(),
    )
}

/// Where an ingress instance listens.
pub(super) struct Addresses {
    /// The agent's `ingress-address`.
    configured: Ipv4Addr,
    instance: Ipv4Addr,
    gateway: Option<Ipv4Addr>,
}

impl Addresses {
    pub(super) fn of(table: &Table, own: &Ingress) -> Self {
        Self {
            configured: table
                .local()
                .map_or(0, |local| local.ingress_address)
                .into(),
            instance: own.address.into(),
            gateway: table.own().map(|own| gateway(own.subnet)),
        }
    }

    fn outside(&self) -> Ipv4Addr {
        if self.configured.is_unspecified() {
            self.instance
        } else {
            self.configured
        }
    }

    /// Where its connections to targets come from.
    pub(super) fn source(&self) -> Ipv4Addr {
        self.gateway.unwrap_or(self.instance)
    }

    /// The addresses to bind for a shared port. UDP avoids the wildcard, because a reply must come from the address that the client sent to.
    fn shared(&self, is_udp: bool) -> BTreeSet<Ipv4Addr> {
        if self.configured.is_unspecified() && !is_udp {
            [self.configured].into()
        } else {
            [self.outside()].into_iter().chain(self.gateway).collect()
        }
    }
}
