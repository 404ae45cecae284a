//! The service's end of a route: its target group, and the security group rule that admits the balancer.

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::ids::ServiceKey;
use quorate_operations as api;
use quorate_operations::project::Proxying;
use quorate_resources::ec2::{DEFAULT_GROUP, Peer, SecurityGroup, SecurityGroupRule, Vpc};
use quorate_resources::elbv2::{
    IDLE_TIMEOUT_ATTRIBUTE, IMPLICIT_MATCHER, REVERSE_PROXY_ATTRIBUTE, TRUSTED_PROXIES_ATTRIBUTE,
    TargetGroup, TargetType,
};
use quorate_services_base::ownership;
use quorate_services_base::records::Record;

use super::listeners::{self, Balancer};
use super::{Address, Route, by_arn, claims, in_use, shared, unique_name};
use crate::apps::express::network::default_subnets;
use crate::apps::steps::Steps;

/// The name of the shared balancer's security group.
const BALANCER_GROUP: &str = "quorate-load-balancer";

const HEALTH_INTERVAL_S: u32 = 10;
const HEALTH_RETRIES: u32 = 3;

type Group = Record<SecurityGroup>;

/// A port on which a service serves HTTP. The service need not exist yet.
pub(crate) struct Backend<'a> {
    pub(crate) service: &'a ServiceKey,
    pub(crate) is_awsvpc: bool,
    pub(crate) container_port: u16,
    /// Without a path, an existing target group keeps its health check, and a new group accepts any status below 500 for `/`.
    pub(crate) health_path: Option<&'a str>,
    /// The tasks' security groups. The first known group gets the rule that admits the balancer.
    pub(crate) security_groups: &'a [String],
}

/// Leads `url` to the backend, also if it led to another port of the service. Returns the ARN of the target group, which the caller
/// must add to the service.
pub(crate) fn expose(
    steps: &mut Steps<'_>,
    backend: &Backend<'_>,
    url: &str,
) -> Result<String, Exception> {
    let address = Address::parse(url)
        .filter(|it| !it.host.is_empty())
        .ok_or_else(|| {
            Exception::invalid_parameter(format!(
                "The URL {url:.300} must be http://HOST[:PORT] or https://HOST[:PORT]."
            ))
        })?;
    backend.expose(steps, &address, &[])
}

/// The input of CreateTargetGroup, without the name. A lenient health check accepts any status below 500.
pub(crate) fn group_settings(
    is_awsvpc: bool,
    port: u16,
    path: &str,
    is_lenient: bool,
) -> api::elbv2::CreateTargetGroup {
    api::elbv2::CreateTargetGroup {
        protocol: "HTTP".into(),
        port: Some(port.into()),
        target_type: target_type(is_awsvpc).to_string(),
        health_check_path: path.to_owned(),
        matcher: Some(api::elbv2::Matcher {
            http_code: (if is_lenient {
                IMPLICIT_MATCHER
            } else {
                "200-399"
            })
            .to_owned(),
        }),
        health_check_interval_seconds: Some(HEALTH_INTERVAL_S.into()),
        healthy_threshold_count: Some(2),
        unhealthy_threshold_count: Some(HEALTH_RETRIES.into()),
        ..Default::default()
    }
}

