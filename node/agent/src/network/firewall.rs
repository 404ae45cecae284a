//! The nftables table of one instance, as scripts for `nft -f`: source checks, NAT and security groups, with the rules of
//! [`boundaries`] and [`perimeter`]. Does no I/O.
//!
//! It holds the rules of the groups that local tasks have, and an address set for each group or subnet that those rules name. A task on another
//! instance therefore costs at most one element in each of a few sets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use quorate_dataplane::{
    Boundaries, CLIENT_MARK, CONNECT_PORT, Change, DNS_PORT, OwnNetwork, PROXY_MARK, STABLE_RANGE,
    StableAddresses, VIRTUAL_RANGE, gateway, joins_members,
};
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{Interface, Rule, Wireguard};
use sha2::{Digest as _, Sha256};

use super::boundaries::{self, RuleSet};
use super::drains::Drains;
use super::matches::{PortSide, list, peers, ports, set_name};
use super::names::{OVERLAY, VETH_PREFIX, table_name};
use super::perimeter::{self, Perimeter};
use super::probe::probe_address;
use super::resets::RESET_MARK;
use super::translations::{self, Translations};

/// The bit in a connection's mark which says that the proxy has opened the connection from its client's address.
pub(super) const CLIENT_CONNECTION: u32 = 0x400;
/// The DNS queries that one task may send each second. AWS allows 1,024.
const DNS_QUERIES_PER_S: u32 = 2000;

/// Another instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Peer {
    pub(super) instance: String,
    pub(super) host: Ipv4Addr,
    pub(super) subnet: Ipv4Net,
    pub(super) is_at_other_site: bool,
    /// Set while the task network is encrypted.
    pub(super) wireguard: Option<Wireguard>,
}

pub(super) struct Firewall {
    own: OwnNetwork,
    metadata_port: u16,
    /// Whether the machine also needs the IPv6 table.
    pub(super) has_ipv6: bool,
    boundaries: Boundaries,
    perimeter: Perimeter,
    /// The rules of the IPv6 table that are installed in the kernel.
    installed_ipv6: Option<Vec<String>>,
    /// The addresses in each group, VPC and VPC subnet.
    members: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// Security group rules by group id, then by table key.
    rules: BTreeMap<String, BTreeMap<String, Rule>>,
    /// The tasks of this instance.
    pub(super) local: BTreeMap<Ipv4Addr, Interface>,
    /// All instances, this one included.
    pub(super) hosts: BTreeMap<String, Peer>,
    /// The security groups' sets and rules that are installed in the kernel.
    installed: (BTreeSet<String>, Vec<String>),
    stable: StableAddresses,
    /// The translations of stable addresses that are installed in the kernel.
    pub(super) translations: Translations,
    pub(super) drains: Drains,
}

impl Firewall {
    pub(super) fn new(own: OwnNetwork, metadata_port: u16) -> Self {
        Self {
            own,
            metadata_port,
            has_ipv6: false,
            boundaries: Boundaries::default(),
            perimeter: Perimeter::default(),
            installed_ipv6: None,
            members: BTreeMap::new(),
            rules: BTreeMap::new(),
            local: BTreeMap::new(),
            hosts: BTreeMap::new(),
            installed: Default::default(),
            stable: StableAddresses::default(),
            translations: Translations::new(),
            drains: Drains::default(),
        }
    }

