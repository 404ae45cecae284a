//! Container instances: a map by zone, their list, and the page of one.

use std::collections::BTreeMap;

use maud::{Markup, html};
use quorate_presentation::{list, text};
use serde_json::{Value, json};

use super::{health, task, tasks};
use crate::actions::{self, join};
use crate::api::{Result, ecs, quorate};
use crate::context::{Context, take_list};
use crate::ui::format::{amount, counted, mebibytes, number, percent, visible};
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{
    Tone, badge, begin, button, card, facts, figures, gauge, moment, notice, primary_button, shell,
};

const COLUMNS: &[Column] = &[
    ("Instance", "/instanceId", Kind::Code),
    ("Host", "/hostname", Kind::Text),
    ("Status", "/health", Kind::Status),
    ("Zone", "/zone", Kind::Text),
    ("Tasks", "/taskCount", Kind::Number),
    ("CPU reserved", "/cpuPercent", Kind::Percent),
    ("Memory reserved", "/memoryPercent", Kind::Percent),
];
const ATTRIBUTES: &[Column] = &[
    ("Name", "/name", Kind::Code),
    ("Value", "/value", Kind::Prose),
];
/// Up to this many instances get a card each; more get a square.
const CARDS_MAX: usize = 24;
/// The markup of the map. Zones beyond it show only their totals.
const MAP_BYTES_MAX: usize = 200_000;
const ZONES_MAX: usize = 64;

pub(super) async fn summaries(cx: &Context, cluster: &str) -> Result<Vec<Value>> {
    Ok(take_list(
        &mut cx
            .read(quorate(
                "ListInstanceSummaries",
                json!({"cluster": cluster}),
            ))
            .await?,
        "/instances",
    ))
}

/// The sums of their tasks and resources, with the reserved shares.
pub(super) fn totals<'a>(instances: impl IntoIterator<Item = &'a Value> + Copy) -> Value {
    let sum = |member: &str| {
        instances
            .into_iter()
            .fold(0.0, |sum, one| sum + one[member].as_f64().unwrap_or(0.0))
    };
    let mut totals: Value = [
        "taskCount",
        "cpu",
        "cpuReserved",
        "memory",
        "memoryReserved",
    ]
    .into_iter()
    .map(|member| (member, sum(member)))
    .collect();
    add_shares(&mut totals);
    totals
}

fn add_shares(row: &mut Value) {
    row["cpuPercent"] = percent(number(row, "/cpuReserved"), number(row, "/cpu")).into();
    row["memoryPercent"] = percent(number(row, "/memoryReserved"), number(row, "/memory")).into();
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let mut rows = cx.or_empty(summaries(cx, &cx.cluster).await)?;
    for row in &mut rows {
        add_shares(row);
        (row["health"], row["link"]) = (
            row["health"]["status"].take(),
            cx.link(&["instances", &text(row, "/instanceId")]).into(),
        );
    }
    let join = primary_button(
        cx.may(&join::token_call(cx, "agent", 1)).await,
        cx.url(&["join"]),
        "Add a machine",
    );
    let empty = begin(
        "An instance is a machine that runs tasks. Print the line that joins one:",
        &shell(&cx.cluster, &["quorate", "token", "create"], &[]),
    );
    let body = html! { @if !rows.is_empty() { (map(&rows)) } (List::new(cx, "All instances", COLUMNS).sorted("status").show(rows, empty)) };
    Ok(Page::new("instances", "Instances", body).actions(join))
}

fn map(instances: &[Value]) -> Markup {
    let mut zones: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    instances.iter().for_each(|one| {
        zones
            .entry(one["zone"].as_str().unwrap_or("No zone"))
            .or_default()
            .push(one);
    });
    let (has_cards, mut bytes) = (instances.len() <= CARDS_MAX, 0);
    let shown = zones.iter().take(ZONES_MAX).map(|(zone, members)| {
        // The table has the same links for the keyboard and for screen readers.
        let drawn = if has_cards { html! { div.machines { @for one in members { (machine(one)) } } } } else { html! { div.squares aria-hidden="true" { @for one in members { (square(one)) } } } };
        bytes += drawn.0.len();
        let sum = |pointer| members.iter().map(|one| number(one, pointer)).sum();
        html! { div.zone {
            h3 { (zone) }
            p.hint { (counted(members.len() as f64, "instance")) " · " (counted(sum("/taskCount"), "task")) " · " (format!("{:.0}% of memory", percent(sum("/memoryReserved"), sum("/memory")))) }
            @if bytes <= MAP_BYTES_MAX { (drawn) }
        } }
    });
    let zones_shown = html! { div.zones { @for zone in shown { (zone) } } @if zones.len() > ZONES_MAX { p.empty { "The list below has the other zones." } } };
    let legend = html! { @if !has_cards { span.legend {
        @for (class, label) in [("l0", "Empty"), ("l2", "Half"), ("l4", "Full"), ("warn", "Draining"), ("bad", "Down")] { i.(class) {} (label) }
    } } };
    card("By zone", legend, zones_shown)
}

