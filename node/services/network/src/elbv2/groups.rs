//! Target groups and their health checks.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::balancing::rows::{GROUP, RegisteredTarget};
use quorate_resources::Empty;
use quorate_resources::elbv2::{
    Attributes, LoadBalancer, Matcher, Protocol, ProtocolVersion, TargetGroup, TargetType,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given, error, members};
use serde::Serialize;

use super::attributes::HasAttributes as _;
use super::rows::{self, find, invalid};
use super::types::*;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    #[serde(flatten)]
    group: TargetGroup,
    load_balancer_arns: Vec<String>,
}

/// The health check members of CreateTargetGroup and ModifyTargetGroup. An absent member is unchanged. The model has validated the numbers.
struct HealthCheck {
    health_check_enabled: Option<bool>,
    health_check_protocol: Option<String>,
    health_check_port: Option<String>,
    health_check_path: Option<String>,
    health_check_interval_seconds: Option<i64>,
    health_check_timeout_seconds: Option<i64>,
    healthy_threshold_count: Option<i64>,
    unhealthy_threshold_count: Option<i64>,
    matcher: Option<Matcher>,
}

macro_rules! health_check {
    ($request:expr) => {
        members!($request => HealthCheck {
            health_check_enabled, health_check_protocol, health_check_port, health_check_path, health_check_interval_seconds,
            health_check_timeout_seconds, healthy_threshold_count, unhealthy_threshold_count, matcher,
        })
    };
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateTargetGroupInput,
    changes: &mut Changes,
) -> Result<CreateTargetGroupOutput, Exception> {
    let (name, kind) = (
        request.name.required("Name")?,
        request.target_type.given().unwrap_or("instance"),
    );
    rows::check_name(name)?;
    rows::only("IpAddressType", &request.ip_address_type, "ipv4")?;
    let target_type = TargetType::parse(kind)
        .ok_or_else(|| Exception::unsupported(&format!("The target type {kind}")))?;
    let (Some(protocol), Some(Ok(port))) =
        (request.protocol.given(), request.port.map(u16::try_from))
    else {
        return Err(invalid("A protocol and a port must be specified"));
    };
    let (protocol, protocol_version) = protocols(protocol, request.protocol_version.given())?;
    if request.vpc_id.or_empty().len() > 255 {
        return Err(invalid("VpcId can have at most 255 characters."));
    }
    let mut group = rows::create(cx, name, &request.tags, |target_group_arn| TargetGroup {
        target_group_arn,
        target_group_name: name.to_owned(),
        protocol,
        protocol_version,
        port,
        vpc_id: request.vpc_id.given().map(str::to_owned),
        target_type,
        ip_address_type: "ipv4".to_owned(),
        health_check_enabled: true,
        health_check_protocol: if protocol.is_http() {
            Protocol::Http
        } else {
            Protocol::Tcp
        },
        health_check_port: "traffic-port".to_owned(),
        health_check_path: None,
        health_check_interval_seconds: 30,
        health_check_timeout_seconds: request
            .health_check_interval_seconds
            .map_or(30, i64::unsigned_abs)
            .min(if protocol.is_http() { 5 } else { 10 }),
        healthy_threshold_count: 5,
        unhealthy_threshold_count: 2,
        matcher: None,
        attributes: Attributes::default(),
    })?;
    health_check!(request).apply(&mut group.data)?;
    group.data.initialize_attributes();
    let settings = |group: &TargetGroup| TargetGroup {
        target_group_arn: String::new(),
        attributes: Attributes::default(),
        ..group.clone()
    };
    match Record::<TargetGroup>::list(cx.state, &format!("{name}/")).last() {
        Some(same) if settings(&same.data) == settings(&group.data) => group = same,
        Some(_) => {
            let message = format!(
                "A target group with the same name '{name}' exists, but with different settings"
            );
            return Err(error("DuplicateTargetGroupNameException", message));
        }
        None => insert(cx, &group, changes)?,
    }
    Ok(CreateTargetGroupOutput {
        target_groups: vec![render(cx, group)],
    })
}

