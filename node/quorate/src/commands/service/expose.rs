//! `quorate service expose`: puts a service behind the shared load balancer, and prints its URL once that answers.

use std::time::Duration;

use clap::Args;
use quorate_client::Client;
use quorate_responses::{ecs, elbv2};
use serde::Serialize;
use serde_json::json;

use crate::commands::lb::provision;
use crate::commands::lb::verify::{Fetched, Site};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::response::Typed;

#[derive(Args, Debug)]
pub(crate) struct ExposeArgs {
    /// Name or ARN of the service
    service: String,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// The port that clients connect to [default: 80, or 443 with --tls]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Route only requests for this host name to the service, so that several services can share a port
    #[arg(long, value_name = "NAME", value_parser = host_name)]
    host: Option<String>,
    /// Serve HTTPS. Uses an existing certificate for the host name, or requests a new certificate
    #[arg(long)]
    tls: bool,
    /// The port in the container [default: the first TCP port of the task definition]
    #[arg(long, value_name = "PORT")]
    container_port: Option<u16>,
    /// Path for HTTP health checks. A status from 200 to 399 is healthy [default: /, where any status below 500 is healthy]
    #[arg(long, value_name = "PATH")]
    health_path: Option<String>,
    /// Seconds to wait until the URL answers
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,
    /// Do not wait, and do not fetch the URL
    #[arg(long, conflicts_with = "timeout")]
    detach: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Exposed {
    url: String,
    load_balancer_name: String,
    dns_name: String,
    target_group_arn: String,
    deploys: bool,
    #[serde(skip)]
    fetched: Option<Fetched>,
}

pub(super) async fn run(args: &ExposeArgs, client: &Client) -> Result<Exposed, Failure> {
    let service = rolling_service(args, client).await?;
    let definition = client
        .call(
            "DescribeTaskDefinition",
            json!({"taskDefinition": service.task_definition}),
        )
        .await?
        .typed::<ecs::DescribeTaskDefinitionResponse>()?
        .task_definition;
    let target = container_port(&definition, args.container_port)?;
    let (port, host) = (
        args.port.unwrap_or(if args.tls { 443 } else { 80 }),
        &args.host,
    );
    let balancer = provision::balancer(client).await?;
    let name = host.clone().unwrap_or_else(|| balancer.dns_name.clone());
    let certificate = match args.tls {
        true => Some(provision::certificate(client, &balancer, &name).await?),
        false => None,
    };
    let listener = provision::listener(client, &balancer, port, certificate.as_deref()).await?;
    let (group, deploys) = Box::pin(attach(
        args,
        client,
        &service,
        &definition,
        target,
        &balancer,
        &listener,
    ))
    .await?;
    let site = Site {
        client,
        service: &service,
        group: &group,
        name: &name,
        port,
        certificate: certificate.as_deref(),
    };
    let fetched = match args.detach {
        true => None,
        false => Some(
            Box::pin(site.wait(
                tokio::time::Instant::now(),
                Duration::from_secs(args.timeout),
            ))
            .await?,
        ),
    };
    Ok(Exposed {
        url: site_url(&name, port, args.tls),
        load_balancer_name: balancer.load_balancer_name,
        dns_name: balancer.dns_name,
        target_group_arn: group,
        deploys,
        fetched,
    })
}

/// Routes the listener to the container's port. Returns the ARN of the target group, and whether a deployment was started.
async fn attach(
    args: &ExposeArgs,
    client: &Client,
    service: &ecs::Service,
    definition: &ecs::TaskDefinition,
    (container, container_port): (String, u16),
    balancer: &elbv2::LoadBalancer,
    listener: &elbv2::Listener,
) -> Result<(String, bool), Failure> {
    let target_type = if definition.network_mode == "awsvpc" {
        "ip"
    } else {
        "instance"
    };
    let group = provision::group(
        client,
        &group_name(service, target_type, container_port),
        target_type,
        container_port,
        args.health_path.as_deref(),
    )
    .await?;
    let is_attached = |arn: &str| {
        service
            .load_balancers
            .iter()
            .any(|one| one.target_group_arn == arn)
    };
    // An earlier run may have failed with another port of this service.
    let is_own = |arn: &str| {
        tcp_ports(definition)
            .any(|(_, port)| arn.contains(&format!("/{}/", group_name(service, target_type, port))))
    };
    provision::route(client, listener, args.host.as_deref(), &group, |arn| {
        is_own(arn) && !is_attached(arn)
    })
    .await?;
    if let Some(network) = &service.network_configuration.awsvpc_configuration {
        for tasks_group in provision::security_groups(client, network).await? {
            if provision::allow(client, balancer, &tasks_group, container_port).await? {
                break;
            }
        }
    }
    let deploys = !is_attached(&group);
    if deploys {
        let mut balancers =
            Vec::from_iter(service.load_balancers.iter().map(|one| one.json.clone()));
        balancers.push(json!({"targetGroupArn": group, "containerName": container, "containerPort": container_port}));
        client.call("UpdateService", json!({"cluster": args.cluster, "service": args.service, "loadBalancers": balancers})).await?;
    }
    Ok((group, deploys))
}

fn site_url(name: &str, port: u16, has_tls: bool) -> String {
    let (scheme, default_port) = if has_tls {
        ("https", 443)
    } else {
        ("http", 80)
    };
    if port == default_port {
        format!("{scheme}://{name}/")
    } else {
        format!("{scheme}://{name}:{port}/")
    }
}

async fn rolling_service(args: &ExposeArgs, client: &Client) -> Result<ecs::Service, Failure> {
    let service = client
        .call(
            "DescribeServices",
            json!({"cluster": args.cluster, "services": [args.service]}),
        )
        .await?
        .typed::<ecs::DescribeServicesResponse>()?
        .services
        .pop()
        .unwrap_or_default();
    if service.status != "ACTIVE" {
        return Err(Failure::new(
            Exit::NotFound,
            format!(
                "there is no service {} in the cluster {}",
                args.service, args.cluster
            ),
        )
        .next("`quorate service ls` lists them"));
    }
    if !matches!(
        service.deployment_configuration.strategy.as_str(),
        "" | "ROLLING"
    ) || service.deployment_controller.r#type != "ECS"
    {
        return Err(Failure::new(
            Exit::Usage,
            "only a service with rolling deployments can be exposed this way",
        )
        .next("set its loadBalancers yourself: see docs/reference/load-balancing.md"));
    }
    Ok(service.value)
}

pub(crate) fn host_name(given: &str) -> Result<String, &'static str> {
    let name = given.trim_end_matches('.').to_lowercase();
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_*?".contains(&byte))
    };
    let is_valid = name.len() <= 128 && name.split('.').all(is_label);
    is_valid
        .then_some(name)
        .ok_or("give a DNS name of at most 128 characters, without a scheme, port or path")
}

