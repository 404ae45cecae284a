//! Load balancers, and their state as the ingress instances report it.

use std::net::Ipv4Addr;

use super::rows::{self, Stored, find, invalid, misconfigured};
use super::settings::Settings;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::balancing::rows::{BALANCER, LISTENER, RULE, ports_of};
use quorate_core::network::rows as network;
use quorate_core::table::RowKey;
use serde_json::{Value, json};

use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, error, text};

const SUBNETS_MAX: usize = 16;
const GROUPS_MAX: usize = 5;
const ID_MAX_BYTES: usize = 255;
/// Of the reasons in a balancer's state.
const PROBLEMS_SHOWN: usize = 10;
/// A tag, because Terraform can set no other kind of setting that AWS lacks.
const FLOATING_TAG: &str = "quorate:floating-address";

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (name, kind) = (
        request.required("Name")?,
        request.text("Type").unwrap_or("application"),
    );
    rows::check_name(name)?;
    let prefix = match kind {
        "application" => "app",
        "network" => "net",
        other => {
            return Err(Exception::unsupported(&format!(
                "The load balancer type {other}"
            )));
        }
    };
    let data = json!({
        "LoadBalancerName": name, "Type": kind, "Scheme": request.text("Scheme").unwrap_or("internet-facing"), "IpAddressType": "ipv4",
        "CanonicalHostedZoneId": "ZQUORATEELB", "CreatedTime": cx.now.as_epoch_seconds(),
    });
    let mut balancer = rows::create(
        cx,
        request,
        (BALANCER, "LoadBalancerArn"),
        &format!("{prefix}/{name}"),
        data,
    )?;
    let suffix = &balancer.id()[balancer.id().len() - 8..];
    balancer.data["DNSName"] = format!(
        "{}-{suffix}.{}",
        name.to_lowercase(),
        Settings::of(cx.state).domain()
    )
    .into();
    super::attributes::initialize(&mut balancer);
    place(cx, request, &mut balancer)?;
    attach(cx, &request.texts("SecurityGroups"), &mut balancer)?;
    let others = rows::all(cx, BALANCER, "");
    match others
        .iter()
        .find(|one| one.data["LoadBalancerName"] == name)
    {
        Some(same)
            if ["Type", "Scheme", "AvailabilityZones", "SecurityGroups"]
                .iter()
                .all(|member| same.data[member] == balancer.data[member])
                && floating_tag(same) == floating_tag(&balancer) =>
        {
            return Ok(json!({"LoadBalancers": [render(cx, same)]}));
        }
        Some(_) => {
            return Err(error(
                "DuplicateLoadBalancerNameException",
                format!(
                    "A load balancer with the same name '{name}' exists, but with different settings"
                ),
            ));
        }
        None => rows::check_limit(
            others.len() + 1,
            crate::quotas::limit(cx.state, BALANCER),
            "TooManyLoadBalancersException",
            "load balancers",
        )?,
    }
    apply_floating_tag(cx, &mut balancer)?;
    changes.put(&rows::name_lock(cx));
    changes.put(&balancer);
    Ok(json!({"LoadBalancers": [render(cx, &balancer)]}))
}

fn floating_tag(balancer: &Stored) -> Option<String> {
    let tag = balancer.tags.iter().find(|tag| tag.key == FLOATING_TAG)?;
    Some(tag.value.clone())
}

