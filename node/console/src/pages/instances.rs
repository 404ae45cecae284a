//! The pages of container instances: a list with a map by zone, and the details of one instance.

use std::collections::BTreeMap;

use maud::{Markup, html};
use quorate_operations::{WithJson, admin, ecs};

use super::{health, task, tasks};
use crate::actions::{self, join};
use crate::api::Result;
use crate::context::Context;
use crate::ui::format::{amount, counted, mebibytes, percent, visible};
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{
    Tone, badge, button, card, empty_state, facts, figures, gauge, moment, notice, primary_button,
    shell,
};

/// Up to this many instances get a card each; more get a square.
const CARDS_MAX: usize = 24;
/// The size limit of the map's HTML. Zones beyond it show only their totals.
const MAP_BYTES_MAX: usize = 200_000;
const ZONES_MAX: usize = 64;

pub(super) async fn summaries(cx: &Context, cluster: &str) -> Result<Vec<admin::InstanceSummary>> {
    let call = admin::ListInstanceSummaries(admin::SummaryRequest {
        cluster: Some(cluster.to_owned()),
        ..Default::default()
    });
    Ok(cx.read(call).await?.instances)
}

/// The tasks and resources of some instances.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) instances: f64,
    pub(super) tasks: f64,
    pub(super) cpu: f64,
    pub(super) cpu_reserved: f64,
    pub(super) memory: f64,
    pub(super) memory_reserved: f64,
}

impl Totals {
    pub(super) fn of<'a>(instances: impl IntoIterator<Item = &'a admin::InstanceSummary>) -> Self {
        let mut sum = Self::default();
        for one in instances {
            sum.instances += 1.0;
            sum.tasks += one.task_count as f64;
            sum.cpu += one.cpu as f64;
            sum.cpu_reserved += one.cpu_reserved as f64;
            sum.memory += one.memory as f64;
            sum.memory_reserved += one.memory_reserved as f64;
        }
        sum
    }

    pub(super) fn cpu_percent(&self) -> f64 {
        percent(self.cpu_reserved, self.cpu)
    }

    pub(super) fn memory_percent(&self) -> f64 {
        percent(self.memory_reserved, self.memory)
    }
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let rows = cx.or_empty(summaries(cx, &cx.cluster).await)?;
    let columns = Columns::of(&rows)
        .with("Instance", Kind::Code, |it| &it.instance_id)
        .with("Host", Kind::Text, |it| &it.hostname)
        .with("Status", Kind::Status, |it| &it.health.status)
        .with("Zone", Kind::Text, |it| &it.zone)
        .with("Tasks", Kind::Number, |it| it.task_count)
        .with("CPU reserved", Kind::Percent, |it| {
            Totals::of([it]).cpu_percent()
        })
        .with("Memory reserved", Kind::Percent, |it| {
            Totals::of([it]).memory_percent()
        })
        .link(|it| cx.link(&["instances", &it.instance_id]));
    let join = primary_button(
        cx.may(&join::token_call(cx, "agent", 1)).await,
        cx.url(&["join"]),
        "Add a machine",
    );
    let empty = empty_state(
        "An instance is a machine that runs tasks. To get the command that adds a machine, run:",
        &shell(&cx.cluster, &["quorate", "token", "create"], &[]),
    );
    let body = html! { @if !rows.is_empty() { (map(cx, &rows)) } (sites(cx, &rows)) (List::new(cx, "All instances", columns).sorted("status").show(empty)) };
    Ok(Page::new("instances", "Instances", body).actions(join))
}

/// The instances by site, with the revisions of their daemons. Empty if no instance has a site.
fn sites(cx: &Context, instances: &[admin::InstanceSummary]) -> Markup {
    if instances.iter().all(|it| it.site.is_none()) {
        return Markup::default();
    }
    let columns = Columns::of(instances)
        .with("Site", Kind::Text, |it| {
            it.site.as_deref().unwrap_or("No site")
        })
        .with("Host", Kind::Text, |it| &it.hostname)
        .with("Status", Kind::Status, |it| &it.health.status)
        .with("Disconnected since", Kind::Time, |it| it.disconnected_at)
        .with("Daemons", Kind::Code, |it| it.daemons.join(", "))
        .link(|it| cx.link(&["instances", &it.instance_id]));
    List::new(cx, "Sites", columns)
        .prefix("sites.")
        .sorted("site")
        .show("")
}