    /// Applies changes of the endpoint table, and returns the `nft` script for them. The script is empty if this instance is unaffected.
    pub(super) fn apply(&mut self, changes: &[Change]) -> String {
        // For each element that is touched, whether it was there before.
        let mut touched: BTreeMap<(String, Ipv4Addr), bool> = BTreeMap::new();
        let mut are_rules_stale = self.boundaries.apply(changes) | self.perimeter.apply(changes);
        let mut are_hosts_stale = false;
        // Removals first: an address may pass from one task to another.
        let values = changes
            .iter()
            .map(|one| (&one.key, &one.old, false))
            .chain(changes.iter().map(|one| (&one.key, &one.new, true)));
        for (key, value, is_added) in values {
            match value {
                Some(Value::Interface(interface)) => {
                    are_rules_stale |= self.index_interface(interface, is_added, &mut touched);
                }
                Some(Value::Rule(rule)) => {
                    are_rules_stale = true;
                    set(
                        self.rules.entry(rule.group.clone()).or_default(),
                        key.clone(),
                        is_added.then(|| rule.clone()),
                    );
                }
                Some(Value::Host(host)) => {
                    are_hosts_stale = true;
                    let subnet = host
                        .subnet
                        .and_then(|subnet| subnet.net())
                        .filter(|_| is_added);
                    set(
                        &mut self.hosts,
                        key.clone(),
                        subnet.map(|subnet| Peer {
                            instance: key.clone(),
                            host: host.machine_address(),
                            subnet,
                            is_at_other_site: host.is_at_other_site,
                            wireguard: host.wireguard.clone(),
                        }),
                    );
                }
                _ => {}
            }
        }
        let mut lines = Vec::new();
        for ((label, address), was_there) in touched {
            let is_there = self
                .members
                .get(&label)
                .is_some_and(|all| all.contains(&address));
            if is_there != was_there && self.installed.0.contains(&label) {
                lines.push(format!(
                    "{} element @T {} {{ {address} }}",
                    if is_there { "add" } else { "delete" },
                    set_name(&label)
                ));
            }
        }
        if are_hosts_stale {
            lines.extend(self.host_elements());
        }
        if are_rules_stale {
            self.rules.retain(|_, rules| !rules.is_empty());
            lines.extend(self.update_rules());
        }
        let translated = self.update_translations(changes);
        self.drains.apply(changes, !translated.is_empty());
        lines.extend(translated);
        self.script(&lines) + &self.update_ipv6()
    }

    /// The script that replaces the IPv6 table. It is empty if that table is current.
    fn update_ipv6(&mut self) -> String {
        let rules = self.perimeter.ipv6_rules();
        if !self.has_ipv6 || self.installed_ipv6.as_ref() == Some(&rules) {
            return String::new();
        }
        let mut lines = ["add", "delete", "add"]
            .map(|verb| format!("{verb} table @T"))
            .to_vec();
        lines.extend(perimeter::fixed());
        lines.extend(self.installed_ipv6.insert(rules).iter().cloned());
        self.script_for("ip6", &lines)
    }

    fn update_translations(&mut self, changes: &[Change]) -> Vec<String> {
        if !self.stable.apply(changes) {
            return Vec::new();
        }
        let old = std::mem::replace(
            &mut self.translations,
            self.stable.translations(gateway(self.own.subnet)),
        );
        translations::update(&old, &self.translations, self.own.subnet)
    }

    /// The script that replaces the whole table, in one transaction.
    pub(super) fn replace(&mut self) -> String {
        self.installed = Default::default();
        self.installed_ipv6 = None;
        let mut lines = vec!["add table @T".to_owned(), "delete table @T".to_owned()];
        lines.extend(self.fixed());
        lines.extend(translations::update(
            &Translations::new(),
            &self.translations,
            self.own.subnet,
        ));
        lines.extend(self.host_elements());
        lines.extend(self.update_rules());
        self.script(&lines) + &self.update_ipv6()
    }

    /// How many objects the kernel's table has if nobody changed it: itself, and its sets, chains and rules.
    pub(super) fn object_count(&self) -> usize {
        self.fixed().len()
            + self.installed.0.len()
            + self.installed.1.len()
            + translations::object_count(&self.translations)
    }

    /// Adds a task's address to its groups, or removes it. Returns whether the task is local.
    fn index_interface(
        &mut self,
        interface: &Interface,
        is_added: bool,
        touched: &mut BTreeMap<(String, Ipv4Addr), bool>,
    ) -> bool {
        let address = Ipv4Addr::from(interface.address);
        // A subnet that the cluster does not know can have any id, also that of a group.
        let subnet = Some(&interface.subnet_id).filter(|id| id.starts_with("subnet-"));
        let replicas = replica_label(interface);
        let vpc = Some(&interface.vpc_id).filter(|id| !id.is_empty());
        for label in interface
            .groups
            .iter()
            .chain(subnet)
            .chain(vpc)
            .chain(&replicas)
        {
            let members = self.members.entry(label.clone()).or_default();
            let was_there = if is_added {
                !members.insert(address)
            } else {
                members.remove(&address)
            };
            touched.entry((label.clone(), address)).or_insert(was_there);
            if members.is_empty() {
                self.members.remove(label);
            }
        }
        let is_local = self.own.subnet.contains(&address);
        if is_local {
            set(
                &mut self.local,
                address,
                is_added.then(|| interface.clone()),
            );
        }
        is_local
    }

