//! Load balancers as tables.

use quorate_operations::{WithJson, admin, elbv2};
use quorate_presentation::balancer::{action, conditions};

use super::Described;
use crate::escape;
use crate::render::{row, table, yes_or_no};

pub(super) fn balancers(balancers: &[WithJson<elbv2::LoadBalancer>]) -> String {
    let rows = balancers.iter().map(|it| {
        row![
            it.load_balancer_name,
            it.r#type,
            it.scheme,
            it.state.code,
            it.dns_name,
            it.state.reason
        ]
    });
    table(
        &["NAME", "TYPE", "SCHEME", "STATE", "DNS NAME", "DETAIL"],
        rows,
    )
}

pub(super) fn in_full(described: &Described) -> String {
    let rules = described.listeners.iter().flat_map(|(listener, rules)| {
        rules.iter().map(|rule| {
            row![
                format!("{}:{}", listener.protocol, listener.port),
                rule.priority,
                conditions(rule),
                action(rule)
            ]
        })
    });
    let targets = described.groups.iter().flat_map(|(group, targets)| {
        let name = &group.target_group_name;
        let rows = targets.iter().map(move |it| {
            row![
                name,
                it.target.id,
                it.target.port,
                it.target_health.state,
                it.target_health.description
            ]
        });
        rows.chain(
            targets
                .is_empty()
                .then(|| row![name, "", "", "", "no targets"]),
        )
    });
    [
        balancers(std::slice::from_ref(&described.balancer)),
        table(&["LISTENER", "PRIORITY", "IF", "THEN"], rules),
        table(
            &["TARGET GROUP", "TARGET", "PORT", "HEALTH", "WHY"],
            targets,
        ),
    ]
    .join("\n")
}

pub(super) fn settings(answer: &admin::LoadBalancing) -> String {
    let issuer = answer
        .acme_directory
        .as_deref()
        .unwrap_or("the cluster's CA");
    let instances = answer.ingress_instances.iter().map(|it| {
        row![
            it.instance_id,
            it.hostname,
            it.address,
            yes_or_no(it.agent_connected),
            it.checks_targets
        ]
    });
    let head = escape::lines(&format!(
        "domain        {}\ncertificates  {issuer}\n\n",
        answer.domain
    ));
    head + &table(
        &[
            "INGRESS INSTANCE",
            "HOST",
            "ADDRESS",
            "CONNECTED",
            "VOTES ON HEALTH",
        ],
        instances,
    )
}