/// Makes the balancer forward to a target group as Traefik would, with these settings.
pub(crate) fn set_proxying(
    steps: &mut Steps<'_>,
    arn: &str,
    settings: &Proxying,
) -> Result<(), Exception> {
    let Some(group) = by_arn::<TargetGroup>(&steps.state, arn)
        .map(|it| it.data)
        .filter(|_| steps.state.is_migrated())
    else {
        return Ok(());
    };
    // A check must end before the next one begins. By default it may take that long, because a front page can be slow.
    let interval_s = settings.health_interval_s.unwrap_or_else(|| {
        HEALTH_INTERVAL_S.max(settings.health_timeout_s.unwrap_or(0).saturating_add(1))
    });
    let timeout_s = settings
        .health_timeout_s
        .unwrap_or(interval_s.min(HEALTH_INTERVAL_S).saturating_sub(1));
    let retries = settings.health_retries.unwrap_or(HEALTH_RETRIES);
    if (
        group.health_check_interval_seconds,
        group.health_check_timeout_seconds,
        group.unhealthy_threshold_count,
    ) != (interval_s.into(), timeout_s.into(), retries)
    {
        let body = api::elbv2::ModifyTargetGroup {
            target_group_arn: arn.to_owned(),
            health_check_interval_seconds: Some(interval_s.into()),
            health_check_timeout_seconds: Some(timeout_s.into()),
            unhealthy_threshold_count: Some(retries.into()),
            ..Default::default()
        };
        steps.write(&body)?;
    }
    let attributes = [
        (REVERSE_PROXY_ATTRIBUTE, "true".to_owned()),
        (
            TRUSTED_PROXIES_ATTRIBUTE,
            settings.trusted_proxies.join(","),
        ),
        (
            IDLE_TIMEOUT_ATTRIBUTE,
            settings.timeout_s.unwrap_or(0).to_string(),
        ),
    ];
    set_attributes(steps, &group, &attributes).map(drop)
}

/// Creates a target group, and returns its ARN.
pub(crate) fn create_group(
    steps: &mut Steps<'_>,
    request: &api::elbv2::CreateTargetGroup,
) -> Result<String, Exception> {
    Ok(steps
        .call(request)?
        .target_groups
        .pop()
        .unwrap_or_default()
        .target_group_arn)
}

/// Sets the attributes of a target group that have other values, and returns whether there were any.
pub(crate) fn set_attributes(
    steps: &mut Steps<'_>,
    group: &TargetGroup,
    attributes: &[(&str, String)],
) -> Result<bool, Exception> {
    let changed = attributes
        .iter()
        .filter(|(name, value)| group.attributes.text(name) != value);
    let changed = Vec::from_iter(
        changed.map(|(name, value)| api::elbv2::TargetGroupAttribute {
            key: (*name).to_owned(),
            value: Some(value.clone()),
        }),
    );
    if changed.is_empty() {
        return Ok(false);
    }
    let body = api::elbv2::ModifyTargetGroupAttributes {
        target_group_arn: group.target_group_arn.clone(),
        attributes: changed,
    };
    steps.write(&body).map(|()| true)
}

fn target_type(is_awsvpc: bool) -> TargetType {
    if is_awsvpc {
        TargetType::Ip
    } else {
        TargetType::Instance
    }
}

fn group_name(service: &ServiceKey, arn: &str, kind: TargetType, port: u16) -> String {
    unique_name(service.name.as_str(), &format!("{arn} {kind} {port}"))
}

/// The target groups that were created to expose a service, whether or not the service still has them.
pub(crate) fn groups_named_for(
    steps: &Steps<'_>,
    service: &ServiceKey,
) -> Vec<Record<TargetGroup>> {
    let arn = steps.cx.arn_scope.service(service);
    let sample = unique_name(service.name.as_str(), "");
    Record::<TargetGroup>::list(&steps.state, sample.trim_end_matches(|it| it != '-'))
        .filter(|it| {
            it.data.target_group_name
                == group_name(service, &arn, it.data.target_type, it.data.port)
        })
        .collect()
}

