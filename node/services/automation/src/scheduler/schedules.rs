//! Schedules. A row has the schedule as GetSchedule shows it, and its timer.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_aws::time::timestamp;
use quorate_core::Millis;
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::events::{self, Enablement};
use quorate_services_base::access::{Need, by_template, texts};
use quorate_services_base::context::Context;
use quorate_services_base::json::text;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, derived_id, error, refuse_others, validation};
use quorate_services_identity::iam::task_roles::pass_role_to;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::types::*;
use super::{NAME, groups};
use crate::automation::runs;
use crate::automation::target::{AGE_DEFAULT_S, Invocation, RETRIES_DEFAULT};
use crate::automation::timer::{Timer, Timing, time_of};

const PRINCIPAL: &str = "scheduler.amazonaws.com";
/// Limits the deletion of a group, because all its schedules are deleted in one log entry.
const DELETED_WITH_GROUP_MAX: usize = 1000;

/// A stored schedule. The row's id is `GROUP/NAME`.
#[derive(Serialize, Deserialize)]
pub struct Schedule {
    #[serde(rename = "shown")]
    pub settings: events::Schedule,
    pub timer: Timer,
    /// The `ClientToken` of CreateSchedule.
    token: Option<String>,
}

impl Resource for Schedule {
    const KIND: &'static str = "scheduler:schedule";
}

impl Schedule {
    pub fn is_enabled(&self) -> bool {
        self.settings.state == Enablement::Enabled
    }

    /// The invocation of the schedule's target for the occurrence at `at`.
    pub fn invocation(&self, cx: &Context<'_>, at: Millis) -> Invocation {
        let (mut target, schedule_arn) = (self.settings.target.clone(), &self.settings.arn);
        let input = target
            .input
            .clone()
            .unwrap_or_default()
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
        // A universal target keeps its stored input, because it is checked by comparing that input with the run's input.
        target
            .input
            .take_if(|_| !target.arn.starts_with(crate::automation::universal::PREFIX));
        Invocation {
            target,
            input,
            principal: PRINCIPAL.to_owned(),
            source_arn: groups::group_arn(cx, &self.settings.group_name),
            started_by: format!("chronos-schedule/{}", self.settings.name),
        }
    }
}

pub fn source(id: &str) -> String {
    format!("schedule/{id}")
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    if operation.name == "ListSchedules" {
        return vec![Need::new(operation.action(), "*").of_filtered_list()];
    }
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
    [need(cx, &operation.action(), &id)]
        .into_iter()
        .chain(role)
        .collect()
}

fn need(cx: &Context<'_>, action: &str, id: &str) -> Need {
    Need::new(action, arn::regional(cx.arn_scope, NAME, &source(id)))
        .owned(cx.state, &RowKey::new(Schedule::KIND, id))
}

fn id_of(group: Option<&str>, name: &str) -> String {
    format!("{}/{name}", group.unwrap_or(groups::DEFAULT))
}

fn find(cx: &Context<'_>, group: Option<&str>, name: &str) -> Result<Record<Schedule>, Exception> {
    Record::get(cx.state, &id_of(group, name)).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("Schedule {name} does not exist."),
        )
    })
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateScheduleInput,
    changes: &mut Changes,
) -> Result<CreateScheduleOutput, Exception> {
    let group = groups::key_of(cx, request.group_name.given().unwrap_or(groups::DEFAULT))?;
    let (existing, limit) = (
        find(cx, request.group_name.given(), &request.name),
        quorate_services_base::quotas::limit(cx.state, Schedule::KIND),
    );
    let mut schedule = configure(cx, request, None)?;
    match existing {
        Ok(existing)
            if schedule.data.token.is_some() && existing.data.token == schedule.data.token => {}
        Ok(_) => {
            return Err(error(
                "ConflictException",
                format!("Schedule {} already exists.", schedule.data.settings.name),
            ));
        }
        Err(_) if cx.state.table().count(Schedule::KIND) >= limit => {
            return Err(error(
                "ServiceQuotaExceededException",
                format!("An account can have at most {limit} schedules."),
            ));
        }
        Err(_) => {
            schedule.references.extend(group);
            changes.put(&schedule);
            changes.touch(crate::automation::targets_key());
        }
    }
    Ok(CreateScheduleOutput {
        schedule_arn: schedule.data.settings.arn,
    })
}

/// Handles UpdateSchedule. An update is idempotent, so the client token is not needed.
pub(super) fn update(
    cx: &Context<'_>,
    request: CreateScheduleInput,
    changes: &mut Changes,
) -> Result<CreateScheduleOutput, Exception> {
    let old = find(cx, request.group_name.given(), &request.name)?;
    let schedule = configure(cx, request, Some(old))?;
    changes.put(&schedule);
    changes.touch(crate::automation::targets_key());
    Ok(CreateScheduleOutput {
        schedule_arn: schedule.data.settings.arn,
    })
}

