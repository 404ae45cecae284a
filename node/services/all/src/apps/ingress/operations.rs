//! ExposeService and DescribeServiceRoute, and what they share with LaunchService.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::documents::{Document, NetworkMode, Protocol};
use quorate_core::state::{RegisteredDefinition, Service, ServiceStatus};
use quorate_core::{Command, State};
use quorate_operations::admin::DescribeServiceRoute;
use quorate_operations::{admin, ecs};
use quorate_resources::ec2::{DEFAULT_GROUP, SecurityGroup};
use quorate_resources::elbv2::SHARED_BALANCER;
use quorate_services_base::access::Need;
use quorate_services_base::context::{Context, Intent};
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::error;
use quorate_services_ecs::ecs::{clusters, services};
use serde::Serialize;

use super::{Address, Backend, by_arn, listeners, status, urls_of};
use crate::apps::express::Express;
use crate::apps::steps::Steps;

/// The permissions that LaunchService, ExposeService or DescribeServiceRoute needs.
pub(crate) fn needs(cx: &Context<'_>, operation: &str, own: Need) -> Vec<Need> {
    match operation {
        "LaunchService" => crate::apps::express::launch::needs(cx, own),
        "ExposeService" => needs_as(cx, "UpdateService", own),
        _ => needs_as(cx, "DescribeServices", own),
    }
}

/// Authorizes one of these operations as the ECS action that it stands for. `own` is the need for the operation's own action, which
/// a policy can only deny. The handler authorizes each further step.
pub(crate) fn needs_as(cx: &Context<'_>, action: &str, mut own: Need) -> Vec<Need> {
    let service = service_of(cx, &own.resource);
    let mut need =
        Need::new(format!("ecs:{action}"), &own.resource).tagged(service.map(|it| &it.tags));
    for key in ["ecs:cluster", "ecs:service"] {
        own.keys.get(key).for_each(|it| need.keys.add(key, it));
    }
    own.is_allowed_by_default = true;
    vec![need, own]
}

/// The active service with this ARN.
pub(crate) fn service_of<'a>(cx: &Context<'a>, arn: &str) -> Option<&'a Service> {
    let cluster = cx.arn_scope.parse_service(arn).ok()?.cluster?;
    active(cx, Some(cluster.as_str()), arn).ok()
}

fn active<'a>(
    cx: &Context<'a>,
    cluster: Option<&str>,
    name: &str,
) -> Result<&'a Service, Exception> {
    let service = services::named(cx, clusters::existing(cx, cluster)?, name)?;
    (service.status == ServiceStatus::Active)
        .then_some(service)
        .ok_or_else(Exception::service_not_found)
}

pub(crate) fn usage(message: impl Into<String>) -> Exception {
    error(admin::INVALID_USAGE, message)
}

pub(crate) fn address(has_tls: bool, host: &str, port: Option<u16>) -> Result<Address, Exception> {
    Address::new(has_tls, host, port).ok_or_else(|| usage("The host must be a DNS name without a scheme, port or path, and the port must be from 1 to 65535."))
}

/// Commits the steps, with a reply that `typed::respond` renders.
pub(crate) fn finish(steps: Steps<'_>, response: &impl Serialize) -> Intent {
    let mut parts = match steps.into_command() {
        Command::Composite(parts) => parts,
        only => vec![only],
    };
    parts.push(Command::Transact(Box::new(
        Changes::default().into_transaction(Document::of(response)),
    )));
    Intent::Change(Command::Composite(parts))
}

/// The container that maps the wanted TCP port, or else the first TCP port.
fn container_port(
    definition: &RegisteredDefinition,
    wanted: Option<u16>,
) -> Result<(&str, u16), Exception> {
    let found = definition.spec.containers.iter().find_map(|container| {
        let mut ports = container
            .ports
            .iter()
            .filter(|it| it.protocol == Protocol::Tcp)
            .map(|it| it.container_port);
        Some((
            container.name.as_str(),
            ports.find(|it| wanted.is_none_or(|port| port == *it))?,
        ))
    });
    found.ok_or_else(|| {
        let which = wanted.map_or("a TCP port".to_owned(), |port| format!("TCP port {port}"));
        usage(format!("No container of the service maps {which}. Add it to portMappings in the task definition."))
    })
}

/// The service's security groups, or else the default security group of its subnets' VPC.
fn security_groups(state: &State, network: ecs::AwsVpcConfiguration) -> Vec<String> {
    match network
        .subnets
        .iter()
        .find_map(|id| quorate_core::network::rows::subnet(state, id))
    {
        Some(subnet) if network.security_groups.is_empty() => {
            Record::<SecurityGroup>::list(state, "")
                .filter(|it| it.data.vpc_id == subnet.vpc_id && it.data.group_name == DEFAULT_GROUP)
                .map(|it| it.data.group_id)
                .collect()
        }
        _ => network.security_groups,
    }
}