/// Checks the quota and stores a new target group.
fn insert(
    cx: &Context<'_>,
    group: &Record<TargetGroup>,
    changes: &mut Changes,
) -> Result<(), Exception> {
    let (count, limit) = (
        cx.state.table().count(GROUP) + 1,
        quorate_services_base::quotas::limit(cx.state, GROUP),
    );
    rows::check_limit(
        count,
        limit,
        "TooManyTargetGroupsException",
        "target groups",
    )?;
    rows::lock_names(cx, changes);
    changes.put(group);
    Ok(())
}

fn protocols(
    name: &str,
    version: Option<&str>,
) -> Result<(Protocol, Option<ProtocolVersion>), Exception> {
    let version = version.map(|version| ProtocolVersion::parse(&version.to_uppercase()));
    match (Protocol::parse(name), version) {
        (Some(protocol), None) => Ok((
            protocol,
            protocol.is_http().then_some(ProtocolVersion::Http1),
        )),
        (Some(protocol), Some(version @ Some(_))) if protocol.is_http() => Ok((protocol, version)),
        (None, None) => Err(Exception::unsupported(&format!("The protocol {name}"))),
        _ => Err(invalid(
            "ProtocolVersion must be HTTP1, HTTP2 or GRPC, and is allowed only with the protocols HTTP and HTTPS.",
        )),
    }
}

impl HealthCheck {
    /// Applies the settings to `group`, and fills in the defaults that depend on the check's protocol.
    fn apply(self, group: &mut TargetGroup) -> Result<(), Exception> {
        let interval = self
            .health_check_interval_seconds
            .map_or(group.health_check_interval_seconds, i64::unsigned_abs);
        let timeout = self
            .health_check_timeout_seconds
            .map_or(group.health_check_timeout_seconds, i64::unsigned_abs);
        if timeout > interval {
            return Err(invalid(format!(
                "Health check timeout '{timeout}' must be smaller than the interval '{interval}'"
            )));
        }
        (
            group.health_check_interval_seconds,
            group.health_check_timeout_seconds,
        ) = (interval, timeout);
        let count =
            |given: Option<i64>, old| given.and_then(|count| count.try_into().ok()).unwrap_or(old);
        group.healthy_threshold_count =
            count(self.healthy_threshold_count, group.healthy_threshold_count);
        group.unhealthy_threshold_count = count(
            self.unhealthy_threshold_count,
            group.unhealthy_threshold_count,
        );
        if self.health_check_enabled == Some(false) {
            return Err(invalid(
                "Health check enabled must be true for target groups with the target types 'instance' and 'ip'",
            ));
        }
        if let Some(port) = self.health_check_port.given() {
            if port != "traffic-port" && !port.parse().is_ok_and(|port: u16| port > 0) {
                return Err(invalid(
                    "HealthCheckPort must be 'traffic-port' or a port number.",
                ));
            }
            port.clone_into(&mut group.health_check_port);
        }
        let name = self
            .health_check_protocol
            .given()
            .unwrap_or(group.health_check_protocol.as_str());
        let protocol = Protocol::parse(name)
            .filter(|one| one.is_http() || *one == Protocol::Tcp && !group.protocol.is_http());
        group.health_check_protocol = protocol.ok_or_else(|| {
            invalid(format!(
                "Health check protocol '{name}' is not supported for this target group"
            ))
        })?;
        let (path, matcher) = (group.health_check_path.take(), group.matcher.take());
        match group.health_check_protocol.is_http() {
            true => set_http_check(
                group,
                self.health_check_path.given().or(path.given()),
                self.matcher.or(matcher),
            ),
            false => Ok(()),
        }
    }
}

