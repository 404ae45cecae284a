//! Validates the actions of a listener or a rule, and normalizes them into the form that proxies read.

use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_resources::elbv2::{
    Action, ActionKind, FixedResponse, Forward, Listener, Protocol, Redirect, Stickiness,
    TargetGroup, WeightedGroup,
};
use quorate_services_base::context::Context;
use quorate_services_base::request::{Given as _, error};

use super::rows::{arn_of, balancers_of, find, invalid, misconfigured};
use super::types;

const GROUPS_MAX: usize = 5;
const WEIGHT_MAX: u32 = 999;
const STICKINESS_MAX_S: i64 = 604_800;
const CONTENT_TYPES: [&str; 5] = [
    "text/plain",
    "text/css",
    "text/html",
    "application/javascript",
    "application/json",
];

/// Converts actions into their stored form. The caller must then call [`check`].
pub(super) fn parse(given: Vec<types::Action>) -> Result<Vec<Action>, Exception> {
    let is_known = |kind: &str| matches!(kind, "forward" | "redirect" | "fixed-response");
    if let Some(other) = given.iter().find(|one| !is_known(&one.r#type)) {
        return Err(Exception::unsupported(&format!(
            "The action {}",
            other.r#type
        )));
    }
    let Ok([given]) = <[_; 1]>::try_from(given) else {
        return Err(invalid_action(
            "There must be exactly one action: forward, redirect or fixed-response.",
        ));
    };
    if let Some(member) = given.others.first() {
        return Err(Exception::unsupported(&format!("Actions.{member}")));
    }
    let kind = match given.r#type.as_str() {
        "forward" => forward(
            given.target_group_arn.given(),
            given.forward_config.unwrap_or_default(),
        )?,
        "redirect" => ActionKind::Redirect {
            redirect_config: redirect(given.redirect_config)?,
        },
        _ => ActionKind::FixedResponse {
            fixed_response_config: fixed_response(given.fixed_response_config)?,
        },
    };
    Ok(vec![Action {
        order: given.order,
        kind,
    }])
}

/// Checks actions against the protocol of their listener, and returns the groups that they refer to.
pub(super) fn check(
    cx: &Context<'_>,
    actions: &[Action],
    protocol: Protocol,
) -> Result<Vec<RowKey>, Exception> {
    let name = match actions.first().map(|action| &action.kind) {
        Some(ActionKind::Forward { forward_config, .. }) => {
            return check_forward(cx, forward_config, protocol);
        }
        Some(ActionKind::Redirect { redirect_config })
            if protocol == Protocol::Https && redirect_config.protocol == "HTTP" =>
        {
            return Err(misconfigured("You cannot redirect from HTTPS to HTTP."));
        }
        Some(ActionKind::Redirect { .. }) => "redirect",
        _ => "fixed-response",
    };
    match protocol.is_http() {
        true => Ok(Vec::new()),
        false => Err(invalid_action(format!(
            "The action type '{name}' is not valid with the protocol {protocol}"
        ))),
    }
}

/// The checks that stored actions may fail, because earlier releases did not make them. They apply only when the actions change.
pub(super) fn check_change(
    cx: &Context<'_>,
    (old, new): (&[Action], &[Action]),
    listener: &Listener,
) -> Result<(), Exception> {
    check(cx, new, listener.protocol)?;
    match new
        .first()
        .filter(|_| old != new)
        .map(|action| &action.kind)
    {
        Some(ActionKind::Redirect {
            redirect_config: to,
        }) if is_loop(to, listener) => Err(invalid_action(
            "The redirect configuration is not valid because it creates a loop.",
        )),
        Some(ActionKind::Forward {
            forward_config: forward,
            ..
        }) => forward
            .target_groups
            .iter()
            .try_for_each(|one| check_group(cx, &one.target_group_arn, forward, listener)),
        _ => Ok(()),
    }
}

fn is_loop(to: &Redirect, listener: &Listener) -> bool {
    ["#{protocol}", listener.protocol.as_str()].contains(&to.protocol.as_str())
        && (to.port == "#{port}" || to.port.parse() == Ok(listener.port))
        && to.host == "#{host}"
        && to.path == "/#{path}"
}

fn check_group(
    cx: &Context<'_>,
    arn: &str,
    forward: &Forward,
    listener: &Listener,
) -> Result<(), Exception> {
    let group = find::<TargetGroup>(cx, arn)?;
    let users = balancers_of(cx.state, &group.key);
    if !users.is_empty()
        && users
            .iter()
            .all(|key| arn_of(cx, key) != listener.load_balancer_arn)
    {
        return Err(error(
            "TargetGroupAssociationLimitException",
            format!(
                "The following target groups cannot be associated with more than one load balancer: {arn}"
            ),
        ));
    }
    if forward.target_groups.len() > 1
        && !forward.target_group_stickiness_config.enabled
        && group.data.attributes.is_on("stickiness.enabled")
    {
        return Err(misconfigured(
            "You must enable group stickiness on a rule if you enabled target stickiness on one of its target groups",
        ));
    }
    Ok(())
}