/// Sets the subnets. They decide which security group rules admit the balancer, not where it runs, and need not exist.
fn place(cx: &Context<'_>, request: &Request, balancer: &mut Stored) -> Result<(), Exception> {
    rows::only(request, "IpAddressType", "ipv4")?;
    rows::only(request, "EnablePrefixForIpv6SourceNat", "off")?;
    let mut ids = request.texts("Subnets");
    for mapping in request.list("SubnetMappings") {
        if let Some(member) = mapping
            .as_object()
            .and_then(|all| all.keys().find(|name| *name != "SubnetId"))
        {
            return Err(Exception::unsupported(&format!(
                "SubnetMappings.{member} (use the tag {FLOATING_TAG} for a fixed address)"
            )));
        }
        ids.push(text(&mapping["SubnetId"]));
    }
    check_ids(&ids, SUBNETS_MAX, "subnets")?;
    let mut vpcs = ids
        .iter()
        .filter_map(|id| network::subnet(cx.state, id))
        .map(|subnet| subnet.vpc_id);
    let vpc = vpcs.next();
    if vpcs.any(|other| Some(&other) != vpc.as_ref()) {
        return Err(misconfigured("The subnets must belong to the same VPC."));
    }
    let zone = |id: &&str| match network::subnet(cx.state, id) {
        Some(subnet) => {
            json!({"SubnetId": id, "ZoneName": subnet.availability_zone, "LoadBalancerAddresses": []})
        }
        None => json!({"SubnetId": id, "LoadBalancerAddresses": []}),
    };
    (balancer.data["VpcId"], balancer.data["AvailabilityZones"]) =
        (vpc.into(), ids.iter().map(zone).collect());
    refer(cx, balancer, network::SUBNET, &ids);
    Ok(())
}

fn attach(cx: &Context<'_>, groups: &[&str], balancer: &mut Stored) -> Result<(), Exception> {
    check_ids(groups, GROUPS_MAX, "security groups")?;
    if let Some(unknown) = groups
        .iter()
        .find(|id| network::vpc_of_group(cx.state, id).is_none())
    {
        return Err(error(
            "InvalidSecurityGroupException",
            format!("The security group '{unknown}' does not exist."),
        ));
    }
    balancer.data["SecurityGroups"] = groups.into();
    refer(cx, balancer, network::GROUP, groups);
    Ok(())
}

fn check_ids(ids: &[&str], max: usize, what: &str) -> Result<(), Exception> {
    if ids.len() > max || ids.iter().any(|id| id.len() > ID_MAX_BYTES) {
        return Err(invalid(format!(
            "A load balancer has at most {max} {what}, with ids of at most {ID_MAX_BYTES} characters."
        )));
    }
    Ok(())
}

/// Replaces the references of one kind, so that EC2 refuses to delete what the balancer uses.
fn refer(cx: &Context<'_>, balancer: &mut Stored, kind: &str, ids: &[&str]) {
    balancer.references.retain(|key| key.kind != kind);
    balancer.references.extend(
        ids.iter()
            .map(|id| RowKey::new(kind, id))
            .filter(|key| cx.state.table().get(key).is_some()),
    );
}

/// Copies the tag into the row, which is all that proxies get.
pub(super) fn apply_floating_tag(cx: &Context<'_>, balancer: &mut Stored) -> Result<(), Exception> {
    let tag = floating_tag(balancer);
    if let Some(given) = &tag {
        if !given.parse().is_ok_and(is_routable) {
            return Err(invalid(format!(
                "The tag {FLOATING_TAG} must be an unused IPv4 address of the ingress instances' network."
            )));
        }
        let is_taken = rows::all(cx, BALANCER, "")
            .iter()
            .any(|other| other.key != balancer.key && other.data["FloatingAddress"] == *given)
            || cx
                .state
                .instances()
                .any(|one| one.attribute(quorate_core::network::ADDRESS_ATTRIBUTE) == Some(given));
        if is_taken {
            return Err(misconfigured(format!(
                "{given} belongs to an instance or to another load balancer."
            )));
        }
    }
    balancer.data["FloatingAddress"] = tag.into();
    Ok(())
}

/// False for addresses that mean the local machine, its metadata service, or no single host.
pub(super) fn is_routable(address: Ipv4Addr) -> bool {
    !address.is_loopback() && !address.is_link_local() && (1..224).contains(&address.octets()[0])
}

