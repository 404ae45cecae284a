//! Security group rules, network ACLs, isolated subnets and guarded host ports, in the form in which instances enforce them.
//!
//! Tasks get their addresses from their instances, not from their VPC subnets. A range in a rule therefore matches tasks by the
//! ids of the subnets that it covers, in addition to real addresses.

use ipnet::{IpNet, Ipv4Net};
use quorate_resources::Resource as _;
use quorate_resources::ec2::{
    self, Destination, NetworkAcl, Peer, Peering, PrefixList, RouteTable, SecurityGroupRule,
    Subnet, Vpc,
};

use super::rows;
use crate::state::{HostPort, State, Task};

const ICMP: u8 = 1;

/// The traffic that a rule of a security group or an entry of a network ACL matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// The group's id. Empty in a network ACL.
    pub group: String,
    /// It is for connections that the group's tasks open.
    pub is_egress: bool,
    /// The IP protocol's number; absent for all.
    pub protocol: Option<u8>,
    /// The first port, or ICMP's type; absent for all.
    pub from: Option<u16>,
    /// The last port, or ICMP's code; absent for all.
    pub to: Option<u16>,
    /// Peers by their real address.
    pub cidr: Option<Ipv4Net>,
    /// Peers by the id of their security group or VPC subnet.
    pub labels: Vec<String>,
    /// The range covers the whole VPC, which the instances count as part of.
    pub includes_instances: bool,
}

/// The network ACL of a subnet. The first matching entry decides, and traffic that matches no entry is denied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl {
    /// The subnet's id.
    pub subnet: String,
    /// The IPv4 entries of both directions, in the order of their numbers.
    pub entries: Vec<AclEntry>,
}

/// An entry of a network ACL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclEntry {
    /// What the entry matches.
    pub rule: Rule,
    /// Whether matching traffic passes.
    pub is_allowed: bool,
}

/// The subnets of a route table that has no default route. Their tasks reach no public address outside the cluster, except through
/// a route. Private addresses stay reachable, because the machines' LAN takes the place of the VPC.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Isolation {
    /// The subnets' ids.
    pub subnets: Vec<String>,
    /// The destinations of the table's routes.
    pub routes: Vec<Ipv4Net>,
}

impl Isolation {
    /// Only an explicit association isolates a subnet. Every new VPC has a main table without a default route, which nobody chose.
    #[must_use]
    pub fn of(table: &RouteTable) -> Option<Self> {
        let associated = table.associations.iter();
        let subnets = Vec::from_iter(associated.filter_map(|it| it.subnet_id.clone()));
        let routes = Vec::from_iter(table.routes.iter().filter_map(
            |route| match route.destination {
                Destination::DestinationCidrBlock(cidr) => Some(cidr),
                Destination::DestinationIpv6CidrBlock(_) => None,
            },
        ));
        (!subnets.is_empty() && !routes.contains(&Ipv4Net::default()))
            .then_some(Self { subnets, routes })
    }
}

/// The route table that isolates the subnet.
#[must_use]
pub fn isolating_table(state: &State, subnet: &Subnet) -> Option<RouteTable> {
    rows::in_vpc::<RouteTable>(state, &subnet.vpc_id)
        .find(|table| Isolation::of(table).is_some_and(|it| it.subnets.contains(&subnet.subnet_id)))
}

impl Rule {
    /// Makes the rule match the range, and the tasks that the range stands for in `vpc` and the VPCs that are peered with it.
    fn set_range(&mut self, state: &State, vpc: &str, cidr: Ipv4Net) -> Option<()> {
        self.cidr = Some(cidr);
        // 0.0.0.0/0 matches every real address already.
        if cidr.prefix_len() == 0 {
            return Some(());
        }
        let own = state.table().read::<Vpc>(vpc)?.cidr_block;
        self.includes_instances = cidr.contains(&own);
        let peerings = state.table().resources(Peering::KIND, "");
        let peers = peerings
            .filter(|row| row.value.body.text().contains(vpc))
            .filter_map(|row| row.read::<Peering>()?.other_end(vpc).cloned())
            // Where two VPCs overlap, a range means the rule's own VPC.
            .filter(|peer| !peer.cidr_block.contains(&own) && !own.contains(&peer.cidr_block))
            .map(|peer| peer.vpc_id);
        for vpc in std::iter::once(vpc.to_owned()).chain(peers) {
            let covered = rows::in_vpc::<Subnet>(state, &vpc)
                .filter(|subnet| cidr.contains(&subnet.cidr_block));
            self.labels.extend(covered.map(|subnet| subnet.subnet_id));
        }
        Some(())
    }
}

/// Expands a rule into one rule for each IPv4 range of its prefix list. `None` if its peer is not a prefix list.
#[must_use]
pub fn listed_rules(state: &State, mut stored: SecurityGroupRule) -> Option<Vec<Rule>> {
    let Peer::PrefixListId(id) = &stored.traffic.peer else {
        return None;
    };
    let entries = state.table().read::<PrefixList>(id)?.entries;
    let rules = entries.iter().filter_map(|entry| {
        let IpNet::V4(cidr) = entry.cidr else {
            return None;
        };
        stored.traffic.peer = Peer::CidrIpv4(cidr);
        rule(state, stored.clone())
    });
    Some(rules.collect())
}

