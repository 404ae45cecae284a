//! Security groups, network ACLs and the separation of VPCs, for proxied traffic. Does no I/O.
//!
//! A task's firewall admits every proxy, because it cannot see on whose behalf a connection comes. The proxy applies the rules instead.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{Acl, Isolation, Peering, Rule};

use crate::table::{Change, Table};

pub(crate) const TCP: u32 = 6;
pub(crate) const UDP: u32 = 17;
/// The client's port when a network ACL is asked about replies. Linux and the ephemeral ranges that AWS recommends all include it.
const REPLY_PORT: u32 = 49_152;

/// One end of a connection, with the attributes that security group rules match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Party {
    pub(crate) address: Ipv4Addr,
    /// The security groups. A party without groups is not filtered.
    pub(crate) groups: Vec<String>,
    pub(crate) subnets: Vec<String>,
    /// The VPC of a task or a load balancer. Empty for a party that is in no single VPC.
    pub(crate) vpc: String,
    /// Whether the party is an instance, which counts as part of every VPC.
    pub(crate) is_instance: bool,
}

/// How close a client is to the cluster, judged by its address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Distance {
    /// The client is a task or an instance.
    Cluster,
    /// Any other private address, or one of 100.64.0.0/10.
    Lan,
    Internet,
}

/// The range of real addresses that a rule matches. A VPC may overlap the task network's range. A rule for one of its subnets
/// then matches that subnet's tasks by label, and this returns `None`.
#[must_use]
pub fn real_range(rule: &Rule, task_network: Option<Ipv4Net>) -> Option<Ipv4Net> {
    let is_nominal = |cidr: &Ipv4Net| {
        !rule.labels.is_empty()
            && !rule.includes_instances
            && task_network.is_some_and(|range| range.contains(cidr))
    };
    rule.cidr?.net().filter(|cidr| !is_nominal(cidr))
}

/// Whether the rule matches the instances' own addresses. Bridge and host tasks are reached there, so an entry of a network ACL that
/// covers the task network also covers the instances.
#[must_use]
pub fn matches_instances(rule: &Rule, task_network: Option<Ipv4Net>) -> bool {
    let covers_tasks =
        |(cidr, range): (Ipv4Net, Ipv4Net)| cidr.prefix_len() > 0 && cidr.contains(&range);
    let cidr = rule.cidr.and_then(quorate_proto::agent::Cidr::net);
    rule.includes_instances
        || rule.group.is_empty() && cidr.zip(task_network).is_some_and(covers_tasks)
}

/// The network ACLs, the isolated subnets and the peerings of an endpoint table.
#[derive(Default)]
pub struct Boundaries {
    /// By subnet id.
    acls: BTreeMap<String, Acl>,
    /// By table key.
    peerings: BTreeMap<String, Peering>,
    /// By table key.
    isolations: BTreeMap<String, Isolation>,
}

impl Boundaries {
    /// Follows changes of the table. Returns whether any of them was relevant.
    pub fn apply(&mut self, changes: &[Change]) -> bool {
        let mut is_changed = false;
        for Change { key, old, new } in changes {
            match (old, new) {
                (_, Some(Value::Acl(acl))) => {
                    self.acls.insert(acl.subnet_id.clone(), acl.clone());
                }
                (Some(Value::Acl(acl)), _) => drop(self.acls.remove(&acl.subnet_id)),
                (_, Some(Value::Peering(peering))) => {
                    self.peerings.insert(key.clone(), peering.clone());
                }
                (Some(Value::Peering(_)), _) => drop(self.peerings.remove(key)),
                (_, Some(Value::Isolation(isolation))) => {
                    self.isolations.insert(key.clone(), isolation.clone());
                }
                (Some(Value::Isolation(_)), _) => drop(self.isolations.remove(key)),
                _ => continue,
            }
            is_changed = true;
        }
        is_changed
    }

    /// The subnet's network ACL, unless that ACL allows everything.
    #[must_use]
    pub fn acl(&self, subnet: &str) -> Option<&Acl> {
        self.acls.get(subnet)
    }

    /// The subnet's route table, unless that table has a default route.
    #[must_use]
    pub fn isolation(&self, subnet: &str) -> Option<&Isolation> {
        let mut all = self.isolations.values();
        all.find(|isolation| isolation.subnet_ids.iter().any(|id| id == subnet))
    }

    /// The VPC itself, and the VPCs that are peered with it.
    pub fn connected<'a>(&'a self, vpc: &'a str) -> impl Iterator<Item = &'a str> {
        let peers = self.peerings.values().filter_map(move |peering| {
            let (requester, accepter) = (
                peering.requester_vpc_id.as_str(),
                peering.accepter_vpc_id.as_str(),
            );
            if requester == vpc {
                Some(accepter)
            } else {
                (accepter == vpc).then_some(requester)
            }
        });
        std::iter::once(vpc).chain(peers)
    }
}

