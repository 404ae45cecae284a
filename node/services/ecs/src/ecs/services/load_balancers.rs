//! Parses `loadBalancers`: the target groups of a revision's tasks, and which of the two groups a traffic shift moves to.

use quorate_aws::exception::Exception;
use quorate_core::balancing::rows::transports;
use quorate_core::balancing::{Balancing, Route, ShiftPlan, TargetSpec};
use quorate_core::documents::NetworkMode;
use quorate_core::ids::ServiceKey;
use quorate_core::network::Registry;
use quorate_core::state::{RegisteredDefinition, ServiceStatus};
use quorate_resources::elbv2::{Action, Listener, Rule, TargetGroup, TargetType, forwarded};
use quorate_services_base::context::Context;
use quorate_services_base::json::member;
use quorate_services_base::records::Record;
use quorate_services_network::cloudmap::find_service;
use quorate_services_network::elbv2;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{connect, registries};

pub(super) const MEMBER: &str = "loadBalancers";
const GROUPS_MAX: usize = 5;

/// An item of `loadBalancers`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct GivenTarget {
    load_balancer_name: String,
    target_group_arn: String,
    container_name: String,
    container_port: i64,
    advanced_configuration: Option<GivenRoute>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct GivenRoute {
    alternate_target_group_arn: String,
    production_listener_rule: String,
    test_listener_rule: String,
}

fn invalid(message: String) -> Exception {
    Exception::invalid_parameter(message)
}

/// How traffic reaches a new revision. `strategy` is absent for ROLLING.
pub(super) fn balancing(
    cx: &Context<'_>,
    (key, strategy): (&ServiceKey, Option<ShiftPlan>),
    definition: &RegisteredDefinition,
    of_revision: &Map<String, Value>,
) -> Result<Balancing, Exception> {
    let service = cx
        .state
        .service(key)
        .filter(|one| one.status == ServiceStatus::Active);
    let blue = service
        .and_then(|one| cx.state.revision(one.completed?))
        .map(|one| &one.spec.balancing);
    let given: Vec<GivenTarget> = member(of_revision, MEMBER)?;
    let has_optional_ports = definition.spec.extensions().optional_ports;
    check_count(given.len(), has_optional_ports)?;
    check_strategy(strategy.as_ref(), of_revision)?;
    if let (Some(_), Some(name)) = (&strategy, definition.spec.sticky_volumes.first()) {
        return Err(invalid(format!(
            "The sticky volume {name} can be mounted by only one task at a time, so the deployment strategy must be ROLLING."
        )));
    }
    // The first deployment of a service has no traffic to take over.
    let shift = strategy.filter(|_| blue.is_some());
    let mut balancing = Balancing {
        is_alternate: blue.is_some_and(|one| one.is_alternate) != shift.is_some(),
        shift,
        ..Balancing::default()
    };
    for item in &given {
        let mut target = target(cx, definition, item)?;
        if let Some(route) = &mut target.route
            && (live_group(cx, blue, &target.group, route) == target.group)
                == balancing.shift.is_some()
        {
            std::mem::swap(&mut target.group, &mut route.other_group);
        }
        check_has_traffic(cx, blue, &target)?;
        let mut healths = cx
            .state
            .live_tasks_of(key)
            .flat_map(|task| task.target_healths());
        let is_served = |(group, it): (&str, &quorate_core::balancing::TargetHealth)| {
            group == target.group && it.status == quorate_core::state::Health::Healthy
        };
        // One open port is enough, because a server may open its other ports only temporarily.
        target.is_optional = has_optional_ports
            && (balancing.targets.iter().any(|it| !it.is_optional) || !healths.any(is_served));
        if balancing
            .targets
            .iter()
            .any(|other| other.group == target.group)
        {
            return Err(invalid(format!(
                "The target group {} is named twice.",
                target.group
            )));
        }
        balancing.targets.push(target);
    }
    connect::add(cx, key, definition, of_revision, &mut balancing)?;
    super::stateful::check_balancing(definition, &balancing)?;
    // A replica with a route check does not drain: it gets traffic until it fails that check.
    if has_stable_address(cx, of_revision)? && definition.route_check().is_none() {
        balancing.targets.push(TargetSpec::of_stable_address());
    }
    Ok(balancing)
}