    fn script(&self, lines: &[String]) -> String {
        self.script_for("ip", lines)
    }

    fn script_for(&self, family: &str, lines: &[String]) -> String {
        let table = format!("{family} {}", table_name(self.own.subnet));
        lines
            .iter()
            .map(|line| line.replacen("@T", &table, 1) + "\n")
            .collect()
    }

    /// One line for each object that does not depend on tasks.
    fn fixed(&self) -> Vec<String> {
        let OwnNetwork {
            host,
            subnet,
            vxlan_port,
            ..
        } = self.own;
        let veth = format!("\"{VETH_PREFIX}*\"");
        let mut lines = [
            "add table @T",
            "add set @T hosts { type ipv4_addr; }",
            "add set @T gateways { type ipv4_addr; }",
            "add set @T proxies { type ipv4_addr; }",
            "add set @T dns_clients { type ipv4_addr; flags dynamic,timeout; timeout 10s; size 65535; }",
            "add chain @T ingress",
            "add chain @T egress",
        ]
        .map(str::to_owned)
        .to_vec();
        lines.extend(boundaries::CHAINS.map(|chain| format!("add chain @T {chain}")));
        lines.extend(perimeter::fixed());
        let mut hook = |name: &str, definition: &str, rules: &[String]| {
            lines.push(format!("add chain @T {name} {{ type {definition}; }}"));
            lines.extend(
                rules
                    .iter()
                    .map(|rule| format!("add rule @T {name} {rule}")),
            );
        };
        // Before destination NAT, so that egress rules see the address that the task asked for.
        hook(
            "from_tasks",
            "filter hook prerouting priority -150",
            &self.rules_from_tasks(&veth),
        );
        // After source NAT, so that a container on Docker's bridge counts as its instance.
        hook(
            "to_tasks",
            "filter hook postrouting priority 150",
            &self.rules_to_tasks(&veth),
        );
        let redirects = self.redirect_rules();
        hook("dns", "nat hook prerouting priority -110", &redirects);
        hook("host_dns", "nat hook output priority -110", &redirects);
        hook(
            "source_nat",
            "nat hook postrouting priority 100",
            &self.source_nat_rules(&veth),
        );
        if !host.is_loopback() && !self.own.is_encrypted {
            // The sender of a vxlan packet can spoof any inner source. A container's packet would arrive with its machine's address.
            let refused = [
                "ip saddr != @hosts".to_owned(),
                format!("ip daddr != {host}"),
                "iifname \"docker0\"".to_owned(),
            ];
            hook(
                "vxlan_in",
                "filter hook input priority 0",
                &refused.map(|test| format!("udp dport {vxlan_port} {test} drop")),
            );
            hook(
                "vxlan_out",
                "filter hook forward priority 0",
                &["dport", "sport"]
                    .map(|side| format!("udp {side} {vxlan_port} ip daddr @hosts drop")),
            );
        }
        lines.extend(translations::fixed(subnet));
        lines
    }

    /// Filters what tasks send. `veth` matches the interfaces of tasks.
    fn rules_from_tasks(&self, veth: &str) -> Vec<String> {
        let OwnNetwork { subnet, range, .. } = self.own;
        let gateway = gateway(subnet);
        vec![
            format!("iifname {veth} fib saddr . iif oif missing drop"),
            format!("iifname != \"lo\" ip saddr {range} fib saddr . iif oif missing drop"),
            // A flood would overflow the socket that all tasks share, before the server could apply their shares.
            format!(
                "ip daddr {gateway} udp dport {{ 53, {DNS_PORT} }} update @dns_clients {{ ip saddr limit rate over {DNS_QUERIES_PER_S}/second burst {DNS_QUERIES_PER_S} packets }} drop"
            ),
            format!("iifname != {veth} accept"),
            "ct state established,related accept".to_owned(),
            format!("ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 accept"),
            format!(
                "fib daddr type local tcp dport {} accept",
                self.metadata_port
            ),
            format!("ip daddr {VIRTUAL_RANGE} accept"),
            format!("ip daddr {STABLE_RANGE} accept"),
            format!("ip saddr {} accept", probe_address(subnet)),
            format!("ip saddr {subnet} jump egress"),
            format!("ip saddr {subnet} drop"),
        ]
    }