fn machine(one: &Value) -> Markup {
    html! { a.machine href=(text(one, "/link")) {
        span.name { strong { (text(one, "/hostname")) } (badge(&text(one, "/health"))) }
        span.hint { (text(one, "/instanceId")) " · " (counted(number(one, "/taskCount"), "task")) }
        span.meter { "CPU" (gauge(number(one, "/cpuPercent"))) }
        span.meter { "Memory" (gauge(number(one, "/memoryPercent"))) }
    } }
}

fn square(one: &Value) -> Markup {
    let fullest = number(one, "/cpuPercent").max(number(one, "/memoryPercent"));
    let class = match Tone::of(&text(one, "/health")) {
        Tone::Good => format!("l{}", (fullest / 25.0).ceil().min(4.0)),
        tone => tone.class().to_owned(),
    };
    let title = format!(
        "{}: {}, {fullest:.0}%",
        visible(&text(one, "/hostname"), 30),
        counted(number(one, "/taskCount"), "task")
    );
    html! { a.(class) href=(text(one, "/link")) title=(title) tabindex="-1" {} }
}

pub(crate) async fn describe(cx: &Context, id: &str) -> Result<Value> {
    let input = json!({"cluster": cx.cluster, "containerInstances": [id], "include": ["TAGS", "CONTAINER_INSTANCE_HEALTH"]});
    cx.read_one(
        ecs("DescribeContainerInstances", input),
        "/containerInstances",
        &format!("instance {id}"),
    )
    .await
}

pub(crate) async fn detail(cx: &Context, id: &str) -> Result<Page> {
    let (mut one, tasks) = futures::try_join!(
        describe(cx, id),
        tasks::table(
            cx,
            json!({"containerInstance": id}),
            begin("It has no such tasks.", "")
        )
    )?;
    let health = health::instance(cx, &one).await;
    let (action, label, status) = if one["status"] == "DRAINING" {
        ("activate", "Activate", "ACTIVE")
    } else {
        ("drain", "Drain", "DRAINING")
    };
    let is_offered =
        one["status"] != "INACTIVE" && cx.may(&actions::instance::state_call(cx, id, status)).await;
    let details = facts(&[
        ("Agent", &text(&one, "/versionInfo/agentVersion")),
        ("Runtime", &text(&one, "/versionInfo/dockerVersion")),
        ("Registered", &moment(cx, &one["registeredAt"])),
        ("Capacity provider", &text(&one, "/capacityProviderName")),
        ("Tags", &task::tags(&one)),
    ]);
    let body = html! {
        @if health.needs_attention() { (notice(Tone::Bad, &health.detail)) }
        (capacity(&one))
        (tasks)
        @if cx.cluster == "default" && cx.clusters.len() > 1 { p.hint { "Fargate tasks of other clusters may run here too. They are listed in their own cluster." } }
        (card("Details", "", details))
        (List::new(cx, "Attributes", ATTRIBUTES).prefix("attributes.").sorted("-value").show(take_list(&mut one, "/attributes"), "None."))
    };
    Ok(Page::new("instances", id, body)
        .badge(badge(&health.status))
        .actions(button(
            is_offered,
            cx.url(&["instances", id, action]),
            label,
        )))
}

fn capacity(instance: &Value) -> Markup {
    let value = |pointer, name: &str| {
        list(instance, pointer)
            .iter()
            .find(|one| one["name"] == name)
            .map_or(0.0, |one| number(one, "/integerValue"))
    };
    let [(cpu, cpus), (memory, memories)] = ["CPU", "MEMORY"].map(|name| {
        (
            value("/registeredResources", name) - value("/remainingResources", name),
            value("/registeredResources", name),
        )
    });
    figures(&[
        (
            "Running tasks",
            text(instance, "/runningTasksCount"),
            html! { (text(instance, "/pendingTasksCount")) " pending" },
        ),
        (
            "vCPU reserved",
            format!("{} of {}", amount(cpu / 1024.0), amount(cpus / 1024.0)),
            gauge(percent(cpu, cpus)),
        ),
        (
            "Memory reserved",
            format!("{} of {}", mebibytes(memory), mebibytes(memories)),
            gauge(percent(memory, memories)),
        ),
    ])
}
