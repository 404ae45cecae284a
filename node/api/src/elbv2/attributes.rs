//! The attributes of balancers, target groups and listeners: their defaults, and the values that Quorate takes.

use quorate_core::balancing::rows::{BALANCER, GROUP, LISTENER};

use self::Values::{Bool, Number, OneOf, Only, Text};
use super::rows::{Stored, find, invalid};
use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, text};

const TEXT_MAX_BYTES: usize = 1024;

enum Values {
    Bool,
    Number(u32, u32),
    OneOf(&'static [&'static str]),
    /// Visible ASCII and spaces, so that it is safe in a header.
    Text,
    /// Any other than the default is not implemented.
    Only,
}

/// Name, default, and what may be set. docs/load-balancing.md lists those that are only recorded.
type Attribute = (&'static str, &'static str, Values);

#[rustfmt::skip]
const OF_BALANCERS: &[Attribute] = &[
    ("deletion_protection.enabled", "false", Bool),
    ("access_logs.s3.enabled", "false", Bool),
    ("access_logs.s3.bucket", "", Text),
    ("access_logs.s3.prefix", "", Text),
    ("load_balancing.cross_zone.enabled", "true", Bool),
    ("ipv6.deny_all_igw_traffic", "false", Bool),
    ("zonal_shift.config.enabled", "false", Only),
];

#[rustfmt::skip]
const OF_APPLICATION_BALANCERS: &[Attribute] = &[
    ("idle_timeout.timeout_seconds", "60", Number(1, 4000)),
    ("client_keep_alive.seconds", "3600", Number(60, 604_800)),
    ("connection_logs.s3.enabled", "false", Only),
    ("connection_logs.s3.bucket", "", Text),
    ("connection_logs.s3.prefix", "", Text),
    ("health_check_logs.s3.enabled", "false", Only),
    ("health_check_logs.s3.bucket", "", Text),
    ("health_check_logs.s3.prefix", "", Text),
    ("waf.fail_open.enabled", "false", Bool),
    ("routing.http2.enabled", "true", Bool),
    ("routing.http.desync_mitigation_mode", "defensive", OneOf(&["monitor", "defensive", "strictest"])),
    ("routing.http.drop_invalid_header_fields.enabled", "false", Bool),
    ("routing.http.preserve_host_header.enabled", "false", Bool),
    ("routing.http.xff_client_port.enabled", "false", Bool),
    ("routing.http.xff_header_processing.mode", "append", OneOf(&["append", "preserve", "remove"])),
    ("routing.http.x_amzn_tls_version_and_cipher_suite.enabled", "false", Only),
];

#[rustfmt::skip]
const OF_NETWORK_BALANCERS: &[Attribute] = &[
    ("dns_record.client_routing_policy", "any_availability_zone", Only),
    ("secondary_ips.auto_assigned.per_subnet", "0", Only),
];

#[rustfmt::skip]
const OF_GROUPS: &[Attribute] = &[
    ("deregistration_delay.timeout_seconds", "300", Number(0, 3600)),
    ("stickiness.enabled", "false", Bool),
    ("load_balancing.cross_zone.enabled", "use_load_balancer_configuration", OneOf(&["true", "false", "use_load_balancer_configuration"])),
    ("target_group_health.dns_failover.minimum_healthy_targets.count", "1", Text),
    ("target_group_health.dns_failover.minimum_healthy_targets.percentage", "off", Text),
    ("target_group_health.unhealthy_state_routing.minimum_healthy_targets.count", "1", Text),
    ("target_group_health.unhealthy_state_routing.minimum_healthy_targets.percentage", "off", Text),
];

#[rustfmt::skip]
const OF_HTTP_GROUPS: &[Attribute] = &[
    ("load_balancing.algorithm.type", "round_robin", OneOf(&["round_robin", "least_outstanding_requests"])),
    ("load_balancing.algorithm.anomaly_mitigation", "off", Only),
    ("slow_start.duration_seconds", "0", Number(0, 900)),
    ("stickiness.type", "lb_cookie", OneOf(&["lb_cookie", "app_cookie"])),
    ("stickiness.lb_cookie.duration_seconds", "86400", Number(1, 604_800)),
    ("stickiness.app_cookie.cookie_name", "", Text),
    ("stickiness.app_cookie.duration_seconds", "86400", Number(1, 604_800)),
];

