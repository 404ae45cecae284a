//! The names that lead to a proxy: those of balancers and hosted zones, and the Service Connect aliases that a client can see.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use arc_swap::ArcSwap;
use quorate_proto::agent::{Alias, ConnectClient, Ingress};
use quorate_resources::route53::Zones;
use tokio_util::sync::CancellationToken;

use super::connection::Served;
use super::frontend::Frontend;
use super::group::Settings;
use super::hosts::VirtualHosts;
use super::records::Records;
use super::targets::Targets;
use crate::security::FilterPolicy;

#[derive(Default)]
pub(crate) struct ProxiedNames {
    /// The addresses of each balancer's DNS name: first for outside clients, then for tasks.
    balancers: HashMap<String, [Vec<Ipv4Addr>; 2]>,
    zones: BTreeSet<String>,
    pub(crate) hosted: Zones,
    /// The addresses of the name servers of public zones.
    pub(crate) name_servers: Vec<Ipv4Addr>,
    /// The virtual addresses of Service Connect aliases, by namespace and name.
    addresses: HashMap<(String, String), Ipv4Addr>,
    aliases: HashMap<(String, SocketAddrV4), Served>,
    /// This machine's tasks that are in a namespace, by their key in the table.
    pub(super) clients: BTreeMap<String, ConnectClient>,
    pub(super) task_subnet: Option<ipnet::Ipv4Net>,
}

impl ProxiedNames {
    /// Whether a balancer's name is directly below this domain.
    pub(crate) fn is_zone(&self, domain: &str) -> bool {
        self.zones.contains(domain)
    }

    pub(crate) fn for_outsider(&self, name: &str) -> Option<Vec<Ipv4Addr>> {
        self.balancers
            .get(name)
            .map(|addresses| addresses[0].clone())
    }

    pub(crate) fn for_task(&self, name: &str, client: IpAddr) -> Option<Vec<Ipv4Addr>> {
        let alias = self
            .namespaces(client)
            .find_map(|namespace| self.addresses.get(&(namespace.to_owned(), name.to_owned())));
        alias.map(|address| vec![*address]).or_else(|| {
            self.balancers
                .get(name)
                .map(|addresses| addresses[1].clone())
        })
    }

    pub(super) fn alias(&self, client: IpAddr, destination: SocketAddrV4) -> Option<&Served> {
        self.namespaces(client)
            .find_map(|namespace| self.aliases.get(&(namespace.to_owned(), destination)))
    }

    /// The Service Connect namespaces that `client` can see. A task with an address sees its own namespace. Any other container
    /// sees the namespaces of all local tasks without an address.
    fn namespaces(&self, client: IpAddr) -> impl Iterator<Item = &str> {
        let own = match client {
            IpAddr::V4(address)
                if self.task_subnet.is_some_and(|subnet| {
                    subnet.contains(&address) && address != crate::gateway(subnet)
                }) =>
            {
                address.to_bits()
            }
            _ => 0,
        };
        self.clients
            .values()
            .filter(move |one| one.address == own)
            .map(|one| one.namespace.as_str())
    }

    /// Points each balancer's name at the instances that can serve it, or at all instances if none can. Tasks get gateway
    /// addresses, so that their connections keep the task's identity.
    pub(super) fn set_balancers(
        &mut self,
        records: &Records,
        ingress: &BTreeMap<String, Ingress>,
        policy: &FilterPolicy,
    ) {
        let entries = records.balancers.values().map(|balancer| {
            let ports: Vec<u32> = records
                .listeners_of(balancer)
                .map(|one| one.port.into())
                .collect();
            let can_serve = |one: &&Ingress| {
                one.is_available
                    && !one.failed_balancers.contains(&balancer.load_balancer_arn)
                    && !one.contested_ports.iter().any(|port| ports.contains(port))
            };
            let rank = |one: &&Ingress| (can_serve(one), !one.is_at_other_site);
            let all = ingress.values().filter(|one| one.address != 0);
            let best = all.clone().map(|one| rank(&one)).max();
            let serving = all.filter(|one| Some(rank(one)) == best);
            let mut addresses = match balancer.floating_address {
                Some(address) => [vec![address], vec![address]],
                None => serving
                    .map(|one| {
                        (
                            Ipv4Addr::from(one.address),
                            policy
                                .gateway_of(&one.instance_id)
                                .unwrap_or(one.address.into()),
                        )
                    })
                    .unzip::<_, _, Vec<_>, Vec<_>>()
                    .into(),
            };
            if let Some(stable) = balancer
                .stable_address
                .filter(|_| balancer.floating_address.is_none())
            {
                // On the instances' addresses, the port of a private listener leads to another balancer.
                if records.listeners_of(balancer).any(|one| one.is_private) {
                    addresses = [vec![stable], vec![stable]];
                } else if ingress.values().any(|one| {
                    one.has_gateway_ports && policy.gateway_of(&one.instance_id).is_some()
                }) && records
                    .listeners_of(balancer)
                    .all(|one| one.gateway_port.is_some())
                {
                    addresses[1] = vec![stable];
                }
            }
            (balancer.dns_name.clone(), addresses)
        });
        self.balancers = entries.collect();
        self.name_servers = ingress
            .values()
            .filter(|one| one.address != 0)
            .map(|one| one.address.into())
            .collect();
        self.zones = self
            .balancers
            .keys()
            .filter_map(|name| Some(name.split_once('.')?.1.to_owned()))
            .collect();
    }

    /// Replaces the aliases. Open connections to an alias that still exists use its new target groups.
    pub(super) fn set_aliases<'a>(
        &mut self,
        all: impl Iterator<Item = &'a Alias>,
        targets: &mut Targets,
    ) {
        let mut old = std::mem::take(&mut self.aliases);
        self.addresses.clear();
        for alias in all {
            let is_http2 = alias.protocol() == quorate_proto::agent::alias::Protocol::Http2;
            alias.groups.keys().for_each(|name| {
                targets
                    .group(name)
                    .settings
                    .store(Arc::new(Settings::of_alias(is_http2)));
            });
            let (key, hosts) = (
                (
                    alias.namespace.clone(),
                    SocketAddrV4::new(alias.address.into(), alias.port as u16),
                ),
                Arc::new(VirtualHosts::single(
                    Arc::new(Frontend::of_alias(alias, targets)),
                    None,
                )),
            );
            let served = old.remove(&key).unwrap_or_else(|| Served {
                hosts: Arc::new(ArcSwap::new(Arc::clone(&hosts))),
                closed: CancellationToken::new(),
            });
            served.hosts.store(hosts);
            self.addresses.insert(
                (alias.namespace.clone(), alias.name.clone()),
                alias.address.into(),
            );
            self.aliases.insert(key, served);
        }
        old.into_values().for_each(|gone| gone.closed.cancel());
    }
}