fn check_count(count: usize, has_optional_ports: bool) -> Result<(), Exception> {
    let most = if has_optional_ports {
        quorate_resources::extensions::PORTS_MAX
    } else {
        GROUPS_MAX
    };
    if count > most {
        return Err(invalid(format!(
            "load balancers can have at most {most} items."
        )));
    }
    Ok(())
}

/// Whether one of the revision's Cloud Map services has a stable address.
fn has_stable_address(
    cx: &Context<'_>,
    of_revision: &Map<String, Value>,
) -> Result<bool, Exception> {
    let registries: Vec<Registry> = member(of_revision, registries::MEMBER)?;
    let mut services = registries
        .iter()
        .filter_map(|registry| find_service(cx, &registry.registry_arn).ok());
    Ok(services.any(|service| service.data.stable_address.is_some()))
}

pub(super) fn check_strategy(
    strategy: Option<&ShiftPlan>,
    of_revision: &Map<String, Value>,
) -> Result<(), Exception> {
    let given: Vec<GivenTarget> = member(of_revision, MEMBER)?;
    if strategy.is_some() && given.iter().any(|one| one.advanced_configuration.is_none()) {
        return Err(invalid("advancedConfiguration field is required for all loadBalancers when using a deployment strategy that shifts traffic.".to_owned()));
    }
    Ok(())
}

/// Rejects a target group that an earlier shift left without traffic. Without `advancedConfiguration` nothing changes the
/// weights, so the group would never get traffic.
fn check_has_traffic(
    cx: &Context<'_>,
    blue: Option<&Balancing>,
    target: &TargetSpec,
) -> Result<(), Exception> {
    let mut routes = blue
        .into_iter()
        .flat_map(|one| &one.targets)
        .filter_map(|one| one.route.as_ref());
    let is_idle = |route: &Route| {
        rule(cx, &route.production).is_ok_and(|(_, actions)| {
            forwarded(&actions)
                .iter()
                .any(|one| one.target_group_arn == target.group && one.weight == 0)
        })
    };
    if target.route.is_none() && routes.any(is_idle) {
        return Err(invalid(format!(
            "The target group {} has had no traffic since the last deployment. Name the group that receives the traffic, or keep advancedConfiguration.",
            target.group
        )));
    }
    Ok(())
}

/// The one of two groups that serves production when no shift is in progress.
fn live_group(cx: &Context<'_>, blue: Option<&Balancing>, primary: &str, route: &Route) -> String {
    let pair = [route.other_group.as_str(), primary];
    let of_blue = blue
        .into_iter()
        .flat_map(|one| &one.targets)
        .map(|one| one.group.as_str())
        .find(|group| pair.contains(group));
    let rule = rule(cx, &route.production).ok();
    let weight = |group: &&str| {
        rule.iter()
            .flat_map(|(_, actions)| forwarded(actions))
            .find(|one| one.target_group_arn == *group)
            .map(|one| one.weight)
    };
    of_blue
        .or(pair.into_iter().max_by_key(weight))
        .unwrap_or(primary)
        .to_owned()
}

/// The ARN and the actions of a rule, or of the listener of a default rule.
fn rule(cx: &Context<'_>, arn: &str) -> Result<(String, Vec<Action>), Exception> {
    let listener =
        elbv2::listener_of_default(cx, arn).or_else(|| elbv2::find::<Listener>(cx, arn).ok());
    let of_rule = || {
        elbv2::find::<Rule>(cx, arn)
            .ok()
            .map(|rule| (rule.data.rule_arn, rule.data.actions))
    };
    let found = listener
        .map(|one| (one.data.listener_arn, one.data.default_actions))
        .or_else(of_rule);
    found.ok_or_else(|| invalid(format!("The listener rule {arn} does not exist.")))
}

