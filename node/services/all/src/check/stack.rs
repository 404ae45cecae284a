//! The findings that follow from several resources together. Each function takes the resources and their reports in the same order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use quorate_services_base::json::text;
use regex::Regex;
use serde_json::Value;

use super::terraform::{Resource, without_indexes};
use super::{Report, SupportLevel};

static AWS_ID: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("^(vpc|subnet|sg|rtb|igw|nat|eipalloc|acl|lt|fs|fsap)-[0-9a-f]{8,17}$")
        .expect("it is valid")
});

pub(super) fn add_findings(resources: &[Resource<'_>], reports: &mut [Report]) {
    let ours = reports.iter().map(|it| it.verdict != SupportLevel::Skipped);
    let ours = Vec::from_iter(
        resources
            .iter()
            .enumerate()
            .zip(ours)
            .filter(|(_, is_ours)| *is_ours)
            .map(|(it, _)| it),
    );
    regions(&ours, reports);
    ports(&ours, reports);
    literal_ids(&ours, reports);
    groups_of_machines(&ours, reports);
    dependencies(resources, reports);
}

type Numbered<'a> = [(usize, &'a Resource<'a>)];

/// A cluster has one region. The check assumes that it is the region of most resources.
fn regions(resources: &Numbered<'_>, reports: &mut [Report]) {
    let regional = resources
        .iter()
        .filter(|(_, it)| !it.region.is_empty() && !it.address.contains("data.aws_region"));
    let mut counts = BTreeMap::new();
    for (_, resource) in regional.clone() {
        *counts.entry(resource.region).or_insert(0) += 1;
    }
    let Some((main, _)) = counts.into_iter().max_by_key(|(_, count)| *count) else {
        return;
    };
    for (place, resource) in regional.filter(|(_, it)| it.region != main) {
        reports[*place].add("region", SupportLevel::Refused, format!("A cluster has one region, and most of this stack is in {main}, not in {}. Use one region, or keep this resource in AWS.", resource.region));
    }
}

/// Application balancers share a port by host name. A network balancer needs its port alone.
fn ports(resources: &Numbered<'_>, reports: &mut [Report]) {
    let mut taken = BTreeMap::new();
    for (place, listener) in resources
        .iter()
        .filter(|(_, it)| matches!(it.kind.as_deref(), Some("lb_listener" | "alb_listener")))
    {
        let Some(port) = listener.values["port"].as_u64() else {
            continue;
        };
        let protocol = text(&listener.values["protocol"]);
        let is_http = protocol.is_empty() || protocol.starts_with("HTTP");
        let (first, is_first_http) = *taken
            .entry((port, protocol == "UDP"))
            .or_insert((&listener.address, is_http));
        if *first != listener.address && !(is_http && is_first_http) {
            reports[*place].add("port", SupportLevel::Refused, format!("{first} also listens on port {port}. All balancers share the ingress machines, and a network balancer cannot share a port. Choose another port."));
        }
    }
}

fn strings<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
    match value {
        Value::String(text) => found.push(text),
        Value::Array(items) => items.iter().for_each(|it| strings(it, found)),
        Value::Object(members) => members.values().for_each(|it| strings(it, found)),
        _ => {}
    }
}

/// An id that no resource of the stack has was copied from AWS, or comes from another stack.
fn literal_ids(resources: &Numbered<'_>, reports: &mut [Report]) {
    let mut known = Vec::new();
    for (_, resource) in resources.iter().filter(|(_, it)| !it.is_new) {
        strings(resource.values, &mut known);
    }
    let known = BTreeSet::from_iter(known);
    for (place, resource) in resources.iter().filter(|(_, it)| it.is_new) {
        for (name, value) in resource
            .values
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, _)| !name.starts_with("tags"))
        {
            let mut given = Vec::new();
            strings(value, &mut given);
            if let Some(id) = given
                .iter()
                .find(|it| AWS_ID.is_match(it) && !known.contains(*it))
            {
                reports[*place].add(name, SupportLevel::NotChecked, format!("This stack does not create {id}. An id from AWS does not exist in your cluster."));
            }
        }
    }
}

/// Security groups filter only the traffic of `awsvpc` tasks and balancers.
fn groups_of_machines(resources: &Numbered<'_>, reports: &mut [Report]) {
    let machines = resources.iter().filter(|(_, it)| {
        matches!(
            it.kind.as_deref(),
            Some("launch_template" | "launch_configuration")
        )
    });
    let used = BTreeSet::from_iter(machines.flat_map(|(_, it)| &it.dependencies.blocks));
    for (place, group) in resources {
        if group.kind.as_deref() == Some("security_group")
            && used.contains(&without_indexes(&group.address))
        {
            reports[*place].add("ingress", SupportLevel::NoEffect, "The group does not protect machines, or their bridge and host tasks. Use the machines' firewall, or the network mode awsvpc.");
        }
    }
}

/// Terraform does not create a resource if one of its dependencies fails.
fn dependencies(resources: &[Resource<'_>], reports: &mut [Report]) {
    let blocks = Vec::from_iter(resources.iter().map(|it| without_indexes(&it.address)));
    // Each block that is not created, with the failing resource that is the cause.
    let mut causes = BTreeMap::new();
    for (block, report) in blocks
        .iter()
        .zip(&*reports)
        .filter(|(_, it)| it.verdict >= SupportLevel::Refused)
    {
        causes
            .entry(block.as_str())
            .or_insert(report.address.clone());
    }
    let mut blocked = BTreeSet::new();
    loop {
        let before = blocked.len();
        for (place, resource) in resources
            .iter()
            .enumerate()
            .filter(|(place, _)| !blocked.contains(place))
            .collect::<Vec<_>>()
        {
            let cause_of = |wanted: &String| {
                let (block, cause) = causes.range(wanted.as_str()..).next()?;
                (block == wanted || wanted.ends_with('.') && block.starts_with(wanted))
                    .then(|| cause.clone())
            };
            let Some(cause) = resource.dependencies.blocks.iter().find_map(cause_of) else {
                continue;
            };
            let report = &mut reports[place];
            if (SupportLevel::Works..SupportLevel::Blocked).contains(&report.verdict) {
                report.verdict = SupportLevel::Blocked;
                report.note = format!("It is not created until you fix {cause}.");
            }
            causes.entry(&blocks[place]).or_insert(cause);
            blocked.insert(place);
        }
        if blocked.len() == before {
            break;
        }
    }
    for (resource, report) in resources
        .iter()
        .zip(reports)
        .filter(|(it, report)| it.is_new && report.verdict == SupportLevel::Works)
    {
        if let Some(local) = resource
            .dependencies
            .local
            .as_ref()
            .filter(|_| !causes.is_empty())
        {
            report.verdict = SupportLevel::NotChecked;
            report.note = format!(
                "It uses {local}. A plan does not show whether that value depends on a resource that fails."
            );
        }
    }
}