impl Backend<'_> {
    /// The route takes the address from the service's other target groups, except from those in `kept`.
    pub(super) fn expose(
        &self,
        steps: &mut Steps<'_>,
        address: &Address,
        kept: &[&str],
    ) -> Result<String, Exception> {
        let arn = steps.cx.arn_scope.service(self.service);
        let name = group_name(
            self.service,
            &arn,
            target_type(self.is_awsvpc),
            self.container_port,
        );
        let balancer = listeners::balancer(steps, false)?;
        let group = self.target_group(steps, &name)?;
        let replaces = Vec::from_iter(
            groups_named_for(steps, self.service)
                .into_iter()
                .filter(|it| self.may_use(steps, it))
                .map(|it| it.data.target_group_arn)
                .filter(|it| !kept.contains(&it.as_str())),
        );
        let route = Route {
            service: self.service,
            balancer: &balancer,
            address,
            group: &group,
            alternate: None,
            replaces: &replaces,
            redirects: true,
        };
        route.ensure(steps)?;
        if self.is_awsvpc {
            self.admit(steps, &balancer)?;
        }
        Ok(group)
    }

    /// A target group's name has a short hash, so the name alone does not prove whose group it is.
    fn may_use(&self, steps: &Steps<'_>, group: &Record<TargetGroup>) -> bool {
        !claims::is_limited(steps, "ModifyTargetGroup", &group.data.target_group_arn)
            || claims::clusters_of(&steps.state, &group.key)
                .iter()
                .all(|it| *it == self.service.cluster)
    }

    fn target_group(&self, steps: &mut Steps<'_>, name: &str) -> Result<String, Exception> {
        let mut body = group_settings(
            self.is_awsvpc,
            self.container_port,
            self.health_path.unwrap_or("/"),
            self.health_path.is_none(),
        );
        let Some(found) = Record::<TargetGroup>::list(&steps.state, &format!("{name}/")).last()
        else {
            name.clone_into(&mut body.name);
            return create_group(steps, &body);
        };
        if !self.may_use(steps, &found) {
            return Err(in_use(format!(
                "The target group {name} belongs to another cluster. Rename the service."
            )));
        }
        let group = found.data;
        let codes = group.matcher.and_then(|it| it.http_code);
        let is_current = group.health_check_path.as_deref() == self.health_path
            && codes.as_deref()
                == body
                    .matcher
                    .as_ref()
                    .map(|matcher| matcher.http_code.as_str());
        if self.health_path.is_some() && !is_current {
            steps.write(&api::elbv2::ModifyTargetGroup {
                target_group_arn: group.target_group_arn.clone(),
                health_check_path: self.health_path.unwrap_or_default().to_owned(),
                matcher: body.matcher.clone(),
                ..Default::default()
            })?;
        }
        Ok(group.target_group_arn)
    }

    /// Lets the balancer reach the container's port.
    pub(crate) fn admit(
        &self,
        steps: &mut Steps<'_>,
        balancer: &Balancer,
    ) -> Result<(), Exception> {
        let Some(group) = self
            .security_groups
            .iter()
            .find_map(|id| Group::get(&steps.state, id))
        else {
            return Ok(());
        };
        let port = self.container_port;
        let admits = |state: &State, sources: &[String]| {
            has_rule(
                state,
                &group,
                port,
                |peer| matches!(peer, Peer::ReferencedGroupInfo(it) if sources.contains(&it.group_id)),
            )
        };
        if admits(&steps.state, &balancer.data.security_groups) {
            return Ok(());
        }
        let source = balancer_group(steps, balancer, &group.data.vpc_id)?;
        if admits(&steps.state, std::slice::from_ref(&source)) {
            return Ok(());
        }
        // Tasks of any cluster can be in a default group without naming it.
        let is_common = group.data.group_name == DEFAULT_GROUP
            && ownership::of_row(&steps.state, &group.key).is_none();
        let is_own = !is_common
            && claims::clusters_of(&steps.state, &group.key)
                .iter()
                .eq([&self.service.cluster]);
        let manages_network = steps.manages_network;
        steps.manages_network &= is_own;
        let rule = api::ec2::IpPermission {
            ip_protocol: "tcp".into(),
            from_port: Some(port.into()),
            to_port: Some(port.into()),
            user_id_group_pairs: vec![api::ec2::UserIdGroupPair {
                group_id: source,
                ..Default::default()
            }],
            ..Default::default()
        };
        let result = steps.write(&api::ec2::AuthorizeSecurityGroupIngress {
            group_id: group.id().to_owned(),
            ip_permissions: vec![rule],
        });
        steps.manages_network = manages_network;
        result
    }
}

