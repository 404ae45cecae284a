//! Availability zones. The list has the instances' zones, padded to three with the region's usual zone names. A zone's id is its name.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::machines::instances;

use super::filter::{Filters, Paths};
use super::types::*;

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

/// The region's usual names, and ids such as `use1-az1`, are accepted even if they are not listed, because configurations hard-code them.
pub(super) fn check(cx: &Context<'_>, zone: &str) -> Result<(), Exception> {
    let names = names(cx);
    let is_id_of_aws = zone.len() <= 16
        && zone
            .rsplit_once("-az")
            .is_some_and(|(_, number)| number.parse::<u8>().is_ok());
    if names.contains(zone) || is_id_of_aws || of_region(cx).any(|name| name == zone) {
        return Ok(());
    }
    let names = Vec::from_iter(names).join(", ");
    Err(Exception::invalid_parameter(format!(
        "Value ({zone}) for parameter availabilityZone is invalid. The availability zones are: {names}."
    )))
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeAvailabilityZonesRequest,
) -> Result<DescribeAvailabilityZonesResult, Exception> {
    // There are no zones to opt in to, so the list is the same either way.
    let _ = request.all_availability_zones;
    let named = [request.zone_names, request.zone_ids].concat();
    let mut zones = if named.is_empty() {
        names(cx)
    } else {
        BTreeSet::new()
    };
    for zone in BTreeSet::from_iter(named) {
        check(cx, &zone)?;
        zones.insert(zone);
    }
    let (filters, region) = (
        Filters::of(&request.filters, FILTERS)?,
        &cx.arn_scope.region,
    );
    let zones = zones.into_iter().map(|name| AvailabilityZone {
        zone_id: name.clone(),
        zone_name: name,
        zone_type: "availability-zone".to_owned(),
        state: "available".to_owned(),
        opt_in_status: "opt-in-not-required".to_owned(),
        region_name: region.clone(),
        group_name: region.clone(),
        network_border_group: region.clone(),
        messages: Vec::new(),
    });
    Ok(DescribeAvailabilityZonesResult {
        availability_zones: zones.filter(|zone| filters.pass(zone)).collect(),
    })
}

/// Handles DescribeRegions. A control plane has exactly one region.
pub(super) fn describe_regions(
    cx: &Context<'_>,
    request: DescribeRegionsRequest,
) -> Result<DescribeRegionsResult, Exception> {
    let _none_to_opt_in_to = request.all_regions;
    let filters = Filters::of(
        &request.filters,
        &[
            ("region-name", "RegionName"),
            ("opt-in-status", "OptInStatus"),
        ],
    )?;
    let region = Region {
        region_name: cx.arn_scope.region.clone(),
        opt_in_status: "opt-in-not-required".to_owned(),
    };
    if let Some(other) = request
        .region_names
        .iter()
        .find(|name| **name != region.region_name)
    {
        return Err(Exception::invalid_parameter(format!(
            "Invalid region: {other}. The only region is {}.",
            region.region_name
        )));
    }
    Ok(DescribeRegionsResult {
        regions: Vec::from_iter(filters.pass(&region).then_some(region)),
    })
}
