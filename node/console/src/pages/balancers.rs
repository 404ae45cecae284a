//! Load balancers, with their rules and the health of their targets.

use futures::future::try_join_all;
use maud::{Markup, html};
use quorate_presentation::balancer::{action, conditions};
use quorate_presentation::text;
use serde_json::{Value, json};

use crate::api::{ApiCall, Result, call};
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{badge, begin, card, facts, moment, section};

const BALANCERS: &[Column] = &[
    ("Name", "/LoadBalancerName", Kind::Text),
    ("State", "/State/Code", Kind::Status),
    ("Type", "/Type", Kind::Text),
    ("Scheme", "/Scheme", Kind::Text),
    ("DNS name", "/DNSName", Kind::Code),
    ("Created", "/CreatedTime", Kind::Time),
];
const RULES: &[Column] = &[
    ("Listener", "/listener", Kind::Code),
    ("Priority", "/priority", Kind::Text),
    ("If", "/if", Kind::Prose),
    ("Then", "/then", Kind::Prose),
];
const TARGETS: &[Column] = &[
    ("Target", "/Target/Id", Kind::Code),
    ("Port", "/Target/Port", Kind::Code),
    ("Health", "/TargetHealth/State", Kind::Status),
    ("Target group", "/group", Kind::Text),
    ("Detail", "/TargetHealth/Description", Kind::Prose),
];

pub(super) fn elb(operation: &'static str, input: Value) -> ApiCall {
    call("elasticloadbalancing", operation, input)
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let mut rows = cx
        .read_all(elb("DescribeLoadBalancers", json!({})), "/LoadBalancers")
        .await?;
    for row in &mut rows {
        row["link"] = cx
            .link(&["balancers", &text(row, "/LoadBalancerName")])
            .into();
    }
    let empty = begin(
        "A load balancer spreads requests over a service's tasks. Put a service behind one:",
        "quorate service expose web",
    );
    Ok(Page::new(
        "balancers",
        "Load balancers",
        List::new(cx, "All load balancers", BALANCERS)
            .sorted("name")
            .show_read(rows, empty),
    ))
}

pub(crate) async fn detail(cx: &Context, name: &str) -> Result<Page> {
    let one = cx
        .read_one(
            elb("DescribeLoadBalancers", json!({"Names": [name]})),
            "/LoadBalancers",
            "such load balancer",
        )
        .await?;
    let of_balancer = json!({"LoadBalancerArn": one["LoadBalancerArn"]});
    let targets = async {
        let groups = cx
            .read_all(
                elb("DescribeTargetGroups", of_balancer.clone()),
                "/TargetGroups",
            )
            .await?;
        let arns: Vec<String> = groups
            .iter()
            .map(|group| text(group, "/TargetGroupArn"))
            .collect();
        targets(cx, &arns, html! { "No target is registered." }).await
    };
    let (rules, targets) = futures::join!(rules(cx, of_balancer.clone()), targets);
    let details = facts(&[
        ("DNS name", &text(&one, "/DNSName")),
        (
            "Type",
            &format!("{}, {}", text(&one, "/Type"), text(&one, "/Scheme")),
        ),
        ("Created", &moment(cx, &one["CreatedTime"])),
        ("Detail", &text(&one, "/State/Reason")),
    ]);
    let body = html! {
        (card("Details", "", details))
        (section("Rules", rules, |rules| List::new(cx, "Rules", RULES).prefix("rules.").show(rules, "It has no listener.")))
        (section("Targets", targets, |targets| targets))
    };
    Ok(Page::new("balancers", name, body).badge(badge(&text(&one, "/State/Code"))))
}

async fn rules(cx: &Context, of_balancer: Value) -> Result<Vec<Value>> {
    let mut rows = Vec::new();
    for listener in cx
        .read_all(elb("DescribeListeners", of_balancer), "/Listeners")
        .await?
    {
        let name = format!("{}:{}", text(&listener, "/Protocol"), listener["Port"]);
        let rules = cx
            .read_all(
                elb(
                    "DescribeRules",
                    json!({"ListenerArn": listener["ListenerArn"]}),
                ),
                "/Rules",
            )
            .await?;
        rows.extend(rules.iter().map(|rule| json!({"listener": name, "priority": rule["Priority"], "if": conditions(rule), "then": action(&rule["Actions"][0])})));
    }
    Ok(rows)
}

/// The targets of the groups with these ARNs, the unhealthy first.
pub(super) async fn targets(cx: &Context, groups: &[String], empty: Markup) -> Result<Markup> {
    let each = groups.iter().map(|arn| {
        cx.read_all(
            elb("DescribeTargetHealth", json!({"TargetGroupArn": arn})),
            "/TargetHealthDescriptions",
        )
    });
    let mut rows = Vec::new();
    for (arn, mut targets) in groups.iter().zip(try_join_all(each).await?) {
        targets
            .iter_mut()
            .for_each(|target| target["group"] = arn.split('/').nth(1).into());
        rows.append(&mut targets);
    }
    Ok(List::new(cx, "Targets", TARGETS)
        .sorted("health")
        .show(rows, empty))
}
