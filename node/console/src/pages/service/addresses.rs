//! Finds the URLs at which load balancers expose a service.

use std::collections::BTreeSet;

use maud::{Markup, html};
use quorate_operations::{admin, ecs, elbv2};

use crate::api::Result;
use crate::context::Context;
use crate::ui::widgets::{Tone, notice};

const SHOWN_MAX: usize = 6;

/// Renders the service's URLs. A user who may not read the load balancers gets those of the shared balancer.
pub(super) async fn links(cx: &Context, service: &ecs::Service) -> Markup {
    let all = match urls(cx, &super::target_groups(service)).await {
        Ok(all) => all,
        Err(_) => {
            let call = admin::DescribeServiceRoute {
                cluster: Some(cx.cluster.clone()),
                service: service.service_name.clone(),
                ..Default::default()
            };
            let route: admin::ServiceRoute = cx.read_if_allowed(call).await.unwrap_or_default();
            route
                .urls
                .into_iter()
                .filter(|it| !it.contains('*'))
                .collect()
        }
    };
    let links = html! { strong { "URL:" } @for url in all.iter().take(SHOWN_MAX) { " " a href=(url) target="_blank" rel="noreferrer" { (url) } } };
    html! { @if !all.is_empty() { (notice(Tone::Plain, links)) } }
}

/// A listener's URL. A TCP listener may serve any protocol, but is shown as HTTP because that is the most common.
fn url(listener: &elbv2::Listener, host: &str, path: &str) -> String {
    let (scheme, usual) = if matches!(&*listener.protocol, "HTTPS" | "TLS") || listener.port == 443
    {
        ("https", 443)
    } else {
        ("http", 80)
    };
    let port = if listener.port == usual {
        String::new()
    } else {
        format!(":{}", listener.port)
    };
    format!(
        "{scheme}://{host}{port}/{}",
        path.split(['*', '?'])
            .next()
            .unwrap_or_default()
            .trim_start_matches('/')
    )
}

async fn urls(cx: &Context, groups: &[String]) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    if groups.is_empty() {
        return Ok(all);
    }
    let leads_here = |actions: &[elbv2::Action]| {
        actions
            .iter()
            .flat_map(|it| &it.forward_config.target_groups)
            .any(|it| groups.contains(&it.target_group_arn))
    };
    let found: elbv2::DescribeTargetGroupsOutput = cx
        .read_if_allowed(elbv2::DescribeTargetGroups {
            target_group_arns: groups.to_vec(),
            ..Default::default()
        })
        .await?;
    for arn in BTreeSet::from_iter(
        found
            .target_groups
            .iter()
            .flat_map(|it| &it.load_balancer_arns),
    ) {
        let balancer = cx
            .read_if_allowed(elbv2::DescribeLoadBalancers {
                load_balancer_arns: vec![arn.clone()],
                ..Default::default()
            })
            .await?
            .load_balancers
            .pop()
            .unwrap_or_default();
        for listener in cx
            .read_all(elbv2::DescribeListeners {
                load_balancer_arn: arn.clone(),
                ..Default::default()
            })
            .await?
        {
            all.extend(
                (listener.protocol != "UDP" && leads_here(&listener.default_actions))
                    .then(|| url(&listener, &balancer.dns_name, "")),
            );
            if !listener.protocol.starts_with("HTTP") {
                continue;
            }
            let rules = cx
                .read_all(elbv2::DescribeRules {
                    listener_arn: listener.listener_arn.clone(),
                    ..Default::default()
                })
                .await?;
            for rule in rules.iter().filter(|it| leads_here(&it.actions)) {
                all.extend(rule_url(rule, &listener, &balancer.dns_name));
            }
        }
    }
    Ok(all)
}

/// The URL that a rule matches, or `None` if its host has a wildcard.
fn rule_url(rule: &elbv2::Rule, listener: &elbv2::Listener, default_host: &str) -> Option<String> {
    let host = rule
        .conditions
        .iter()
        .find_map(|it| it.host_header_config.values.first())
        .map_or(default_host, String::as_str);
    let path = rule
        .conditions
        .iter()
        .find_map(|it| it.path_pattern_config.values.first())
        .map_or("", String::as_str);
    (!host.contains(['*', '?'])).then(|| url(listener, host, path))
}
