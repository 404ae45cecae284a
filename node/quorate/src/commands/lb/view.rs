//! Load balancers as tables.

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
            let conditions: Vec<String> = list(rule, "/Conditions").iter().map(condition).collect();
            vec![
                format!(
                    "{}:{}",
                    text(listener, "/Protocol"),
                    text(listener, "/Port")
                ),
                text(rule, "/Priority"),
                conditions.join(" and "),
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

fn condition(condition: &Value) -> String {
    let config = condition
        .as_object()
        .into_iter()
        .flatten()
        .find(|(name, _)| name.ends_with("Config"))
        .map_or(&Value::Null, |(_, config)| config);
    let value = |value: &Value| {
        value.as_str().map_or_else(
            || format!("{}={}", text(value, "/Key"), text(value, "/Value")),
            str::to_owned,
        )
    };
    let subject = config["HttpHeaderName"]
        .as_str()
        .map_or_else(|| text(condition, "/Field"), str::to_owned);
    format!(
        "{subject} {}",
        list(config, "/Values")
            .iter()
            .map(value)
            .collect::<Vec<_>>()
            .join("|")
    )
}

fn action(action: &Value) -> String {
    let name = |group: &Value| {
        text(group, "/TargetGroupArn")
            .split('/')
            .nth(1)
            .unwrap_or_default()
            .to_owned()
    };
    let part = |member| text(&action["RedirectConfig"], member);
    match (
        action["Type"].as_str(),
        list(action, "/ForwardConfig/TargetGroups"),
    ) {
        (Some("redirect"), _) => format!(
            "redirect to {}://{}:{}{}",
            part("/Protocol").to_lowercase(),
            part("/Host"),
            part("/Port"),
            part("/Path")
        ),
        (Some("fixed-response"), _) => format!(
            "respond {}",
            text(action, "/FixedResponseConfig/StatusCode")
        ),
        (_, [only]) => format!("forward to {}", name(only)),
        (_, groups) => format!(
            "forward to {}",
            groups
                .iter()
                .map(|group| format!("{} (weight {})", name(group), text(group, "/Weight")))
                .collect::<Vec<_>>()
                .join(", ")
        ),
    }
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
