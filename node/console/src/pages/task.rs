//! One task: why it stopped, its phases, containers, placement and logs.

use maud::{Markup, html};
use quorate_operations::{admin, ecs};
use quorate_presentation::time;
use quorate_resources::reason::StoppedReason;
use quorate_resources::task_definition;

use super::{logs, placement};
use crate::actions;
use crate::api::Result;
use crate::context::Context;
use crate::routes::no_such_page;
use crate::ui::format::{duration, mebibytes, percent};
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{Tone, badge, bar, button, card, facts, notice, preformatted, resource};

const TABS: &[(&str, &str)] = &[
    ("", "Overview"),
    ("logs", "Logs"),
    ("placement", "Placement"),
];

pub(crate) async fn describe(cx: &Context, id: &str) -> Result<ecs::Task> {
    let call = ecs::DescribeTasks {
        cluster: cx.cluster.clone(),
        tasks: vec![id.to_owned()],
        include: vec!["TAGS".into()],
    };
    let tasks = |found: ecs::DescribeTasksResponse| found.tasks;
    Ok(cx.read_one(call, tasks, &format!("task {id}")).await?.value)
}

pub(crate) async fn page(cx: &Context, id: &str, tab: &str) -> Result<Page> {
    let task = describe(cx, id).await?;
    let body = match tab {
        "" => overview(cx, id, &task).await,
        "logs" => logs::viewer(cx, "task", id).await,
        "placement" => {
            placement::table(
                cx,
                admin::DescribePlacement {
                    task: Some(id.to_owned()),
                    ..Default::default()
                },
            )
            .await?
        }
        _ => return no_such_page().await,
    };
    let may_stop =
        task.desired_status == "RUNNING" && cx.may(&actions::task::stop_call(cx, id, "")).await;
    let first = task.containers.first().map_or("", |it| &it.name);
    let may_enter = task.last_status == "RUNNING"
        && cx
            .may(&actions::task::shell_call(cx, id, first, "sh"))
            .await;
    let shell = button(may_enter, cx.url(&["tasks", id, "shell"]), "Shell");
    let page = Page::new("tasks", id, body)
        .badge(badge(&task.last_status))
        .tabs(cx, ["tasks", id], TABS, tab);
    let page =
        page.actions(html! { (shell) (button(may_stop, cx.url(&["tasks", id, "stop"]), "Stop")) });
    Ok(if tab == "placement" {
        page.without_updates()
    } else {
        page
    })
}

/// Looks for the requested task in the user's other clusters. A link that was made from a task id in a message does not name the cluster.
pub(crate) async fn elsewhere(cx: &Context) -> Option<crate::url::Url> {
    let id = match &cx.segments[..] {
        [section, id] if section == "tasks" => id,
        _ => return None,
    };
    for cluster in cx.clusters.iter().filter(|it| **it != cx.cluster) {
        let found: ecs::DescribeTasksResponse = cx
            .read_if_allowed(ecs::DescribeTasks {
                cluster: cluster.clone(),
                tasks: vec![id.clone()],
                ..Default::default()
            })
            .await
            .unwrap_or_default();
        if !found.tasks.is_empty() {
            return Some(cx.here().with("cluster", cluster));
        }
    }
    None
}

async fn overview(cx: &Context, id: &str, task: &ecs::Task) -> Markup {
    let mut outputs: admin::TaskOutputList = cx
        .read_if_allowed(admin::DescribeTaskOutput {
            cluster: Some(cx.cluster.clone()),
            tasks: vec![id.to_owned()],
        })
        .await
        .unwrap_or_default();
    let output = outputs.tasks.pop().unwrap_or_default();
    let not_applied = &output.not_applied;
    let containers = Columns::of(&task.containers)
        .with("Container", Kind::Text, |it| &it.name)
        .with("Status", Kind::Status, |it| &it.last_status)
        .with("Health", Kind::Status, |it| &it.health_status)
        .with("Image", Kind::Code, |it| &it.image)
        .with("Ports", Kind::Code, ports)
        .with("Exit code", Kind::Number, |it| it.exit_code)
        .with("Reason", Kind::Prose, |it| &it.reason);
    html! {
        @if !task.stopped_reason.is_empty() { (stop_reason(task, &output)) }
        @if !not_applied.is_empty() { (notice(Tone::Warn, format!("Not applied to this task: {}.", not_applied.join(", ")))) }
        div.columns { (card("Details", "", details(cx, task))) (card("Timeline", "", timeline(task, cx.clock_s))) }
        (List::new(cx, "Containers", containers).show( ""))
        (placement::placeholder(cx, id, !task.container_instance_arn.is_empty()))
    }
}

