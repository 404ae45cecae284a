//! Responses of DescribeSchedules as text.

use quorate_presentation::schedule::{describe_target, name, next, when};
use serde_json::Value;

use crate::escape;
use crate::render::{list, table, text, time};

pub(super) fn schedules_table(answer: &Value) -> String {
    let rows = list(answer, "/schedules").iter().map(|one| {
        vec![
            name(one),
            text(one, "/state"),
            when(one),
            next(one),
            time(&one["runs"][0]["scheduledAt"]),
            text(one, "/runs/0/status"),
        ]
    });
    table(&["NAME", "STATE", "WHEN", "NEXT", "LAST", "OUTCOME"], rows)
}

pub(super) fn in_full(answer: &Value) -> String {
    let schedule = &answer["schedules"][0];
    let next = match next(schedule) {
        never if never == "never" => "never: it has no occurrence in the future".to_owned(),
        times => times,
    };
    let targets = list(schedule, "/targets")
        .iter()
        .map(|target| ("target", describe_target(target)));
    let facts = [
        ("name", name(schedule)),
        ("state", text(schedule, "/state")),
        ("when", when(schedule)),
        ("pattern", text(schedule, "/eventPattern")),
        ("next", next),
    ];
    let lines: Vec<String> = facts
        .into_iter()
        .chain(targets)
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| format!("{key:<8} {}\n", escape::value(&value)))
        .collect();
    let runs = list(schedule, "/runs").iter().map(|run| {
        let took = run["endedAt"]
            .as_f64()
            .zip(run["startedAt"].as_f64())
            .map(|(end, start)| format!("{:.0}s", end - start));
        let tasks: Vec<&str> = list(run, "/tasks")
            .iter()
            .filter_map(Value::as_str)
            .collect();
        vec![
            text(run, "/number"),
            time(&run["scheduledAt"]),
            text(run, "/status"),
            text(run, "/exitCode"),
            took.unwrap_or_default(),
            tasks.join(","),
            text(run, "/reason"),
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

pub(super) fn queued(answer: &Value) -> String {
    let numbers: Vec<String> = list(answer, "/runs").iter().map(Value::to_string).collect();
    if numbers.is_empty() {
        return "it has no target\n".to_owned();
    }
    format!(
        "queued run {}; `quorate schedule describe` shows its outcome\n",
        numbers.join(", ")
    )
}