fn invalid_action(message: impl Into<String>) -> Exception {
    error("InvalidLoadBalancerActionException", message)
}

fn invalid_groups() -> Exception {
    invalid(format!(
        "Each target group must be named only once, with a weight between 0 and {WEIGHT_MAX}."
    ))
}

fn forward(arn: Option<&str>, config: types::ForwardActionConfig) -> Result<ActionKind, Exception> {
    let weighted = |tuple: &types::TargetGroupTuple| {
        let weight = u32::try_from(tuple.weight.unwrap_or(1))
            .ok()
            .filter(|weight| *weight <= WEIGHT_MAX);
        Ok(WeightedGroup {
            target_group_arn: tuple.target_group_arn.or_empty().to_owned(),
            weight: weight.ok_or_else(invalid_groups)?,
        })
    };
    let mut groups = config
        .target_groups
        .iter()
        .map(weighted)
        .collect::<Result<Vec<_>, Exception>>()?;
    match (arn, &groups[..]) {
        (None, _) => {}
        (Some(arn), []) => groups.push(WeightedGroup {
            target_group_arn: arn.to_owned(),
            weight: 1,
        }),
        (Some(arn), [only]) if only.target_group_arn == arn => {}
        _ => {
            return Err(invalid(
                "You cannot specify both a target group ARN and a forward config with other target groups",
            ));
        }
    }
    if !(1..=GROUPS_MAX).contains(&groups.len()) {
        return Err(invalid(format!(
            "A forward action needs 1 to {GROUPS_MAX} target groups."
        )));
    }
    let stickiness = config.target_group_stickiness_config.unwrap_or_default();
    Ok(ActionKind::Forward {
        target_group_arn: (groups.len() == 1).then(|| groups[0].target_group_arn.clone()),
        forward_config: Forward {
            target_groups: groups,
            target_group_stickiness_config: Stickiness {
                enabled: stickiness.enabled == Some(true),
                duration_seconds: stickiness.duration_seconds,
            },
        },
    })
}

fn check_forward(
    cx: &Context<'_>,
    forward: &Forward,
    protocol: Protocol,
) -> Result<Vec<RowKey>, Exception> {
    use Protocol::{Http, Https, Tcp, TcpUdp, Tls, Udp};
    let mut keys = Vec::new();
    for WeightedGroup {
        target_group_arn: arn,
        ..
    } in &forward.target_groups
    {
        let group = find::<TargetGroup>(cx, arn)?;
        if !matches!(
            (protocol, group.data.protocol),
            (Http | Https, Http | Https)
                | (Tcp | Tls, Tcp | Tls)
                | (Udp, Udp)
                | (Tcp | Udp | TcpUdp, TcpUdp)
        ) {
            return Err(error(
                "IncompatibleProtocolsException",
                format!(
                    "The listener and the following target groups have incompatible protocols: {arn}"
                ),
            ));
        }
        if keys.contains(&group.key) {
            return Err(invalid_groups());
        }
        keys.push(group.key);
    }
    let Stickiness {
        enabled,
        duration_seconds,
    } = forward.target_group_stickiness_config;
    if enabled
        && protocol.is_http()
        && !duration_seconds.is_some_and(|seconds| (1..=STICKINESS_MAX_S).contains(&seconds))
    {
        return Err(invalid(format!(
            "Target group stickiness needs DurationSeconds between 1 and {STICKINESS_MAX_S}."
        )));
    }
    Ok(keys)
}

fn redirect(given: Option<types::RedirectActionConfig>) -> Result<Redirect, Exception> {
    let given = given.ok_or_else(|| invalid("A redirect action needs a RedirectConfig."))?;
    // `unchanged` is the value that leaves that part of the URL as it is.
    let part =
        |member: &str, given: Option<String>, unchanged: &str, is_valid: fn(&str) -> bool| {
            let Some(value) = given.filter(|value| value != unchanged) else {
                return Ok(unchanged.to_owned());
            };
            match value.bytes().all(|byte| byte.is_ascii_graphic()) && is_valid(&value) {
                true => Ok(value),
                false => Err(invalid(format!(
                    "The {member} of the redirect is not valid in a URL."
                ))),
            }
        };
    Ok(Redirect {
        protocol: part("Protocol", given.protocol, "#{protocol}", |_| true)?,
        host: part("Host", given.host, "#{host}", |_| true)?,
        port: part("Port", given.port, "#{port}", |port| {
            port.parse().is_ok_and(|port: u16| port > 0)
        })?,
        path: part("Path", given.path, "/#{path}", |path| path.starts_with('/'))?,
        query: part("Query", given.query, "#{query}", |_| true)?,
        status_code: given.status_code,
    })
}

fn fixed_response(given: Option<FixedResponse>) -> Result<FixedResponse, Exception> {
    let is_valid = |given: &FixedResponse| {
        given
            .content_type
            .as_deref()
            .is_none_or(|kind| CONTENT_TYPES.contains(&kind))
    };
    given.filter(is_valid).ok_or_else(|| {
        invalid(format!(
            "A fixed response needs a FixedResponseConfig, whose ContentType is one of {}.",
            CONTENT_TYPES.join(", ")
        ))
    })
}
