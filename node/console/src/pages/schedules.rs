//! Schedules and rules, with their runs.

use maud::html;
use quorate_presentation::schedule::{describe_target, name, next, when};
use quorate_presentation::{list, text};
use serde_json::{Value, json};

use crate::actions;
use crate::api::{Result, quorate};
use crate::context::Context;
use crate::ui::format::duration;
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{badge, begin, button, card, facts};

const SCHEDULES: &[Column] = &[
    ("Name", "/name", Kind::Text),
    ("State", "/state", Kind::Status),
    ("When", "/when", Kind::Code),
    ("Next", "/next/0", Kind::Time),
    ("Last run", "/runs/0/scheduledAt", Kind::Time),
    ("Outcome", "/runs/0/status", Kind::Status),
];
const RUNS: &[Column] = &[
    ("Run", "/number", Kind::Number),
    ("Status", "/status", Kind::Status),
    ("Scheduled", "/scheduledAt", Kind::Time),
    ("Took", "/took", Kind::Text),
    ("Exit code", "/exitCode", Kind::Number),
    ("Task", "/task", Kind::Arn),
    ("Reason", "/reason", Kind::Prose),
];

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let mut rows = cx
        .read_all(quorate("DescribeSchedules", json!({})), "/schedules")
        .await?;
    for row in &mut rows {
        let link = cx
            .url(&["schedules", "runs"])
            .with("source", text(row, "/source"));
        (row["name"], row["when"], row["link"]) =
            (name(row).into(), when(row).into(), link.to_string().into());
    }
    let empty = begin(
        "A schedule starts a task at set times:",
        "quorate schedule create nightly backup --cron '0 3 * * ? *'",
    );
    Ok(Page::new(
        "schedules",
        "Schedules",
        List::new(cx, "Schedules and rules", SCHEDULES)
            .sorted("name")
            .show_read(rows, empty),
    ))
}

pub(crate) async fn describe(cx: &Context) -> Result<Value> {
    cx.read_one(
        quorate("DescribeSchedules", json!({"source": cx.param("source")})),
        "/schedules",
        "such schedule",
    )
    .await
}

pub(crate) async fn detail(cx: &Context) -> Result<Page> {
    let one = describe(cx).await?;
    let may_run = one["state"] != "DELETED" && cx.may(&actions::schedule::run_call(cx)).await;
    let targets = list(&one, "/targets")
        .iter()
        .map(describe_target)
        .collect::<Vec<_>>()
        .join("; ");
    let details = facts(&[
        ("When", &when(&one)),
        ("Event pattern", &text(&one, "/eventPattern")),
        ("Next", &next(&one)),
        ("Target", &targets),
    ]);
    let runs = list(&one, "/runs")
        .iter()
        .map(|run| run_row(&one, run))
        .collect();
    let body = html! { (card("Details", "", details)) (List::new(cx, "Runs", RUNS).sorted("-run").show(runs, "It has not run yet.")) };
    let run = button(
        may_run,
        cx.url(&["schedules", "run"])
            .with("source", cx.param("source")),
        "Run now",
    );
    Ok(Page::new("schedules", name(&one), body)
        .badge(badge(&text(&one, "/state")))
        .actions(run))
}

fn run_row(schedule: &Value, run: &Value) -> Value {
    let mut row = run.clone();
    let target = list(schedule, "/targets")
        .iter()
        .find(|target| target["Id"].is_null() || target["Id"] == run["targetId"]);
    let cluster = target
        .map(|target| text(target, "/Arn").replacen(":cluster/", ":task/", 1))
        .unwrap_or_default();
    row["task"] = run["tasks"][0]
        .as_str()
        .map(|id| format!("{cluster}/{id}"))
        .into();
    row["took"] = run["endedAt"]
        .as_f64()
        .zip(run["startedAt"].as_f64())
        .map(|(end, start)| duration(end - start))
        .into();
    row
}
