//! Schedules and rules, with their runs.

use maud::html;
use quorate_operations::admin;
use quorate_presentation::schedule::{describe_target, name, next, when};

use crate::actions;
use crate::api::Result;
use crate::context::Context;
use crate::ui::format::duration;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{badge, button, card, empty_state, facts, primary_button};

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let create = primary_button(
        cx.may(&actions::schedule::create_call()).await,
        cx.url(&["schedules", "create"]),
        "Create schedule",
    );
    let rows = cx.read_all(admin::DescribeSchedules::default()).await?;
    let columns = Columns::of(&rows)
        .with("Name", Kind::Text, name)
        .with("State", Kind::Status, |it| &it.state)
        .with("When", Kind::Code, when)
        .with("Next", Kind::Time, |it| it.next.first())
        .with("Last run", Kind::Time, |it| {
            it.runs.first().map(|run| run.scheduled_at)
        })
        .with("Outcome", Kind::Status, |it| {
            it.runs.first().map(|run| &run.status)
        })
        .link(|it| {
            cx.url(&["schedules", "runs"])
                .with("source", &it.source)
                .to_string()
        });
    let empty = empty_state(
        "A schedule starts a task at set times:",
        "quorate schedule create nightly backup --cron '0 3 * * ? *'",
    );
    Ok(Page::new(
        "schedules",
        "Schedules",
        List::new(cx, "Schedules and rules", columns)
            .sorted("name")
            .show_read(empty),
    )
    .actions(create))
}

pub(crate) async fn describe(cx: &Context) -> Result<admin::Schedule> {
    cx.read_one(
        admin::DescribeSchedules {
            source: Some(cx.param("source").to_owned()),
            ..Default::default()
        },
        |page: admin::ScheduleList| page.schedules,
        "such schedule",
    )
    .await
}

pub(crate) async fn detail(cx: &Context) -> Result<Page> {
    let one = describe(cx).await?;
    let may_run = one.state != "DELETED" && cx.may(&actions::schedule::run_call(cx)).await;
    let (verb, label) = if one.state == "DISABLED" {
        ("resume", "Resume")
    } else {
        ("pause", "Pause")
    };
    let may_switch = match actions::schedule::switch_call(cx, verb).await {
        Ok(call) => one.state != "DELETED" && cx.may(call).await,
        Err(_) => false,
    };
    let targets = one
        .targets
        .iter()
        .map(describe_target)
        .collect::<Vec<_>>()
        .join("; ");
    let details = facts(&[
        ("When", &when(&one)),
        (
            "Event pattern",
            &one.event_pattern.as_deref().unwrap_or_default(),
        ),
        ("Next", &next(&one)),
        ("Target", &targets),
    ]);
    let runs = Columns::of(&one.runs)
        .with("Run", Kind::Number, |it| it.number)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Scheduled", Kind::Time, |it| it.scheduled_at)
        .with("Took", Kind::Text, |it| {
            Some(duration(it.ended_at? - it.started_at?))
        })
        .with("Exit code", Kind::Number, |it| it.exit_code)
        .with("Task", Kind::Arn, |it| first_task(&one, it))
        .with("Reason", Kind::Prose, |it| &it.reason);
    let body = html! { (card("Details", "", details)) (List::new(cx, "Runs", runs).sorted("-run").show( "The schedule has not run yet.")) };
    let run = button(
        may_run,
        cx.url(&["schedules", "run"])
            .with("source", cx.param("source")),
        "Run now",
    );
    let switch = button(
        may_switch,
        cx.url(&["schedules", verb])
            .with("source", cx.param("source")),
        label,
    );
    Ok(Page::new("schedules", name(&one), body)
        .badge(badge(&one.state))
        .actions(html! { (switch) (run) }))
}

/// The ARN of a run's first task.
fn first_task(schedule: &admin::Schedule, run: &admin::Run) -> Option<String> {
    let target = schedule
        .targets
        .iter()
        .find(|target| target.id.as_ref().is_none_or(|id| *id == run.target_id));
    let cluster = target.map(|target| target.arn.replacen(":cluster/", ":task/", 1));
    Some(format!(
        "{}/{}",
        cluster.unwrap_or_default(),
        run.tasks.first()?
    ))
}
