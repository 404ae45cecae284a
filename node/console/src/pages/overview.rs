//! The overview: what needs attention in all clusters, then their capacity.

use futures::join;
use maud::{Markup, html};
use quorate_presentation::{list, text};
use serde_json::{Value, json};

use super::health::{self, Health};
use super::{control_plane, instances, services};
use crate::api::{Result, quorate};
use crate::context::{CLUSTERS_MAX, Context};
use crate::ui::format::{amount, counted, mebibytes, number, percent, words};
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{Tone, begin, figures, gauge, notice};

const ATTENTION: &[Column] = &[
    ("Name", "/name", Kind::Text),
    ("Status", "/status", Kind::Status),
    ("Kind", "/kind", Kind::Text),
    ("Cluster", "/cluster", Kind::Text),
    ("Detail", "/detail", Kind::Prose),
];
const CLUSTERS: &[Column] = &[
    ("Cluster", "/name", Kind::Text),
    ("Services", "/services", Kind::Number),
    ("Tasks on instances", "/taskCount", Kind::Number),
    ("Instances", "/instances", Kind::Number),
    ("CPU reserved", "/cpuPercent", Kind::Percent),
    ("Memory reserved", "/memoryPercent", Kind::Percent),
];

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let attention = cx.read(quorate("DescribeAttention", json!({})));
    let (nodes, items) = join!(control_plane::nodes(cx), attention);
    let (mut attention, mut clusters, mut unread) = (Vec::new(), Vec::new(), Vec::new());
    match items {
        Ok(items) => attention.extend(list(&items, "/items").iter().map(|item| row(cx, item))),
        Err(error) => {
            // Without a quorum nothing can be read, and only the nodes can say why.
            let health = nodes
                .as_ref()
                .ok()
                .filter(|_| cx.at.is_none())
                .map(health::control_plane);
            attention.extend(health.filter(Health::needs_attention).map(|health| {
                row(cx, &json!({"kind": "node", "name": "Control plane", "status": health.status, "detail": health.detail}))
            }));
            unread.push(error.message);
        }
    }
    for name in &cx.clusters {
        match cluster(cx, name).await {
            Ok(row) => clusters.push(row),
            Err(error) if error.status == 404 && cx.at.is_some() => {}
            Err(error) => unread.push(error.message),
        }
    }
    unread.dedup();
    let body = html! {
        @for message in &unread { (notice(Tone::Warn, message)) }
        @if !attention.is_empty() { (List::new(cx, "Needs attention", ATTENTION).sorted("status").show(attention, "")) }
        @else if unread.is_empty() { (notice(Tone::Good, "Nothing needs attention.")) }
        @if unread.is_empty() || !clusters.is_empty() {
            (capacity(&clusters, nodes.ok().filter(|_| cx.at.is_none())))
            (List::new(cx, "Clusters", CLUSTERS).prefix("clusters.").show(clusters, begin("There is no cluster yet. The first machine that joins creates one:", "quorate token create")))
        }
        @if cx.clusters.len() >= CLUSTERS_MAX { p.hint { "Only the first " (CLUSTERS_MAX) " clusters are shown." } }
    };
    Ok(Page::new("", "Overview", body))
}

/// An item of DescribeAttention, with a link to its page.
fn row(cx: &Context, item: &Value) -> Value {
    let (kind, name, mut row) = (text(item, "/kind"), text(item, "/name"), item.clone());
    let in_cluster = |section| {
        cx.in_cluster(&text(item, "/cluster"), &[section, &name])
            .to_string()
    };
    row["link"] = match kind.as_str() {
        "service" => Some(in_cluster("services")),
        "instance" => Some(in_cluster("instances")),
        "fleet" => Some(cx.link(&["instances"])),
        "load-balancer" => Some(cx.link(&["balancers", &name])),
        "schedule" => Some(cx.link(&["schedules"])),
        "node" | "backup" | "certificate" => Some(cx.link(&["control-plane"])),
        _ => None,
    }
    .into();
    row["kind"] = words(&kind.replace('-', " ")).into();
    row
}

async fn cluster(cx: &Context, name: &str) -> Result<Value> {
    let (services, instances) = futures::try_join!(
        services::summaries(cx, name),
        instances::summaries(cx, name)
    )?;
    let mut row = instances::totals(&instances);
    (row["name"], row["services"], row["instances"]) =
        (name.into(), services.len().into(), instances.len().into());
    row["link"] = cx.in_cluster(name, &["services"]).to_string().into();
    Ok(row)
}

fn capacity(clusters: &[Value], nodes: Option<Value>) -> Markup {
    let sum = |pointer| {
        clusters
            .iter()
            .fold(0.0, |sum, row| sum + number(row, pointer))
    };
    let (cpu, memory) = (sum("/cpuReserved"), sum("/memoryReserved"));
    let mut shown = vec![
        (
            "Tasks",
            amount(sum("/taskCount")),
            html! { (counted(sum("/services"), "service")) " on " (counted(sum("/instances"), "instance")) },
        ),
        (
            "vCPU reserved",
            format!(
                "{} of {}",
                amount(cpu / 1024.0),
                amount(sum("/cpu") / 1024.0)
            ),
            gauge(percent(cpu, sum("/cpu"))),
        ),
        (
            "Memory reserved",
            format!("{} of {}", mebibytes(memory), mebibytes(sum("/memory"))),
            gauge(percent(memory, sum("/memory"))),
        ),
    ];
    if let Some(nodes) = nodes.as_ref().map(|nodes| list(nodes, "/nodes")) {
        let up = nodes
            .iter()
            .filter(|node| node["reachable"] == true)
            .count();
        let leader = nodes
            .iter()
            .find(|node| node["role"] == "LEADER")
            .map_or_else(
                || "No leader".to_owned(),
                |node| format!("Node {} leads", node["nodeId"]),
            );
        shown.push((
            "Nodes up",
            format!("{up} of {}", nodes.len()),
            html! { (leader) },
        ));
    }
    figures(&shown)
}
