//! Load balancers, and their state as the ingress instances report it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::balancing::rows::{BALANCER, ports_of};
use quorate_core::network::{ADDRESS_ATTRIBUTE, rows as network};
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::elbv2::{
    Attributes, BalancerType, Listener, LoadBalancer, Rule, Scheme, Zone,
};
use quorate_resources::shared_ports::HOSTNAMES_TAG;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given, error};
use quorate_services_base::shared_rows::stable_addresses;
use serde::Serialize;

use super::attributes::HasAttributes as _;
use super::ports::{Ports, Sharing};
use super::rows::{self, FLOATING_TAG, find, invalid, misconfigured};
use super::settings::Settings;
use super::types::*;

const SUBNETS_MAX: usize = 16;
/// The maximum number of security groups on a load balancer.
pub const SECURITY_GROUPS_MAX: usize = 5;
const ID_MAX_BYTES: usize = 255;
/// The maximum number of problems that a balancer's state lists.
const PROBLEMS_SHOWN: usize = 10;

type Balancer = Record<LoadBalancer>;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    #[serde(flatten)]
    balancer: LoadBalancer,
    state: BalancerState,
}

#[derive(Serialize)]
#[serde(tag = "Code", content = "Reason", rename_all = "snake_case")]
enum BalancerState {
    Active(Option<String>),
    ActiveImpaired(String),
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateLoadBalancerInput,
    changes: &mut Changes,
) -> Result<CreateLoadBalancerOutput, Exception> {
    let (name, kind) = (
        request.name.required("Name")?,
        request.r#type.given().unwrap_or("application"),
    );
    rows::check_name(name)?;
    let r#type = BalancerType::parse(kind)
        .ok_or_else(|| Exception::unsupported(&format!("The load balancer type {kind}")))?;
    let parent = format!("{}/{name}", &kind[..3]);
    let mut balancer = rows::create(cx, &parent, &request.tags, |arn| LoadBalancer {
        dns_name: format!(
            "{}-{}.{}",
            name.to_lowercase(),
            &arn[arn.len() - 8..],
            Settings::of(cx.state).domain()
        ),
        load_balancer_arn: arn,
        load_balancer_name: name.to_owned(),
        r#type,
        scheme: Scheme::parse(request.scheme.or_empty()).unwrap_or(Scheme::InternetFacing),
        ip_address_type: "ipv4".to_owned(),
        canonical_hosted_zone_id: "ZQUORATEELB".to_owned(),
        created_time: cx.now.as_epoch_seconds(),
        vpc_id: None,
        availability_zones: Vec::new(),
        security_groups: Vec::new(),
        enforce_security_group_inbound_rules_on_private_link_traffic: None,
        floating_address: None,
        hostnames: Vec::new(),
        stable_address: None,
        attributes: Attributes::default(),
    })?;
    balancer.data.initialize_attributes();
    check_ipv4(
        &request.ip_address_type,
        &request.enable_prefix_for_ipv6_source_nat,
    )?;
    place(cx, request.subnets, &request.subnet_mappings, &mut balancer)?;
    attach(cx, request.security_groups, &mut balancer)?;
    let settings = |one: &Balancer| {
        let data = one.data.clone();
        (
            data.r#type,
            data.scheme,
            data.availability_zones,
            data.security_groups,
            floating_tag(one),
        )
    };
    match Balancer::list(cx.state, "").find(|one| one.data.load_balancer_name == name) {
        Some(same) if settings(&same) == settings(&balancer) => balancer = same,
        Some(_) => {
            let message = format!(
                "A load balancer with the same name '{name}' exists, but with different settings"
            );
            return Err(error("DuplicateLoadBalancerNameException", message));
        }
        None => insert(cx, name, &mut balancer, changes)?,
    }
    Ok(CreateLoadBalancerOutput {
        load_balancers: vec![render(cx, balancer, &BTreeMap::new())],
    })
}

/// Checks the quota, gives a new load balancer its addresses, and stores it.
fn insert(
    cx: &Context<'_>,
    name: &str,
    balancer: &mut Balancer,
    changes: &mut Changes,
) -> Result<(), Exception> {
    let (count, limit) = (
        cx.state.table().count(BALANCER) + 1,
        quorate_services_base::quotas::limit(cx.state, BALANCER),
    );
    rows::check_limit(
        count,
        limit,
        "TooManyLoadBalancersException",
        "load balancers",
    )?;
    apply_tags(cx, balancer)?;
    if balancer.data.scheme == Scheme::Internal {
        balancer.data.stable_address = stable_addresses::allocate(cx.state, name, changes);
    }
    rows::lock_names(cx, changes);
    changes.put(balancer);
    Ok(())
}

