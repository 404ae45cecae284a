//! AddTags, RemoveTags and DescribeTags, which take several resources at once.

use quorate_core::balancing::rows::{BALANCER, GROUP, LISTENER, RULE, key};

use super::balancers::apply_floating_tag;
use super::rows::{self, Stored, find};
use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response};

const RESOURCES_MAX: usize = 20;

fn requested(cx: &Context<'_>, request: &Request) -> Result<Vec<Stored>, Exception> {
    let arns = request.texts("ResourceArns");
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
    arns.into_iter()
        .map(|arn| find(cx, kind(arn).unwrap_or(BALANCER), arn))
        .collect()
}

fn change(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
    edit: impl Fn(&mut Stored) -> Result<(), Exception>,
) -> Response {
    let mut floating = std::collections::BTreeSet::new();
    for mut record in requested(cx, request)? {
        edit(&mut record)?;
        if record.key.kind == BALANCER {
            apply_floating_tag(cx, &mut record)?;
            if record.data["FloatingAddress"]
                .as_str()
                .is_some_and(|address| !floating.insert(address.to_owned()))
            {
                return Err(rows::misconfigured(
                    "Two load balancers cannot have the same floating address.",
                ));
            }
        }
        changes.put(&record);
    }
    Ok(json!({}))
}

pub(super) fn add(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let tags = request.tags();
    change(cx, request, changes, |record| record.tag(tags.clone()))
}

pub(super) fn remove(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let keys: Vec<String> = request
        .texts("TagKeys")
        .into_iter()
        .map(str::to_owned)
        .collect();
    change(cx, request, changes, |record| {
        record.untag(&keys);
        Ok(())
    })
}

pub(super) fn describe(cx: &Context<'_>, request: &Request) -> Response {
    let render = |record: Stored| {
        let tags = record
            .tags
            .iter()
            .map(|tag| json!({"Key": tag.key, "Value": tag.value}));
        json!({"ResourceArn": rows::arn_of(cx, &record.key), "Tags": tags.collect::<Value>()})
    };
    Ok(
        json!({"TagDescriptions": requested(cx, request)?.into_iter().map(render).collect::<Value>()}),
    )
}
