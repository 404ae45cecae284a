//! Keeps the connections of a cluster of release 0.3, which accepted unknown ids and neither separated VPCs nor applied ACLs and routes.
//!
//! Each step writes ordinary resources with the tag [`UPGRADE_TAG`]. None of them admits anything from outside the cluster.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::Ipv4Net;
use quorate_core::State;
use quorate_core::documents::Tag;
use quorate_core::network::{NetworkRequest, filters, rows};
use quorate_core::table::RowKey;
use quorate_resources::ec2::{
    AclEntry, COMPOSE_NETWORK_TAG, DEFAULT_GROUP, Destination, NetworkAcl, Peer, Peering,
    RouteTable, RouteTarget, SecurityGroup, Subnet, UPGRADE_TAG, Vpc,
};
use quorate_resources::elbv2::{LoadBalancer, Scheme};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::derived_id;

use super::resource::{GROUP, PEERING, RULE};
use super::{given_ids, groups, peering, routes, rules, vpcs};

/// The range of the VPC for unknown subnets.
const COPIED_RANGE: Ipv4Net = Ipv4Net::new_assert(std::net::Ipv4Addr::new(10, 253, 0, 0), 16);
/// Keeps one log entry small. Every pair of VPCs may need a peering.
const PEERINGS_AT_ONCE: usize = 500;

/// The next changes of the migration, or none if it is complete. `used` has the network of every task that runs or may start.
#[must_use]
pub fn next_changes(cx: &Context<'_>, used: &BTreeSet<NetworkRequest>) -> Changes {
    let mut changes = Changes::default();
    // Each step reads what the earlier steps have written, and each call writes at most one new id.
    let steps = [
        create_subnet,
        create_group,
        open_acls,
        add_default_routes,
        create_peerings,
    ];
    for step in steps {
        step(cx, used, &mut changes);
        if !changes.is_empty() {
            break;
        }
    }
    changes
}

fn tagged<T>(mut record: Record<T>) -> Record<T> {
    if !is_tagged(&record) {
        record.tags.push(Tag {
            key: UPGRADE_TAG.to_owned(),
            value: "0.3".to_owned(),
        });
    }
    record
}

fn is_tagged<T>(record: &Record<T>) -> bool {
    record.tags.iter().any(|tag| tag.key == UPGRADE_TAG)
}

fn vpc_of(state: &State, request: &NetworkRequest) -> Option<String> {
    request
        .subnets
        .iter()
        .find_map(|id| Some(rows::subnet(state, id)?.vpc_id))
}

/// Creates one unknown subnet, in the VPC of a subnet that it is used with, or else in a VPC whose default group admits the cluster.
fn create_subnet(cx: &Context<'_>, used: &BTreeSet<NetworkRequest>, changes: &mut Changes) {
    let mut named = used.iter().flat_map(|request| &request.subnets);
    let Some(id) = named.find(|id| !rows::exists(cx.state, rows::SUBNET, id)) else {
        return;
    };
    let mut users = used.iter().filter(|request| request.subnets.contains(id));
    let copied = derived_id("vpc", UPGRADE_TAG);
    let vpc_id = users
        .find_map(|request| vpc_of(cx.state, request))
        .unwrap_or_else(|| copied.clone());
    let Some(vpc) =
        Record::<Vpc>::get(cx.state, &vpc_id).or_else(|| Record::get(cx.state, &copied))
    else {
        return vpcs::put_with_defaults(
            cx,
            &tagged(given_ids::new_vpc(cx, &copied, COPIED_RANGE)),
            changes,
        );
    };
    let mut own_groups = GROUP.of_owner(cx, &vpc.key);
    if vpc.id() == copied
        && let Some(default) =
            own_groups.find(|it| it.data.group_name == DEFAULT_GROUP && !is_tagged(it))
    {
        admit_cluster(cx, &default, changes);
        changes.put(&tagged(default));
    }
    let taken = Vec::from_iter(
        Record::<Subnet>::referring(cx.state, &vpc.key).map(|it| it.data.cidr_block),
    );
    // No address is taken from the range, so an overlap in a full VPC is harmless.
    let cidr = given_ids::free_range(vpc.data.cidr_block, &taken).unwrap_or(vpc.data.cidr_block);
    changes.put(&tagged(given_ids::new_subnet(cx, id, &vpc, cidr)));
}

/// For a task, 0.0.0.0/0 stands for the cluster's tasks and machines.
fn admit_cluster(cx: &Context<'_>, group: &Record<SecurityGroup>, changes: &mut Changes) {
    changes.put(&rules::record(
        cx,
        group,
        1,
        rules::everything(false, Peer::CidrIpv4(Ipv4Net::default())),
    ));
}

