//! Finds the URL at which a load balancer serves the tested service.

use quorate_client::Client;
use quorate_operations::{admin, elbv2};
use tokio::net::lookup_host;

use super::subject::Subject;
use crate::commands::workloads::lb::{listeners, rules};
use crate::failure::Failure;
use crate::response::Requests;

/// Returns the origin and the path of the first listener or rule that forwards to the service.
pub(super) async fn find(
    client: &Client,
    subject: &Subject,
) -> Result<Option<(String, String)>, Failure> {
    let leads_here = |actions: &[elbv2::Action]| {
        let mut targets = actions
            .iter()
            .flat_map(|it| &it.forward_config.target_groups)
            .filter(|it| it.weight > Some(0));
        targets.any(|target| {
            subject
                .groups
                .iter()
                .any(|it| it.target_group_arn == target.target_group_arn)
        })
    };
    for arn in subject.groups.iter().flat_map(|it| &it.load_balancer_arns) {
        let request = elbv2::DescribeLoadBalancers {
            load_balancer_arns: vec![arn.clone()],
            ..Default::default()
        };
        let mut found: elbv2::DescribeLoadBalancersOutput = client.request(&request).await?;
        let balancer = found.load_balancers.pop().unwrap_or_default();
        for listener in listeners(client, &balancer).await? {
            if listener.protocol.starts_with("HTTP") {
                let rules = rules(client, &listener).await?;
                let mut rules = rules.iter().filter(|it| leads_here(&it.actions));
                if let Some(url) =
                    rules.find_map(|it| matching(&listener, &it.conditions, &balancer.dns_name))
                {
                    return Ok(Some(url));
                }
            } else if listener.protocol != "UDP" && leads_here(&listener.default_actions) {
                return Ok(matching(&listener, &[], &balancer.dns_name));
            }
        }
    }
    Ok(None)
}

/// An origin and a path that meet the conditions. `None` if a request needs more, because it could then reach another service.
pub(super) fn matching(
    listener: &elbv2::Listener,
    conditions: &[elbv2::RuleCondition],
    dns_name: &str,
) -> Option<(String, String)> {
    let mut host = dns_name;
    let mut path = "";
    for condition in conditions {
        match &*condition.field {
            "host-header" => host = condition.host_header_config.values.first()?,
            "path-pattern" => path = condition.path_pattern_config.values.first()?,
            _ => return None,
        }
    }
    let is_tls = matches!(&*listener.protocol, "HTTPS" | "TLS") || listener.port == 443;
    let scheme = if is_tls { "https" } else { "http" };
    let path = path.trim_end_matches('*').trim_start_matches('/');
    let has_wildcard = [host, path].iter().any(|it| it.contains(['*', '?']));
    (!has_wildcard).then(|| {
        (
            format!("{scheme}://{host}:{}", listener.port),
            format!("/{path}"),
        )
    })
}

/// The address of a machine that serves `origin`, or `None` to use DNS. The cluster is asked first, because a host name may
/// still lead to where the service ran before.
pub(super) async fn ingress_address(
    client: &Client,
    subject: &Subject,
    origin: &str,
) -> Option<String> {
    let authority = origin.strip_prefix("http://")?;
    let request = admin::DescribeServiceRoute {
        cluster: Some(subject.cluster.clone()),
        service: subject.name.clone(),
        url: origin.to_owned(),
    };
    let route = client.request(&request).await;
    if let Ok(route) = route {
        return route.addresses.first().map(ToString::to_string);
    }
    if lookup_host(authority).await.is_ok() {
        return None;
    }
    let attributes = &subject.replicas.first()?.attributes;
    attributes
        .get("quorate.ingress-address")
        .or(attributes.get("quorate.address"))
        .cloned()
}
