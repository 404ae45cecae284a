//! One task: why it stopped, its phases, containers, placement and logs.

use maud::{Markup, html};
use quorate_presentation::{list, text, time};
use serde_json::{Value, json};

use super::{logs, placement};
use crate::actions;
use crate::api::{Result, ecs, quorate};
use crate::context::Context;
use crate::routes::no_such_page;
use crate::ui::format::{duration, mebibytes, percent};
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{Tone, badge, bar, button, card, facts, notice, preformatted, resource};

const TABS: &[(&str, &str)] = &[
    ("", "Overview"),
    ("logs", "Logs"),
    ("placement", "Placement"),
];
const CONTAINERS: &[Column] = &[
    ("Container", "/name", Kind::Text),
    ("Status", "/lastStatus", Kind::Status),
    ("Health", "/healthStatus", Kind::Status),
    ("Image", "/image", Kind::Code),
    ("Ports", "/ports", Kind::Code),
    ("Exit code", "/exitCode", Kind::Number),
    ("Reason", "/reason", Kind::Prose),
];
/// Each phase begins at the time in its member, if the task has that.
const PHASES: [(&str, &str); 7] = [
    ("Created", "createdAt"),
    ("Pulling images", "pullStartedAt"),
    ("Starting containers", "pullStoppedAt"),
    ("Running", "startedAt"),
    ("Stopping", "stoppingAt"),
    ("Cleaning up", "executionStoppedAt"),
    ("Stopped", "stoppedAt"),
];

pub(crate) async fn describe(cx: &Context, id: &str) -> Result<Value> {
    let call = ecs(
        "DescribeTasks",
        json!({"cluster": cx.cluster, "tasks": [id], "include": ["TAGS"]}),
    );
    cx.read_one(call, "/tasks", &format!("task {id}")).await
}

pub(crate) async fn page(cx: &Context, id: &str, tab: &str) -> Result<Page> {
    let task = describe(cx, id).await?;
    let body = match tab {
        "" => overview(cx, id, &task).await,
        "logs" => logs::viewer(cx, "task", id).await,
        "placement" => placement::table(cx, json!({"task": id})).await?,
        _ => return no_such_page().await,
    };
    let may_stop =
        task["desiredStatus"] == "RUNNING" && cx.may(&actions::task::stop_call(cx, id, "")).await;
    let page = Page::new("tasks", id, body)
        .badge(badge(&text(&task, "/lastStatus")))
        .tabs(cx, ["tasks", id], TABS, tab);
    let page = page.actions(button(may_stop, cx.url(&["tasks", id, "stop"]), "Stop"));
    Ok(if tab == "placement" {
        page.without_updates()
    } else {
        page
    })
}

async fn overview(cx: &Context, id: &str, task: &Value) -> Markup {
    let output = cx
        .read_if_allowed(quorate(
            "DescribeTaskOutput",
            json!({"cluster": cx.cluster, "tasks": [id]}),
        ))
        .await
        .unwrap_or_default();
    let not_applied: Vec<String> = list(&output, "/tasks/0/notApplied")
        .iter()
        .map(|member| text(member, ""))
        .collect();
    html! {
        @if task["stoppedReason"].is_string() { (stop_reason(task, &output)) }
        @if !not_applied.is_empty() { (notice(Tone::Warn, format!("Not applied to this task: {}.", not_applied.join(", ")))) }
        div.columns { (card("Details", "", details(cx, task))) (card("Timeline", "", timeline(task, cx.clock_s))) }
        (List::new(cx, "Containers", CONTAINERS).show(list(task, "/containers").iter().map(container).collect(), ""))
        (placement::placeholder(cx, id, task["containerInstanceArn"].is_string()))
    }
}

fn stop_reason(task: &Value, output: &Value) -> Markup {
    let has_failed = list(task, "/containers")
        .iter()
        .any(|one| one["exitCode"].as_i64().is_none_or(|code| code != 0));
    let was_asked = matches!(
        task["stopCode"].as_str(),
        Some("UserInitiated" | "ServiceSchedulerInitiated")
    );
    notice(
        if has_failed && !was_asked {
            Tone::Bad
        } else {
            Tone::Plain
        },
        html! {
            strong { "Stop reason: " } (text(task, "/stoppedReason")) " (" (text(task, "/stopCode")) ")"
            @for one in list(output, "/tasks/0/containers").iter().filter(|one| one["lastOutput"] != "") {
                p { "Last output of " (text(one, "/name")) ":" }
                (preformatted("Last output", &text(one, "/lastOutput")))
            }
        },
    )
}

fn details(cx: &Context, task: &Value) -> Markup {
    let group = text(task, "/group");
    let group = html! { @if let Some(name) = group.strip_prefix("service:") { a href=(cx.url(&["services", name])) { (group) } } @else { (group) } };
    let reserved = format!(
        "{} CPU units, {}",
        text(task, "/cpu"),
        mebibytes(text(task, "/memory").parse().unwrap_or(0.0))
    );
    facts(&[
        (
            "Definition",
            &resource(cx, &text(task, "/taskDefinitionArn")),
        ),
        ("Group", &group),
        (
            "Instance",
            &resource(cx, &text(task, "/containerInstanceArn")),
        ),
        ("Zone", &text(task, "/availabilityZone")),
        (
            "Address",
            &text(task, "/containers/0/networkInterfaces/0/privateIpv4Address"),
        ),
        ("Reserved", &reserved),
        ("Health", &badge(&text(task, "/healthStatus"))),
        ("Started by", &text(task, "/startedBy")),
        ("Tags", &tags(task)),
    ])
}

/// The member `tags` of an ECS resource.
pub(super) fn tags(resource: &Value) -> Markup {
    html! { @for tag in list(resource, "/tags") { span.tag { (text(tag, "/key")) "=" (text(tag, "/value")) } " " } }
}

fn timeline(task: &Value, now_s: f64) -> Markup {
    let mut phases: Vec<(&str, f64)> = PHASES
        .iter()
        .filter_map(|(name, member)| Some((*name, task[member].as_f64()?)))
        .collect();
    phases.sort_by(|a, b| a.1.total_cmp(&b.1));
    let ends = phases
        .iter()
        .skip(1)
        .map(|next| Some(next.1))
        .chain([task["stoppedAt"].is_null().then_some(now_s)]);
    let spans: Vec<_> = phases
        .iter()
        .zip(ends)
        .map(|((name, start), end)| (*name, *start, end.map(|end| end - start)))
        .collect();
    // The time spent running would dwarf the others.
    let longest = spans
        .iter()
        .filter(|span| span.0 != "Running")
        .filter_map(|span| span.2)
        .fold(0.0, f64::max);
    html! { ol.timeline { @for (name, start, took) in spans { li {
        span { (name) }
        time datetime=(time(&start.into())) { (time(&start.into()).get(11..19).unwrap_or_default()) " UTC" }
        @if let Some(took) = took {
            (bar(percent(took, longest).max(2.0), if name == "Running" { Tone::Good } else { Tone::Busy }))
            span.number { (duration(took)) }
        }
    } } } }
}

fn container(container: &Value) -> Value {
    let port = |one: &Value| {
        format!(
            "{}→{}/{}",
            one["hostPort"],
            one["containerPort"],
            text(one, "/protocol")
        )
    };
    let mut row = container.clone();
    row["ports"] = list(container, "/networkBindings")
        .iter()
        .map(port)
        .collect::<Vec<_>>()
        .join(" ")
        .into();
    row
}
