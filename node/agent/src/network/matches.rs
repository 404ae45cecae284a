//! Renders the addresses and ports of a rule as nftables expressions.

use std::collections::BTreeSet;
use std::fmt::Display;

use ipnet::Ipv4Net;
use quorate_dataplane::real_range;
use quorate_proto::agent::Rule;

pub(super) const ICMP: u32 = 1;
const TCP: u32 = 6;
const UDP: u32 = 17;

/// Which port of a connection's first packet a rule is compared with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PortSide {
    Destination,
    /// The port to which the replies will go.
    Source,
}

/// The rule's peers, each as the right side of an address comparison. `range` is that of the task network.
pub(super) fn peers(rule: &Rule, range: Ipv4Net) -> impl Iterator<Item = String> {
    let sets = rule
        .labels
        .iter()
        .map(|label| format!("@{}", set_name(label)));
    real_range(rule, Some(range))
        .map(|cidr| cidr.to_string())
        .into_iter()
        .chain(sets)
        .chain(rule.includes_instances.then(|| "@gateways".to_owned()))
}

/// The rule's protocol and ports, with a leading space. Empty if the rule is for all traffic.
pub(super) fn ports(rule: &Rule, side: PortSide) -> String {
    let field = match side {
        PortSide::Destination => "dport",
        PortSide::Source => "sport",
    };
    let detail = match (rule.protocol, rule.from, rule.to) {
        (Some(TCP | UDP), Some(from), Some(to)) if from < to => format!(" th {field} {from}-{to}"),
        (Some(TCP | UDP), Some(port), _) => format!(" th {field} {port}"),
        (Some(ICMP), ..) if side == PortSide::Source => String::new(),
        (Some(ICMP), Some(kind), Some(code)) => format!(" icmp type {kind} icmp code {code}"),
        (Some(ICMP), Some(kind), None) => format!(" icmp type {kind}"),
        _ => String::new(),
    };
    rule.protocol
        .map(|number| format!(" meta l4proto {number}{detail}"))
        .unwrap_or_default()
}

/// The name of the nftables set for `label`, sanitized to letters, digits and `_`.
pub(super) fn set_name(label: &str) -> String {
    format!(
        "members_{}",
        label.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
    )
}

/// An anonymous set. It must not be empty.
pub(super) fn list(items: &BTreeSet<impl Display>) -> String {
    format!(
        "{{ {} }}",
        Vec::from_iter(items.iter().map(ToString::to_string)).join(", ")
    )
}
