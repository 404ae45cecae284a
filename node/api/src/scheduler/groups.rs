//! Schedule groups. The group `default` always exists and has no row.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use quorate_core::table::RowKey;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::types::*;
use crate::context::Context;
use crate::records::{Changes, Record, Resource};

const DEFAULT: &str = "default";
/// AWS's quota.
const GROUPS_MAX: usize = 500;

#[derive(Default, Serialize, Deserialize)]
struct Group {
    created_at: Option<Millis>,
    /// The `ClientToken` of CreateScheduleGroup.
    token: Option<String>,
}

impl Resource for Group {
    const KIND: &'static str = "scheduler:schedule-group";
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateScheduleGroupInput,
    changes: &mut Changes,
) -> Result<CreateScheduleGroupOutput, Exception> {
    let response = CreateScheduleGroupOutput {
        schedule_group_arn: group_arn(cx, &request.name),
    };
    if let Ok(existing) = find(cx, &request.name) {
        if request.client_token.is_some() && existing.data.token == request.client_token {
            return Ok(response);
        }
        return Err(Exception::new(
            Kind::Modeled("ConflictException"),
            format!("Schedule group {} already exists.", request.name),
        ));
    }
    if Record::<Group>::list(cx.state, "").count() >= GROUPS_MAX {
        return Err(Exception::new(
            Kind::Modeled("ServiceQuotaExceededException"),
            format!("An account can have at most {GROUPS_MAX} schedule groups."),
        ));
    }
    let mut group = Record::new(
        &request.name,
        Group {
            created_at: Some(cx.now),
            token: request.client_token,
        },
    );
    group.tag(request.tags.into_iter().map(|tag| (tag.key, tag.value)))?;
    changes.put(&group);
    Ok(response)
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteScheduleGroupInput,
    changes: &mut Changes,
) -> Result<DeleteScheduleGroupOutput, Exception> {
    changes.delete(&find_stored(cx, &request.name)?);
    Ok(DeleteScheduleGroupOutput {})
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetScheduleGroupInput,
) -> Result<GetScheduleGroupOutput, Exception> {
    let ScheduleGroupSummary {
        arn,
        creation_date,
        last_modification_date,
        name,
        state,
    } = summary(cx, &find(cx, &request.name)?);
    Ok(GetScheduleGroupOutput {
        arn,
        creation_date,
        last_modification_date,
        name,
        state,
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListScheduleGroupsInput,
    paging: &Paging,
) -> Result<ListScheduleGroupsOutput, Exception> {
    let prefix = request.name_prefix.unwrap_or_default();
    let mut groups: Vec<Record<Group>> = Record::list(cx.state, &prefix).collect();
    groups.extend(
        DEFAULT
            .starts_with(&prefix)
            .then(|| Record::new(DEFAULT, Group::default())),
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

fn find(cx: &Context<'_>, name: &str) -> Result<Record<Group>, Exception> {
    if name == DEFAULT {
        return Ok(Record::new(DEFAULT, Group::default()));
    }
    find_stored(cx, name)
}

fn find_stored(cx: &Context<'_>, name: &str) -> Result<Record<Group>, Exception> {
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

fn group_arn(cx: &Context<'_>, name: &str) -> String {
    arn::regional(cx.arn_scope, super::NAME, &format!("schedule-group/{name}"))
}

fn summary(cx: &Context<'_>, group: &Record<Group>) -> ScheduleGroupSummary {
    let created = group.data.created_at.map(|at| at.as_epoch_seconds());
    ScheduleGroupSummary {
        arn: Some(group_arn(cx, group.id())),
        creation_date: created,
        last_modification_date: created,
        name: Some(group.id().to_owned()),
        state: Some("ACTIVE".to_owned()),
    }
}