fn floating_tag(balancer: &Balancer) -> Option<String> {
    let tag = balancer.tags.iter().find(|tag| tag.key == FLOATING_TAG)?;
    Some(tag.value.clone())
}

fn check_ipv4(
    address_type: &Option<String>,
    ipv6_source_nat: &Option<String>,
) -> Result<(), Exception> {
    rows::only("IpAddressType", address_type, "ipv4")?;
    rows::only("EnablePrefixForIpv6SourceNat", ipv6_source_nat, "off")
}

/// Sets the subnets. They decide which security group rules admit the balancer, not where it runs, and need not exist.
fn place(
    cx: &Context<'_>,
    mut ids: Vec<String>,
    mappings: &[SubnetMapping],
    balancer: &mut Balancer,
) -> Result<(), Exception> {
    for mapping in mappings {
        if let Some(member) = mapping.others.first() {
            return Err(Exception::unsupported(&format!(
                "SubnetMappings.{member} (use the tag {FLOATING_TAG} for a fixed address)"
            )));
        }
        ids.push(mapping.subnet_id.or_empty().to_owned());
    }
    check_ids(&ids, SUBNETS_MAX, "subnets")?;
    let mut vpcs = ids
        .iter()
        .filter_map(|id| Some(network::subnet(cx.state, id)?.vpc_id));
    let vpc = vpcs.next();
    if vpcs.any(|other| Some(&other) != vpc.as_ref()) {
        return Err(misconfigured("The subnets must belong to the same VPC."));
    }
    let unknown = Vec::from_iter(
        ids.iter()
            .filter(|id| !network::exists(cx.state, network::SUBNET, id)),
    );
    if let Some(id) = unknown.first().filter(|_| cx.state.is_migrated()) {
        let advice = network::creation_advice(unknown.iter().copied(), vpc.as_deref());
        return Err(error(
            "SubnetNotFoundException",
            format!("The subnet ID '{id}' is not valid. {advice}"),
        ));
    }
    refer(cx, balancer, network::SUBNET, &ids);
    let zone = |subnet_id: String| Zone {
        zone_name: network::subnet(cx.state, &subnet_id).map(|subnet| subnet.availability_zone),
        subnet_id,
        load_balancer_addresses: Vec::new(),
    };
    (balancer.data.vpc_id, balancer.data.availability_zones) =
        (vpc, ids.into_iter().map(zone).collect());
    Ok(())
}

fn attach(cx: &Context<'_>, groups: Vec<String>, balancer: &mut Balancer) -> Result<(), Exception> {
    check_ids(&groups, SECURITY_GROUPS_MAX, "security groups")?;
    if let Some(unknown) = groups
        .iter()
        .find(|id| network::vpc_of_group(cx.state, id).is_none())
    {
        return Err(error(
            "InvalidSecurityGroupException",
            format!("The security group '{unknown}' does not exist."),
        ));
    }
    refer(cx, balancer, network::GROUP, &groups);
    balancer.data.security_groups = groups;
    Ok(())
}

fn check_ids(ids: &[String], max: usize, what: &str) -> Result<(), Exception> {
    if ids.len() > max || ids.iter().any(|id| id.len() > ID_MAX_BYTES) {
        return Err(invalid(format!(
            "A load balancer can have at most {max} {what}, with ids of at most {ID_MAX_BYTES} characters."
        )));
    }
    Ok(())
}

/// Replaces the references of one kind, so that EC2 refuses to delete what the balancer uses.
fn refer(cx: &Context<'_>, balancer: &mut Balancer, kind: &str, ids: &[String]) {
    balancer.references.retain(|key| key.kind != kind);
    balancer.references.extend(
        ids.iter()
            .map(|id| RowKey::new(kind, id))
            .filter(|key| cx.state.table().get(key).is_some()),
    );
}

