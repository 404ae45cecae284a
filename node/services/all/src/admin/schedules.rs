//! DescribeSchedules and RunSchedule: the next occurrences and the runs of schedules and rules, which AWS's APIs do not show.
//!
//! A source is the end of an ARN: `schedule/GROUP/NAME` or `rule/NAME`.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_aws::paging::Order;
use quorate_core::Millis;
use quorate_core::table::{Row, RowKey};
use quorate_operations::admin;
use quorate_operations::admin::DescribeSchedules;
use quorate_operations::admin::RunSchedule;
use quorate_services_automation::automation::runs::{self, Run, RunHistory};
use quorate_services_automation::automation::timer::Timer;
use quorate_services_automation::events::rules::{self, Rule};
use quorate_services_automation::scheduler::schedules::{self, Schedule};
use quorate_services_base::access::Need;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource as _};
use quorate_services_base::{json, ownership, typed};

/// How many upcoming occurrences are shown for a single source. A list of sources shows one occurrence per source.
const NEXT_SHOWN: usize = 5;
const RUNS_SHOWN: usize = 100;
const DESCRIBE: &str = "quorate:DescribeSchedules";

fn not_found(source: &str) -> Exception {
    Exception::new(Kind::ResourceNotFound, format!("There is no {source}."))
}

fn schedule(cx: &Context<'_>, source: &str) -> Option<Record<Schedule>> {
    Record::get(cx.state, source.strip_prefix("schedule/")?)
}

fn rule(cx: &Context<'_>, source: &str) -> Option<Record<Rule>> {
    Record::get(cx.state, source.strip_prefix("rule/")?)
}

/// `action` on a source. Only schedules have owners.
pub(super) fn need(cx: &Context<'_>, action: &str, source: &str) -> Need {
    let need = Need::new(action, "*");
    match source.strip_prefix("schedule/") {
        Some(id) => need.owned(cx.state, &RowKey::new(Schedule::KIND, id)),
        None if source.is_empty() && action == DESCRIBE => need.of_filtered_list(),
        None => need,
    }
}

pub(super) fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    typed::list(cx, input, |cx, request: DescribeSchedules, paging| {
        let shows = ownership::list_filter(cx);
        let is_visible = |source: &String| shows(&|| need(cx, DESCRIBE, source));
        if let Some(source) = request.source {
            let shown = render(cx, &source, NEXT_SHOWN, RUNS_SHOWN);
            let is_known = shown.state != "DELETED" || !shown.runs.is_empty();
            return (is_known && is_visible(&source))
                .then(|| admin::ScheduleList {
                    schedules: vec![shown],
                    next_token: None,
                })
                .ok_or_else(|| not_found(&source));
        }
        let of_kind = |kind, source: fn(&str) -> String| {
            cx.state
                .table()
                .resources(kind, "")
                .map(move |row| source(&row.key.id))
        };
        let sources =
            of_kind(Rule::KIND, rules::source).chain(of_kind(Schedule::KIND, schedules::source));
        let page = paging.page(Order::Ascending, sources.filter(is_visible), Clone::clone)?;
        Ok(admin::ScheduleList {
            schedules: page
                .items
                .iter()
                .map(|source| render(cx, source, 1, 1))
                .collect(),
            next_token: page.next_token,
        })
    })
}

fn render(cx: &Context<'_>, source: &str, next: usize, runs: usize) -> admin::Schedule {
    let (state, expression, zone, pattern, timer, targets) =
        match (schedule(cx, source), rule(cx, source)) {
            (
                Some(Record {
                    data:
                        Schedule {
                            settings, timer, ..
                        },
                    ..
                }),
                _,
            ) => (
                settings.state.as_str(),
                Some(settings.schedule_expression),
                Some(settings.schedule_expression_timezone),
                None,
                Some(timer),
                vec![settings.target],
            ),
            (
                _,
                Some(Record {
                    data:
                        Rule {
                            settings,
                            timer,
                            targets,
                            ..
                        },
                    ..
                }),
            ) => (
                settings.state.as_str(),
                settings.schedule_expression,
                None,
                settings.event_pattern,
                timer,
                targets,
            ),
            _ => ("DELETED", None, None, None, None, Vec::new()),
        };
    let upcoming = timer
        .iter()
        .flat_map(Timer::upcoming)
        .take(next)
        .map(Millis::as_epoch_seconds);
    let rows = runs::rows_of(cx.state, source);
    admin::Schedule {
        source: source.to_owned(),
        state: state.to_owned(),
        expression,
        time_zone: zone,
        event_pattern: pattern,
        targets,
        next: upcoming.collect(),
        runs: rows
            .into_iter()
            .rev()
            .take(runs)
            .filter_map(render_run)
            .collect(),
    }
}

fn render_run(row: &Row) -> Option<admin::Run> {
    let (run, seconds) = (row.read::<Run>()?, Millis::as_epoch_seconds);
    Some(admin::Run {
        number: runs::split_id(&row.key.id).1,
        status: json::name(run.status),
        reason: run.reason,
        exit_code: run.exit_code,
        attempts: run.attempts,
        target_id: run.target_id,
        tasks: run.tasks.iter().map(ToString::to_string).collect(),
        scheduled_at: seconds(run.scheduled_at),
        started_at: run.started_at.map(seconds),
        ended_at: run.ended_at.map(seconds),
    })
}

/// Adds a run of each target now, also while the source is disabled.
pub(super) fn run(
    cx: &Context<'_>,
    RunSchedule { source }: RunSchedule,
    changes: &mut Changes,
) -> Result<admin::QueuedRuns, Exception> {
    let invocations = match (schedule(cx, &source), rule(cx, &source)) {
        (Some(schedule), _) => {
            changes.expect(&schedule);
            vec![schedule.data.invocation(cx, cx.wall)]
        }
        (_, Some(rule)) => {
            changes.expect(&rule);
            rule.data
                .invocations(&rule.data.scheduled_event(cx, cx.wall))
        }
        _ => return Err(not_found(&source)),
    };
    let (mut history, mut numbers) = (RunHistory::of(cx.state, &source), Vec::new());
    for invocation in invocations {
        let run = history.add(cx.wall, cx.wall, invocation, changes);
        numbers.push(runs::split_id(run.id()).1);
        changes.put(&run);
    }
    Ok(admin::QueuedRuns { runs: numbers })
}
