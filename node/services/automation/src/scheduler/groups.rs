//! Schedule groups. The group `default` always exists and has no row.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::Given as _;
use quorate_services_base::tags::pairs;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::types::*;

pub(super) const DEFAULT: &str = "default";

#[derive(Default, Serialize, Deserialize)]
pub struct ScheduleGroupRow {
    created_at: Option<Millis>,
    /// The `ClientToken` of CreateScheduleGroup.
    token: Option<String>,
}

impl Resource for ScheduleGroupRow {
    const KIND: &'static str = "scheduler:schedule-group";
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateScheduleGroupInput,
    changes: &mut Changes,
) -> Result<CreateScheduleGroupOutput, Exception> {
    let (name, token) = (&request.name, request.client_token.given());
    let response = CreateScheduleGroupOutput {
        schedule_group_arn: group_arn(cx, name),
    };
    if let Ok(existing) = find(cx, name) {
        if token.is_some() && existing.data.token.as_deref() == token {
            return Ok(response);
        }
        return Err(Exception::new(
            Kind::Modeled("ConflictException"),
            format!("Schedule group {name} already exists."),
        ));
    }
    if Record::<ScheduleGroupRow>::list(cx.state, "").count()
        >= quorate_services_base::quotas::limit(cx.state, ScheduleGroupRow::KIND)
    {
        return Err(Exception::new(
            Kind::Modeled("ServiceQuotaExceededException"),
            format!(
                "An account can have at most {} schedule groups.",
                quorate_services_base::quotas::limit(cx.state, ScheduleGroupRow::KIND)
            ),
        ));
    }
    let mut group = Record::new(
        name,
        ScheduleGroupRow {
            created_at: Some(cx.now),
            token: token.map(str::to_owned),
        },
    );
    group.tag(pairs(&request.tags))?;
    changes.put(&group);
    Ok(response)
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteScheduleGroupInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let group = find_stored(cx, &request.name)?;
    super::schedules::delete_group(cx, group.id(), changes)?;
    changes.delete(&group);
    Ok(Empty {})
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetScheduleGroupInput,
) -> Result<ScheduleGroupSummary, Exception> {
    Ok(summary(cx, &find(cx, &request.name)?))
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListScheduleGroupsInput,
    paging: &Paging,
) -> Result<ListScheduleGroupsOutput, Exception> {
    let prefix = request.name_prefix.or_empty();
    let mut groups: Vec<Record<ScheduleGroupRow>> = Record::list(cx.state, prefix).collect();
    groups.extend(
        DEFAULT
            .starts_with(prefix)
            .then(|| Record::new(DEFAULT, ScheduleGroupRow::default())),
    );
    groups.sort_by(|a, b| a.id().cmp(b.id()));
    let page = paging.page(Order::Ascending, groups.iter(), |group| {
        group.id().to_owned()
    })?;
    Ok(ListScheduleGroupsOutput {
        schedule_groups: page
            .items
            .into_iter()
            .map(|group| summary(cx, group))
            .collect(),
        next_token: page.next_token,
    })
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    let arn = input["ResourceArn"].as_str().unwrap_or_default();
    Ok(find_stored(cx, arn.strip_prefix(&group_arn(cx, "")).unwrap_or(arn))?.key)
}

/// The row that the schedules of an existing group refer to.
pub(super) fn key_of(cx: &Context<'_>, name: &str) -> Result<Option<RowKey>, Exception> {
    find(cx, name).map(|group| (name != DEFAULT).then_some(group.key))
}

fn find(cx: &Context<'_>, name: &str) -> Result<Record<ScheduleGroupRow>, Exception> {
    if name == DEFAULT {
        return Ok(Record::new(DEFAULT, ScheduleGroupRow::default()));
    }
    find_stored(cx, name)
}

fn find_stored(cx: &Context<'_>, name: &str) -> Result<Record<ScheduleGroupRow>, Exception> {
    if name == DEFAULT {
        return Err(Exception::new(
            Kind::VALIDATION,
            "The default schedule group cannot be deleted and has no tags.",
        ));
    }
    Record::get(cx.state, name).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("Schedule group {name} does not exist."),
        )
    })
}

pub(super) fn group_arn(cx: &Context<'_>, name: &str) -> String {
    arn::regional(cx.arn_scope, super::NAME, &format!("schedule-group/{name}"))
}

fn summary(cx: &Context<'_>, group: &Record<ScheduleGroupRow>) -> ScheduleGroupSummary {
    let created = group.data.created_at.map(Millis::as_epoch_seconds);
    ScheduleGroupSummary {
        arn: group_arn(cx, group.id()),
        creation_date: created,
        last_modification_date: created,
        name: group.id().to_owned(),
        state: "ACTIVE".to_owned(),
    }
}
