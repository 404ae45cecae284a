//! Target groups and their health checks.

use quorate_aws::paging::Paging;
use quorate_core::balancing::rows::{BALANCER, GROUP, TARGET};

use super::rows::{self, Stored, find, invalid};
use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, error, text};

const CHECK_MEMBERS: [&str; 9] = [
    "HealthCheckProtocol",
    "HealthCheckPort",
    "HealthCheckPath",
    "HealthCheckEnabled",
    "HealthCheckIntervalSeconds",
    "HealthCheckTimeoutSeconds",
    "HealthyThresholdCount",
    "UnhealthyThresholdCount",
    "Matcher",
];

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (name, kind) = (
        request.required("Name")?,
        request.text("TargetType").unwrap_or("instance"),
    );
    rows::check_name(name)?;
    rows::only(request, "IpAddressType", "ipv4")?;
    if !matches!(kind, "instance" | "ip") {
        return Err(Exception::unsupported(&format!("The target type {kind}")));
    }
    let (Some(protocol), Some(port)) = (request.text("Protocol"), request.get("Port").as_u64())
    else {
        return Err(invalid("A protocol and a port must be specified"));
    };
    let is_http = protocol.starts_with("HTTP");
    let version = request
        .text("ProtocolVersion")
        .map(str::to_uppercase)
        .or(is_http.then(|| "HTTP1".to_owned()));
    match (protocol, version.as_deref()) {
        ("HTTP" | "HTTPS", Some("HTTP1" | "HTTP2" | "GRPC"))
        | ("TCP" | "TLS" | "UDP" | "TCP_UDP", None) => {}
        (_, None) => return Err(Exception::unsupported(&format!("The protocol {protocol}"))),
        _ => {
            return Err(invalid(
                "ProtocolVersion is HTTP1, HTTP2 or GRPC, and only for the protocols HTTP and HTTPS.",
            ));
        }
    }
    let vpc = request.text("VpcId");
    if vpc.is_some_and(|id| id.len() > 255) {
        return Err(invalid("VpcId has at most 255 characters."));
    }
    let data = json!({
        "TargetGroupName": name, "Protocol": protocol, "ProtocolVersion": version, "Port": port, "VpcId": vpc, "TargetType": kind, "IpAddressType": "ipv4",
        "HealthCheckProtocol": if is_http { "HTTP" } else { "TCP" }, "HealthCheckPort": "traffic-port", "HealthCheckEnabled": true,
        "HealthCheckIntervalSeconds": 30, "HealthyThresholdCount": 5, "UnhealthyThresholdCount": 2,
    });
    let mut group = rows::create(cx, request, (GROUP, "TargetGroupArn"), name, data)?;
    set_check(request, &mut group.data)?;
    super::attributes::initialize(&mut group);
    match rows::all(cx, GROUP, &format!("{name}/")).pop() {
        Some(same)
            if ["Protocol", "ProtocolVersion", "Port", "VpcId", "TargetType"]
                .iter()
                .chain(&CHECK_MEMBERS)
                .all(|member| same.data[member] == group.data[member]) =>
        {
            group = same;
        }
        Some(_) => {
            return Err(error(
                "DuplicateTargetGroupNameException",
                format!(
                    "A target group with the same name '{name}' exists, but with different settings"
                ),
            ));
        }
        None => {
            rows::check_limit(
                cx.state.table().count(GROUP) + 1,
                crate::quotas::limit(cx.state, GROUP),
                "TooManyTargetGroupsException",
                "target groups",
            )?;
            changes.put(&rows::name_lock(cx));
            changes.put(&group);
        }
    }
    Ok(json!({"TargetGroups": [render(cx, &group)]}))
}

