//! DescribeInstances: container instances as the machines that they are. Clients that discover tasks (Traefik, Prometheus) ask it for addresses.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::Paging;
use quorate_core::placement::ZONE;
use quorate_core::state::Instance;
use serde_json::{Value, json};

use super::filter::{Filters, Paths};
use super::resource::{paged, render_tags};
use crate::context::Context;
use crate::machines::{ADDRESS, instances};
use crate::untyped::{Request, Response, text};

#[rustfmt::skip]
const FILTERS: Paths = &[
    ("instance-id", "InstanceId"), ("instance-state-name", "State.Name"), ("private-ip-address", "PrivateIpAddress"),
    ("private-dns-name", "PrivateDnsName"), ("availability-zone", "Placement.AvailabilityZone"), ("instance-type", "InstanceType"),
];

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let (ids, filters) = (request.texts("InstanceIds"), Filters::of(request, FILTERS)?);
    let named: Vec<&Instance> = instances(cx.state)
        .filter(|one| ids.is_empty() || ids.contains(&&*one.id.to_string()))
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
    let machines = named
        .into_iter()
        .map(|one| render(cx, one))
        .filter(|one| filters.pass(one));
    let (machines, token) = paged(request, paging, machines, |one| {
        text(&one["InstanceId"]).to_owned()
    })?;
    let reservation = |one: Value| json!({"ReservationId": text(&one["InstanceId"]).replacen("mi-", "r-", 1), "OwnerId": cx.arn_scope.account, "Instances": [one]});
    Ok(
        json!({"Reservations": machines.into_iter().map(reservation).collect::<Value>(), "NextToken": token}),
    )
}

/// A machine whose agent is disconnected counts as stopped.
fn render(cx: &Context<'_>, instance: &Instance) -> Value {
    let (code, name) = if instance.connected {
        (16, "running")
    } else {
        (80, "stopped")
    };
    json!({
        "InstanceId": instance.id.to_string(),
        "State": {"Code": code, "Name": name},
        "InstanceType": instance.attribute("ecs.instance-type").unwrap_or("external"),
        "PrivateDnsName": instance.hostname,
        "PrivateIpAddress": instance.attribute(ADDRESS),
        "Placement": {"AvailabilityZone": instance.attribute(ZONE).unwrap_or(&cx.arn_scope.region), "Tenancy": "host"},
        "Architecture": instance.attribute("ecs.cpu-architecture").unwrap_or("x86_64"),
        "LaunchTime": instance.registered_at.as_epoch_seconds(),
        "Tags": render_tags(&instance.tags),
        "NetworkInterfaces": [],
    })
}