/// Replaces everything that a request can set.
fn configure(
    cx: &Context<'_>,
    request: CreateScheduleInput,
    old: Option<Record<Schedule>>,
) -> Result<Record<Schedule>, Exception> {
    let (id, now) = (
        id_of(request.group_name.given(), &request.name),
        cx.now.as_epoch_seconds(),
    );
    refuse_others(&request.target.others)?;
    let settings = events::Schedule {
        arn: arn::regional(cx.arn_scope, NAME, &source(&id)),
        group_name: request
            .group_name
            .given()
            .unwrap_or(groups::DEFAULT)
            .to_owned(),
        name: request.name,
        description: request.description,
        kms_key_arn: request.kms_key_arn,
        state: request
            .state
            .as_deref()
            .and_then(Enablement::parse)
            .unwrap_or(Enablement::Enabled),
        schedule_expression: request.schedule_expression,
        schedule_expression_timezone: request
            .schedule_expression_timezone
            .unwrap_or_else(|| "UTC".to_owned()),
        start_date: request.start_date,
        end_date: request.end_date,
        flexible_time_window: request.flexible_time_window,
        action_after_completion: request
            .action_after_completion
            .unwrap_or_else(|| "NONE".to_owned()),
        target: request.target,
        creation_date: old
            .as_ref()
            .map_or(now, |old| old.data.settings.creation_date),
        last_modification_date: now,
    };
    check_readable(cx, &settings)?;
    let timer = Timer::new(
        timing(&settings)?,
        settings.state == Enablement::Enabled,
        old.as_ref().map(|old| &old.data.timer),
        cx.wall,
    )?;
    let token = old.as_ref().map_or_else(
        || request.client_token.given().map(str::to_owned),
        |old| old.data.token.clone(),
    );
    let data = Schedule {
        settings,
        timer,
        token,
    };
    let mut schedule = match old {
        Some(old) => old.replaced(data),
        None => Record::new(&id, data),
    };
    schedule.due_at = schedule.data.timer.due_at(&id);
    let invocation = schedule.data.invocation(cx, cx.now);
    invocation.check(cx)?;
    // A schedule whose role is gone can still be paused.
    if schedule.data.is_enabled() {
        invocation.assume_role(cx).map_err(|why| {
            validation(format!("The execution role you provide must allow AWS EventBridge Scheduler to assume the role. {}", why.message()))
        })?;
    }
    Ok(schedule)
}

/// Refuses what a node of the previous release could not read, until all nodes are upgraded.
fn check_readable(cx: &Context<'_>, settings: &events::Schedule) -> Result<(), Exception> {
    let parameters = settings.target.ecs_parameters.iter();
    let is_new = settings.schedule_expression.contains("crontab(")
        || parameters
            .flat_map(events::EcsParameters::tag_pairs)
            .any(|(key, _)| matches!(key, "quorate:retries" | "quorate:service"));
    if is_new {
        quorate_services_base::request::check_version(
            cx.state,
            quorate_core::StateVersion::SAFE_DEFAULTS,
        )?;
    }
    Ok(())
}

fn timing(settings: &events::Schedule) -> Result<Timing, Exception> {
    let minutes = settings.flexible_time_window.maximum_window_in_minutes;
    if minutes.is_some() != (settings.flexible_time_window.mode == "FLEXIBLE") {
        return Err(validation(
            "MaximumWindowInMinutes must be given if the Mode of FlexibleTimeWindow is FLEXIBLE, and only then.",
        ));
    }
    // Scheduler ignores both dates of a one-time schedule.
    let recurs = !settings.schedule_expression.trim().starts_with("at(");
    Ok(Timing {
        expression: settings.schedule_expression.clone(),
        zone: Some(settings.schedule_expression_timezone.clone()),
        start: settings.start_date.filter(|_| recurs).map(time_of),
        end: settings.end_date.filter(|_| recurs).map(time_of),
        window_ms: minutes.unwrap_or(0) * 60_000,
    })
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetScheduleInput,
) -> Result<events::Schedule, Exception> {
    let mut settings = find(cx, request.group_name.given(), &request.name)?
        .data
        .settings;
    settings
        .target
        .retry_policy
        .get_or_insert(events::RetryPolicy {
            maximum_event_age_in_seconds: Some(AGE_DEFAULT_S),
            maximum_retry_attempts: Some(RETRIES_DEFAULT),
        });
    Ok(settings)
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteScheduleInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let _repeats_find_nothing = request.client_token;
    let schedule = find(cx, request.group_name.given(), &request.name)?;
    runs::delete_all(cx.state, &source(schedule.id()), true, changes);
    changes.delete(&schedule);
    Ok(Empty {})
}

/// Deletes the schedules of a group. Their finished runs are left to expire.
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

pub(super) fn list(
    cx: &Context<'_>,
    request: ListSchedulesInput,
    paging: &Paging,
) -> Result<ListSchedulesOutput, Exception> {
    let (group, prefix, state) = (
        request.group_name.given(),
        request.name_prefix.or_empty(),
        request.state.given(),
    );
    group.map(|group| groups::key_of(cx, group)).transpose()?;
    let of_group = group.map(|group| format!("{group}/")).unwrap_or_default();
    let rows = cx
        .state
        .table()
        .resources_from(Schedule::KIND, &of_group, paging.last_key())
        .filter(|row| {
            row.key
                .id
                .split_once('/')
                .is_some_and(|(_, name)| name.starts_with(prefix))
                && state.is_none_or(|state| {
                    row.read::<Schedule>()
                        .is_some_and(|one| one.settings.state.as_str() == state)
                })
        });
    let shows = quorate_services_base::ownership::list_filter(cx);
    let rows = rows.filter(|row| shows(&|| need(cx, "scheduler:GetSchedule", &row.key.id)));
    let page = paging.page(Order::Ascending, rows, |row| row.key.id.clone())?;
    let schedules = page
        .items
        .into_iter()
        .filter_map(|row| Some(row.read::<Schedule>()?.settings));
    Ok(ListSchedulesOutput {
        schedules: schedules.collect(),
        next_token: page.next_token,
    })
}