    /// Filters what tasks receive. `veth` matches the interfaces of tasks.
    fn rules_to_tasks(&self, veth: &str) -> Vec<String> {
        let subnet = self.own.subnet;
        let to_tasks = format!("oifname {veth} ip daddr {subnet}");
        vec![
            "ct state established,related accept".to_owned(),
            // The proxy has already applied the security groups on behalf of its client.
            "ip saddr @proxies accept".to_owned(),
            format!("meta mark {CLIENT_MARK} ct mark set ct mark | {CLIENT_CONNECTION} accept"),
            format!("meta mark {RESET_MARK} ct state untracked accept"),
            format!("ip daddr {} accept", probe_address(subnet)),
            format!("{to_tasks} jump ingress"),
            format!("{to_tasks} drop"),
        ]
    }

    /// Redirects DNS queries and connections to aliases to the agent's ports.
    fn redirect_rules(&self) -> Vec<String> {
        let OwnNetwork { subnet, range, .. } = self.own;
        let gateway = gateway(subnet);
        let dns = ["udp", "tcp"].map(|protocol| {
            format!("ip daddr {gateway} {protocol} dport 53 dnat to {gateway}:{DNS_PORT}")
        });
        // Another agent of this machine serves the aliases of its own tasks.
        let aliases = ["", "!= "].into_iter().zip([subnet, range]).map(|(test, sources)| {
            format!("ip saddr {test}{sources} ip daddr {VIRTUAL_RANGE} meta l4proto tcp dnat to {gateway}:{CONNECT_PORT}")
        });
        dns.into_iter().chain(aliases).collect()
    }

    /// Rewrites the source of the proxy's connections, and of traffic that leaves the task network.
    fn source_nat_rules(&self, veth: &str) -> [String; 3] {
        let OwnNetwork { subnet, range, .. } = self.own;
        // No interface has the subnet's first address, so nothing but a marked connection can come from it.
        let proxy = format!(
            "meta mark {PROXY_MARK} ip daddr {range} snat to {}",
            subnet.network()
        );
        let masquerade = format!(
            "ip saddr {subnet} oifname != {veth} oifname != {{ \"{OVERLAY}\", \"lo\" }} masquerade"
        );
        // The first translation wins, so this keeps the machine's own firewall from masquerading the client.
        [
            proxy,
            format!("meta mark {CLIENT_MARK} snat to ip saddr"),
            masquerade,
        ]
    }

    fn host_elements(&self) -> Vec<String> {
        let hosts: BTreeSet<_> = self.hosts.values().map(|peer| peer.host).collect();
        let gateways: BTreeSet<_> = self
            .hosts
            .values()
            .map(|peer| gateway(peer.subnet))
            .collect();
        let proxies = self
            .hosts
            .values()
            .map(|peer| peer.subnet.network())
            .collect();
        let sets = [
            ("hosts", hosts),
            ("gateways", gateways),
            ("proxies", proxies),
        ];
        sets.iter()
            .flat_map(|(name, all)| {
                [format!("flush set @T {name}")]
                    .into_iter()
                    .chain(elements(name, all))
            })
            .collect()
    }

