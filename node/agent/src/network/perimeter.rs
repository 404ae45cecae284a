//! Generates the nftables rules at the edge of the cluster: guarded host ports, and the confinement of a drill's tasks. `@T` in a
//! line stands for the table's name. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use quorate_dataplane::Change;
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{self as wire, GuardedPorts};

use super::matches::list;
use super::names::{OVERLAY, VETH_PREFIX};

/// The chains that [`Perimeter::rules`] fills.
pub(super) const CHAINS: [&str; 2] = ["host_ports", "outside"];
/// The bit in a connection's mark which says that the subnet's table has seen the connection. See [`super::guard`].
pub(super) const SEEN_MARK: u32 = 0x800;
/// Where clouds serve a machine's credentials and user data, which may hold a join token.
const CLOUD_METADATA: Ipv4Addr = Ipv4Addr::new(169, 254, 169, 254);

#[derive(Default)]
pub(super) struct Perimeter {
    /// The guarded ports of this instance's tasks, by table key.
    guarded: BTreeMap<String, GuardedPorts>,
    /// The addresses of the cluster's machines at this site, by table key.
    machines: BTreeMap<String, Ipv4Addr>,
    exceptions: wire::Perimeter,
}

/// One line for each object that is the same in the IPv4 and the IPv6 table. The ports are filtered before Docker's destination NAT.
pub(super) fn fixed() -> Vec<String> {
    let mark = format!("ct state new ct mark set ct mark | {SEEN_MARK}");
    vec![
        "add chain @T host_ports".to_owned(),
        "add chain @T outside".to_owned(),
        "add chain @T arriving { type filter hook prerouting priority -155; }".to_owned(),
        "add rule @T arriving ct state established,related accept".to_owned(),
        format!("add rule @T arriving {mark}"),
        "add rule @T arriving iifname != \"lo\" fib daddr type local jump host_ports".to_owned(),
        "add chain @T leaving { type filter hook output priority -155; }".to_owned(),
        format!("add rule @T leaving {mark}"),
        "add chain @T forwarded { type filter hook forward priority -5; }".to_owned(),
        "add rule @T forwarded ct state established,related accept".to_owned(),
        format!("add rule @T forwarded iifname \"{VETH_PREFIX}*\" jump outside"),
        "add rule @T forwarded iifname \"docker0\" oifname != \"docker0\" jump outside".to_owned(),
    ]
}

impl Perimeter {
    /// Follows changes of the table. Returns whether any of them was relevant.
    pub(super) fn apply(&mut self, changes: &[Change]) -> bool {
        let mut is_changed = false;
        for Change { key, old, new } in changes {
            match new.as_ref().or(old.as_ref()) {
                Some(Value::GuardedPorts(_)) => drop(self.guarded.remove(key)),
                Some(Value::Host(_) | Value::Ingress(_)) => drop(self.machines.remove(key)),
                Some(Value::Perimeter(_)) => self.exceptions = wire::Perimeter::default(),
                _ => continue,
            }
            is_changed = true;
            match new {
                Some(Value::GuardedPorts(ports)) => {
                    self.guarded.insert(key.clone(), ports.clone());
                }
                // The private address of a machine at another site may belong to any device here.
                Some(Value::Host(host)) if !host.is_at_other_site || host.wireguard.is_none() => {
                    self.machines.insert(key.clone(), host.machine_address());
                }
                Some(Value::Ingress(ingress))
                    if !ingress.is_at_other_site && ingress.address != 0 =>
                {
                    self.machines.insert(key.clone(), ingress.address.into());
                }
                Some(Value::Perimeter(exceptions)) => self.exceptions = exceptions.clone(),
                _ => {}
            }
        }
        is_changed
    }

    /// The rules of the IPv4 table. `range` is that of the task network.
    pub(super) fn rules(&self, range: Ipv4Net) -> Vec<String> {
        let machines = BTreeSet::from_iter(self.machines.values());
        let with_machines = |ranges: &[wire::Cidr]| {
            let ranges = ranges
                .iter()
                .filter_map(|range| Some(range.net()?.to_string()));
            Vec::from_iter(ranges.chain((!machines.is_empty()).then(|| list(&machines))))
        };
        let mut lines = Vec::new();
        if !self.guarded.is_empty() {
            lines.push(format!(
                "add rule @T host_ports iifname \"{VETH_PREFIX}*\" return"
            ));
            lines.push(format!(
                "add rule @T host_ports iifname \"{OVERLAY}\" return"
            ));
            let admitted = with_machines(&self.exceptions.outside_proxies);
            lines.extend(
                admitted
                    .iter()
                    .map(|source| format!("add rule @T host_ports ip saddr {source} return")),
            );
            lines.extend(self.port_drops());
        }
        // On Google Cloud, this address is also the machine's DNS resolver.
        lines.push(format!(
            "add rule @T outside ip daddr {CLOUD_METADATA} th dport != 53 reject"
        ));
        if self.exceptions.is_confined {
            let mut allowed = with_machines(&self.exceptions.allowed_destinations);
            allowed.push(range.to_string());
            lines.extend(
                allowed.iter().map(|destination| {
                    format!("add rule @T outside ip daddr {destination} return")
                }),
            );
            lines.push("add rule @T outside oifname != \"docker0\" reject".to_owned());
        }
        lines
    }

    /// The rules of the IPv6 table. Docker publishes ports on IPv6 too, which the cluster itself never uses.
    pub(super) fn ipv6_rules(&self) -> Vec<String> {
        let mut lines = self.port_drops();
        lines.extend(
            self.exceptions
                .is_confined
                .then(|| "add rule @T outside reject".to_owned()),
        );
        lines
    }

    fn port_drops(&self) -> Vec<String> {
        let tcp = BTreeSet::from_iter(self.guarded.values().flat_map(|ports| &ports.tcp));
        let udp = BTreeSet::from_iter(self.guarded.values().flat_map(|ports| &ports.udp));
        [("tcp", tcp), ("udp", udp)]
            .into_iter()
            .filter(|(_, ports)| !ports.is_empty())
            .map(|(protocol, ports)| {
                format!(
                    "add rule @T host_ports iifname != \"docker0\" {protocol} dport {} drop",
                    list(&ports)
                )
            })
            .collect()
    }
}
