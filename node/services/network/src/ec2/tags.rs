//! CreateTags, DeleteTags and DescribeTags, which take resources of any type by their ids.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_list;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_resources::ec2::{COMPOSE_NETWORK_TAG, EXPRESS_SUBNET_TAG};
use quorate_services_base::access;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Unparsed};
use quorate_services_base::request::error;
use quorate_services_base::tags::pairs;

use super::filter::{Filters, Paths};
use super::resource::{Kind, STORED, page};
use super::types::*;

/// Limits the resources in one call, because each is rewritten in full, and all must fit into one log entry.
const RESOURCES_MAX: usize = 20;
const FILTERS: Paths = &[
    ("key", "Key"),
    ("value", "Value"),
    ("resource-id", "ResourceId"),
    ("resource-type", "ResourceType"),
];

fn change(
    cx: &Context<'_>,
    ids: &[String],
    changes: &mut Changes,
    edit: impl Fn(&mut Record<Unparsed>) -> Result<(), Exception>,
) -> Result<Empty, Exception> {
    check_list("Resources", ids, RESOURCES_MAX)?;
    for id in ids {
        let kind = Kind::of_id(id)
            .ok_or_else(|| error("InvalidID", format!("The ID '{id}' is not valid")))?;
        let mut record = kind.get(cx, id)?;
        let before = record.tags.clone();
        edit(&mut record)?;
        let is_changed = |key: &str| {
            before.iter().find(|it| it.key == key) != record.tags.iter().find(|it| it.key == key)
        };
        // The tag lets the tasks of other VPCs into the group.
        if kind.name() == "security-group" && is_changed(COMPOSE_NETWORK_TAG) {
            access::check(
                cx,
                super::needs::existing(cx, "ec2:AuthorizeSecurityGroupIngress".to_owned(), id),
            )?;
        }
        if kind.name() == "subnet" && is_changed(EXPRESS_SUBNET_TAG) {
            access::check(cx, super::needs::to_choose_express_subnets(cx))?;
        }
        changes.put(&record);
    }
    Ok(Empty {})
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateTagsRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    change(cx, &request.resources, changes, |record| {
        record.tag(pairs(&request.tags))
    })
}

/// Handles DeleteTags. A request without tags deletes all tags. A tag that is given with a value is deleted only if it has that value.
pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteTagsRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let given = &request.tags;
    let is_named = |key: &str, value: &str| {
        given
            .iter()
            .any(|one| one.key == key && one.value.as_ref().is_none_or(|wanted| wanted == value))
    };
    change(cx, &request.resources, changes, |record| {
        record
            .tags
            .retain(|tag| !given.is_empty() && !is_named(&tag.key, &tag.value));
        Ok(())
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeTagsRequest,
    paging: &Paging,
) -> Result<DescribeTagsResult, Exception> {
    let (filters, mut all) = (Filters::of(&request.filters, FILTERS)?, Vec::new());
    for kind in STORED {
        for row in cx.state.table().resources(kind.kind, "") {
            all.extend(row.value.tags.iter().map(|tag| {
                let item = TagDescription {
                    key: tag.key.clone(),
                    value: tag.value.clone(),
                    resource_id: row.key.id.clone(),
                    resource_type: kind.name().to_owned(),
                };
                (format!("{} {}", row.key.id, tag.key), item)
            }));
        }
    }
    all.sort_by(|(one, _), (other, _)| one.cmp(other));
    let page = page(&filters, paging, all.into_iter())?;
    Ok(DescribeTagsResult {
        tags: page.items,
        next_token: page.next_token,
    })
}
