//! The attributes of balancers, target groups and listeners: their defaults, and the values that Quorate takes.

use quorate_aws::exception::Exception;
use quorate_core::StateVersion;
use quorate_resources::elbv2::{
    Attributes, BalancerType, CLIENT_ADDRESS_ATTRIBUTE, IDLE_TIMEOUT_ATTRIBUTE, Listener,
    LoadBalancer, REVERSE_PROXY_ATTRIBUTE, TRUSTED_PROXIES_ATTRIBUTE, TargetGroup, TargetType,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Resource};
use quorate_services_base::request::{Given as _, check_version};

use self::Values::{Bool, HeaderName, Number, NumberOr, OneOf, Only, Ranges, Text};
use super::rows::{find, invalid, misconfigured};
use super::types::{
    DescribeListenerAttributesInput, DescribeLoadBalancerAttributesInput,
    DescribeLoadBalancerAttributesOutput as Output, DescribeTargetGroupAttributesInput,
    LoadBalancerAttribute, ModifyListenerAttributesInput, ModifyLoadBalancerAttributesInput,
    ModifyTargetGroupAttributesInput,
};

const TEXT_MAX_BYTES: usize = 1024;

pub(super) enum Values {
    Bool,
    Number(u32, u32),
    /// A number in the range, or the given keyword.
    NumberOr(u32, u32, &'static str),
    /// Empty, or the name of a header that does not affect a request's framing or routing.
    HeaderName,
    OneOf(&'static [&'static str]),
    /// Visible ASCII and spaces, so that it is safe in a header.
    Text,
    /// IPv4 address ranges, separated by commas.
    Ranges,
    /// Only the default value is supported.
    Only,
}

/// An attribute's name, default and allowed values. The manual's page on load balancing lists the attributes that are only stored.
type Attribute = (&'static str, &'static str, Values);

#[rustfmt::skip]
const OF_BALANCERS: &[Attribute] = &[
    ("deletion_protection.enabled", "false", Bool),
    ("access_logs.s3.enabled", "false", Bool),
    ("access_logs.s3.bucket", "", Text),
    ("access_logs.s3.prefix", "", Text),
    ("load_balancing.cross_zone.enabled", "true", Bool),
    ("ipv6.deny_all_igw_traffic", "false", Bool),
    ("zonal_shift.config.enabled", "false", Bool),
];

#[rustfmt::skip]
const OF_APPLICATION_BALANCERS: &[Attribute] = &[
    ("idle_timeout.timeout_seconds", "60", Number(1, 4000)),
    ("client_keep_alive.seconds", "3600", Number(60, 604_800)),
    ("connection_logs.s3.enabled", "false", Bool),
    ("connection_logs.s3.bucket", "", Text),
    ("connection_logs.s3.prefix", "", Text),
    ("health_check_logs.s3.enabled", "false", Bool),
    ("health_check_logs.s3.bucket", "", Text),
    ("health_check_logs.s3.prefix", "", Text),
    ("waf.fail_open.enabled", "false", Bool),
    ("routing.http2.enabled", "true", Bool),
    ("routing.http.desync_mitigation_mode", "defensive", OneOf(&["monitor", "defensive", "strictest"])),
    ("routing.http.drop_invalid_header_fields.enabled", "false", Bool),
    ("routing.http.preserve_host_header.enabled", "false", Bool),
    ("routing.http.xff_client_port.enabled", "false", Bool),
    ("routing.http.xff_header_processing.mode", "append", OneOf(&["append", "preserve", "remove"])),
    ("routing.http.x_amzn_tls_version_and_cipher_suite.enabled", "false", Bool),
];

#[rustfmt::skip]
const OF_NETWORK_BALANCERS: &[Attribute] = &[
    ("dns_record.client_routing_policy", "any_availability_zone", OneOf(&["any_availability_zone", "availability_zone_affinity", "partial_availability_zone_affinity"])),
    ("secondary_ips.auto_assigned.per_subnet", "0", Only),
];