/// Whether release 0.3 enforced the group.
fn was_enforced(state: &State, id: &str) -> bool {
    rows::exists(state, rows::DELETED_GROUP, id)
        || rows::exists(state, rows::GROUP, id)
            && !Record::<SecurityGroup>::get(state, id).is_some_and(|it| is_tagged(&it))
}

/// Creates one unknown group. It allows everything only if some task ran unfiltered with it, and otherwise allows nothing.
fn create_group(cx: &Context<'_>, used: &BTreeSet<NetworkRequest>, changes: &mut Changes) {
    // Firewalls have address sets with such names, whose members the group's tasks would become.
    let is_reserved = |id: &str| {
        ["subnet-", "vpc-", "replicas-"]
            .iter()
            .any(|prefix| id.starts_with(prefix))
    };
    let is_unknown = |id: &str| {
        ![rows::GROUP, rows::DELETED_GROUP]
            .iter()
            .any(|kind| rows::exists(cx.state, kind, id))
    };
    for id in used
        .iter()
        .flat_map(|request| &request.security_groups)
        .filter(|id| is_unknown(id) && !is_reserved(id))
    {
        let users = Vec::from_iter(
            used.iter()
                .filter(|request| request.security_groups.contains(id)),
        );
        let vpcs =
            BTreeSet::from_iter(users.iter().filter_map(|request| vpc_of(cx.state, request)));
        let Some(vpc) = vpcs.iter().find_map(|id| Record::<Vpc>::get(cx.state, id)) else {
            continue;
        };
        let mut group = tagged(given_ids::new_group(id, &vpc));
        if vpcs.len() > 1 {
            // This tag lets tasks of any VPC have the group.
            group.tags.push(Tag {
                key: COMPOSE_NETWORK_TAG.to_owned(),
                value: String::new(),
            });
        }
        if users.iter().any(|request| {
            !request
                .security_groups
                .iter()
                .any(|other| was_enforced(cx.state, other))
        }) {
            groups::put_new(cx, &group, changes);
            admit_cluster(cx, &group, changes);
        } else {
            changes.put(&group);
        }
        return;
    }
}

fn task_ranges(state: &State) -> BTreeSet<Ipv4Net> {
    let networks = state
        .instances()
        .filter_map(|instance| instance.network.as_ref());
    networks
        .map(|network| network.offer.settings.range)
        .collect()
}

/// Puts entries that allow the task network at the start of each restrictive ACL that is in use.
fn open_acls(cx: &Context<'_>, used: &BTreeSet<NetworkRequest>, changes: &mut Changes) {
    let ranges = task_ranges(cx.state);
    let of_balancers = Record::<LoadBalancer>::list(cx.state, "")
        .flat_map(|it| it.data.availability_zones)
        .map(|zone| zone.subnet_id);
    let ids = BTreeSet::from_iter(
        used.iter()
            .flat_map(|request| request.subnets.iter().cloned())
            .chain(of_balancers),
    );
    let subnets = ids.iter().filter_map(|id| rows::subnet(cx.state, id));
    let restricted =
        subnets.filter(|subnet| !ranges.is_empty() && filters::acl(cx.state, subnet).is_some());
    let acls = BTreeSet::from_iter(
        restricted
            .filter_map(|subnet| Some(filters::stored_acl(cx.state, &subnet)?.network_acl_id)),
    );
    for mut acl in acls
        .iter()
        .filter_map(|id| Record::<NetworkAcl>::get(cx.state, id))
        .filter(|it| !is_tagged(it))
    {
        for egress in [true, false] {
            for range in &ranges {
                allow_first(&mut acl.data.entries, egress, *range);
            }
        }
        changes.put(&tagged(acl));
    }
}

/// Inserts an entry with the number 1. Entries whose numbers are in the way move up by one.
fn allow_first(entries: &mut Vec<AclEntry>, egress: bool, range: Ipv4Net) {
    for (number, entry) in (1..).zip(entries.iter_mut().filter(|entry| entry.egress == egress)) {
        if entry.rule_number != number {
            break;
        }
        entry.rule_number += 1;
    }
    entries.push(AclEntry {
        egress,
        rule_number: 1,
        rule_action: "allow".to_owned(),
        protocol: "-1".to_owned(),
        cidr_block: Some(range),
        ipv6_cidr_block: None,
        port_range: None,
        icmp_type_code: None,
    });
    entries.sort_by_key(|entry| (!entry.egress, entry.rule_number));
}

