//! Schedules. A row has the schedule as GetSchedule shows it, and its timer.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_aws::time::timestamp;
use quorate_core::Millis;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{NAME, groups};
use crate::access::{Need, by_template, texts};
use crate::automation::runs::{self, RunHistory};
use crate::automation::target::Invocation;
use crate::automation::timer::{Timer, Timing, time_of};
use crate::automation::{Step, occur};
use crate::context::Context;
use crate::iam::task_roles::pass_role_to;
use crate::operation::Operation;
use crate::records::{Changes, Record, Resource};
use crate::untyped::{Request, Response, derived_id, error, pick, refuse_others, text, validation};

const PRINCIPAL: &str = "scheduler.amazonaws.com";
/// A group is deleted with its schedules in one log entry.
const DELETED_WITH_GROUP_MAX: usize = 1000;
const MEMBERS: [&str; 10] = [
    "Name",
    "ScheduleExpression",
    "ScheduleExpressionTimezone",
    "StartDate",
    "EndDate",
    "Description",
    "State",
    "Target",
    "FlexibleTimeWindow",
    "ActionAfterCompletion",
];

/// Its id is `GROUP/NAME`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Schedule {
    pub(crate) shown: Value,
    pub(crate) timer: Timer,
    /// The `ClientToken` of CreateSchedule.
    token: Option<String>,
}

impl Resource for Schedule {
    const KIND: &'static str = "scheduler:schedule";
}

impl Schedule {
    /// Its target, for the occurrence at `at`.
    pub(crate) fn invocation(&self, cx: &Context<'_>, at: Millis) -> Invocation {
        let (mut target, schedule_arn) = (self.shown["Target"].clone(), text(&self.shown["Arn"]));
        let input = text(&target["Input"].take())
            .replace("<aws.scheduler.schedule-arn>", schedule_arn)
            .replace(
                "<aws.scheduler.scheduled-time>",
                &format!("{:.0}", timestamp(at)),
            )
            .replace(
                "<aws.scheduler.execution-id>",
                &derived_id("run", format!("{schedule_arn} {at}")),
            )
            .replace("<aws.scheduler.attempt-number>", "1");
        Invocation {
            target,
            input,
            principal: PRINCIPAL.to_owned(),
            source_arn: groups::group_arn(cx, text(&self.shown["GroupName"])),
            started_by: format!("chronos-schedule/{}", text(&self.shown["Name"])),
        }
    }
}

pub(crate) fn source(id: &str) -> String {
    format!("schedule/{id}")
}

/// The timer is due.
pub(crate) fn fire(cx: &Context<'_>, mut schedule: Record<Schedule>, step: &mut Step<'_>) {
    let id = schedule.id().to_owned();
    if let Some(due) = schedule.data.timer.take(&id, cx.now) {
        occur(
            cx,
            &mut RunHistory::of(cx.state, &source(&id)),
            due,
            schedule.data.invocation(cx, due.last),
            step,
            true,
        );
    }
    schedule.due_at = schedule.data.timer.due_at(&id);
    if schedule.due_at.is_none() && schedule.data.shown["ActionAfterCompletion"] == "DELETE" {
        step.changes.delete(&schedule);
    } else {
        step.changes.put(&schedule);
    }
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    if !operation.resource.starts_with("schedule/") {
        let group = texts(input, "Name").filter(|_| operation.name == "DeleteScheduleGroup");
        let schedules = group.map(|group| {
            Need::new(
                "scheduler:DeleteSchedule",
                arn::regional(cx.arn_scope, NAME, &source(&format!("{group}/*"))),
            )
        });
        return by_template(cx, operation, input)
            .into_iter()
            .chain(schedules)
            .collect();
    }
    let member = |name| texts(input, name).next();
    let id = format!(
        "{}/{}",
        member("GroupName").unwrap_or(groups::DEFAULT),
        member("Name").unwrap_or("*")
    );
    let role = input
        .get("Target")
        .map(|target| pass_role_to(cx.state, cx.arn_scope, text(&target["RoleArn"]), PRINCIPAL));
    [Need::new(
        operation.action(),
        arn::regional(cx.arn_scope, NAME, &source(&id)),
    )]
    .into_iter()
    .chain(role)
    .collect()
}

fn group_of(request: &Request) -> &str {
    request.text("GroupName").unwrap_or(groups::DEFAULT)
}

fn id_of(request: &Request) -> String {
    format!("{}/{}", group_of(request), text(request.get("Name")))
}

fn find(cx: &Context<'_>, request: &Request) -> Result<Record<Schedule>, Exception> {
    Record::get(cx.state, &id_of(request)).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("Schedule {} does not exist.", text(request.get("Name"))),
        )
    })
}

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut schedule, token) = (
        Record::new(&id_of(request), Schedule::default()),
        request.text("ClientToken"),
    );
    schedule
        .references
        .extend(groups::key_of(cx, group_of(request))?);
    let response = configure(cx, request, &mut schedule)?;
    match find(cx, request) {
        Ok(existing) if token.is_some() && existing.data.token.as_deref() == token => {}
        Ok(_) => {
            return Err(error(
                "ConflictException",
                format!("Schedule {} already exists.", text(request.get("Name"))),
            ));
        }
        Err(_)
            if cx.state.table().count(Schedule::KIND)
                >= crate::quotas::limit(cx.state, Schedule::KIND) =>
        {
            return Err(error(
                "ServiceQuotaExceededException",
                format!(
                    "An account can have at most {} schedules.",
                    crate::quotas::limit(cx.state, Schedule::KIND)
                ),
            ));
        }
        Err(_) => {
            schedule.data.token = token.map(str::to_owned);
            changes.put(&schedule);
        }
    }
    Ok(response)
}