fn render(cx: &Context<'_>, balancer: &Stored) -> Value {
    let mut shown = rows::shown(balancer);
    let ports: Vec<_> = rows::children(cx, LISTENER, balancer)
        .iter()
        .flat_map(|one| ports_of(&one.data))
        .collect();
    let (mut problems, mut holder) = (Vec::new(), None);
    for (instance, proxy) in cx
        .state
        .ingress_instances()
        .filter_map(|one| Some((one, one.proxy.as_ref()?)))
    {
        let reported = ["", text(&balancer.data["LoadBalancerArn"])]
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
            instance.connected && balancer.data["FloatingAddress"] == address.to_string()
        });
        holder = holder.or(holds
            .map(|address| format!("{address} is on {} ({}).", instance.id, instance.hostname)));
    }
    problems.truncate(PROBLEMS_SHOWN);
    // Terraform waits for `active`, and a stack may be applied before any machine has joined.
    shown["State"] = match cx.state.ingress_instances().next() {
        None => {
            json!({"Code": "active", "Reason": "No container instance serves load balancers yet."})
        }
        Some(_) if problems.is_empty() => json!({"Code": "active", "Reason": holder}),
        Some(_) => json!({"Code": "active_impaired", "Reason": problems.join("; ")}),
    };
    shown
}

/// The name of each balancer that is `active_impaired`, with the reason.
pub(crate) fn impaired(cx: &Context<'_>) -> Vec<(String, String)> {
    let balancers = rows::all(cx, BALANCER, "");
    let shown = balancers.iter().map(|one| render(cx, one));
    let impaired = shown.filter(|one| one["State"]["Code"] == "active_impaired");
    impaired
        .map(|one| {
            (
                text(&one["LoadBalancerName"]).to_owned(),
                text(&one["State"]["Reason"]).to_owned(),
            )
        })
        .collect()
}

fn requested(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    find(cx, BALANCER, request.required("LoadBalancerArn")?)
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let found = rows::named(cx, request, BALANCER, "LoadBalancerArns")?
        .unwrap_or_else(|| rows::all(cx, BALANCER, ""));
    rows::page(paging, "LoadBalancers", found, |one| render(cx, one))
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    // AWS's call succeeds for a balancer that does not exist.
    let Some(balancer) = rows::unless_missing(requested(cx, request))? else {
        return Ok(json!({}));
    };
    if balancer.data["Attributes"]["deletion_protection.enabled"] == "true" {
        return Err(error(
            "OperationNotPermittedException",
            format!(
                "Load balancer '{}' cannot be deleted because deletion protection is enabled",
                text(&balancer.data["LoadBalancerArn"])
            ),
        ));
    }
    [RULE, LISTENER]
        .into_iter()
        .flat_map(|kind| rows::children(cx, kind, &balancer))
        .for_each(|child| changes.delete(&child));
    changes.delete(&balancer);
    Ok(json!({}))
}

pub(super) fn set_security_groups(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let mut balancer = requested(cx, request)?;
    attach(cx, &request.texts("SecurityGroups"), &mut balancer)?;
    // There is no PrivateLink traffic, so both values hold.
    const PRIVATE_LINK: &str = "EnforceSecurityGroupInboundRulesOnPrivateLinkTraffic";
    balancer.data[PRIVATE_LINK] = request.get(PRIVATE_LINK).clone();
    changes.put(&balancer);
    Ok(json!({"SecurityGroupIds": balancer.data["SecurityGroups"]}))
}

pub(super) fn set_subnets(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut balancer = requested(cx, request)?;
    place(cx, request, &mut balancer)?;
    changes.put(&balancer);
    Ok(json!({"AvailabilityZones": balancer.data["AvailabilityZones"], "IpAddressType": "ipv4"}))
}

pub(super) fn set_address_type(cx: &Context<'_>, request: &Request, _: &mut Changes) -> Response {
    requested(cx, request)?;
    rows::only(request, "IpAddressType", "ipv4")?;
    Ok(json!({"IpAddressType": "ipv4"}))
}

pub(super) fn describe_reservation(cx: &Context<'_>, request: &Request) -> Response {
    requested(cx, request)?;
    Ok(json!({"CapacityReservationState": []}))
}