/// Whether the group admits TCP connections to `port` from a matching peer.
fn has_rule(state: &State, group: &Group, port: u16, is_peer: impl Fn(&Peer) -> bool) -> bool {
    Record::<SecurityGroupRule>::referring(state, &group.key)
        .filter(|it| it.data.group_id == group.id())
        .map(|it| it.data.traffic)
        .any(|it| {
            !it.is_egress
                && it.ip_protocol == "tcp"
                && (it.from_port..=it.to_port).contains(&port.into())
                && is_peer(&it.peer)
        })
}

/// Whether `quorate down` may delete the VPC.
fn is_of_project(state: &State, vpc: &str) -> bool {
    Record::<Vpc>::get(state, vpc).is_some_and(|it| {
        ownership::of_row(state, &it.key).is_some()
            || it.tags.iter().any(|tag| tag.key.starts_with("quorate:"))
    })
}

/// Finds or attaches a security group of the balancer. The rules of any VPC can name such a group.
pub(crate) fn balancer_group(
    steps: &mut Steps<'_>,
    balancer: &Balancer,
    tasks_vpc: &str,
) -> Result<String, Exception> {
    let mut attached = balancer.data.security_groups.clone();
    let is_full = attached.len() >= quorate_services_network::elbv2::SECURITY_GROUPS_MAX;
    let found = attached
        .iter()
        .filter_map(|id| Group::get(&steps.state, id))
        .filter(|it| {
            is_full || it.data.vpc_id == tasks_vpc || !is_of_project(&steps.state, &it.data.vpc_id)
        })
        .min_by_key(|it| it.data.vpc_id != tasks_vpc);
    if let Some(found) = found {
        return Ok(found.data.group_id);
    }
    shared(steps, |steps| {
        // A caller's own permissions may cover only the VPC of the tasks.
        let vpc = if steps.manages_network || is_of_project(&steps.state, tasks_vpc) {
            // The permission to create the group is enough to create the shared VPC that holds it.
            let principals = std::mem::take(&mut steps.principals);
            let subnets = default_subnets(steps);
            steps.principals = principals;
            subnets?.swap_remove(0).vpc_id
        } else {
            tasks_vpc.to_owned()
        };
        let found = Group::list(&steps.state, "")
            .find(|it| it.data.vpc_id == vpc && it.data.group_name == BALANCER_GROUP);
        let is_open = found.as_ref().is_some_and(|it| {
            has_rule(
                &steps.state,
                it,
                0,
                |peer| matches!(peer, Peer::CidrIpv4(range) if range.prefix_len() == 0),
            )
        });
        let body = api::ec2::CreateSecurityGroup {
            group_name: BALANCER_GROUP.to_owned(),
            vpc_id: vpc,
            description: "The balancer of quorate service expose".into(),
            ..Default::default()
        };
        let id = match found {
            Some(found) => found.data.group_id,
            None => steps.call(&body)?.group_id,
        };
        // A load balancer without security groups accepts everyone, so its first group does too. Existing groups are not widened,
        // because they may have been narrowed on purpose.
        if attached.is_empty() && !is_open {
            let rule = api::ec2::IpPermission {
                ip_protocol: "tcp".into(),
                from_port: Some(0),
                to_port: Some(65535),
                ip_ranges: vec![api::ec2::IpRange {
                    cidr_ip: "0.0.0.0/0".into(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            steps.write(&api::ec2::AuthorizeSecurityGroupIngress {
                group_id: id.clone(),
                ip_permissions: vec![rule],
            })?;
        }
        if !attached.contains(&id) {
            attached.push(id.clone());
            steps.write(&api::elbv2::SetSecurityGroups {
                load_balancer_arn: balancer.data.load_balancer_arn.clone(),
                security_groups: attached.clone(),
            })?;
        }
        Ok(id)
    })
}
