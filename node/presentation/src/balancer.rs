//! Describes the rules of a load balancer's listener as text.

use quorate_operations::elbv2;

/// Which requests a rule matches. Empty for the default rule.
pub fn conditions(rule: &elbv2::Rule) -> String {
    let each: Vec<String> = rule.conditions.iter().map(condition).collect();
    each.join(" and ")
}

/// Describes a condition. Only one of its `*_config` members is set.
fn condition(one: &elbv2::RuleCondition) -> String {
    if let Some(header) = &one.http_header_config {
        return format!("{} {}", header.http_header_name, header.values.join("|"));
    }
    let pairs = one
        .query_string_config
        .values
        .iter()
        .map(|pair| format!("{}={}", pair.key, pair.value));
    let lists = [
        &one.host_header_config.values,
        &one.path_pattern_config.values,
        &one.http_request_method_config.values,
        &one.source_ip_config.values,
    ];
    let values: Vec<String> = lists.into_iter().flatten().cloned().chain(pairs).collect();
    format!("{} {}", one.field, values.join("|"))
}

/// What a rule does with a request.
pub fn action(rule: &elbv2::Rule) -> String {
    let Some(action) = rule.actions.first() else {
        return String::new();
    };
    let name = |group: &elbv2::TargetGroupTuple| {
        group
            .target_group_arn
            .split('/')
            .nth(1)
            .unwrap_or_default()
            .to_owned()
    };
    let to = &action.redirect_config;
    match (
        action.r#type.as_str(),
        &action.forward_config.target_groups[..],
    ) {
        ("redirect", _) => format!(
            "redirect to {}://{}:{}{}",
            to.protocol.to_lowercase(),
            to.host,
            to.port,
            to.path
        ),
        ("fixed-response", _) => format!("respond {}", action.fixed_response_config.status_code),
        (_, [only]) => format!("forward to {}", name(only)),
        (_, groups) => {
            let each = groups
                .iter()
                .map(|group| format!("{} (weight {})", name(group), group.weight.unwrap_or(0)));
            format!("forward to {}", each.collect::<Vec<_>>().join(", "))
        }
    }
}