fn stop_reason(task: &ecs::Task, output: &admin::TaskOutput) -> Markup {
    let has_failed = task
        .containers
        .iter()
        .any(|one| one.exit_code.is_none_or(|code| code != 0));
    let was_asked = matches!(
        task.stop_code.as_str(),
        "UserInitiated" | "ServiceSchedulerInitiated"
    );
    notice(
        if has_failed && !was_asked {
            Tone::Bad
        } else {
            Tone::Plain
        },
        html! {
            @for one in task.containers.iter().filter(|it| StoppedReason::OutOfMemory.is_in(&it.reason)) {
                p { strong { (one.name) " ran out of memory, and was killed." } " Raise its memory in the task definition, or make it use less." }
            }
            strong { "Stop reason: " } (task.stopped_reason) " (" (task.stop_code) ")"
            @for one in output.containers.iter().filter(|one| !one.last_output.is_empty()) {
                p { "Last output of " (one.name) ":" }
                (preformatted("Last output", &crate::ui::ansi::plain(&one.last_output)))
            }
        },
    )
}

fn details(cx: &Context, task: &ecs::Task) -> Markup {
    let group = &task.group;
    let group = html! { @if let Some(name) = group.strip_prefix("service:") { a href=(cx.url(&["services", name])) { (group) } } @else { (group) } };
    let reserved = format!(
        "{} CPU units, {}",
        task.cpu,
        mebibytes(task.memory.parse().unwrap_or(0.0))
    );
    facts(&[
        ("Definition", &resource(cx, &task.task_definition_arn)),
        ("Group", &group),
        ("Instance", &resource(cx, &task.container_instance_arn)),
        ("Zone", &task.availability_zone),
        ("Address", &task.address().unwrap_or_default()),
        ("Reserved", &reserved),
        ("Health", &badge(&task.health_status)),
        ("Started by", &task.started_by),
        ("Tags", &tags(&task.tags)),
    ])
}

pub(super) fn tags(tags: &[task_definition::Tag]) -> Markup {
    html! { @for tag in tags { span.tag { (tag.key) "=" (tag.value) } " " } }
}

fn timeline(task: &ecs::Task, now_s: f64) -> Markup {
    let starts = [
        ("Created", task.created_at),
        ("Pulling images", task.pull_started_at),
        ("Starting containers", task.pull_stopped_at),
        ("Running", task.started_at),
        (
            "Stopping",
            task.stopping_at
                .filter(|at| task.execution_stopped_at.is_none_or(|end| *at < end)),
        ),
        ("Cleaning up", task.execution_stopped_at),
        ("Stopped", task.stopped_at),
    ];
    let mut phases: Vec<(&str, f64)> = starts
        .into_iter()
        .filter_map(|(name, start)| Some((name, start?)))
        .collect();
    // The machine's clock gives some times and a node's clock the others, so a phase may seem to begin before the previous phase.
    for place in 1..phases.len() {
        phases[place].1 = phases[place].1.max(phases[place - 1].1);
    }
    let ends = phases
        .iter()
        .skip(1)
        .map(|next| Some(next.1))
        .chain([task.stopped_at.is_none().then_some(now_s)]);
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
        time datetime=(time(start)) { (time(start).get(11..19).unwrap_or_default()) " UTC" }
        @if let Some(took) = took {
            (bar(percent(took, longest).max(2.0), if name == "Running" { Tone::Good } else { Tone::Busy }))
            span.number { (duration(took)) }
        }
    } } } }
}

fn ports(container: &ecs::Container) -> String {
    let port = |one: &ecs::NetworkBinding| {
        format!("{}→{}/{}", one.host_port, one.container_port, one.protocol)
    };
    container
        .network_bindings
        .iter()
        .map(port)
        .collect::<Vec<_>>()
        .join(" ")
}
