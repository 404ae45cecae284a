//! The attributes of balancers, target groups and listeners: their defaults, and the values that Quorate takes.

use quorate_aws::exception::Exception;
use quorate_resources::elbv2::{Attributes, BalancerType, Listener, LoadBalancer, TargetGroup};

use self::Values::{Bool, Number, OneOf, Only, Text};
use super::rows::{find, invalid};
use super::types::{
    DescribeListenerAttributesInput, DescribeLoadBalancerAttributesInput,
    DescribeLoadBalancerAttributesOutput as Output, DescribeTargetGroupAttributesInput,
    LoadBalancerAttribute, ModifyListenerAttributesInput, ModifyLoadBalancerAttributesInput,
    ModifyTargetGroupAttributesInput,
};
use crate::context::Context;
use crate::records::{Changes, Resource};
use crate::request::Given as _;

const TEXT_MAX_BYTES: usize = 1024;

pub(super) enum Values {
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

pub(super) trait HasAttributes: Resource {
    /// The lists of the attributes that it has, and their values.
    fn attributes(&mut self) -> ([&'static [Attribute]; 2], &mut Attributes);

    /// Stores the defaults in a new row, so that proxies need none of their own.
    fn initialize_attributes(&mut self) {
        let (known, values) = self.attributes();
        values.0.extend(
            known
                .into_iter()
                .flatten()
                .map(|(name, default, _)| ((*name).to_owned(), (*default).to_owned())),
        );
    }
}

impl HasAttributes for LoadBalancer {
    fn attributes(&mut self) -> ([&'static [Attribute]; 2], &mut Attributes) {
        let of_type = match self.r#type {
            BalancerType::Application => OF_APPLICATION_BALANCERS,
            BalancerType::Network => OF_NETWORK_BALANCERS,
        };
        ([OF_BALANCERS, of_type], &mut self.attributes)
    }
}

impl HasAttributes for TargetGroup {
    fn attributes(&mut self) -> ([&'static [Attribute]; 2], &mut Attributes) {
        let of_protocol = if self.protocol.is_http() {
            OF_HTTP_GROUPS
        } else {
            OF_NETWORK_GROUPS
        };
        ([OF_GROUPS, of_protocol], &mut self.attributes)
    }
}

impl HasAttributes for Listener {
    fn attributes(&mut self) -> ([&'static [Attribute]; 2], &mut Attributes) {
        let of_protocol = if self.protocol.is_http() {
            OF_HTTP_LISTENERS
        } else {
            OF_NETWORK_LISTENERS
        };
        ([of_protocol, &[]], &mut self.attributes)
    }
}

pub(super) fn describe_of_balancer(
    cx: &Context<'_>,
    request: DescribeLoadBalancerAttributesInput,
) -> Result<Output, Exception> {
    Ok(render(
        &find::<LoadBalancer>(cx, request.load_balancer_arn.required("LoadBalancerArn")?)?
            .data
            .attributes,
    ))
}

pub(super) fn modify_of_balancer(
    cx: &Context<'_>,
    request: ModifyLoadBalancerAttributesInput,
    changes: &mut Changes,
) -> Result<Output, Exception> {
    modify::<LoadBalancer>(
        cx,
        request.load_balancer_arn.required("LoadBalancerArn")?,
        &request.attributes,
        changes,
    )
}

pub(super) fn describe_of_group(
    cx: &Context<'_>,
    request: DescribeTargetGroupAttributesInput,
) -> Result<Output, Exception> {
    Ok(render(
        &find::<TargetGroup>(cx, request.target_group_arn.required("TargetGroupArn")?)?
            .data
            .attributes,
    ))
}

pub(super) fn modify_of_group(
    cx: &Context<'_>,
    request: ModifyTargetGroupAttributesInput,
    changes: &mut Changes,
) -> Result<Output, Exception> {
    modify::<TargetGroup>(
        cx,
        request.target_group_arn.required("TargetGroupArn")?,
        &request.attributes,
        changes,
    )
}

pub(super) fn describe_of_listener(
    cx: &Context<'_>,
    request: DescribeListenerAttributesInput,
) -> Result<Output, Exception> {
    Ok(render(
        &find::<Listener>(cx, request.listener_arn.required("ListenerArn")?)?
            .data
            .attributes,
    ))
}

pub(super) fn modify_of_listener(
    cx: &Context<'_>,
    request: ModifyListenerAttributesInput,
    changes: &mut Changes,
) -> Result<Output, Exception> {
    modify::<Listener>(
        cx,
        request.listener_arn.required("ListenerArn")?,
        &request.attributes,
        changes,
    )
}

fn render(attributes: &Attributes) -> Output {
    let item = |(key, value): (&String, &String)| LoadBalancerAttribute {
        key: Some(key.clone()),
        value: Some(value.clone()),
    };
    Output {
        attributes: attributes.0.iter().map(item).collect(),
    }
}

fn modify<T: HasAttributes>(
    cx: &Context<'_>,
    arn: &str,
    given: &[LoadBalancerAttribute],
    changes: &mut Changes,
) -> Result<Output, Exception> {
    let mut record = find::<T>(cx, arn)?;
    let (known, values) = record.data.attributes();
    for (key, value) in given
        .iter()
        .map(|one| (one.key.or_empty(), one.value.or_empty()))
    {
        match known.into_iter().flatten().find(|(name, ..)| *name == key) {
            Some(attribute) => check(attribute, value)?,
            // Terraform sends every attribute of a listener, with no value for those that are not set.
            None if value.is_empty() => continue,
            None => return Err(Exception::unsupported(&format!("The attribute {key}"))),
        }
        values.0.insert(key.to_owned(), value.to_owned());
    }
    if values.is_on("stickiness.enabled")
        && values.text("stickiness.type") == "app_cookie"
        && values.text("stickiness.app_cookie.cookie_name").is_empty()
    {
        return Err(invalid(
            "Stickiness of type app_cookie needs stickiness.app_cookie.cookie_name.",
        ));
    }
    let output = render(values);
    changes.put(&record);
    Ok(output)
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
