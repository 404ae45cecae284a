//! AddTags, RemoveTags and DescribeTags, which take several resources at once.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::balancing::rows::{BALANCER, GROUP, LISTENER, RULE, key};
use quorate_resources::Empty;
use quorate_resources::elbv2::{ADDRESS_TAG, LoadBalancer};
use quorate_resources::shared_ports::HOSTNAMES_TAG;
use quorate_services_base::access::{self, Need};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Unparsed};
use quorate_services_base::tags::{TagItem, pairs};

use super::balancers::apply_tags;
use super::rows;
use super::types::*;

const RESOURCES_MAX: usize = 20;
/// The tags that steer a balancer's traffic, each with the action that changing it needs.
const STEERING: [(&str, &str); 2] = [
    (HOSTNAMES_TAG, "elasticloadbalancing:CreateListener"),
    (rows::FLOATING_TAG, "elasticloadbalancing:SetSubnets"),
];

fn requested(cx: &Context<'_>, arns: &[String]) -> Result<Vec<Record<Unparsed>>, Exception> {
    rows::check_limit(
        arns.len(),
        RESOURCES_MAX,
        "ValidationError",
        "resources in one call",
    )?;
    let kind = |arn| {
        [GROUP, LISTENER, RULE]
            .into_iter()
            .find(|kind| key(arn).is_some_and(|key| key.kind == *kind))
    };
    arns.iter()
        .map(|arn| rows::find_as(cx, kind(arn).unwrap_or(BALANCER), arn))
        .collect()
}

fn change(
    cx: &Context<'_>,
    arns: &[String],
    changes: &mut Changes,
    edit: impl Fn(&mut Record<Unparsed>) -> Result<(), Exception>,
) -> Result<Empty, Exception> {
    let (mut floating, mut moved) = (BTreeSet::new(), 0);
    for (arn, mut record) in arns.iter().zip(requested(cx, arns)?) {
        let address =
            |of: &Record<Unparsed>| of.tags.iter().find(|tag| tag.key == ADDRESS_TAG).cloned();
        let before = address(&record);
        edit(&mut record)?;
        if address(&record) != before {
            return Err(rows::invalid(format!(
                "The tag {ADDRESS_TAG} is set when a listener is created, and cannot be changed."
            )));
        }
        if record.key.kind != BALANCER {
            changes.put(&record);
            continue;
        }
        let mut balancer = rows::find::<LoadBalancer>(cx, arn)?;
        for (key, action) in STEERING {
            if balancer.tags.iter().find(|it| it.key == key)
                != record.tags.iter().find(|it| it.key == key)
            {
                access::check(cx, Need::new(action, arn).tagged(Some(&balancer.tags)))?;
            }
        }
        balancer.tags = record.tags;
        let before = balancer.data.floating_address;
        apply_tags(cx, &mut balancer)?;
        moved += usize::from(before.is_some() && balancer.data.floating_address.is_none());
        if balancer
            .data
            .floating_address
            .is_some_and(|address| !floating.insert(address))
        {
            return Err(rows::misconfigured(
                "Two load balancers cannot have the same floating address.",
            ));
        }
        changes.put(&balancer);
    }
    // Each balancer's ports were checked against the stored balancers, but not against the other balancers in this call.
    rows::check_limit(
        moved,
        1,
        "ValidationError",
        "load balancer that loses its floating address in one call",
    )?;
    if moved > 0 {
        rows::lock_names(cx, changes);
    }
    Ok(Empty {})
}

pub(super) fn add(
    cx: &Context<'_>,
    request: AddTagsInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    change(cx, &request.resource_arns, changes, |record| {
        record.tag(pairs(&request.tags))
    })
}

pub(super) fn remove(
    cx: &Context<'_>,
    request: RemoveTagsInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    change(cx, &request.resource_arns, changes, |record| {
        record.untag(&request.tag_keys);
        Ok(())
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeTagsInput,
) -> Result<DescribeTagsOutput, Exception> {
    let render = |record: &Record<Unparsed>| TagDescription {
        resource_arn: rows::arn_of(cx, &record.key),
        tags: TagItem::all(&record.tags),
    };
    Ok(DescribeTagsOutput {
        tag_descriptions: requested(cx, &request.resource_arns)?
            .iter()
            .map(render)
            .collect(),
    })
}
