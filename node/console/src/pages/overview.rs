//! The overview: what needs attention in all clusters, then their capacity.

use futures::join;
use maud::{Markup, html};
use quorate_operations::admin;

use super::instances::Totals;
use super::{control_plane, health, instances, services};
use crate::api::Result;
use crate::context::{CLUSTERS_MAX, Context};
use crate::ui::format::{amount, counted, mebibytes, percent, words};
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{Tone, empty_state, figures, gauge, notice};

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let (nodes, items) = join!(control_plane::nodes(cx), cx.read(admin::DescribeAttention));
    // Nodes are not part of the history, so a page of an earlier time leaves them out.
    let nodes = if cx.at.is_none() { nodes.ok() } else { None };
    let mut attention = Vec::new();
    let mut clusters = Vec::new();
    let mut unread = Vec::new();
    let queues = items
        .as_ref()
        .map(|it| it.queues.clone())
        .unwrap_or_default();
    match items {
        Ok(items) => attention = items.grouped(),
        Err(error) => {
            // Without a quorum nothing can be read, and only the nodes can say why.
            attention.extend(nodes.as_ref().and_then(control_plane_problem));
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
    let items = Columns::of(&attention)
        .with("Name", Kind::Text, |it| &it.name)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Severity", Kind::Text, |it| words(&it.severity))
        .with("Kind", Kind::Text, |it| words(&it.kind.replace('-', " ")))
        .with("Cluster", Kind::Text, |it| &it.cluster)
        .with("Detail", Kind::Prose, |it| &it.detail)
        .link(|it| link(cx, it));
    let sizes = Columns::of(&clusters)
        .with("Cluster", Kind::Text, |it| it.name)
        .with("Services", Kind::Number, |it| it.services)
        .with("Tasks on instances", Kind::Number, |it| it.totals.tasks)
        .with("Instances", Kind::Number, |it| it.totals.instances)
        .with("CPU reserved", Kind::Percent, |it| it.totals.cpu_percent())
        .with("Memory reserved", Kind::Percent, |it| {
            it.totals.memory_percent()
        })
        .link(|it| cx.in_cluster(it.name, &["services"]).to_string());
    let body = html! {
        @for message in &unread { (notice(Tone::Warn, message)) }
        @if !attention.is_empty() { (List::new(cx, "Needs attention", items).show( "")) }
        @else if unread.is_empty() { (notice(Tone::Good, "Nothing needs attention.")) }
        @for queue in &queues { p.hint { (queue.detail) " " a href=[link(cx, queue)] { "Show the oldest task" } } }
        @if unread.is_empty() || !clusters.is_empty() {
            (capacity(&clusters, nodes))
            (List::new(cx, "Clusters", sizes).prefix("clusters.").show( empty_state("There is no cluster yet. The first machine that joins creates one:", "quorate token create")))
        }
        @if cx.clusters.len() >= CLUSTERS_MAX { p.hint { "Only the first " (CLUSTERS_MAX) " clusters are shown." } }
    };
    Ok(Page::new("", "Overview", body))
}

/// A critical item for the control plane, if its nodes need attention.
fn control_plane_problem(nodes: &admin::NodeList) -> Option<admin::AttentionItem> {
    let health = health::control_plane(nodes);
    if !health.needs_attention() {
        return None;
    }
    Some(admin::AttentionItem {
        severity: "critical".to_owned(),
        kind: "node".to_owned(),
        cluster: None,
        name: "Control plane".to_owned(),
        status: health.status,
        detail: health.detail,
    })
}

/// The page of an item.
fn link(cx: &Context, item: &admin::AttentionItem) -> Option<String> {
    let is_group = item.name.ends_with(" items)");
    let in_cluster = |section| {
        let path = [section, item.name.as_str()];
        Some(
            cx.in_cluster(
                item.cluster.as_ref()?,
                if is_group { &path[..1] } else { &path },
            )
            .to_string(),
        )
    };
    match item.kind.as_str() {
        "project" => in_cluster("projects"),
        "service" => in_cluster("services"),
        "job" => in_cluster("tasks"),
        "instance" => in_cluster("instances"),
        "fleet" => Some(cx.link(&["instances"])),
        "load-balancer" if is_group => Some(cx.link(&["balancers"])),
        "alarm" if is_group => Some(cx.link(&["alarms"])),
        "load-balancer" => Some(cx.link(&["balancers", &item.name])),
        "alarm" => Some(super::alarms::link(cx, &item.name)),
        "image" => Some(cx.link(&["images"])),
        "volume" => in_cluster("volumes"),
        "schedule" => Some(cx.link(&["schedules"])),
        "node" | "backup" | "certificate" => Some(cx.link(&["control-plane"])),
        _ => None,
    }
}

struct Cluster<'a> {
    name: &'a str,
    services: f64,
    totals: Totals,
}

async fn cluster<'a>(cx: &Context, name: &'a str) -> Result<Cluster<'a>> {
    let (services, instances) = futures::try_join!(
        services::summaries(cx, name),
        instances::summaries(cx, name)
    )?;
    Ok(Cluster {
        name,
        services: services.len() as f64,
        totals: Totals::of(&instances),
    })
}

fn capacity(clusters: &[Cluster<'_>], nodes: Option<admin::NodeList>) -> Markup {
    let sum = |of: fn(&Totals) -> f64| clusters.iter().fold(0.0, |sum, one| sum + of(&one.totals));
    let (cpu, memory) = (sum(|it| it.cpu_reserved), sum(|it| it.memory_reserved));
    let (cpus, memories) = (sum(|it| it.cpu), sum(|it| it.memory));
    let services = clusters.iter().fold(0.0, |sum, one| sum + one.services);
    let mut shown = vec![
        (
            "Tasks",
            amount(sum(|it| it.tasks)),
            html! { (counted(services, "service")) " on " (counted(sum(|it| it.instances), "instance")) },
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
    ];
    if let Some(list) = &nodes {
        let nodes = &list.nodes;
        let up = nodes.iter().filter(|node| node.reachable).count();
        let leader = list.leader().map_or_else(
            || "No leader".to_owned(),
            |node| format!("Node {} leads", node.node_id),
        );
        shown.push((
            "Nodes up",
            format!("{up} of {}", nodes.len()),
            html! { (leader) },
        ));
    }
    figures(&shown)
}