#[rustfmt::skip]
const OF_GROUPS: &[Attribute] = &[
    ("deregistration_delay.timeout_seconds", "300", Number(0, 3600)),
    (IDLE_TIMEOUT_ATTRIBUTE, "", Number(0, 604_800)),
    ("stickiness.enabled", "false", Bool),
    ("load_balancing.cross_zone.enabled", "use_load_balancer_configuration", OneOf(&["true", "false", "use_load_balancer_configuration"])),
    ("target_group_health.dns_failover.minimum_healthy_targets.count", "1", NumberOr(1, 100_000, "off")),
    ("target_group_health.dns_failover.minimum_healthy_targets.percentage", "off", NumberOr(1, 100, "off")),
    ("target_group_health.unhealthy_state_routing.minimum_healthy_targets.count", "1", Number(1, 100_000)),
    ("target_group_health.unhealthy_state_routing.minimum_healthy_targets.percentage", "off", NumberOr(1, 100, "off")),
];

#[rustfmt::skip]
const OF_HTTP_GROUPS: &[Attribute] = &[
    ("load_balancing.algorithm.type", "round_robin", OneOf(&["round_robin", "least_outstanding_requests", "weighted_random"])),
    ("load_balancing.algorithm.anomaly_mitigation", "off", OneOf(&["on", "off"])),
    (REVERSE_PROXY_ATTRIBUTE, "false", Bool),
    (TRUSTED_PROXIES_ATTRIBUTE, "", Ranges),
    ("slow_start.duration_seconds", "0", NumberOr(30, 900, "0")),
    ("stickiness.type", "lb_cookie", OneOf(&["lb_cookie", "app_cookie"])),
    ("stickiness.lb_cookie.duration_seconds", "86400", Number(1, 604_800)),
    ("stickiness.app_cookie.cookie_name", "", Text),
    ("stickiness.app_cookie.duration_seconds", "86400", Number(1, 604_800)),
];

#[rustfmt::skip]
const OF_NETWORK_GROUPS: &[Attribute] = &[
    ("stickiness.type", "source_ip", Only),
    ("proxy_protocol_v2.enabled", "false", Bool),
    (CLIENT_ADDRESS_ATTRIBUTE, "false", Bool),
    ("deregistration_delay.connection_termination.enabled", "false", Bool),
    ("target_health_state.unhealthy.connection_termination.enabled", "true", Bool),
    ("target_health_state.unhealthy.draining_interval_seconds", "0", Number(0, 360_000)),
];

#[rustfmt::skip]
const OF_HTTP_LISTENERS: &[Attribute] = &[
    ("routing.http.response.server.enabled", "true", Bool),
    ("routing.http.response.strict_transport_security.header_value", "", Text),
    ("routing.http.response.access_control_allow_origin.header_value", "", Text),
    ("routing.http.response.access_control_allow_methods.header_value", "", Text),
    ("routing.http.response.access_control_allow_headers.header_value", "", Text),
    ("routing.http.response.access_control_allow_credentials.header_value", "", OneOf(&["true"])),
    ("routing.http.response.access_control_expose_headers.header_value", "", Text),
    ("routing.http.response.access_control_max_age.header_value", "", Number(0, 86_400)),
    ("routing.http.response.content_security_policy.header_value", "", Text),
    ("routing.http.response.x_content_type_options.header_value", "", OneOf(&["nosniff"])),
    ("routing.http.response.x_frame_options.header_value", "", Text),
    ("routing.http.request.x_amzn_tls_version.header_name", "", HeaderName),
    ("routing.http.request.x_amzn_tls_cipher_suite.header_name", "", HeaderName),
];

const OF_NETWORK_LISTENERS: &[Attribute] = &[("tcp.idle_timeout.seconds", "350", Number(60, 6000))];

