//! Why a route does not serve yet: its port, its certificate or its targets.

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::network::ADDRESS_ATTRIBUTE;
use quorate_core::state::Instance;
use quorate_operations::{admin, elbv2};
use quorate_resources::elbv2::SHARED_BALANCER;
use quorate_services_base::context::Context;
use quorate_services_network::acm::rows::Certificate;

use super::listeners::{self, Balancer};
use super::{Address, certificates};
use crate::apps::steps::Steps;

fn pending_certificate(
    state: &State,
    balancer: &Balancer,
    address: &Address,
) -> Option<Certificate> {
    let listener = listeners::on_port(state, balancer, address.port)?;
    certificates::best(
        state,
        certificates::of_listener(state, &listener.data),
        &address.host,
    )
    .filter(|it| it.issued.is_none())
}

/// Says why the certificate of a URL on the shared balancer is not ready, if it is not.
pub(crate) fn certificate_problem(state: &State, url: &str) -> Option<String> {
    let address = Address::parse(url)?;
    let pending = pending_certificate(
        state,
        &listeners::balancer_named(state, SHARED_BALANCER)?,
        &address,
    )?;
    Some(match pending.failure {
        Some(why) => format!(
            "the last order of the certificate for {} failed: {why}",
            address.host
        ),
        None => format!("the certificate for {} is not issued yet", address.host),
    })
}

/// Why an instance cannot listen on one of a balancer's `ports`.
fn problem_on(instance: &Instance, balancer: &Balancer, ports: &[u16]) -> Option<String> {
    let reported = instance
        .proxy
        .as_ref()?
        .status
        .problems
        .get(&balancer.data.load_balancer_arn);
    let problem = reported
        .filter(|it| {
            ports.iter().any(|port| {
                [':', ' ', '/']
                    .iter()
                    .any(|end| it.contains(&format!("port {port}{end}")))
            })
        })
        .cloned()
        .or_else(|| {
            let held = instance
                .contested_ports()
                .find(|it| ports.contains(&it.port))?;
            Some(format!(
                "cannot listen on port {}: it is held by a task",
                held.port
            ))
        })?;
    Some(format!(
        "{} ({}): {problem}",
        instance.id, instance.hostname
    ))
}

/// Why a balancer cannot listen on one of `ports`, and whether every connected ingress instance has such a problem.
pub(crate) fn listen_problem(
    cx: &Context<'_>,
    balancer_name: &str,
    ports: &[u16],
) -> Option<(String, bool)> {
    let balancer = listeners::balancer_named(cx.state, balancer_name)?;
    let connected = cx.state.ingress_instances().filter(|it| it.connected);
    let problems = Vec::from_iter(connected.map(|it| problem_on(it, &balancer, ports)));
    let is_everywhere = problems.iter().all(Option::is_some);
    Some((problems.into_iter().flatten().next()?, is_everywhere))
}

/// Describes the route from an address to `groups`.
pub(super) fn describe(
    steps: &mut Steps<'_>,
    balancer: &Balancer,
    address: Address,
    groups: &[String],
) -> Result<admin::ServiceRoute, Exception> {
    let cx = steps.cx;
    let name = &balancer.data.load_balancer_name;
    let mut targets = Vec::new();
    for group in groups {
        let health: elbv2::DescribeTargetHealthOutput =
            steps.call(&elbv2::DescribeTargetHealth {
                target_group_arn: group.clone(),
            })?;
        targets.extend(
            health
                .target_health_descriptions
                .into_iter()
                .map(|it| it.value.target_health),
        );
    }
    let mut instances = Vec::from_iter(
        cx.state
            .ingress_instances()
            .filter(|it| problem_on(it, balancer, &[address.port]).is_none()),
    );
    instances.sort_by_key(|it| !it.connected);
    let addresses = instances.iter().filter_map(|it| {
        it.attribute("quorate.ingress-address")
            .or(it.attribute(ADDRESS_ATTRIBUTE))?
            .parse()
            .ok()
    });
    let lost = format!("port {}, {} goes", address.port, address.host);
    let conflict = quorate_services_network::elbv2::impaired(cx)
        .into_iter()
        .find(|it| it.0 == *name && it.1.contains(&lost));
    let blocked = listen_problem(cx, name, &[address.port]).filter(|it| it.1);
    let pending = pending_certificate(cx.state, balancer, &address);
    Ok(admin::ServiceRoute {
        urls: Vec::new(),
        addresses: balancer
            .data
            .floating_address
            .map_or_else(|| addresses.collect(), |it| vec![it.into()]),
        port_problem: blocked.map(|it| it.0).or(conflict.map(|it| it.1)),
        is_certificate_pending: pending.is_some(),
        certificate_failure: pending.and_then(|it| it.failure),
        has_healthy_target: targets.iter().any(|it| it.state == "healthy"),
        target_problem: targets
            .iter()
            .find(|it| matches!(&*it.state, "initial" | "unhealthy"))
            .map(|it| it.description.clone()),
        host: address.host,
        port: address.port,
        tls: address.has_tls,
    })
}