fn group(
    cx: &Context<'_>,
    definition: &RegisteredDefinition,
    arn: &str,
) -> Result<Record<TargetGroup>, Exception> {
    let group = elbv2::find::<TargetGroup>(cx, arn).map_err(|_| invalid(format!("Unable to assume role and validate the specified targetGroupArn. The target group {arn} does not exist.")))?;
    let (kind, mode) = (group.data.target_type, definition.spec.network_mode);
    if mode == NetworkMode::None || (kind == TargetType::Ip) != (mode == NetworkMode::Awsvpc) {
        return Err(invalid(format!(
            "The provided target group {arn} has target type {kind}, which is incompatible with the {} network mode specified in the task definition.",
            mode.as_str()
        )));
    }
    Ok(group)
}

fn target(
    cx: &Context<'_>,
    definition: &RegisteredDefinition,
    item: &GivenTarget,
) -> Result<TargetSpec, Exception> {
    if !item.load_balancer_name.is_empty() {
        return Err(Exception::unsupported(
            "loadBalancerName (a Classic Load Balancer)",
        ));
    }
    let arn = item.target_group_arn.as_str();
    let name = item.container_name.as_str();
    let primary = group(cx, definition, arn)?;
    let container = definition
        .spec
        .containers
        .iter()
        .find(|one| one.name == name);
    let container = container.ok_or_else(|| {
        invalid(format!(
            "The container {name} does not exist in the task definition."
        ))
    })?;
    let protocols = Vec::from_iter(transports(primary.data.protocol));
    let mapping = container.ports.iter().find(|one| {
        item.container_port == i64::from(one.container_port) && protocols.contains(&one.protocol)
    });
    let mapping = mapping.ok_or_else(|| {
        invalid(format!(
            "The container {name} did not have a container port {} defined.",
            item.container_port
        ))
    })?;
    let advanced = item.advanced_configuration.as_ref();
    let route = advanced
        .map(|given| route(cx, definition, &primary, given))
        .transpose()?;
    if route.is_none() && elbv2::balancers_of(cx.state, &primary.key).is_empty() {
        return Err(invalid(format!(
            "The target group with targetGroupArn {arn} does not have an associated load balancer."
        )));
    }
    Ok(TargetSpec {
        is_optional: false,
        group: arn.to_owned(),
        container: name.to_owned(),
        container_port: mapping.container_port,
        protocol: mapping.protocol,
        route,
    })
}

fn route(
    cx: &Context<'_>,
    definition: &RegisteredDefinition,
    primary: &Record<TargetGroup>,
    given: &GivenRoute,
) -> Result<Route, Exception> {
    let other_group = given.alternate_target_group_arn.as_str();
    let production = given.production_listener_rule.as_str();
    if other_group.is_empty() || production.is_empty() {
        return Err(invalid(
            "advancedConfiguration needs alternateTargetGroupArn and productionListenerRule."
                .to_owned(),
        ));
    }
    let other = group(cx, definition, other_group)?;
    if other.key == primary.key || other.data.protocol != primary.data.protocol {
        return Err(invalid(
            "alternateTargetGroupArn must be another target group with the same protocol."
                .to_owned(),
        ));
    }
    let resolve = |arn: &str| {
        let (resolved, actions) = rule(cx, arn)?;
        if !forwarded(&actions).iter().any(|one| {
            one.target_group_arn == other_group
                || one.target_group_arn == primary.data.target_group_arn
        }) {
            return Err(invalid(format!(
                "The listener rule {arn} forwards to neither of the service's target groups."
            )));
        }
        Ok(resolved)
    };
    let test = Some(given.test_listener_rule.as_str()).filter(|arn| !arn.is_empty());
    let route = Route {
        other_group: other_group.to_owned(),
        production: resolve(production)?,
        test: test.map(resolve).transpose()?,
    };
    if route.test.as_ref() == Some(&route.production) {
        return Err(invalid(
            "testListenerRule must differ from productionListenerRule.".to_owned(),
        ));
    }
    Ok(route)
}
