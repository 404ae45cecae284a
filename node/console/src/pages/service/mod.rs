//! One service: its heading, its actions and its tabs.

mod addresses;
pub(super) mod charts;
mod configuration;
pub(crate) mod deployments;
mod replicas;
mod scaling;

use futures::FutureExt as _;
use maud::{Markup, html};
use quorate_operations::ecs;
use quorate_operations::project::PROJECT_TAG;
use quorate_operations::{DescribedDefinition, admin};

use self::deployments::Deployment;
use super::{balancers, chaos, health, logs, placement, task, tasks};
use crate::actions;
use crate::api::Result;
use crate::context::Context;
use crate::routes::no_such_page;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{
    Tone, badge, card, empty_state, facts, moment, notice, prose, resource, section, shell,
};

const TABS: &[(&str, &str)] = &[
    ("", "Overview"),
    ("configuration", "Configuration"),
    ("deployments", "Deployments"),
    ("tasks", "Tasks"),
    ("events", "Events"),
    ("logs", "Logs"),
    ("targets", "Targets"),
    ("scaling", "Scaling"),
    ("placement", "Placement"),
];

pub(crate) async fn describe(cx: &Context, name: &str) -> Result<ecs::Service> {
    let call = ecs::DescribeServices {
        cluster: cx.cluster.clone(),
        services: vec![name.to_owned()],
        include: vec!["TAGS".into()],
    };
    let services = |found: ecs::DescribeServicesResponse| found.services;
    Ok(cx
        .read_one(call, services, &format!("service {name}"))
        .await?
        .value)
}

pub(crate) async fn page(cx: &Context, name: &str, tab: &str) -> Result<Page> {
    let (service, history) = futures::join!(describe(cx, name), deployments::history(cx, name));
    let service = service?;
    let newest = match &history {
        Ok(history) => Deployment::read(cx, history.first()).await,
        Err(error) => Err(error.clone()),
    };
    let current = newest.as_ref().ok().and_then(Option::as_ref);
    let health = health::service(cx, &service).await;
    let offered = actions::service::offered(
        cx,
        &service,
        current,
        history.as_deref().unwrap_or_default(),
    )
    .boxed()
    .await;
    let body = match tab {
        "" => overview(cx, &service, newest).boxed().await,
        "configuration" => configuration::tab(cx, &configuration::definition(cx, &service).await?),
        "deployments" => deployments::tab(cx, &service, history?).boxed().await?,
        "tasks" => {
            tasks::table(
                cx,
                admin::SearchTasks {
                    service_name: Some(name.to_owned()),
                    ..Default::default()
                },
                empty_state("The service has no matching tasks.", ""),
            )
            .await?
        }
        "events" => events(cx, &service),
        "logs" => logs::viewer(cx, "service", name).await,
        "targets" => {
            let empty = empty_state(
                "The service has no targets. To put it behind a load balancer:",
                &shell(&cx.cluster, &["quorate", "service", "expose", name], &[]),
            );
            balancers::targets(cx, &target_groups(&service), empty).await?
        }
        "scaling" => scaling::tab(cx, name).boxed().await?,
        "placement" => {
            placement::table(
                cx,
                admin::DescribePlacement {
                    service: Some(name.to_owned()),
                    ..Default::default()
                },
            )
            .await?
        }
        _ => return no_such_page().await,
    };
    let experiments = chaos::running_on(cx, name).boxed().await;
    let body = html! { (experiments) @if health.needs_attention() && tab.is_empty() { (notice(Tone::of(&health.status), prose(cx, &health.detail))) } (body) };
    let page = Page::new("services", name, body)
        .badge(badge(&health.status))
        .actions(offered)
        .tabs(cx, ["services", name], TABS, tab);
    Ok(if tab == "placement" {
        page.without_updates()
    } else {
        page
    })
}

fn target_groups(service: &ecs::Service) -> Vec<String> {
    let balancers = service.load_balancers.iter();
    let arns = balancers.flat_map(|one| {
        [
            &one.target_group_arn,
            &one.advanced_configuration.alternate_target_group_arn,
        ]
    });
    arns.filter(|arn| !arn.is_empty()).cloned().collect()
}

fn project_link(cx: &Context, service: &ecs::Service) -> Markup {
    let tag = service.tags.iter().find(|tag| tag.key == PROJECT_TAG);
    html! { @if let Some(tag) = tag { a href=(cx.url(&["projects", &tag.value])) { (tag.value) } } }
}

/// How a deployment replaces tasks. A sticky volume overrides the percentages.
fn update_order(
    configuration: &ecs::DeploymentConfiguration,
    definition: &DescribedDefinition,
) -> String {
    let strategy = crate::ui::format::words(&configuration.strategy);
    if definition
        .volumes
        .iter()
        .any(|volume| volume.has_sticky_label())
    {
        return format!("{strategy}; each old task stops before its successor starts");
    }
    format!(
        "{strategy}, {}–{}% of the tasks",
        configuration.minimum_healthy_percent.unwrap_or(0),
        configuration.maximum_percent.unwrap_or(0)
    )
}

async fn overview(
    cx: &Context,
    service: &ecs::Service,
    newest: Result<Option<Deployment>>,
) -> Markup {
    let deployment = async {
        Ok(match newest? {
            Some(one) => one.card(cx, service).await,
            None => Markup::default(),
        })
    };
    let (deployment, charts, addresses, definition) = futures::join!(
        deployment,
        charts::card(cx, service),
        addresses::links(cx, service).boxed(),
        configuration::definition(cx, service).boxed()
    );
    let definition = definition.unwrap_or_default();
    let replicas = replicas::table(cx, service, &definition).boxed().await;
    let configuration = &service.deployment_configuration;
    let breaker = match (
        configuration
            .deployment_circuit_breaker
            .as_ref()
            .is_some_and(|breaker| breaker.enable),
        configuration
            .deployment_circuit_breaker
            .as_ref()
            .is_some_and(|breaker| breaker.rollback),
    ) {
        (true, true) => "On, with rollback",
        (true, false) => "On",
        (false, _) => "Off",
    };
    let limits = update_order(configuration, &definition);
    let details = facts(&[
        ("Project", &project_link(cx, service)),
        ("Image", &configuration::images(&definition)),
        (
            "Tasks",
            &format!(
                "{} running, {} pending, {} desired",
                service.running_count, service.pending_count, service.desired_count
            ),
        ),
        ("Definition", &resource(cx, &service.task_definition)),
        ("Deploys", &limits),
        ("Circuit breaker", &breaker),
        ("Created", &moment(cx, service.created_at)),
        ("Tags", &task::tags(&service.tags)),
    ]);
    let events = html! { ol.feed { @for event in service.events.iter().take(4) { li { (moment(cx, event.created_at)) span { (prose(cx, &event.message)) } } } } };
    let all_events =
        html! { a href=(cx.url(&["services", &service.service_name, "events"])) { "All events" } };
    html! {
        (addresses)
        (section("Deployment", deployment, |card| card))
        (section("Replicas", replicas, |table| table))
        (charts)
        div.columns { (card("Details", "", details)) (card("Recent events", all_events, events)) }
    }
}

fn events(cx: &Context, service: &ecs::Service) -> Markup {
    let columns = Columns::of(&service.events)
        .with("When", Kind::Time, |it| it.created_at)
        .with("Event", Kind::Prose, |it| &it.message);
    List::new(cx, "Events", columns).show("There are no events yet.")
}