    /// Installs the rules that the local tasks need, and the sets that those name.
    fn update_rules(&mut self) -> Vec<String> {
        let RuleSet {
            labels,
            lines: rules,
        } = self.wanted();
        if rules == self.installed.1 {
            return Vec::new();
        }
        let chains = ["ingress", "egress"]
            .iter()
            .chain(&boundaries::CHAINS)
            .chain(&perimeter::CHAINS);
        let mut lines = Vec::from_iter(chains.map(|chain| format!("flush chain @T {chain}")));
        for label in labels.difference(&self.installed.0) {
            lines.push(format!(
                "add set @T {} {{ type ipv4_addr; }}",
                set_name(label)
            ));
            lines.extend(
                self.members
                    .get(label)
                    .and_then(|all| elements(&set_name(label), all)),
            );
        }
        lines.extend(
            self.installed
                .0
                .difference(&labels)
                .map(|label| format!("delete set @T {}", set_name(label))),
        );
        lines.extend(rules.iter().cloned());
        self.installed = (labels, rules);
        lines
    }

    fn wanted(&self) -> RuleSet {
        let mut by_group: BTreeMap<Option<&String>, BTreeSet<Ipv4Addr>> = BTreeMap::new();
        for (address, interface) in &self.local {
            for group in interface
                .groups
                .iter()
                .map(Some)
                .chain(interface.groups.is_empty().then_some(None))
            {
                by_group.entry(group).or_default().insert(*address);
            }
        }
        let rules_of =
            |group: &String| self.rules.get(group).into_iter().flat_map(BTreeMap::values);
        let networks = by_group
            .iter()
            .filter_map(|(group, tasks)| Some(((*group)?, tasks)))
            .filter(|(group, _)| rules_of(group).any(joins_members))
            .collect();
        let RuleSet {
            mut labels,
            mut lines,
        } = boundaries::rules(&self.boundaries, &self.local, &networks, self.own.range);
        lines.extend(self.perimeter.rules(self.own.range));
        for (address, interface) in &self.local {
            if let Some(label) =
                replica_label(interface).filter(|_| !interface.private_ports.is_empty())
            {
                lines.push(private_ports_rule(*address, interface, &label));
                labels.insert(label);
            }
        }
        for (group, tasks) in &by_group {
            let tasks = list(tasks);
            let Some(group) = group else {
                lines.extend(self.cluster().map(|peer| {
                    format!("add rule @T ingress ip daddr {tasks} ip saddr {peer} accept")
                }));
                lines.push(format!("add rule @T egress ip saddr {tasks} accept"));
                continue;
            };
            for rule in rules_of(group) {
                let (chain, own, other) = if rule.is_egress {
                    ("egress", "saddr", "daddr")
                } else {
                    ("ingress", "daddr", "saddr")
                };
                labels.extend(rule.labels.iter().cloned());
                let ports = ports(rule, PortSide::Destination);
                lines.extend(self.peers(rule).iter().map(|peer| {
                    format!("add rule @T {chain} ip {own} {tasks} ip {other} {peer}{ports} accept")
                }));
            }
        }
        RuleSet { labels, lines }
    }

    /// The addresses of the cluster's tasks and machines.
    fn cluster(&self) -> [String; 2] {
        [self.own.range.to_string(), "@hosts".to_owned()]
    }

    /// A task has no public address, so a rule that admits every address admits only the cluster. A computer that routes to the
    /// task network needs a rule for its own range.
    fn peers(&self, rule: &Rule) -> Vec<String> {
        if !rule.is_egress && rule.cidr.is_some_and(|cidr| cidr.prefix == 0) {
            return self.cluster().to_vec();
        }
        peers(rule, self.own.range).collect()
    }
}

/// The label of all replicas of the task's service. It is a hash, because [`set_name`] would give two services one name.
fn replica_label(interface: &Interface) -> Option<String> {
    let service = &interface.replica_of;
    (!service.is_empty())
        .then(|| format!("replicas-{}", hex::encode(&Sha256::digest(service)[..16])))
}

fn private_ports_rule(address: Ipv4Addr, interface: &Interface, label: &str) -> String {
    let ports = Vec::from_iter(interface.private_ports.iter().map(u32::to_string));
    format!(
        "add rule @T ingress ip daddr {address} meta l4proto {{ tcp, udp }} th dport {{ {} }} ip saddr != @{} drop",
        ports.join(", "),
        set_name(label)
    )
}

fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

fn elements(name: &str, addresses: &BTreeSet<Ipv4Addr>) -> Option<String> {
    (!addresses.is_empty()).then(|| format!("add element @T {name} {}", list(addresses)))
}