/// `None` for a prefix list, and for an IPv6 rule, because tasks have no IPv6 address.
#[must_use]
pub fn rule(state: &State, stored: SecurityGroupRule) -> Option<Rule> {
    let traffic = stored.traffic;
    let mut rule = Rule {
        group: stored.group_id,
        is_egress: traffic.is_egress,
        protocol: match traffic.ip_protocol.as_str() {
            "-1" => None,
            "icmp" => Some(ICMP),
            "tcp" => Some(6),
            "udp" => Some(17),
            "icmpv6" => return None,
            other => Some(other.parse().ok()?),
        },
        from: traffic.from_port.try_into().ok(),
        to: traffic.to_port.try_into().ok(),
        ..Rule::default()
    };
    match traffic.peer {
        Peer::CidrIpv4(cidr) if cidr.prefix_len() == 0 => rule.cidr = Some(cidr),
        Peer::CidrIpv4(cidr) => {
            rule.set_range(state, &rows::vpc_of_group(state, &rule.group)?, cidr)?;
        }
        Peer::CidrIpv6(_) | Peer::PrefixListId(_) => return None,
        Peer::ReferencedGroupInfo(peer) => rule.labels.push(peer.group_id),
    }
    Some(rule)
}

/// The stored network ACL that applies to the subnet.
#[must_use]
pub fn stored_acl(state: &State, subnet: &Subnet) -> Option<NetworkAcl> {
    match &subnet.network_acl_id {
        Some(id) => state.table().read(id),
        None => rows::in_vpc::<NetworkAcl>(state, &subnet.vpc_id).find(|acl| acl.is_default),
    }
}

/// The subnet's network ACL, or `None` if that ACL allows everything. An unreadable ACL denies everything.
#[must_use]
pub fn acl(state: &State, subnet: &Subnet) -> Option<Acl> {
    let stored = stored_acl(state, subnet)
        .map(|acl| acl.entries)
        .unwrap_or_default();
    let entries = Vec::from_iter(
        stored
            .iter()
            .filter_map(|entry| acl_entry(state, &subnet.vpc_id, entry)),
    );
    let allows_everything = |is_egress: bool| {
        let mut own = entries
            .iter()
            .filter(|entry| entry.rule.is_egress == is_egress);
        let decisive = own.find(|entry| {
            !entry.is_allowed
                || entry.rule.protocol.is_none() && entry.rule.cidr == Some(Ipv4Net::default())
        });
        decisive.is_some_and(|entry| entry.is_allowed)
    };
    if allows_everything(false) && allows_everything(true) {
        return None;
    }
    Some(Acl {
        subnet: subnet.subnet_id.clone(),
        entries,
    })
}

fn acl_entry(state: &State, vpc: &str, stored: &ec2::AclEntry) -> Option<AclEntry> {
    let protocol = stored.protocol.parse().ok();
    let (from, to) = match (protocol, &stored.icmp_type_code, &stored.port_range) {
        (Some(ICMP), Some(icmp), _) => (icmp.r#type, icmp.code),
        (Some(6 | 17), _, Some(ports)) => (ports.from, ports.to),
        _ => (None, None),
    };
    // Release 0.3 stored any number, and nftables would reject the whole table for one that is too large.
    let max = if protocol == Some(ICMP) {
        u8::MAX.into()
    } else {
        u16::MAX
    };
    let in_range =
        |number: i64| (number >= 0).then(|| u16::try_from(number).unwrap_or(max).min(max));
    let mut rule = Rule {
        is_egress: stored.egress,
        protocol,
        from: from.and_then(in_range),
        to: to.and_then(in_range),
        ..Rule::default()
    };
    rule.set_range(state, vpc, stored.cidr_block?)?;
    Some(AclEntry {
        rule,
        is_allowed: stored.rule_action == "allow",
    })
}

/// The task's host ports that only the cluster may connect to: the dynamic ports of its load balancer targets, and every port of an
/// `awsvpc` task that release 0.3 published.
pub(super) fn guarded_ports(state: &State, task: &Task) -> Vec<HostPort> {
    let Some(definition) = state
        .definition(&task.definition)
        .filter(|_| task.holds_resources())
    else {
        return Vec::new();
    };
    let mut ports = Vec::new();
    for (container, spec) in task.containers.iter().zip(&definition.spec.containers) {
        for binding in &container.bindings {
            let mapping = (binding.container_port, binding.host.protocol);
            let is_target = task.targets.iter().any(|target| {
                target.spec.container == container.name
                    && (target.spec.container_port, target.spec.protocol) == mapping
            });
            let is_fixed = spec
                .ports
                .iter()
                .any(|port| port.host_port == binding.host.port);
            if task.address().is_some() || is_target && !is_fixed {
                ports.push(binding.host);
            }
        }
    }
    ports
}