fn health_path(request: &admin::ExposeRequest) -> Result<Option<&str>, Exception> {
    match request.health_path.as_deref() {
        Some("") => Err(usage("healthPath must be a path such as /health.")),
        path => Ok(path),
    }
}

fn is_rolling(service: &ecs::Service) -> bool {
    let strategy = &*service.deployment_configuration.strategy;
    matches!(strategy, "" | "ROLLING") && service.deployment_controller.r#type == "ECS"
}

/// Handles ExposeService.
pub(crate) fn expose(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: admin::ExposeRequest = input.read()?;

    let address = address(
        request.tls,
        request.host.as_deref().unwrap_or_default(),
        request.port,
    )?;
    let service = active(cx, request.cluster.as_deref(), &request.service)?;
    let key = &service.key;
    let mut steps = Steps::new(cx, &key.cluster);
    let describe = ecs::DescribeServices::one(key.cluster.as_str(), key.name.as_str());
    let described = steps
        .call(&describe)?
        .services
        .pop()
        .unwrap_or_default()
        .value;

    let definition = service.primary().and_then(|it| cx.state.definition(&it.definition)).filter(|_| is_rolling(&described)).ok_or_else(|| {
        usage("Only a service with rolling deployments can be exposed this way. Set its loadBalancers yourself: see docs/reference/load-balancing.md.")
    })?;
    let (container, container_port) = container_port(definition, request.container_port)?;
    let backend = Backend {
        service: key,
        is_awsvpc: definition.spec.network_mode == NetworkMode::Awsvpc,
        container_port,
        health_path: health_path(&request)?,
        security_groups: &security_groups(
            cx.state,
            described
                .network_configuration
                .awsvpc_configuration
                .clone()
                .unwrap_or_default(),
        ),
    };
    let attached = Vec::from_iter(
        described
            .load_balancers
            .iter()
            .map(|it| &*it.target_group_arn),
    );
    let group = backend.expose(&mut steps, &address, &attached)?;
    let deploys = !attached.contains(&&*group);
    if deploys {
        if definition.features().profile.is_some() {
            super::set_proxying(&mut steps, &group, &Default::default())?;
        }
        let mut all = Vec::from_iter(described.load_balancers.iter().map(|it| it.value.clone()));
        all.push(ecs::LoadBalancer {
            target_group_arn: group.clone(),
            container_name: container.to_owned(),
            container_port: Some(container_port.into()),
            ..Default::default()
        });
        steps.write(&ecs::UpdateService {
            cluster: key.cluster.to_string(),
            service: key.name.to_string(),
            load_balancers: Some(all),
            ..Default::default()
        })?;
    }
    let balancer = listeners::balancer(&mut steps, false)?.data;
    let response = admin::Exposed {
        url: address.or_host(&balancer.dns_name).url() + "/",
        load_balancer_name: balancer.load_balancer_name,
        dns_name: balancer.dns_name,
        target_group_arn: group,
        deploys,
    };
    Ok(finish(steps, &response))
}

/// Handles DescribeServiceRoute. It describes only a URL that leads to the service.
pub(crate) fn describe(
    cx: &Context<'_>,
    request: DescribeServiceRoute,
) -> Result<admin::ServiceRoute, Exception> {
    let service = active(cx, request.cluster.as_deref(), &request.service)?;
    if request.url.is_empty() {
        let revision = service.primary().and_then(|it| cx.state.revision(it.id));
        let mut urls = Vec::from_iter(
            revision
                .iter()
                .flat_map(|it| &it.spec.balancing.targets)
                .flat_map(|it| urls_of(cx.state, &it.group)),
        );
        urls.extend(
            Express::of(cx.state, service)
                .map(|it| it.data.ingress.url)
                .filter(|it| !urls.contains(it)),
        );
        return Ok(admin::ServiceRoute {
            urls,
            ..Default::default()
        });
    }
    let unknown = || {
        Exception::invalid_parameter(format!(
            "{:.300} does not lead to the service {}. Its deployment may have been rolled back.",
            request.url, service.key.name
        ))
    };
    let address = Address::parse(&request.url).ok_or_else(unknown)?;
    let url = address.url();
    let express = Express::of(cx.state, service).map(|it| it.data.ingress);
    let (balancer, groups) = if let Some(ingress) = express.filter(|it| it.url == url) {
        (by_arn(cx.state, &ingress.balancer), ingress.groups)
    } else {
        let revisions = service
            .deployments
            .iter()
            .filter_map(|it| cx.state.revision(it.id));
        let group = revisions
            .flat_map(|it| &it.spec.balancing.targets)
            .find(|it| urls_of(cx.state, &it.group).contains(&url));
        (
            listeners::balancer_named(cx.state, SHARED_BALANCER),
            vec![group.ok_or_else(unknown)?.group.clone()],
        )
    };
    status::describe(
        &mut Steps::new(cx, &service.key.cluster),
        &balancer.ok_or_else(unknown)?,
        address,
        &groups,
    )
}
