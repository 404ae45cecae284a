//! Load balancers, with their rules and the health of their targets.

use futures::TryFutureExt;
use futures::future::try_join_all;
use maud::{Markup, html};
use quorate_operations::elbv2;
use quorate_presentation::balancer::{action, conditions};

use crate::api::Result;
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{badge, card, empty_state, facts, moment, section};

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let rows = cx.read_all(elbv2::DescribeLoadBalancers::default()).await?;
    let columns = Columns::of(&rows)
        .with("Name", Kind::Text, |it| &it.load_balancer_name)
        .with("State", Kind::Status, |it| &it.state.code)
        .with("Type", Kind::Text, |it| &it.r#type)
        .with("Scheme", Kind::Text, |it| &it.scheme)
        .with("DNS name", Kind::Code, |it| &it.dns_name)
        .with("Created", Kind::Time, |it| it.created_time)
        .link(|it| cx.link(&["balancers", &it.load_balancer_name]));
    let empty = empty_state(
        "A load balancer spreads requests over a service's tasks. Put a service behind one:",
        "quorate service expose web",
    );
    Ok(Page::new(
        "balancers",
        "Load balancers",
        List::new(cx, "All load balancers", columns)
            .sorted("name")
            .show_read(empty),
    ))
}

pub(crate) async fn detail(cx: &Context, name: &str) -> Result<Page> {
    let one = cx
        .read_one(
            elbv2::DescribeLoadBalancers {
                names: vec![name.to_owned()],
                ..Default::default()
            },
            |page: elbv2::DescribeLoadBalancersOutput| page.load_balancers,
            "such load balancer",
        )
        .await?;

    let targets = async {
        let groups = cx
            .read_all(elbv2::DescribeTargetGroups {
                load_balancer_arn: one.load_balancer_arn.clone(),
                ..Default::default()
            })
            .await?;
        let arns: Vec<String> = groups
            .iter()
            .map(|group| group.target_group_arn.clone())
            .collect();
        targets(cx, &arns, html! { "No target is registered." }).await
    };
    let (rules, targets) = futures::join!(rules(cx, &one.load_balancer_arn), targets);
    let details = facts(&[
        ("DNS name", &one.dns_name),
        ("Type", &format!("{}, {}", one.r#type, one.scheme)),
        ("Created", &moment(cx, one.created_time)),
        ("Detail", &one.state.reason),
    ]);
    let body = html! {
        (card("Details", "", details))
        (section("Rules", rules, |rules| rules))
        (section("Targets", targets, |targets| targets))
    };
    Ok(Page::new("balancers", name, body).badge(badge(&one.state.code)))
}

async fn rules(cx: &Context, balancer: &str) -> Result<Markup> {
    let mut rows = Vec::new();

    for listener in cx
        .read_all(elbv2::DescribeListeners {
            load_balancer_arn: balancer.to_owned(),
            ..Default::default()
        })
        .await?
    {
        let call = elbv2::DescribeRules {
            listener_arn: listener.listener_arn.clone(),
            ..Default::default()
        };
        let rules = cx.read_all(call).await?;
        rows.extend(
            rules
                .into_iter()
                .map(|rule| (format!("{}:{}", listener.protocol, listener.port), rule)),
        );
    }
    let columns = Columns::of(&rows)
        .with("Listener", Kind::Code, |(listener, _)| listener)
        .with("Priority", Kind::Text, |(_, rule)| &rule.priority)
        .with("If", Kind::Prose, |(_, rule)| conditions(rule))
        .with("Then", Kind::Prose, |(_, rule)| action(rule));
    Ok(List::new(cx, "Rules", columns)
        .prefix("rules.")
        .show("The load balancer has no listener."))
}

/// The targets of the groups with these ARNs, the unhealthy first.
pub(super) async fn targets(cx: &Context, groups: &[String], empty: Markup) -> Result<Markup> {
    let each = groups.iter().map(|arn| {
        cx.read_if_allowed(elbv2::DescribeTargetHealth {
            target_group_arn: arn.clone(),
        })
        .map_ok(|page: elbv2::DescribeTargetHealthOutput| page.target_health_descriptions)
    });
    let mut rows = Vec::new();
    for (arn, targets) in groups.iter().zip(try_join_all(each).await?) {
        rows.extend(targets.into_iter().map(|target| (arn, target)));
    }
    let columns = Columns::of(&rows)
        .with("Target", Kind::Code, |(_, it)| &it.target.id)
        .with("Port", Kind::Code, |(_, it)| it.target.port)
        .with("Health", Kind::Status, |(_, it)| &it.target_health.state)
        .with("Target group", Kind::Text, |(group, _)| {
            group.split('/').nth(1)
        })
        .with("Detail", Kind::Prose, |(_, it)| {
            &it.target_health.description
        });
    Ok(List::new(cx, "Targets", columns)
        .sorted("health")
        .show(empty))
}