fn map(cx: &Context, instances: &[admin::InstanceSummary]) -> Markup {
    let mut zones: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    instances.iter().for_each(|one| {
        zones
            .entry(one.zone.as_deref().unwrap_or("No zone"))
            .or_default()
            .push(one);
    });
    let (has_cards, mut bytes) = (instances.len() <= CARDS_MAX, 0);
    let shown = zones.iter().take(ZONES_MAX).map(|(zone, members)| {
        // The table has the same links for the keyboard and for screen readers.
        let drawn = if has_cards { html! { div.machines { @for one in members { (machine(cx, one)) } } } } else { html! { div.squares aria-hidden="true" { @for one in members { (square(cx, one)) } } } };
        bytes += drawn.0.len();
        let sum = Totals::of(members.iter().copied());
        html! { div.zone {
            h3 { (zone) }
            p.hint { (counted(sum.instances, "instance")) " · " (counted(sum.tasks, "task")) " · " (format!("{:.0}% of memory", sum.memory_percent())) }
            @if bytes <= MAP_BYTES_MAX { (drawn) }
        } }
    });
    let zones_shown = html! { div.zones { @for zone in shown { (zone) } } @if zones.len() > ZONES_MAX { p.empty { "The list below has the other zones." } } };
    let legend = html! { @if !has_cards { span.legend {
        @for (class, label) in [("l0", "Empty"), ("l2", "Half"), ("l4", "Full"), ("warn", "Draining"), ("bad", "Down")] { i.(class) {} (label) }
    } } };
    card("By zone", legend, zones_shown)
}

fn machine(cx: &Context, one: &admin::InstanceSummary) -> Markup {
    let load = Totals::of([one]);
    html! { a.machine href=(cx.link(&["instances", &one.instance_id])) {
        span.name { strong { (one.hostname) } (badge(&one.health.status)) }
        span.hint { (one.instance_id) " · " (counted(load.tasks, "task")) }
        span.meter { "CPU" (gauge(load.cpu_percent())) }
        span.meter { "Memory" (gauge(load.memory_percent())) }
    } }
}

fn square(cx: &Context, one: &admin::InstanceSummary) -> Markup {
    let load = Totals::of([one]);
    let fullest = load.cpu_percent().max(load.memory_percent());
    let class = match Tone::of(&one.health.status) {
        Tone::Good => format!("l{}", (fullest / 25.0).ceil().min(4.0)),
        tone => tone.class().to_owned(),
    };
    let title = format!(
        "{}: {}, {fullest:.0}%",
        visible(&one.hostname, 30),
        counted(load.tasks, "task")
    );
    html! { a.(class) href=(cx.link(&["instances", &one.instance_id])) title=(title) tabindex="-1" {} }
}

pub(crate) async fn describe(cx: &Context, id: &str) -> Result<WithJson<ecs::ContainerInstance>> {
    let input = ecs::DescribeContainerInstances {
        cluster: cx.cluster.clone(),
        container_instances: vec![id.to_owned()],
        include: vec!["TAGS".into(), "CONTAINER_INSTANCE_HEALTH".into()],
    };
    cx.read_one(
        input,
        |found: ecs::DescribeContainerInstancesResponse| found.container_instances,
        &format!("instance {id}"),
    )
    .await
}

pub(crate) async fn detail(cx: &Context, id: &str) -> Result<Page> {
    let (one, tasks) = futures::try_join!(
        describe(cx, id),
        tasks::table(
            cx,
            admin::SearchTasks {
                container_instance: Some(id.to_owned()),
                ..Default::default()
            },
            empty_state("The instance has no matching tasks.", "")
        )
    )?;
    let health = health::instance(cx, &one).await;
    let (action, label, status) = if one.status == "DRAINING" {
        ("activate", "Activate", "ACTIVE")
    } else {
        ("drain", "Drain", "DRAINING")
    };
    let is_offered =
        one.status != "INACTIVE" && cx.may(&actions::instance::state_call(cx, id, status)).await;
    let details = facts(&[
        ("Agent", &one.version_info.agent_version),
        ("Runtime", &one.version_info.docker_version),
        ("Registered", &moment(cx, one.registered_at)),
        ("Capacity provider", &one.capacity_provider_name),
        ("Tags", &task::tags(&one.tags)),
    ]);
    let attributes = Columns::of(&one.attributes)
        .with("Name", Kind::Code, |it| &it.name)
        .with("Value", Kind::Prose, |it| &it.value);
    let body = html! {
        @if health.needs_attention() { (notice(Tone::Bad, &health.detail)) }
        (capacity(&one))
        (tasks)
        @if cx.cluster == "default" && cx.clusters.len() > 1 { p.hint { "Fargate tasks of other clusters may run here too. They are listed in their own cluster." } }
        (card("Details", "", details))
        (List::new(cx, "Attributes", attributes).prefix("attributes.").sorted("-value").show( "None."))
    };
    Ok(Page::new("instances", id, body)
        .badge(badge(&health.status))
        .actions(button(
            is_offered,
            cx.url(&["instances", id, action]),
            label,
        )))
}

fn capacity(instance: &ecs::ContainerInstance) -> Markup {
    let value = |resources: &[ecs::Resource], name: &str| {
        resources
            .iter()
            .find(|one| one.name == name)
            .map_or(0.0, |one| one.integer_value as f64)
    };
    let [(cpu, cpus), (memory, memories)] = ["CPU", "MEMORY"].map(|name| {
        let all = value(&instance.registered_resources, name);
        (all - value(&instance.remaining_resources, name), all)
    });
    figures(&[
        (
            "Running tasks",
            instance.running_tasks_count.to_string(),
            html! { (instance.pending_tasks_count) " pending" },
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
