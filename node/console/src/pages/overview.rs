//! The overview: what needs attention in all clusters, then their capacity.

use futures::join;
use maud::{Markup, html};
use quorate_presentation::{list, text};
use serde_json::{Value, json};

use super::health::{self, Health};
use super::{control_plane, instances, services};
use crate::api::{Result, call};
use crate::context::{CLUSTERS_MAX, Context};
use crate::ui::format::{amount, counted, mebibytes, number, percent};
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
    let alarms = cx.read_all(
        call(
            "cloudwatch",
            "DescribeAlarms",
            json!({"StateValue": "ALARM"}),
        ),
        "/MetricAlarms",
    );
    let (nodes, alarms) = join!(control_plane::nodes(cx), alarms);
    let (mut attention, mut clusters, mut unread) = (Vec::new(), Vec::new(), Vec::new());
    if let (Ok(nodes), None) = (&nodes, &cx.at) {
        attention.extend(item(
            &health::control_plane(nodes),
            "Control plane",
            "Nodes",
            "",
            || cx.link(&["control-plane"]),
        ));
    }
    match alarms {
        Ok(alarms) => attention.extend(alarms.iter().filter_map(alarm)),
        // A user of one cluster may not read alarms.
        Err(error) => unread.extend((error.status != 403).then_some(error.message)),
    }
    for name in &cx.clusters {
        match cluster(cx, name, &mut attention).await {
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

fn item(
    health: &Health,
    name: &str,
    kind: &str,
    cluster: &str,
    link: impl FnOnce() -> String,
) -> Option<Value> {
    health.needs_attention().then(|| json!({"name": name, "status": health.status, "kind": kind, "cluster": cluster, "detail": health.detail, "link": link()}))
}

/// The alarms of target tracking are in ALARM in normal operation.
fn alarm(alarm: &Value) -> Option<Value> {
    let name = text(alarm, "/AlarmName");
    (!name.starts_with("TargetTracking-")).then(|| json!({"name": name, "status": "Alarm", "kind": "Alarm", "detail": alarm["StateReason"]}))
}

/// Adds the cluster's problems to `attention`, and returns its row.
async fn cluster(cx: &Context, name: &str, attention: &mut Vec<Value>) -> Result<Value> {
    let (services, instances) = futures::try_join!(
        services::summaries(cx, name),
        instances::summaries(cx, name)
    )?;
    let link = |section, id: &str| cx.in_cluster(name, &[section, id]).to_string();
    for one in &services {
        let id = text(one, "/serviceName");
        attention.extend(item(
            &health::service(one, cx.clock_s),
            &id,
            "Service",
            name,
            || link("services", &id),
        ));
    }
    for one in &instances {
        let id = text(one, "/instanceId");
        let label = format!("{} {id}", text(one, "/hostname"));
        attention.extend(item(
            &health::instance(one),
            label.trim(),
            "Instance",
            name,
            || link("instances", &id),
        ));
    }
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
