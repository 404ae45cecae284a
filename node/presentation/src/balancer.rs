//! The rules of a listener.

use serde_json::Value;

use crate::{list, text};

/// Which requests a rule matches. Empty for the default rule.
pub fn conditions(rule: &Value) -> String {
    let each: Vec<String> = list(rule, "/Conditions").iter().map(condition).collect();
    each.join(" and ")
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

/// What a rule does with a request.
pub fn action(action: &Value) -> String {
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
