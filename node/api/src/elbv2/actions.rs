//! Checks the actions of a listener or a rule, and brings them into the one form that proxies read.

use quorate_core::balancing::rows::GROUP;
use quorate_core::table::RowKey;

use super::rows::{Stored, find, invalid, misconfigured};
use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use crate::context::Context;
use crate::untyped::{error, items, pick, text};

const GROUPS_MAX: usize = 5;
const WEIGHT_MAX: u64 = 999;
const STICKINESS_MAX_S: u64 = 604_800;
const CONTENT_TYPES: [&str; 5] = [
    "text/plain",
    "text/css",
    "text/html",
    "application/javascript",
    "application/json",
];
/// Each part of a redirect with the value that leaves it as it is.
const REDIRECT: [(&str, &str); 5] = [
    ("Protocol", "#{protocol}"),
    ("Host", "#{host}"),
    ("Port", "#{port}"),
    ("Path", "/#{path}"),
    ("Query", "#{query}"),
];

/// The target groups that a listener or a rule forwards to, each with its weight.
pub(crate) fn forwarded(record: &Stored) -> impl Iterator<Item = (&str, u64)> {
    let actions = record
        .data
        .get("Actions")
        .unwrap_or(&record.data["DefaultActions"]);
    items(&actions[0]["ForwardConfig"]["TargetGroups"])
        .iter()
        .map(|one| {
            (
                text(&one["TargetGroupArn"]),
                one["Weight"].as_u64().unwrap_or(0),
            )
        })
}

/// The actions as they are stored, and the groups that they refer to. `protocol` is the listener's.
pub(super) fn parse(
    cx: &Context<'_>,
    given: &[Value],
    protocol: &str,
) -> Result<(Value, Vec<RowKey>), Exception> {
    if let Some(other) = given
        .iter()
        .map(|one| text(&one["Type"]))
        .find(|kind| !matches!(*kind, "forward" | "redirect" | "fixed-response"))
    {
        return Err(Exception::unsupported(&format!("The action {other}")));
    }
    let [given] = given else {
        return Err(error(
            "InvalidLoadBalancerActionException",
            "There must be exactly one action: forward, redirect or fixed-response.",
        ));
    };
    let (mut action, mut groups) = (pick(given, &["Type", "Order"]), Vec::new());
    match text(&given["Type"]) {
        "forward" => groups = forward(cx, given, protocol, &mut action)?,
        other if !protocol.starts_with("HTTP") => {
            return Err(error(
                "InvalidLoadBalancerActionException",
                format!("The action type '{other}' is not valid with the protocol {protocol}"),
            ));
        }
        "redirect" => action["RedirectConfig"] = redirect(&given["RedirectConfig"], protocol)?,
        _ => action["FixedResponseConfig"] = fixed_response(&given["FixedResponseConfig"])?,
    }
    Ok((json!([action]), groups))
}

fn forward(
    cx: &Context<'_>,
    given: &Value,
    protocol: &str,
    action: &mut Value,
) -> Result<Vec<RowKey>, Exception> {
    let mut tuples = items(&given["ForwardConfig"]["TargetGroups"]).to_vec();
    match (text(&given["TargetGroupArn"]), &tuples[..]) {
        ("", _) => {}
        (arn, []) => tuples.push(json!({"TargetGroupArn": arn})),
        (arn, [only]) if only["TargetGroupArn"] == arn => {}
        _ => {
            return Err(invalid(
                "You cannot specify both a target group ARN and a forward config with other target groups",
            ));
        }
    }
    if !(1..=GROUPS_MAX).contains(&tuples.len()) {
        return Err(invalid(format!(
            "A forward action needs 1 to {GROUPS_MAX} target groups."
        )));
    }
    let mut keys = Vec::new();
    for tuple in &mut tuples {
        let group = find(cx, GROUP, text(&tuple["TargetGroupArn"]))?;
        let own = text(&group.data["Protocol"]);
        if !matches!(
            (protocol, own),
            ("HTTP" | "HTTPS", "HTTP" | "HTTPS")
                | ("TCP" | "TLS", "TCP" | "TLS")
                | ("UDP", "UDP")
                | ("TCP" | "UDP" | "TCP_UDP", "TCP_UDP")
        ) {
            return Err(error(
                "IncompatibleProtocolsException",
                format!(
                    "The listener and the following target groups have incompatible protocols: {}",
                    text(&tuple["TargetGroupArn"])
                ),
            ));
        }
        if tuple["Weight"].is_null() {
            tuple["Weight"] = 1.into();
        }
        if tuple["Weight"]
            .as_u64()
            .is_none_or(|weight| weight > WEIGHT_MAX)
            || keys.contains(&group.key)
        {
            return Err(invalid(format!(
                "Each target group is named once, with a weight between 0 and {WEIGHT_MAX}."
            )));
        }
        keys.push(group.key);
    }
    let mut stickiness = pick(
        &given["ForwardConfig"]["TargetGroupStickinessConfig"],
        &["Enabled", "DurationSeconds"],
    );
    stickiness["Enabled"] = (stickiness["Enabled"] == true).into();
    if stickiness["Enabled"] == true
        && protocol.starts_with("HTTP")
        && !stickiness["DurationSeconds"]
            .as_u64()
            .is_some_and(|seconds| (1..=STICKINESS_MAX_S).contains(&seconds))
    {
        return Err(invalid(format!(
            "Target group stickiness needs DurationSeconds between 1 and {STICKINESS_MAX_S}."
        )));
    }
    if let [only] = &tuples[..] {
        action["TargetGroupArn"] = only["TargetGroupArn"].clone();
    }
    action["ForwardConfig"] =
        json!({"TargetGroups": tuples, "TargetGroupStickinessConfig": stickiness});
    Ok(keys)
}

fn redirect(given: &Value, protocol: &str) -> Result<Value, Exception> {
    if given.is_null() {
        return Err(invalid("A redirect action needs a RedirectConfig."));
    }
    let mut config = pick(given, &["StatusCode"]);
    for (member, unchanged) in REDIRECT {
        let value = given[member].as_str().unwrap_or(unchanged);
        let is_valid = value.bytes().all(|byte| byte.is_ascii_graphic())
            && match member {
                "Port" => value == unchanged || value.parse().is_ok_and(|port: u16| port > 0),
                "Path" => value.starts_with('/'),
                _ => true,
            };
        if !is_valid {
            return Err(invalid(format!(
                "The {member} of the redirect is not valid in a URL."
            )));
        }
        config[member] = value.into();
    }
    if REDIRECT[..4]
        .iter()
        .all(|(member, unchanged)| config[member] == *unchanged)
    {
        return Err(error(
            "InvalidLoadBalancerActionException",
            "The redirect configuration is not valid because it creates a loop.",
        ));
    }
    if protocol == "HTTPS" && config["Protocol"] == "HTTP" {
        return Err(misconfigured("You cannot redirect from HTTPS to HTTP."));
    }
    Ok(config)
}

fn fixed_response(given: &Value) -> Result<Value, Exception> {
    if given.is_null()
        || given["ContentType"]
            .as_str()
            .is_some_and(|kind| !CONTENT_TYPES.contains(&kind))
    {
        return Err(invalid(format!(
            "A fixed response needs a FixedResponseConfig, whose ContentType is one of {}.",
            CONTENT_TYPES.join(", ")
        )));
    }
    Ok(given.clone())
}