/// Whether the rule lets the members of its group connect to each other. Such a group, as of a Compose network that several
/// projects share, connects its members across VPCs.
#[must_use]
pub fn joins_members(rule: &Rule) -> bool {
    !rule.is_egress && rule.labels.contains(&rule.group)
}

#[derive(Default)]
pub(crate) struct FilterPolicy {
    boundaries: Boundaries,
    /// The rules by security group id, then by table key.
    rules: HashMap<String, BTreeMap<String, Rule>>,
    tasks: HashMap<Ipv4Addr, Party>,
    /// The address and the subnet of each instance on the task network, by its id.
    hosts: BTreeMap<String, (Ipv4Addr, Ipv4Net)>,
    range: Option<Ipv4Net>,
    /// This instance's subnet.
    subnet: Option<Ipv4Net>,
    bridge: Option<Ipv4Net>,
    pub(crate) rule_removed_at: Option<tokio::time::Instant>,
}

impl FilterPolicy {
    pub(crate) fn apply(&mut self, changes: &[Change], table: &Table) {
        self.boundaries.apply(changes);
        // Removals first: an address may pass from one task to another.
        for Change { key, old, .. } in changes {
            match old {
                Some(Value::Rule(rule)) => {
                    self.rules
                        .get_mut(&rule.group)
                        .map(|rules| rules.remove(key));
                    self.rule_removed_at = Some(tokio::time::Instant::now());
                }
                Some(Value::Interface(one)) => drop(self.tasks.remove(&one.address.into())),
                Some(Value::Host(_)) => drop(self.hosts.remove(key)),
                _ => {}
            }
        }
        for Change { key, new, .. } in changes {
            match new {
                Some(Value::Rule(rule)) => drop(
                    self.rules
                        .entry(rule.group.clone())
                        .or_default()
                        .insert(key.clone(), rule.clone()),
                ),
                Some(Value::Interface(one)) => {
                    // A subnet that the cluster does not know can have any id, also that of a group.
                    let subnets = Vec::from_iter(
                        Some(one.subnet_id.clone()).filter(|id| id.starts_with("subnet-")),
                    );
                    self.tasks.insert(
                        one.address.into(),
                        Party {
                            address: one.address.into(),
                            groups: one.groups.clone(),
                            subnets,
                            vpc: one.vpc_id.clone(),
                            is_instance: false,
                        },
                    );
                }
                Some(Value::Host(host)) => {
                    let subnet = host.subnet.and_then(|subnet| subnet.net());
                    // The private address of a machine at another site may belong to any device here.
                    let is_remote = host.is_at_other_site && host.wireguard.is_some();
                    let address = |subnet| {
                        if is_remote {
                            crate::gateway(subnet)
                        } else {
                            host.machine_address()
                        }
                    };
                    self.hosts
                        .extend(subnet.map(|subnet| (key.clone(), (address(subnet), subnet))));
                }
                _ => {}
            }
        }
        self.subnet = table.own().map(|own| own.subnet);
        (self.range, self.bridge) = (
            table.own().map(|own| own.range),
            table.local().and_then(|local| local.bridge?.net()),
        );
    }

    pub(crate) fn gateway_of(&self, instance: &str) -> Option<Ipv4Addr> {
        self.hosts
            .get(instance)
            .map(|(_, subnet)| crate::gateway(*subnet))
    }

    /// The gateway of the machine that has the task or host `address`, if that machine and this one are on the task network.
    pub(crate) fn gateway_for(&self, address: Ipv4Addr) -> Option<Ipv4Addr> {
        let found = self.hosts.values().find(|(host, subnet)| {
            subnet.contains(&address) || *host == address && !host.is_loopback()
        });
        self.range
            .and(found)
            .map(|(_, subnet)| crate::gateway(*subnet))
    }

    /// Whether two instances are agents of one machine.
    pub(crate) fn share_machine(&self, one: &str, other: &str) -> bool {
        let host = |instance| self.hosts.get(instance).map(|(host, _)| host);
        one == other || host(one).is_some() && host(one) == host(other)
    }

    pub(crate) fn is_task(&self, address: Ipv4Addr) -> bool {
        self.tasks.contains_key(&address)
    }

    /// Whether a task is on this machine, which may have several agents.
    pub(crate) fn is_local_task(&self, address: Ipv4Addr) -> bool {
        let machine = |address: Ipv4Addr| {
            self.hosts
                .values()
                .find(|it| it.1.contains(&address))
                .map(|it| it.0)
        };
        let machines = machine(address).zip(self.subnet.and_then(|it| machine(it.network())));
        self.is_task(address)
            && machines
                .is_some_and(|(its, own)| its == own || its.is_loopback() && own.is_loopback())
    }

    /// Whether a connection from this address comes from an instance's proxy. No interface has the first address of a subnet.
    pub(crate) fn is_proxy(&self, address: Ipv4Addr) -> bool {
        self.hosts.values().any(|it| it.1.network() == address)
    }

    /// Whether the address exists only inside a machine or on the task network.
    pub(crate) fn is_on_a_machine(&self, address: Ipv4Addr) -> bool {
        address.is_loopback()
            || [self.range, self.bridge]
                .iter()
                .flatten()
                .any(|it| it.contains(&address))
    }

