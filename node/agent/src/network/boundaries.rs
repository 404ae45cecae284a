//! Generates the nftables rules that separate VPCs, and apply network ACLs and route tables. `@T` in a line stands for the table's name. This module
//! does no I/O.
//!
//! The rules see only the first packet of a connection. An ACL is stateless, so that packet is checked twice: as it is, and as its
//! reply will be.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use quorate_dataplane::{Boundaries, matches_instances};
use quorate_proto::agent::{Acl, Interface, Isolation, Rule};

use super::matches::{ICMP, PortSide, list, peers, ports, set_name};

/// The chains that hold these rules.
pub(super) const CHAINS: [&str; 6] = [
    "vpcs",
    "routes",
    "acl_in",
    "acl_in_reply",
    "acl_out",
    "acl_out_reply",
];
/// The addresses that need no route.
const PRIVATE_RANGES: &str = "{ 10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16 }";
const ICMP_ECHO_REPLY: u32 = 0;

/// Rules, and the labels of the address sets that they name.
#[derive(Default)]
pub(super) struct RuleSet {
    pub(super) labels: BTreeSet<String>,
    pub(super) lines: Vec<String>,
}

/// The rules for this instance's tasks. `networks` has the local members of each group whose members may connect across VPCs.
pub(super) fn rules(
    boundaries: &Boundaries,
    local: &BTreeMap<Ipv4Addr, Interface>,
    networks: &BTreeMap<&String, &BTreeSet<Ipv4Addr>>,
    range: Ipv4Net,
) -> RuleSet {
    let mut by_vpc = BTreeMap::<&str, BTreeSet<Ipv4Addr>>::new();
    let mut by_subnet = BTreeMap::<&str, BTreeSet<Ipv4Addr>>::new();
    for (address, interface) in local {
        if !interface.vpc_id.is_empty() {
            by_vpc
                .entry(&interface.vpc_id)
                .or_default()
                .insert(*address);
        }
        by_subnet
            .entry(&interface.subnet_id)
            .or_default()
            .insert(*address);
    }
    let mut rules = RuleSet::default();
    if !by_vpc.is_empty() {
        rules.lines.extend([
            "add rule @T ingress jump vpcs".to_owned(),
            format!("add rule @T vpcs ip saddr != {range} return"),
            "add rule @T vpcs ip saddr @gateways return".to_owned(),
        ]);
        for (group, tasks) in networks {
            rules.let_in(tasks, group);
        }
        for (vpc, tasks) in &by_vpc {
            for connected in BTreeSet::from_iter(boundaries.connected(vpc)) {
                rules.let_in(tasks, connected);
            }
            rules
                .lines
                .push(format!("add rule @T vpcs ip daddr {} drop", list(tasks)));
        }
    }
    let isolated = by_subnet
        .iter()
        .filter_map(|(subnet, tasks)| Some((boundaries.isolation(subnet)?, tasks)));
    rules.isolate(&Vec::from_iter(isolated), range);
    let acls = Vec::from_iter(
        by_subnet
            .iter()
            .filter_map(|(subnet, tasks)| Some((boundaries.acl(subnet)?, tasks))),
    );
    if !acls.is_empty() {
        for (from, chain) in [("ingress", "acl_in"), ("egress", "acl_out")] {
            rules.lines.extend(
                ["", "_reply"].map(|suffix| format!("add rule @T {from} jump {chain}{suffix}")),
            );
        }
    }
    for (acl, tasks) in acls {
        for opens_connection in [false, true] {
            for side in [PortSide::Destination, PortSide::Source] {
                rules.add_acl(acl, tasks, opens_connection, side, range);
            }
        }
    }
    rules
}

impl RuleSet {
    fn let_in(&mut self, tasks: &BTreeSet<Ipv4Addr>, label: &str) {
        self.labels.insert(label.to_owned());
        self.lines.push(format!(
            "add rule @T vpcs ip daddr {} ip saddr @{} return",
            list(tasks),
            set_name(label)
        ));
    }

    fn isolate(&mut self, subnets: &[(&Isolation, &BTreeSet<Ipv4Addr>)], range: Ipv4Net) {
        if subnets.is_empty() {
            return;
        }
        self.lines.push("add rule @T egress jump routes".to_owned());
        let inside = [PRIVATE_RANGES, "@hosts", &range.to_string()];
        self.lines
            .extend(inside.map(|to| format!("add rule @T routes ip daddr {to} return")));
        for (isolation, tasks) in subnets {
            let start = format!("add rule @T routes ip saddr {}", list(tasks));
            let routes = isolation.routes.iter().filter_map(|route| route.net());
            self.lines
                .extend(routes.map(|to| format!("{start} ip daddr {to} return")));
            self.lines.push(format!("{start} drop"));
        }
    }

    /// Adds one of the four checks of an ACL: for connections that the tasks open or accept, either of the request, which goes to
    /// the first packet's destination port, or of the reply, which goes to its source port.
    fn add_acl(
        &mut self,
        acl: &Acl,
        tasks: &BTreeSet<Ipv4Addr>,
        opens_connection: bool,
        side: PortSide,
        range: Ipv4Net,
    ) {
        let (chain, own, other) = if opens_connection {
            ("acl_out", "saddr", "daddr")
        } else {
            ("acl_in", "daddr", "saddr")
        };
        let (suffix, is_egress) = match side {
            PortSide::Destination => ("", opens_connection),
            PortSide::Source => ("_reply", !opens_connection),
        };
        let start = format!("add rule @T {chain}{suffix} ip {own} {}", list(tasks));
        self.labels.insert(acl.subnet_id.clone());
        self.lines.push(format!(
            "{start} ip {other} @{} return",
            set_name(&acl.subnet_id)
        ));
        for entry in &acl.entries {
            let Some(rule) = entry
                .rule
                .as_ref()
                .filter(|rule| rule.is_egress == is_egress && applies(rule, side))
            else {
                continue;
            };
            let verdict = if entry.is_allowed { "return" } else { "drop" };
            self.labels.extend(rule.labels.iter().cloned());
            let machines = matches_instances(rule, Some(range)).then(|| "@hosts".to_owned());
            self.lines.extend(
                peers(rule, range).chain(machines).map(|peer| {
                    format!("{start} ip {other} {peer}{} {verdict}", ports(rule, side))
                }),
            );
        }
        self.lines.push(format!("{start} drop"));
    }
}

/// The only ICMP reply that belongs to a connection is the echo reply.
fn applies(rule: &Rule, side: PortSide) -> bool {
    side == PortSide::Destination
        || rule.protocol != Some(ICMP)
        || rule.from.is_none_or(|kind| kind == ICMP_ECHO_REPLY)
}