/// Adds a default route to each table that would cut tasks off from the Internet. Release 0.3 needed no NAT gateway, so a missing
/// route does not show that its owner wants the isolation.
fn add_default_routes(cx: &Context<'_>, used: &BTreeSet<NetworkRequest>, changes: &mut Changes) {
    let subnets = used.iter().flat_map(|request| &request.subnets);
    let tables =
        subnets.filter_map(|id| filters::isolating_table(cx.state, &rows::subnet(cx.state, id)?));
    let ids = BTreeSet::from_iter(tables.map(|table| table.route_table_id));
    for mut table in ids
        .iter()
        .filter_map(|id| Record::<RouteTable>::get(cx.state, id))
    {
        table.data.routes.push(routes::new_route(
            Destination::DestinationCidrBlock(Ipv4Net::default()),
            RouteTarget::TransitGatewayId(derived_id("tgw", UPGRADE_TAG)),
            "CreateRoute",
        ));
        changes.put(&tagged(table));
    }
}

/// Peers each pair of VPCs of which one admits the tasks of the other.
fn create_peerings(cx: &Context<'_>, used: &BTreeSet<NetworkRequest>, changes: &mut Changes) {
    let mut groups_by_vpc = BTreeMap::<String, BTreeSet<String>>::new();
    for request in used {
        let Some(vpc) = vpc_of(cx.state, request) else {
            continue;
        };
        let default = rows::default_group(cx.state, &request.subnets)
            .filter(|_| request.security_groups.is_empty());
        groups_by_vpc
            .entry(vpc)
            .or_default()
            .extend(request.security_groups.iter().cloned().chain(default));
    }
    let ranges = task_ranges(cx.state);
    let internal =
        Record::<LoadBalancer>::list(cx.state, "").filter(|it| it.data.scheme == Scheme::Internal);
    let mut pairs = BTreeSet::new();
    let mut connect = |one: &str, other: &str| pairs.insert(pair(one, other));
    for vpc in internal.filter_map(|it| it.data.vpc_id) {
        for client in groups_by_vpc.keys() {
            connect(&vpc, client);
        }
    }
    for (vpc, own) in &groups_by_vpc {
        let admitted = Vec::from_iter(own.iter().flat_map(|group| ingress_rules(cx, group)));
        let is_open = admitted.iter().filter_map(|rule| rule.cidr).any(|cidr| {
            ranges
                .iter()
                .any(|range| range.contains(&cidr) || cidr.contains(range))
        });
        // A group that admits its own members connects them without a peering.
        let named = BTreeSet::from_iter(
            admitted
                .iter()
                .filter(|rule| !rule.labels.contains(&rule.group))
                .flat_map(|rule| &rule.labels),
        );
        for (client, theirs) in &groups_by_vpc {
            if is_open || theirs.iter().any(|group| named.contains(group)) {
                connect(vpc, client);
            }
        }
    }
    for existing in Record::<Peering>::list(cx.state, "").map(|it| it.data) {
        let requester = existing.requester_vpc_info.vpc_id;
        pairs.remove(&pair(&requester, &existing.accepter_vpc_info.vpc_id));
    }
    let vpc = |id: &String| cx.state.table().read::<Vpc>(id);
    let missing = pairs
        .iter()
        .filter(|(one, other)| one != other)
        .filter_map(|(one, other)| vpc(one).zip(vpc(other)));
    for (one, other) in missing.take(PEERINGS_AT_ONCE) {
        let seed = format!("{} {} {}", cx.request, one.vpc_id, other.vpc_id);
        changes.put(&tagged(
            PEERING.record(seed, &[], |id| peering::new(cx, id, &one, &other)),
        ));
    }
}

/// Two VPC ids in an order that does not depend on the direction.
fn pair(one: &str, other: &str) -> (String, String) {
    (one.min(other).to_owned(), one.max(other).to_owned())
}

fn ingress_rules(cx: &Context<'_>, group: &str) -> Vec<quorate_core::network::Rule> {
    let stored = RULE
        .of_owner(cx, &RowKey::new(rows::GROUP, group))
        .map(|it| it.data);
    let own = stored.filter(|rule| rule.group_id == group && !rule.traffic.is_egress);
    own.flat_map(|rule| {
        filters::listed_rules(cx.state, rule.clone())
            .unwrap_or_else(|| Vec::from_iter(filters::rule(cx.state, rule)))
    })
    .collect()
}