fn tcp_ports(definition: &ecs::TaskDefinition) -> impl Iterator<Item = (String, u16)> {
    definition
        .container_definitions
        .iter()
        .flat_map(|container| {
            let mappings = container
                .port_mappings
                .iter()
                .filter(|mapping| mapping.protocol != "udp");
            mappings.filter_map(move |mapping| {
                Some((
                    container.name.clone(),
                    u16::try_from(mapping.container_port?).ok()?,
                ))
            })
        })
}

fn container_port(
    definition: &ecs::TaskDefinition,
    wanted: Option<u16>,
) -> Result<(String, u16), Failure> {
    tcp_ports(definition)
        .find(|(_, port)| wanted.is_none_or(|wanted| wanted == *port))
        .ok_or_else(|| {
            let which = wanted.map_or("a TCP port".to_owned(), |port| format!("TCP port {port}"));
            Failure::new(
                Exit::Usage,
                format!("no container of the service maps {which}"),
            )
            .next("add it to portMappings in the task definition")
        })
}

fn group_name(service: &ecs::Service, target_type: &str, port: u16) -> String {
    provision::unique_name(
        &service.service_name,
        &format!("{} {target_type} {port}", service.service_arn),
    )
}

/// Renders the result, with the URL alone on the first line.
pub(super) fn report(answer: &Exposed) -> String {
    let outcome = match &answer.fetched {
        None => {
            "The service is behind the balancer. Run the command without --detach to get its URL."
                .to_owned()
        }
        Some(Fetched {
            status,
            resolves: true,
            ..
        }) => format!("{}\nIt answered with status {status}.", answer.url),
        Some(Fetched {
            status, address, ..
        }) => format!(
            "{}\nIt answered with status {status} at {address}. The name does not lead there from this machine: add a DNS record for it.",
            answer.url
        ),
    };
    escape::lines(&format!(
        "{outcome}\n`quorate lb describe {}` shows the targets.\n",
        answer.load_balancer_name
    ))
}