fn set_http_check(
    group: &mut TargetGroup,
    path: Option<&str>,
    matcher: Option<Matcher>,
) -> Result<(), Exception> {
    let is_grpc = group.protocol_version == Some(ProtocolVersion::Grpc);
    let (default_path, member, default_codes, range) = match group.protocol_version {
        _ if is_grpc => ("/AWS.ALB/healthcheck", "GrpcCode", "12", 0..=99),
        None => ("/", "HttpCode", "200-399", 200..=599),
        Some(_) => ("/", "HttpCode", "200", 200..=499),
    };
    let path = path.unwrap_or(default_path);
    if !path.starts_with('/')
        || !path
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && !b"<>`#".contains(&byte))
    {
        return Err(invalid(
            "HealthCheckPath must begin with '/' and contain only the characters of a URL.",
        ));
    }
    let given =
        matcher.map(|it| if is_grpc { it.grpc_code } else { it.http_code }.unwrap_or_default());
    let codes = given.unwrap_or_else(|| default_codes.to_owned());
    let is_valid = |code: &str| {
        code.trim()
            .parse()
            .is_ok_and(|code: u16| range.contains(&code))
    };
    if codes.len() > 255
        || !codes
            .split(',')
            .flat_map(|part| part.splitn(2, '-'))
            .all(is_valid)
    {
        return Err(invalid(format!(
            "Matcher.{member} must be codes or ranges between {} and {}, such as {0},{1}.",
            range.start(),
            range.end()
        )));
    }
    group.health_check_path = Some(path.to_owned());
    group.matcher = Some(Matcher {
        http_code: (!is_grpc).then(|| codes.clone()),
        grpc_code: is_grpc.then_some(codes),
    });
    Ok(())
}

fn render(cx: &Context<'_>, group: Record<TargetGroup>) -> Described {
    let balancers = rows::balancers_of(cx.state, &group.key);
    Described {
        group: group.data,
        load_balancer_arns: balancers.iter().map(|key| rows::arn_of(cx, key)).collect(),
    }
}

pub(super) fn requested(
    cx: &Context<'_>,
    arn: &impl Given,
) -> Result<Record<TargetGroup>, Exception> {
    find(cx, arn.required("TargetGroupArn")?)
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeTargetGroupsInput,
    paging: &Paging,
) -> Result<DescribeTargetGroupsOutput, Exception> {
    let found = rows::named(cx, &request.target_group_arns, &request.names)?;
    let mut found = found.unwrap_or_else(|| Record::list(cx.state, "").collect());
    if let Some(arn) = request.load_balancer_arn.given() {
        let balancer = find::<LoadBalancer>(cx, arn)?;
        found.retain(|group| rows::balancers_of(cx.state, &group.key).contains(&balancer.key));
    }
    let page = rows::page(paging, found)?;
    Ok(DescribeTargetGroupsOutput {
        target_groups: page.items.into_iter().map(|one| render(cx, one)).collect(),
        next_marker: page.next_token,
    })
}

pub(super) fn modify(
    cx: &Context<'_>,
    request: ModifyTargetGroupInput,
    changes: &mut Changes,
) -> Result<CreateTargetGroupOutput, Exception> {
    let mut group = requested(cx, &request.target_group_arn)?;
    health_check!(request).apply(&mut group.data)?;
    changes.put(&group);
    Ok(CreateTargetGroupOutput {
        target_groups: vec![render(cx, group)],
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteTargetGroupInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let arn = &request.target_group_arn;
    let Some(group) = rows::unless_missing(requested(cx, arn))? else {
        return Ok(Empty {});
    };
    if !rows::balancers_of(cx.state, &group.key).is_empty() {
        return Err(error(
            "ResourceInUseException",
            format!("Target group '{arn}' is currently in use by a listener or a rule"),
        ));
    }
    rows::children::<RegisteredTarget>(cx, &group.key)
        .iter()
        .for_each(|target| changes.delete(target));
    changes.delete(&group);
    Ok(Empty {})
}