/// Takes the request's members of the health check, and fills in the defaults that depend on its protocol.
fn set_check(request: &Request, group: &mut Value) -> Result<(), Exception> {
    for member in CHECK_MEMBERS
        .into_iter()
        .filter(|member| !request.get(member).is_null() && request.get(member) != "")
    {
        group[member] = request.get(member).clone();
    }
    let (is_grpc, is_network) = (
        group["ProtocolVersion"] == "GRPC",
        group["ProtocolVersion"].is_null(),
    );
    let interval = group["HealthCheckIntervalSeconds"].as_u64().unwrap_or(0);
    let timeout = group["HealthCheckTimeoutSeconds"]
        .as_u64()
        .unwrap_or(interval.min(if is_network { 10 } else { 5 }));
    group["HealthCheckTimeoutSeconds"] = timeout.into();
    if timeout > interval {
        return Err(invalid(format!(
            "Health check timeout '{timeout}' must be smaller than the interval '{interval}'"
        )));
    }
    if group["HealthCheckEnabled"] != true {
        return Err(invalid(
            "Health check enabled must be true for target groups with the target types 'instance' and 'ip'",
        ));
    }
    if group["HealthCheckPort"] != "traffic-port"
        && !text(&group["HealthCheckPort"])
            .parse()
            .is_ok_and(|port: u16| port > 0)
    {
        return Err(invalid(
            "HealthCheckPort must be 'traffic-port' or a port number.",
        ));
    }
    match text(&group["HealthCheckProtocol"]) {
        "HTTP" | "HTTPS" => {}
        "TCP" if is_network => {
            (group["HealthCheckPath"], group["Matcher"]) = (Value::Null, Value::Null);
            return Ok(());
        }
        other => {
            return Err(invalid(format!(
                "Health check protocol '{other}' is not supported for this target group"
            )));
        }
    }
    let (path, member, codes, range) = match (is_grpc, is_network) {
        (true, _) => ("/AWS.ALB/healthcheck", "GrpcCode", "12", 0..=99),
        (_, true) => ("/", "HttpCode", "200-399", 200..=599),
        _ => ("/", "HttpCode", "200", 200..=499),
    };
    let path = group["HealthCheckPath"].as_str().unwrap_or(path).to_owned();
    if !path.starts_with('/')
        || !path
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"<>`#".contains(&byte))
    {
        return Err(invalid(
            "HealthCheckPath must begin with '/' and contain only the characters of a URL.",
        ));
    }
    let codes = if group["Matcher"].is_null() {
        codes
    } else {
        text(&group["Matcher"][member])
    }
    .to_owned();
    if codes.len() > 255
        || !codes
            .split(',')
            .flat_map(|part| part.splitn(2, '-'))
            .all(|code| {
                code.trim()
                    .parse()
                    .is_ok_and(|code: u16| range.contains(&code))
            })
    {
        return Err(invalid(format!(
            "Matcher.{member} must be codes or ranges between {} and {}, such as {0},{1}.",
            range.start(),
            range.end()
        )));
    }
    (group["HealthCheckPath"], group["Matcher"]) = (path.into(), json!({member: codes}));
    Ok(())
}

fn render(cx: &Context<'_>, group: &Stored) -> Value {
    let mut shown = rows::shown(group);
    shown["LoadBalancerArns"] = rows::balancers_of(cx.state, &group.key)
        .iter()
        .map(|key| rows::arn_of(cx, key))
        .collect();
    shown
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let mut found = rows::named(cx, request, GROUP, "TargetGroupArns")?
        .unwrap_or_else(|| rows::all(cx, GROUP, ""));
    if let Some(arn) = request.text("LoadBalancerArn") {
        let balancer = find(cx, BALANCER, arn)?;
        found.retain(|group| rows::balancers_of(cx.state, &group.key).contains(&balancer.key));
    }
    rows::page(paging, "TargetGroups", found, |one| render(cx, one))
}

pub(super) fn modify(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut group = find(cx, GROUP, request.required("TargetGroupArn")?)?;
    set_check(request, &mut group.data)?;
    changes.put(&group);
    Ok(json!({"TargetGroups": [render(cx, &group)]}))
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let arn = request.required("TargetGroupArn")?;
    let Some(group) = rows::unless_missing(find(cx, GROUP, arn))? else {
        return Ok(json!({}));
    };
    if !rows::balancers_of(cx.state, &group.key).is_empty() {
        return Err(error(
            "ResourceInUseException",
            format!("Target group '{arn}' is currently in use by a listener or a rule"),
        ));
    }
    rows::children(cx, TARGET, &group)
        .iter()
        .for_each(|target| changes.delete(target));
    changes.delete(&group);
    Ok(json!({}))
}
