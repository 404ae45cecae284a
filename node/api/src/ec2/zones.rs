//! Availability zones: those of the instances, filled up to three with names of the region. A zone's id is its name.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use super::filter::{Filters, Paths};
use crate::context::Context;
use crate::machines::instances;
use crate::untyped::{Request, Response};

/// Terraform configurations commonly take the first three.
const ZONES_MIN: usize = 3;
#[rustfmt::skip]
const FILTERS: Paths = &[
    ("state", "State"), ("opt-in-status", "OptInStatus"), ("zone-name", "ZoneName"), ("zone-id", "ZoneId"), ("zone-type", "ZoneType"),
    ("region-name", "RegionName"), ("group-name", "GroupName"),
];

fn of_region(cx: &Context<'_>) -> impl Iterator<Item = String> {
    ('a'..='f').map(|letter| format!("{}{letter}", cx.arn_scope.region))
}

pub(super) fn names(cx: &Context<'_>) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = instances(cx.state)
        .map(|one| one.zone().to_owned())
        .filter(|zone| !zone.is_empty())
        .collect();
    for name in of_region(cx) {
        if names.len() < ZONES_MIN {
            names.insert(name);
        }
    }
    names
}

/// The region's usual names are accepted even if they are not listed, because configurations hard-code them.
pub(super) fn check(cx: &Context<'_>, zone: &str) -> Result<(), Exception> {
    let names = names(cx);
    if names.contains(zone) || of_region(cx).any(|name| name == zone) {
        return Ok(());
    }
    let names = Vec::from_iter(names).join(", ");
    Err(Exception::invalid_parameter(format!(
        "Value ({zone}) for parameter availabilityZone is invalid. The availability zones are: {names}."
    )))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request) -> Response {
    // There are no zones to opt in to, so the list is the same either way.
    request.get("AllAvailabilityZones");
    let named = [request.texts("ZoneNames"), request.texts("ZoneIds")].concat();
    let mut zones = if named.is_empty() {
        names(cx)
    } else {
        BTreeSet::new()
    };
    for zone in BTreeSet::from_iter(named) {
        check(cx, zone)?;
        zones.insert(zone.to_owned());
    }
    let (filters, region) = (Filters::of(request, FILTERS)?, &cx.arn_scope.region);
    let zones = zones.iter().map(|name| {
        json!({
            "ZoneName": name, "ZoneId": name, "ZoneType": "availability-zone", "State": "available", "OptInStatus": "opt-in-not-required",
            "RegionName": region, "GroupName": region, "NetworkBorderGroup": region, "Messages": [],
        })
    });
    Ok(json!({"AvailabilityZones": zones.filter(|zone| filters.pass(zone)).collect::<Value>()}))
}