#[rustfmt::skip]
const OF_NETWORK_GROUPS: &[Attribute] = &[
    ("stickiness.type", "source_ip", Only),
    ("proxy_protocol_v2.enabled", "false", Bool),
    ("preserve_client_ip.enabled", "false", Only),
    ("deregistration_delay.connection_termination.enabled", "false", Bool),
    ("target_health_state.unhealthy.connection_termination.enabled", "true", Bool),
    ("target_health_state.unhealthy.draining_interval_seconds", "0", Number(0, 360_000)),
];

const OF_HTTP_LISTENERS: &[Attribute] = &[("routing.http.response.server.enabled", "true", Bool)];
const OF_NETWORK_LISTENERS: &[Attribute] = &[("tcp.idle_timeout.seconds", "350", Number(60, 6000))];

fn known(record: &Stored) -> impl Iterator<Item = &'static Attribute> + use<> {
    let is_http =
        record.data["Type"] == "application" || text(&record.data["Protocol"]).starts_with("HTTP");
    let lists: [&[Attribute]; 2] = match (record.key.kind.as_str(), is_http) {
        (BALANCER, true) => [OF_BALANCERS, OF_APPLICATION_BALANCERS],
        (BALANCER, false) => [OF_BALANCERS, OF_NETWORK_BALANCERS],
        (GROUP, true) => [OF_GROUPS, OF_HTTP_GROUPS],
        (GROUP, false) => [OF_GROUPS, OF_NETWORK_GROUPS],
        (_, true) => [OF_HTTP_LISTENERS, &[]],
        (_, false) => [OF_NETWORK_LISTENERS, &[]],
    };
    lists.into_iter().flatten()
}

/// Stores the defaults in a new row, so that proxies need none of their own.
pub(super) fn initialize(record: &mut Stored) {
    record.data["Attributes"] = known(record)
        .map(|(name, default, _)| (*name, *default))
        .collect();
}

fn requested(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    let (kind, member) = match cx.operation {
        name if name.contains("LoadBalancer") => (BALANCER, "LoadBalancerArn"),
        name if name.contains("TargetGroup") => (GROUP, "TargetGroupArn"),
        _ => (LISTENER, "ListenerArn"),
    };
    find(cx, kind, request.required(member)?)
}

fn render(record: &Stored) -> Value {
    let all = record.data["Attributes"].as_object().into_iter().flatten();
    json!({"Attributes": all.map(|(key, value)| json!({"Key": key, "Value": value})).collect::<Value>()})
}

pub(super) fn describe(cx: &Context<'_>, request: &Request) -> Response {
    Ok(render(&requested(cx, request)?))
}

pub(super) fn modify(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut record = requested(cx, request)?;
    for given in request.list("Attributes") {
        let (key, value) = (text(&given["Key"]), text(&given["Value"]));
        match known(&record).find(|(name, ..)| *name == key) {
            Some(attribute) => check(attribute, value)?,
            // Terraform sends every attribute of a listener, with no value for those that are not set.
            None if value.is_empty() => continue,
            None => return Err(Exception::unsupported(&format!("The attribute {key}"))),
        }
        record.data["Attributes"][key] = value.into();
    }
    let value = |key: &str| text(&record.data["Attributes"][key]);
    if (
        value("stickiness.enabled"),
        value("stickiness.type"),
        value("stickiness.app_cookie.cookie_name"),
    ) == ("true", "app_cookie", "")
    {
        return Err(invalid(
            "Stickiness of type app_cookie needs stickiness.app_cookie.cookie_name.",
        ));
    }
    changes.put(&record);
    Ok(render(&record))
}

fn check((key, default, values): &Attribute, value: &str) -> Result<(), Exception> {
    let expected = match values {
        Bool if !matches!(value, "true" | "false") => "true or false".to_owned(),
        Number(min, max)
            if !value
                .parse()
                .is_ok_and(|number: u32| (min..=max).contains(&&number)) =>
        {
            format!("between {min} and {max}")
        }
        OneOf(all) if !all.contains(&value) => format!("one of {}", all.join(", ")),
        Text if value.len() > TEXT_MAX_BYTES
            || !value.bytes().all(|byte| (b' '..=b'~').contains(&byte)) =>
        {
            format!("at most {TEXT_MAX_BYTES} printable ASCII characters")
        }
        Only if value != *default => {
            return Err(Exception::unsupported(&format!(
                "The attribute {key} with a value other than {default}"
            )));
        }
        _ => return Ok(()),
    };
    Err(invalid(format!("The value of {key} must be {expected}.")))
}