    pub(crate) fn distance(&self, address: Ipv4Addr) -> Distance {
        if self.is_task(address) || self.party(address).is_instance {
            Distance::Cluster
        } else if address.is_private() || matches!(address.octets(), [100, 64..128, ..]) {
            Distance::Lan
        } else {
            Distance::Internet
        }
    }

    pub(crate) fn party(&self, address: Ipv4Addr) -> Party {
        self.tasks.get(&address).cloned().unwrap_or_else(|| Party {
            address,
            groups: Vec::new(),
            subnets: Vec::new(),
            vpc: String::new(),
            is_instance: address.is_loopback()
                || self.bridge.is_some_and(|bridge| bridge.contains(&address))
                || self
                    .hosts
                    .values()
                    .any(|(host, subnet)| address == *host || address == crate::gateway(*subnet)),
        })
    }

    /// Whether the groups and the network ACL of `to` let `from` in.
    pub(crate) fn admits(&self, from: &Party, to: &Party, protocol: u32, port: u16) -> bool {
        self.allows(to, false, from, (protocol, port.into()))
    }

    /// Whether `from` may connect to `target`. Only tasks with their own address are filtered, so other targets are always allowed.
    pub(crate) fn reaches(&self, from: &Party, target: Ipv4Addr, protocol: u32, port: u16) -> bool {
        self.tasks.get(&target).is_none_or(|to| {
            self.is_connected(from, to)
                && self.lets_out(from, to, protocol, port)
                && self.admits(from, to, protocol, port)
        })
    }

    /// Whether the egress rules and the network ACL of `from` allow a connection to `to`.
    pub(crate) fn lets_out(&self, from: &Party, to: &Party, protocol: u32, port: u16) -> bool {
        self.allows(from, true, to, (protocol, port.into()))
    }

    /// Whether the VPC of `to` is open to `from`. Only a task is kept out: a load balancer reaches the targets that it was given.
    pub(crate) fn is_connected(&self, from: &Party, to: &Party) -> bool {
        let shares_network = || {
            let shared = to.groups.iter().filter(|group| from.groups.contains(group));
            shared
                .filter_map(|group| self.rules.get(group))
                .flat_map(BTreeMap::values)
                .any(joins_members)
        };
        from.is_instance
            || from.vpc.is_empty()
            || to.vpc.is_empty()
            || self
                .boundaries
                .connected(&to.vpc)
                .any(|vpc| vpc == from.vpc)
            || shares_network()
    }

    fn allows(&self, own: &Party, is_egress: bool, peer: &Party, traffic: (u32, u32)) -> bool {
        let mut rules = own
            .groups
            .iter()
            .filter_map(|group| self.rules.get(group))
            .flat_map(BTreeMap::values);
        let has_rule =
            own.groups.is_empty() || rules.any(|rule| self.matches(rule, is_egress, peer, traffic));
        has_rule && self.passes_acl(own, is_egress, peer, traffic)
    }

    /// Whether one of the party's subnets passes both the connection and its replies. An ACL does not apply inside its subnet.
    fn passes_acl(&self, own: &Party, is_egress: bool, peer: &Party, traffic: (u32, u32)) -> bool {
        let passes = |acl: &Acl, is_egress, traffic| {
            let mut entries = acl.entries.iter();
            let first = entries.find(|entry| {
                entry
                    .rule
                    .as_ref()
                    .is_some_and(|rule| self.matches(rule, is_egress, peer, traffic))
            });
            first.is_some_and(|entry| entry.is_allowed)
        };
        own.subnets.is_empty()
            || own.subnets.iter().any(|subnet| {
                self.boundaries.acl(subnet).is_none_or(|acl| {
                    peer.subnets.contains(subnet)
                        || passes(acl, is_egress, traffic)
                            && passes(acl, !is_egress, (traffic.0, REPLY_PORT))
                })
            })
    }

    fn matches(
        &self,
        rule: &Rule,
        is_egress: bool,
        peer: &Party,
        (protocol, port): (u32, u32),
    ) -> bool {
        let has_port = rule.protocol.is_none_or(|number| {
            number == protocol
                && rule
                    .from
                    .is_none_or(|from| (from..=rule.to.unwrap_or(from)).contains(&port))
        });
        let has_peer = || {
            real_range(rule, self.range).is_some_and(|cidr| cidr.contains(&peer.address))
                || rule
                    .labels
                    .iter()
                    .any(|label| peer.groups.contains(label) || peer.subnets.contains(label))
                || peer.is_instance && matches_instances(rule, self.range)
        };
        rule.is_egress == is_egress && has_port && has_peer()
    }

    /// Whether a network ACL restricts one of the party's subnets.
    pub(crate) fn has_acl(&self, party: &Party) -> bool {
        party
            .subnets
            .iter()
            .any(|subnet| self.boundaries.acl(subnet).is_some())
    }
}
