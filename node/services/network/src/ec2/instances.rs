//! DescribeInstances: lists container instances as EC2 instances. Clients that discover tasks, such as Traefik and Prometheus,
//! call it to get addresses.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::Paging;

use quorate_core::state::Instance;
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::machines::{ADDRESS, instances};
use quorate_services_base::tags::TagItem;

use super::filter::{Filters, Paths};
use super::resource::page;
use super::types::{
    self, DescribeInstancesRequest, DescribeInstancesResult, InstanceState, Placement, Reservation,
};

#[rustfmt::skip]
const FILTERS: Paths = &[
    ("instance-id", "InstanceId"), ("instance-state-name", "State.Name"), ("private-ip-address", "PrivateIpAddress"),
    ("private-dns-name", "PrivateDnsName"), ("availability-zone", "Placement.AvailabilityZone"), ("instance-type", "InstanceType"),
];

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeInstancesRequest,
    paging: &Paging,
) -> Result<DescribeInstancesResult, Exception> {
    let (ids, filters) = (
        request.instance_ids,
        Filters::of(&request.filters, FILTERS)?,
    );
    let named: Vec<&Instance> = instances(cx.state)
        .filter(|one| ids.is_empty() || ids.contains(&one.id.to_string()))
        .collect();
    if let Some(id) = ids
        .iter()
        .find(|id| named.iter().all(|one| Ok(one.id) != id.parse()))
    {
        return Err(Exception::new(
            Kind::InstanceIdNotFound,
            format!("The instance ID '{id}' does not exist"),
        ));
    }
    let page = page(
        &filters,
        paging,
        named
            .into_iter()
            .map(|one| (one.id.to_string(), render(cx, one))),
    )?;
    let reservation = |one: types::Instance| Reservation {
        reservation_id: one.instance_id.replacen("mi-", "r-", 1),
        owner_id: cx.arn_scope.account.clone(),
        instances: vec![one],
    };
    Ok(DescribeInstancesResult {
        reservations: page.items.into_iter().map(reservation).collect(),
        next_token: page.next_token,
    })
}

/// A machine whose agent is disconnected counts as stopped.
fn render(cx: &Context<'_>, instance: &Instance) -> types::Instance {
    let (code, name) = if instance.connected {
        (16, "running")
    } else {
        (80, "stopped")
    };
    let attribute = |name, default: &str| instance.attribute(name).unwrap_or(default).to_owned();
    types::Instance {
        instance_id: instance.id.to_string(),
        image_id: attribute("ecs.ami-id", super::images::PLACEHOLDER),
        state: InstanceState {
            code,
            name: name.to_owned(),
        },
        instance_type: attribute("ecs.instance-type", "external"),
        private_dns_name: instance.hostname.to_string(),
        private_ip_address: instance.attribute(ADDRESS).map(str::to_owned),
        placement: Placement {
            availability_zone: quorate_services_base::ecs_state::instances::zone(
                cx.arn_scope,
                instance,
            ),
            tenancy: "host".to_owned(),
        },
        architecture: attribute("ecs.cpu-architecture", "x86_64"),
        launch_time: instance.registered_at.as_epoch_seconds(),
        tags: TagItem::all(&instance.tags),
        network_interfaces: Vec::new(),
    }
}