pub(super) trait HasAttributes: Resource {
    /// The definitions of the resource's attributes, and their current values.
    fn attributes(&mut self) -> ([&'static [Attribute]; 2], &mut Attributes);

    /// Stores the defaults in a new row, so that proxies need none of their own. Quorate's own attributes are absent until they are set.
    fn initialize_attributes(&mut self) {
        let (known, values) = self.attributes();
        values.0.extend(
            known
                .into_iter()
                .flatten()
                .filter(|(name, ..)| !name.starts_with("quorate."))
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
    let arn = request.target_group_arn.required("TargetGroupArn")?;
    let given = || {
        request
            .attributes
            .iter()
            .map(|one| (one.key.or_empty(), one.value.or_empty()))
    };
    let keeps_clients = given().any(|it| it == (CLIENT_ADDRESS_ATTRIBUTE, "true"));
    if keeps_clients || given().any(|(key, _)| key.starts_with("quorate.")) {
        check_version(cx.state, StateVersion::SAFE_DEFAULTS)?;
    }
    if keeps_clients && find::<TargetGroup>(cx, arn)?.data.target_type != TargetType::Ip {
        return Err(Exception::unsupported(&format!(
            "The attribute {CLIENT_ADDRESS_ATTRIBUTE} for targets that are instances"
        )));
    }
    modify::<TargetGroup>(cx, arn, &request.attributes, changes)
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
    let stored = contradiction(values);
    for (key, value) in given
        .iter()
        .map(|one| (one.key.or_empty(), one.value.or_empty()))
    {
        match known.into_iter().flatten().find(|(name, ..)| *name == key) {
            Some(_) if values.text(key) == value => {}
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
    if let Some(message) = contradiction(values).filter(|found| Some(*found) != stored) {
        return Err(misconfigured(message));
    }
    let output = render(values);
    changes.put(&record);
    Ok(output)
}

/// The error message for a combination of target group attributes that AWS rejects.
fn contradiction(values: &Attributes) -> Option<&'static str> {
    let is_slow = values
        .get("slow_start.duration_seconds")
        .is_some_and(|seconds: u32| seconds > 0);
    Some(match values.text("load_balancing.algorithm.type") {
        "least_outstanding_requests" if is_slow => {
            "You cannot enable both slow start mode and least outstanding requests"
        }
        "weighted_random" if is_slow => {
            "You cannot enable both slow start and weighted random algorithm on a target group"
        }
        "weighted_random" if values.is_on("stickiness.enabled") => {
            "You cannot have both stickiness and weighted random algorithm enabled on the same target group."
        }
        other
            if other != "weighted_random"
                && values.text("load_balancing.algorithm.anomaly_mitigation") == "on" =>
        {
            "Anomaly mitigation needs the weighted random algorithm."
        }
        _ if values
            .text("stickiness.app_cookie.cookie_name")
            .starts_with("AWSALB") =>
        {
            "Cookie names that start with AWSALB are reserved for the load balancer."
        }
        _ => return None,
    })
}

fn is_free_header(name: &str) -> bool {
    const RESERVED: [&str; 9] = [
        "connection",
        "content-length",
        "cookie",
        "expect",
        "host",
        "keep-alive",
        "te",
        "transfer-encoding",
        "upgrade",
    ];
    name.len() <= 40
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        && !RESERVED.contains(&name.to_lowercase().as_str())
}

fn check((key, default, values): &Attribute, value: &str) -> Result<(), Exception> {
    let expected = match values {
        _ if value == *default => return Ok(()),
        NumberOr(min, max, word)
            if value != *word
                && !value
                    .parse()
                    .is_ok_and(|number: u32| (min..=max).contains(&&number)) =>
        {
            format!("{word}, or between {min} and {max}")
        }
        HeaderName if !is_free_header(value) => {
            "a header name of at most 40 characters that HTTP does not reserve".to_owned()
        }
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
        Ranges
            if value.len() > TEXT_MAX_BYTES
                || value
                    .split(',')
                    .any(|it| it.parse::<ipnet::Ipv4Net>().is_err()) =>
        {
            format!(
                "IPv4 ranges such as 192.0.2.0/24, separated by commas, in at most {TEXT_MAX_BYTES} characters"
            )
        }
        Only => {
            return Err(Exception::unsupported(&format!(
                "The attribute {key} with a value other than {default}"
            )));
        }
        _ => return Ok(()),
    };
    Err(invalid(format!("The value of {key} must be {expected}.")))
}
