//! Log groups and their retention.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::monitoring::LOG_GROUP;
use quorate_core::{Millis, State};
use quorate_proto::monitoring::Empty;
use quorate_proto::monitoring::node_request::Kind as Ask;
use serde_json::json;

use super::rows::{self, Group};
use crate::context::Context;
use crate::monitoring::Monitoring;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, error, text};

const RETENTION_DAYS: [i64; 22] = [
    1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922,
    3288, 3653,
];
pub(super) const PAGE_DEFAULT: usize = 50;

/// The default group of a cluster is exempt, so that output always has a place.
pub(super) fn check_room(state: &State) -> Result<(), Exception> {
    if state.table().count(LOG_GROUP) >= crate::quotas::limit(state, LOG_GROUP) {
        return Err(Exception::new(
            Kind::LimitExceeded,
            format!(
                "An account can have at most {} log groups.",
                crate::quotas::limit(state, LOG_GROUP)
            ),
        ));
    }
    Ok(())
}

/// `unique` differs between two groups of one name.
pub(super) fn new(name: &str, unique: &str, now: Millis) -> Record<Group> {
    Record::new(
        name,
        Group {
            id: rows::derived_id(&[name, unique]),
            created_at: now,
            retention_days: None,
            is_protected: false,
        },
    )
}

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let name = request.required("logGroupName")?;
    if Record::<Group>::get(cx.state, name).is_some() {
        return Err(error(
            "ResourceAlreadyExistsException",
            "The specified log group already exists",
        ));
    }
    if request
        .text("logGroupClass")
        .is_some_and(|class| class != "STANDARD")
    {
        return Err(Exception::unsupported(
            "A logGroupClass other than STANDARD",
        ));
    }
    check_room(cx.state)?;
    let mut group = new(name, &cx.request.to_string(), cx.now);
    group.data.is_protected = *request.get("deletionProtectionEnabled") == true;
    group.tag(
        request
            .get("tags")
            .as_object()
            .into_iter()
            .flatten()
            .map(|(key, value)| (key.clone(), text(value).to_owned())),
    )?;
    changes.put(&group);
    Ok(json!({}))
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let group = rows::find(cx, request)?;
    if group.data.is_protected {
        return Err(Exception::new(
            Kind::VALIDATION,
            "The log group has deletion protection. Turn it off with PutLogGroupDeletionProtection.",
        ));
    }
    changes.delete(&group);
    Ok(json!({}))
}

pub(super) fn set_protection(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let mut group = rows::find(cx, request)?;
    group.data.is_protected = *request.get("deletionProtectionEnabled") == true;
    changes.put(&group);
    Ok(json!({}))
}

/// PutRetentionPolicy, and DeleteRetentionPolicy, which has no `retentionInDays`.
pub(super) fn set_retention(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let (mut group, days) = (
        rows::find(cx, request)?,
        request.get("retentionInDays").as_i64(),
    );
    if days.is_some_and(|days| !RETENTION_DAYS.contains(&days)) {
        return Err(Exception::invalid_parameter(format!(
            "Invalid retention value. Valid values are: {RETENTION_DAYS:?}"
        )));
    }
    group.data.retention_days = days;
    changes.put(&group);
    Ok(json!({}))
}

pub(super) fn untag(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut group = rows::find(cx, request)?;
    group.untag(
        &request
            .texts("tags")
            .into_iter()
            .map(str::to_owned)
            .collect::<Vec<_>>(),
    );
    changes.put(&group);
    Ok(json!({}))
}

pub(super) fn describe(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: &Request,
    paging: &Paging,
) -> Response {
    let (prefix, pattern) = (
        request.text("logGroupNamePrefix"),
        request.text("logGroupNamePattern"),
    );
    if prefix.is_some() && pattern.is_some() {
        return Err(Exception::invalid_parameter(
            "LogGroupNamePrefix and LogGroupNamePattern are mutually exclusive parameters.",
        ));
    }
    let named: Vec<&str> = request
        .texts("logGroupIdentifiers")
        .into_iter()
        .map(|one| rows::group_name(cx, one))
        .collect();
    let is_standard = request
        .text("logGroupClass")
        .is_none_or(|class| class == "STANDARD");
    let found = cx
        .state
        .table()
        .resources(LOG_GROUP, prefix.unwrap_or_default())
        .filter(|row| {
            is_standard
                && row.key.id.contains(pattern.unwrap_or_default())
                && (named.is_empty() || named.contains(&row.key.id.as_str()))
        });
    let page = paging.page_of(PAGE_DEFAULT, Order::Ascending, found, |row| {
        row.key.id.clone()
    })?;
    let sizes = nodes.ask_all(Ask::GroupSizes(Empty {})).replies;
    let render = |group: Record<Group>| {
        let arn = rows::group_arn(cx.arn_scope, group.id());
        json!({
            "logGroupName": group.id(), "creationTime": group.data.created_at.0, "retentionInDays": group.data.retention_days,
            "metricFilterCount": 0, "arn": format!("{arn}:*"), "logGroupArn": arn, "logGroupClass": "STANDARD",
            "storedBytes": sizes.iter().filter_map(|reply| reply.group_bytes.get(&group.data.id)).sum::<u64>(),
            "deletionProtectionEnabled": group.data.is_protected,
        })
    };
    Ok(
        json!({"logGroups": page.items.into_iter().map(Record::of).map(render).collect::<Vec<_>>(), "nextToken": page.next_token}),
    )
}