/// Repeating an update changes nothing, so its token is not needed.
pub(super) fn update(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    request.get("ClientToken");
    let mut schedule = find(cx, request)?;
    let response = configure(cx, request, &mut schedule)?;
    changes.put(&schedule);
    Ok(response)
}

/// Replaces everything that a request can set.
fn configure(cx: &Context<'_>, request: &Request, schedule: &mut Record<Schedule>) -> Response {
    let (mut shown, now) = (request.pick(&MEMBERS), json!(cx.now.as_epoch_seconds()));
    shown["CreationDate"] = schedule.data.shown["CreationDate"].clone();
    for (member, default) in [
        ("State", json!("ENABLED")),
        ("ScheduleExpressionTimezone", json!("UTC")),
        ("ActionAfterCompletion", json!("NONE")),
        ("CreationDate", now.clone()),
    ] {
        if shown[member].is_null() {
            shown[member] = default;
        }
    }
    shown["Arn"] = arn::regional(cx.arn_scope, NAME, &source(schedule.id())).into();
    (shown["GroupName"], shown["LastModificationDate"]) = (group_of(request).into(), now);
    refuse_others(
        &shown["Target"],
        &["Arn", "RoleArn", "Input", "EcsParameters", "RetryPolicy"],
    )?;
    schedule.data.timer = Timer::new(
        timing(&shown)?,
        shown["State"] == "ENABLED",
        Some(&schedule.data.timer),
        cx.wall,
    )?;
    (schedule.due_at, schedule.data.shown) = (schedule.data.timer.due_at(schedule.id()), shown);
    let invocation = schedule.data.invocation(cx, cx.now);
    invocation.check_task(cx)?;
    // A schedule whose role is gone can still be paused.
    if schedule.data.shown["State"] == "ENABLED" {
        invocation.assume_role(cx).map_err(|why| {
            validation(format!("The execution role you provide must allow AWS EventBridge Scheduler to assume the role. {}", why.message()))
        })?;
    }
    Ok(json!({"ScheduleArn": schedule.data.shown["Arn"]}))
}

fn timing(shown: &Value) -> Result<Timing, Exception> {
    let window = &shown["FlexibleTimeWindow"];
    let minutes = window["MaximumWindowInMinutes"].as_u64();
    if minutes.is_some() != (window["Mode"] == "FLEXIBLE") {
        return Err(validation(
            "MaximumWindowInMinutes must be given if the Mode of FlexibleTimeWindow is FLEXIBLE, and only then.",
        ));
    }
    Ok(Timing {
        expression: text(&shown["ScheduleExpression"]).to_owned(),
        zone: Some(text(&shown["ScheduleExpressionTimezone"]).to_owned()),
        start: time_of(&shown["StartDate"]),
        end: time_of(&shown["EndDate"]),
        window_ms: minutes.unwrap_or(0) * 60_000,
    })
}

pub(super) fn get(cx: &Context<'_>, request: &Request) -> Response {
    Ok(find(cx, request)?.data.shown)
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    request.get("ClientToken");
    let schedule = find(cx, request)?;
    runs::delete_all(cx.state, &source(schedule.id()), true, changes);
    changes.delete(&schedule);
    Ok(json!({}))
}

/// Their finished runs are left to expire.
pub(super) fn delete_group(
    cx: &Context<'_>,
    group: &str,
    changes: &mut Changes,
) -> Result<(), Exception> {
    for (place, row) in cx
        .state
        .table()
        .resources(Schedule::KIND, &format!("{group}/"))
        .enumerate()
    {
        if place == DELETED_WITH_GROUP_MAX {
            return Err(validation(format!(
                "The group has more than {DELETED_WITH_GROUP_MAX} schedules. Delete some of them first."
            )));
        }
        runs::delete_all(cx.state, &source(&row.key.id), false, changes);
        changes.delete_key(row.key.clone());
    }
    Ok(())
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let (group, prefix, state) = (
        request.text("GroupName"),
        text(request.get("NamePrefix")),
        request.text("State"),
    );
    group.map(|group| groups::key_of(cx, group)).transpose()?;
    let of_group = group.map(|group| format!("{group}/")).unwrap_or_default();
    let rows = cx
        .state
        .table()
        .resources(Schedule::KIND, &of_group)
        .filter(|row| {
            row.key
                .id
                .split_once('/')
                .is_some_and(|(_, name)| name.starts_with(prefix))
                && state
                    .is_none_or(|state| Record::<Schedule>::of(row).data.shown["State"] == state)
        });
    let page = paging.page(Order::Ascending, rows, |row| row.key.id.clone())?;
    let summaries = page.items.into_iter().map(|row| {
        let shown = Record::<Schedule>::of(row).data.shown;
        let mut summary = pick(
            &shown,
            &[
                "Arn",
                "Name",
                "GroupName",
                "State",
                "CreationDate",
                "LastModificationDate",
            ],
        );
        summary["Target"] = pick(&shown["Target"], &["Arn"]);
        summary
    });
    Ok(json!({"Schedules": summaries.collect::<Vec<_>>(), "NextToken": page.next_token}))
}
