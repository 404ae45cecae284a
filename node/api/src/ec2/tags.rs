//! CreateTags, DeleteTags and DescribeTags, which take resources of any type by their ids.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_list;
use quorate_aws::paging::Paging;
use serde_json::{Value, json};

use super::filter::{Filters, Paths};
use super::resource::{ResourceType, STORED, Stored, paged, tag_pairs};
use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, error, text};

/// Each resource is written whole, and they have to fit one log entry.
const RESOURCES_MAX: usize = 20;
const FILTERS: Paths = &[
    ("key", "Key"),
    ("value", "Value"),
    ("resource-id", "ResourceId"),
    ("resource-type", "ResourceType"),
];

fn change(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
    edit: impl Fn(&mut Stored) -> Result<(), Exception>,
) -> Response {
    let ids = request.texts("Resources");
    check_list("Resources", &ids, RESOURCES_MAX)?;
    for id in ids {
        let mut record = ResourceType::of(id)
            .ok_or_else(|| error("InvalidID", format!("The ID '{id}' is not valid")))?
            .get(cx, id)?;
        edit(&mut record)?;
        changes.put(&record);
    }
    Ok(json!({}))
}

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    change(cx, request, changes, |record| {
        record.tag(tag_pairs(request.list("Tags")))
    })
}

/// Without tags it deletes all. A tag with a value is deleted only if it has that value.
pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let given = request.list("Tags");
    change(cx, request, changes, |record| {
        let is_named = |key: &str, value: &str| {
            given.iter().any(|one| {
                one["Key"] == key && one["Value"].as_str().is_none_or(|wanted| wanted == value)
            })
        };
        record
            .tags
            .retain(|tag| !given.is_empty() && !is_named(&tag.key, &tag.value));
        Ok(())
    })
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let filters = Filters::of(request, FILTERS)?;
    let mut tags: Vec<Value> = Vec::new();
    for kind in STORED {
        for row in cx.state.table().resources(kind.kind, "") {
            let shown = row.value.tags.iter().map(|tag| json!({"Key": tag.key, "Value": tag.value, "ResourceId": row.key.id, "ResourceType": kind.name()}));
            tags.extend(shown.filter(|tag| filters.pass(&with_own_tag(tag))));
        }
    }
    let key = |tag: &Value| format!("{} {}", text(&tag["ResourceId"]), text(&tag["Key"]));
    tags.sort_by_cached_key(key);
    let (tags, token) = paged(request, paging, tags.into_iter(), key)?;
    Ok(json!({"Tags": tags, "NextToken": token}))
}

/// The form that the filter `tag:KEY` looks at.
fn with_own_tag(tag: &Value) -> Value {
    let mut subject = tag.clone();
    subject["Tags"] = json!([tag]);
    subject
}
