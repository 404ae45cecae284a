//! Responses of DescribeSchedules as text.

use quorate_operations::admin;
use quorate_presentation::schedule::{describe_target, name, next, when};

use crate::escape;
use crate::render::{row, table, time};

pub(super) fn schedules_table(answer: &admin::ScheduleList) -> String {
    let rows = answer.schedules.iter().map(|one| {
        let last = one.runs.first();
        row![
            name(one),
            one.state,
            when(one),
            next(one),
            last.map(|run| time(run.scheduled_at)),
            last.map(|run| &run.status),
        ]
    });
    table(&["NAME", "STATE", "WHEN", "NEXT", "LAST", "OUTCOME"], rows)
}

pub(super) fn in_full(answer: &admin::ScheduleList) -> String {
    let schedule = &answer.schedules.first().cloned().unwrap_or_default();
    let next = match next(schedule) {
        never if never == "never" => "never: it has no occurrence in the future".to_owned(),
        times => times,
    };
    let targets = schedule
        .targets
        .iter()
        .map(|target| ("target", describe_target(target)));
    let facts = [
        ("name", name(schedule)),
        ("state", schedule.state.clone()),
        ("when", when(schedule)),
        (
            "pattern",
            schedule.event_pattern.clone().unwrap_or_default(),
        ),
        ("next", next),
    ];
    let lines: Vec<String> = facts
        .into_iter()
        .chain(targets)
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| format!("{key:<8} {}\n", escape::value(&value)))
        .collect();
    let runs = schedule.runs.iter().map(|run| {
        let took = run
            .ended_at
            .zip(run.started_at)
            .map(|(end, start)| format!("{:.0}s", end - start));

        row![
            run.number,
            time(run.scheduled_at),
            run.status,
            run.exit_code,
            took.unwrap_or_default(),
            run.tasks.join(","),
            run.reason,
        ]
    });
    let runs = if runs.len() == 0 {
        "no runs yet\n".to_owned()
    } else {
        table(
            &[
                "RUN",
                "SCHEDULED",
                "STATUS",
                "EXIT",
                "TOOK",
                "TASKS",
                "REASON",
            ],
            runs,
        )
    };
    format!("{}\n{runs}", lines.concat())
}

pub(super) fn queued(answer: &admin::QueuedRuns) -> String {
    let numbers: Vec<String> = answer.runs.iter().map(u64::to_string).collect();
    if numbers.is_empty() {
        return "no run was queued, because the rule has no target\n".to_owned();
    }
    format!(
        "queued run {}; `quorate schedule describe` shows its outcome\n",
        numbers.join(", ")
    )
}
