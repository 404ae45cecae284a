//! EC2 DescribeInstances and DescribeNetworkInterfaces: container instances as the machines that they are. Clients that discover tasks (Traefik,
//! Prometheus) ask them for addresses.

use std::collections::BTreeSet;

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::ids::InstanceId;
use quorate_core::placement::ZONE;
use quorate_core::state::Instance;

use super::types::{
    self, DescribeInstancesRequest, DescribeInstancesResult, DescribeNetworkInterfacesRequest,
    DescribeNetworkInterfacesResult, Filter,
};
use crate::context::Context;
use crate::machines::{ADDRESS, instances};

const TYPE: &str = "ecs.instance-type";

/// EC2's code and name for the machine's state. A machine whose agent is disconnected counts as stopped.
fn state(instance: &Instance) -> (i64, &'static str) {
    if instance.connected {
        (16, "running")
    } else {
        (80, "stopped")
    }
}

/// DescribeInstances. It returns pages only if `MaxResults` is set.
pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeInstancesRequest,
    paging: &Paging,
) -> Result<DescribeInstancesResult, Exception> {
    if let Some(size) = request
        .max_results
        .filter(|size| !(5..=1000).contains(size))
    {
        return Err(Exception::invalid_parameter(format!(
            "Value ( {size} ) for parameter maxResults is invalid. Expecting a value between 5 and 1000."
        )));
    }
    let ids = parse_ids(cx, &request.instance_ids)?;
    refuse_dry_run(request.dry_run)?;
    let mut wanted = Vec::new();
    for instance in instances(cx.state) {
        let is_named = ids.is_empty() || ids.contains(&instance.id);
        if is_named && passes(instance, &request.filters)? {
            wanted.push(instance);
        }
    }
    let (shown, next_token) = if request.max_results.is_some() || request.next_token.is_some() {
        let page = paging
            .clamped()
            .page(Order::Ascending, wanted.into_iter(), |one| one.id)?;
        (page.items, page.next_token)
    } else {
        (wanted, None)
    };
    Ok(DescribeInstancesResult {
        reservations: shown.into_iter().map(|one| reservation(cx, one)).collect(),
        next_token,
    })
}

/// There are none: tasks use the networks of their machines.
pub(super) fn describe_network_interfaces(
    _: &Context<'_>,
    request: DescribeNetworkInterfacesRequest,
) -> Result<DescribeNetworkInterfacesResult, Exception> {
    refuse_dry_run(request.dry_run)?;
    match request.network_interface_ids.first() {
        Some(id) => Err(Exception::new(
            Kind::NetworkInterfaceNotFound,
            format!("The networkInterface ID '{id}' does not exist"),
        )),
        None => Ok(DescribeNetworkInterfacesResult::default()),
    }
}

/// EC2 reports the success of a dry run as an error.
fn refuse_dry_run(dry_run: Option<bool>) -> Result<(), Exception> {
    match dry_run {
        Some(true) => Err(Exception::new(
            Kind::Modeled("DryRunOperation"),
            "Request would have succeeded, but DryRun flag is set.",
        )),
        _ => Ok(()),
    }
}

fn parse_ids(cx: &Context<'_>, texts: &[String]) -> Result<BTreeSet<InstanceId>, Exception> {
    let known: BTreeSet<InstanceId> = instances(cx.state).map(|instance| instance.id).collect();
    let parse = |text: &String| {
        let id = text.parse().ok().filter(|id| known.contains(id));
        id.ok_or_else(|| {
            Exception::new(
                Kind::InstanceIdNotFound,
                format!("The instance ID '{text}' does not exist"),
            )
        })
    };
    texts.iter().map(parse).collect()
}

fn passes(instance: &Instance, filters: &[Filter]) -> Result<bool, Exception> {
    for Filter { name, values } in filters {
        let name = name.as_deref().unwrap_or_default();
        let id = instance.id.to_string();
        let tag = |key: &str| {
            let mut tags = instance.tags.iter();
            tags.find(|tag| tag.key == key)
                .map(|tag| tag.value.as_str())
        };
        let is =
            |value: Option<&str>| value.is_some_and(|value| values.iter().any(|one| one == value));
        let holds = match name {
            "instance-id" => is(Some(&id)),
            "instance-state-name" => is(Some(state(instance).1)),
            "private-ip-address" => is(instance.attribute(ADDRESS)),
            "private-dns-name" => is(Some(&instance.hostname)),
            "availability-zone" => is(instance.attribute(ZONE)),
            "instance-type" => is(Some(machine_type(instance))),
            "tag-key" => instance.tags.iter().any(|tag| values.contains(&tag.key)),
            _ => match name.strip_prefix("tag:") {
                Some(key) => is(tag(key)),
                None => {
                    return Err(Exception::invalid_parameter(format!(
                        "The filter '{name}' is invalid"
                    )));
                }
            },
        };
        if !holds {
            return Ok(false);
        }
    }
    Ok(true)
}

/// `ecs.instance-type` where somebody gave it.
fn machine_type(instance: &Instance) -> &str {
    instance.attribute(TYPE).unwrap_or("external")
}

fn reservation(cx: &Context<'_>, instance: &Instance) -> types::Reservation {
    let attribute =
        |name: &str, default: &str| Some(instance.attribute(name).unwrap_or(default).to_owned());
    let (code, name) = state(instance);
    let tags = instance.tags.iter().cloned().map(|tag| types::Tag {
        key: Some(tag.key),
        value: Some(tag.value),
    });
    types::Reservation {
        reservation_id: Some(instance.id.to_string().replacen("mi-", "r-", 1)),
        owner_id: Some(cx.arn_scope.account.clone()),
        instances: vec![types::Instance {
            instance_id: Some(instance.id.to_string()),
            state: Some(types::InstanceState {
                code: Some(code),
                name: Some(name.into()),
            }),
            instance_type: Some(machine_type(instance).into()),
            private_dns_name: Some(instance.hostname.to_string()),
            private_ip_address: instance.attribute(ADDRESS).map(Into::into),
            placement: Some(types::Placement {
                availability_zone: attribute(ZONE, &cx.arn_scope.region),
                tenancy: Some("host".into()),
            }),
            architecture: attribute("ecs.cpu-architecture", "x86_64"),
            launch_time: Some(instance.registered_at.as_epoch_seconds()),
            tags: tags.collect(),
            network_interfaces: Vec::new(),
        }],
    }
}