/// Copies the values of Quorate's tags into the row's data, because proxies do not receive tags.
pub(super) fn apply_tags(cx: &Context<'_>, balancer: &mut Balancer) -> Result<(), Exception> {
    let was_floating = balancer.data.floating_address.is_some();
    apply_floating_tag(cx, balancer)?;
    if was_floating {
        let ports = Ports::of(cx);
        for listener in rows::children::<Listener>(cx, &balancer.key) {
            ports.check(&balancer.data, &listener.data)?;
        }
    }
    let tag = balancer.tags.iter().filter(|tag| tag.key == HOSTNAMES_TAG);
    let names = tag
        .flat_map(|tag| tag.value.split_whitespace())
        .map(|name| {
            // A tag's value cannot hold an asterisk.
            let (wildcard, domain) = name
                .strip_prefix('.')
                .map_or(("", name), |domain| ("*.", domain));
            (crate::cloudmap::is_dns_name(domain)
                && balancer.data.r#type == BalancerType::Application)
                .then(|| format!("{wildcard}{domain}"))
        });
    balancer.data.hostnames = names.collect::<Option<_>>().ok_or_else(|| invalid(format!(
        "The tag {HOSTNAMES_TAG} is for application load balancers. It takes DNS names, separated by spaces; .example.com stands for all subdomains."
    )))?;
    Ok(())
}

fn apply_floating_tag(cx: &Context<'_>, balancer: &mut Balancer) -> Result<(), Exception> {
    balancer.data.floating_address = None;
    let Some(given) = floating_tag(balancer) else {
        return Ok(());
    };
    let address = given.parse().ok().filter(|address| is_routable(*address));
    if address.is_none() {
        return Err(invalid(format!(
            "The tag {FLOATING_TAG} must be an unused IPv4 address of the ingress instances' network."
        )));
    }
    if Balancer::list(cx.state, "")
        .any(|other| other.key != balancer.key && other.data.floating_address == address)
        || cx
            .state
            .instances()
            .any(|one| one.attribute(ADDRESS_ATTRIBUTE) == Some(&given))
    {
        return Err(misconfigured(format!(
            "{given} belongs to an instance or to another load balancer."
        )));
    }
    balancer.data.floating_address = address;
    Ok(())
}

/// False for addresses that mean the local machine, its metadata service, or no single host.
pub(super) fn is_routable(address: Ipv4Addr) -> bool {
    !address.is_loopback() && !address.is_link_local() && (1..224).contains(&address.octets()[0])
}

fn render(cx: &Context<'_>, balancer: Balancer, sharing: &BTreeMap<String, Sharing>) -> Described {
    Described {
        state: state(cx, &balancer, sharing),
        balancer: balancer.data,
    }
}

fn state(
    cx: &Context<'_>,
    balancer: &Balancer,
    sharing: &BTreeMap<String, Sharing>,
) -> BalancerState {
    let ports: Vec<_> = rows::children::<Listener>(cx, &balancer.key)
        .iter()
        .flat_map(|one| ports_of(&one.data))
        .collect();
    let sharing = sharing.get(&balancer.data.load_balancer_arn);
    let (mut problems, mut holder) = (
        sharing.map(|it| it.conflicts.clone()).unwrap_or_default(),
        None,
    );
    let notes = sharing
        .map(|it| it.notes.join(" "))
        .filter(|notes| !notes.is_empty());
    for (instance, proxy) in cx
        .state
        .ingress_instances()
        .filter_map(|one| Some((one, one.proxy.as_ref()?)))
    {
        let reported = ["", &balancer.data.load_balancer_arn]
            .into_iter()
            .filter_map(|key| proxy.status.problems.get(key).cloned());
        let contested = instance
            .contested_ports()
            .filter(|port| ports.contains(port))
            .map(|one| {
                format!(
                    "port {}/{} is held by a task",
                    one.port,
                    one.protocol.as_str()
                )
            });
        problems.extend(
            reported
                .chain(contested)
                .map(|problem| format!("{} ({}): {problem}", instance.id, instance.hostname)),
        );
        let holds = proxy.status.floating.iter().find(|address| {
            instance.connected && balancer.data.floating_address == Some(**address)
        });
        holder = holder.or(holds
            .map(|address| format!("{address} is on {} ({}).", instance.id, instance.hostname)));
    }
    problems.truncate(PROBLEMS_SHOWN);
    // Terraform waits for `active`, and a stack may be applied before any machine has joined.
    match cx.state.ingress_instances().next() {
        None => BalancerState::Active(Some(
            "No container instance serves load balancers yet.".to_owned(),
        )),
        Some(_) if problems.is_empty() => BalancerState::Active(holder.or(notes)),
        Some(_) => BalancerState::ActiveImpaired(problems.join("; ")),
    }
}

/// The name of each balancer that is `active_impaired`, with the reason.
pub fn impaired(cx: &Context<'_>) -> Vec<(String, String)> {
    let sharing = Ports::of(cx).sharing(cx);
    let impaired = |one: Balancer| match state(cx, &one, &sharing) {
        BalancerState::ActiveImpaired(reason) => Some((one.data.load_balancer_name, reason)),
        BalancerState::Active(_) => None,
    };
    Balancer::list(cx.state, "").filter_map(impaired).collect()
}

pub(super) fn requested(cx: &Context<'_>, arn: &impl Given) -> Result<Balancer, Exception> {
    find(cx, arn.required("LoadBalancerArn")?)
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeLoadBalancersInput,
    paging: &Paging,
) -> Result<DescribeLoadBalancersOutput, Exception> {
    let found = rows::named(cx, &request.load_balancer_arns, &request.names)?;
    let page = rows::page(
        paging,
        found.unwrap_or_else(|| Balancer::list(cx.state, "").collect()),
    )?;
    let sharing = Ports::of(cx).sharing(cx);
    Ok(DescribeLoadBalancersOutput {
        load_balancers: page
            .items
            .into_iter()
            .map(|one| render(cx, one, &sharing))
            .collect(),
        next_marker: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteLoadBalancerInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    // AWS's call succeeds for a balancer that does not exist.
    let Some(balancer) = rows::unless_missing(requested(cx, &request.load_balancer_arn))? else {
        return Ok(Empty {});
    };
    if balancer
        .data
        .attributes
        .is_on("deletion_protection.enabled")
    {
        let message = format!(
            "Load balancer '{}' cannot be deleted because deletion protection is enabled",
            request.load_balancer_arn
        );
        return Err(error("OperationNotPermittedException", message));
    }
    rows::children::<Rule>(cx, &balancer.key)
        .iter()
        .for_each(|rule| changes.delete(rule));
    rows::children::<Listener>(cx, &balancer.key)
        .iter()
        .for_each(|listener| changes.delete(listener));
    changes.delete(&balancer);
    Ok(Empty {})
}

pub(super) fn set_security_groups(
    cx: &Context<'_>,
    request: SetSecurityGroupsInput,
    changes: &mut Changes,
) -> Result<SetSecurityGroupsOutput, Exception> {
    let mut balancer = requested(cx, &request.load_balancer_arn)?;
    attach(cx, request.security_groups, &mut balancer)?;
    // There is no PrivateLink traffic, so either value is accepted.
    balancer
        .data
        .enforce_security_group_inbound_rules_on_private_link_traffic =
        request.enforce_security_group_inbound_rules_on_private_link_traffic;
    changes.put(&balancer);
    Ok(SetSecurityGroupsOutput {
        security_group_ids: balancer.data.security_groups,
    })
}

pub(super) fn set_subnets(
    cx: &Context<'_>,
    request: SetSubnetsInput,
    changes: &mut Changes,
) -> Result<SetSubnetsOutput, Exception> {
    let mut balancer = requested(cx, &request.load_balancer_arn)?;
    check_ipv4(
        &request.ip_address_type,
        &request.enable_prefix_for_ipv6_source_nat,
    )?;
    place(cx, request.subnets, &request.subnet_mappings, &mut balancer)?;
    changes.put(&balancer);
    let LoadBalancer {
        availability_zones,
        ip_address_type,
        ..
    } = balancer.data;
    Ok(SetSubnetsOutput {
        availability_zones,
        ip_address_type,
    })
}

pub(super) fn set_address_type(
    cx: &Context<'_>,
    request: SetIpAddressTypeInput,
    _: &mut Changes,
) -> Result<SetIpAddressTypeOutput, Exception> {
    let ip_address_type = requested(cx, &request.load_balancer_arn)?
        .data
        .ip_address_type;
    rows::only("IpAddressType", &request.ip_address_type, &ip_address_type)?;
    Ok(SetIpAddressTypeOutput { ip_address_type })
}

pub(super) fn describe_reservation(
    cx: &Context<'_>,
    request: DescribeCapacityReservationInput,
) -> Result<DescribeCapacityReservationOutput, Exception> {
    requested(cx, &request.load_balancer_arn)?;
    Ok(DescribeCapacityReservationOutput {
        capacity_reservation_state: Vec::new(),
    })
}
