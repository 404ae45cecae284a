//! Load balancers as tables.

use quorate_presentation::balancer::{action, conditions};
use serde_json::Value;

use crate::escape;
use crate::render::{list, rows, table, text};

pub(super) fn balancers(answer: &Value) -> String {
    of_balancers(list(answer, "/LoadBalancers"))
}

fn of_balancers(balancers: &[Value]) -> String {
    table(
        &["NAME", "TYPE", "SCHEME", "STATE", "DNS NAME", "DETAIL"],
        rows(
            balancers,
            &[
                "/LoadBalancerName",
                "/Type",
                "/Scheme",
                "/State/Code",
                "/DNSName",
                "/State/Reason",
            ],
        ),
    )
}

pub(super) fn in_full(balancer: &Value) -> String {
    let rules = list(balancer, "/Listeners").iter().flat_map(|listener| {
        list(listener, "/Rules").iter().map(move |rule| {
            vec![
                format!(
                    "{}:{}",
                    text(listener, "/Protocol"),
                    text(listener, "/Port")
                ),
                text(rule, "/Priority"),
                conditions(rule),
                action(&rule["Actions"][0]),
            ]
        })
    });
    let targets = list(balancer, "/TargetGroups").iter().flat_map(|group| {
        let mut targets: Vec<_> = rows(
            list(group, "/Targets"),
            &[
                "/Target/Id",
                "/Target/Port",
                "/TargetHealth/State",
                "/TargetHealth/Description",
            ],
        )
        .collect();
        if targets.is_empty() {
            targets.push(["", "", "", "no targets"].map(str::to_owned).to_vec());
        }
        targets
            .into_iter()
            .map(move |row| [vec![text(group, "/TargetGroupName")], row].concat())
    });
    [
        of_balancers(std::slice::from_ref(balancer)),
        table(&["LISTENER", "PRIORITY", "IF", "THEN"], rules),
        table(
            &["TARGET GROUP", "TARGET", "PORT", "HEALTH", "WHY"],
            targets,
        ),
    ]
    .join("\n")
}

pub(super) fn settings(answer: &Value) -> String {
    let issuer = answer["acmeDirectory"]
        .as_str()
        .unwrap_or("the cluster's CA");
    let instances = rows(
        list(answer, "/ingressInstances"),
        &[
            "/instanceId",
            "/hostname",
            "/address",
            "/agentConnected",
            "/checksTargets",
        ],
    );
    let head = escape::lines(&format!(
        "domain        {}\ncertificates  {issuer}\n\n",
        text(answer, "/domain")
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
