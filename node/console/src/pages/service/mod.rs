//! One service: its heading, its actions and its tabs.

mod charts;
pub(crate) mod deployments;
mod scaling;

use futures::FutureExt as _;
use maud::{Markup, html};
use quorate_presentation::{list, text};
use serde_json::{Value, json};

use self::deployments::Deployment;
use super::{balancers, health, logs, placement, task, tasks};
use crate::actions;
use crate::api::{Result, ecs};
use crate::context::Context;
use crate::routes::no_such_page;
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{
    Tone, badge, begin, card, facts, moment, notice, resource, section, shell,
};

const TABS: &[(&str, &str)] = &[
    ("", "Overview"),
    ("deployments", "Deployments"),
    ("tasks", "Tasks"),
    ("events", "Events"),
    ("logs", "Logs"),
    ("targets", "Targets"),
    ("scaling", "Scaling"),
    ("placement", "Placement"),
];
const EVENTS: &[Column] = &[
    ("When", "/createdAt", Kind::Time),
    ("Event", "/message", Kind::Prose),
];

pub(crate) async fn describe(cx: &Context, name: &str) -> Result<Value> {
    let call = ecs(
        "DescribeServices",
        json!({"cluster": cx.cluster, "services": [name], "include": ["TAGS"]}),
    );
    cx.read_one(call, "/services", &format!("service {name}"))
        .await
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
        "deployments" => deployments::tab(cx, &service, history?).boxed().await?,
        "tasks" => {
            tasks::table(
                cx,
                json!({"serviceName": name}),
                begin("The service has no such tasks.", ""),
            )
            .await?
        }
        "events" => List::new(cx, "Events", EVENTS).show(
            list(&service, "/events").to_vec(),
            "There are no events yet.",
        ),
        "logs" => logs::viewer(cx, "service", name).await,
        "targets" => {
            let empty = begin(
                "The service has no targets. To put it behind a load balancer:",
                &shell(&cx.cluster, &["quorate", "service", "expose", name], &[]),
            );
            balancers::targets(cx, &target_groups(&service), empty).await?
        }
        "scaling" => scaling::tab(cx, name).boxed().await?,
        "placement" => placement::table(cx, json!({"service": name})).await?,
        _ => return no_such_page().await,
    };
    let body = html! { @if health.needs_attention() && tab.is_empty() { (notice(Tone::of(&health.status), &health.detail)) } (body) };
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

fn target_groups(service: &Value) -> Vec<String> {
    let of_balancer = |one: &Value| {
        [
            text(one, "/targetGroupArn"),
            text(one, "/advancedConfiguration/alternateTargetGroupArn"),
        ]
    };
    list(service, "/loadBalancers")
        .iter()
        .flat_map(of_balancer)
        .filter(|arn| !arn.is_empty())
        .collect()
}

async fn overview(cx: &Context, service: &Value, newest: Result<Option<Deployment>>) -> Markup {
    let deployment = async {
        Ok(match newest? {
            Some(one) => one.card(cx, service).await,
            None => Markup::default(),
        })
    };
    let (deployment, charts) = futures::join!(deployment, charts::card(cx, service));
    let (configuration, count) = (&service["deploymentConfiguration"], |pointer| {
        text(service, pointer)
    });
    let breaker = match (
        configuration["deploymentCircuitBreaker"]["enable"] == true,
        configuration["deploymentCircuitBreaker"]["rollback"] == true,
    ) {
        (true, true) => "On, with rollback",
        (true, false) => "On",
        (false, _) => "Off",
    };
    let limits = format!(
        "{}, {}–{}% of the tasks",
        crate::ui::format::words(&text(configuration, "/strategy")),
        configuration["minimumHealthyPercent"],
        configuration["maximumPercent"]
    );
    let details = facts(&[
        (
            "Tasks",
            &format!(
                "{} running, {} pending, {} desired",
                count("/runningCount"),
                count("/pendingCount"),
                count("/desiredCount")
            ),
        ),
        (
            "Definition",
            &resource(cx, &text(service, "/taskDefinition")),
        ),
        ("Deploys", &limits),
        ("Circuit breaker", &breaker),
        ("Created", &moment(cx, &service["createdAt"])),
        ("Tags", &task::tags(service)),
    ]);
    let events = html! { ol.feed { @for event in list(service, "/events").iter().take(4) { li { (moment(cx, &event["createdAt"])) span { (text(event, "/message")) } } } } };
    let all_events = html! { a href=(cx.url(&["services", &text(service, "/serviceName"), "events"])) { "All events" } };
    html! {
        (section("Deployment", deployment, |card| card))
        (charts)
        div.columns { (card("Details", "", details)) (card("Recent events", all_events, events)) }
    }
}
