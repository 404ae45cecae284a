//! `quorate service expose`: puts a service behind the shared load balancer, and prints its URL.

use clap::Args;
use quorate_client::Client;
use quorate_responses::ecs;
use serde::Serialize;
use serde_json::json;

use crate::commands::lb::provision;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::response::Typed;

#[derive(Args, Debug)]
pub(crate) struct ExposeArgs {
    /// Its name or ARN
    service: String,
    /// Its cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// The port that clients connect to [default: 80, or 443 with --tls]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Take only the requests for this name, so that services can share a port
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
    /// Serve HTTPS, with a certificate that names the host, or else a new one
    #[arg(long)]
    tls: bool,
    /// The port in the container [default: the first TCP port of the task definition]
    #[arg(long, value_name = "PORT")]
    container_port: Option<u16>,
    /// A path that answers 200 to 399 when a task is healthy [default: any answer to / below 500]
    #[arg(long, value_name = "PATH")]
    health_path: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Exposed {
    url: String,
    load_balancer_name: String,
    dns_name: String,
    target_group_arn: String,
    deploys: bool,
}

pub(super) async fn run(args: &ExposeArgs, client: &Client) -> Result<Exposed, Failure> {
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
        .next("set its loadBalancers yourself: see docs/load-balancing.md"));
    }
    let definition = client
        .call(
            "DescribeTaskDefinition",
            json!({"taskDefinition": service.task_definition}),
        )
        .await?
        .typed::<ecs::DescribeTaskDefinitionResponse>()?
        .task_definition;
    let (container, container_port) = container_port(&definition, args.container_port)?;
    let target_type = if definition.network_mode == "awsvpc" {
        "ip"
    } else {
        "instance"
    };
    let (port, host) = (
        args.port.unwrap_or(if args.tls { 443 } else { 80 }),
        args.host.as_ref().map(|host| host.to_lowercase()),
    );
    let balancer = provision::balancer(client).await?;
    let name = host.clone().unwrap_or_else(|| balancer.dns_name.clone());
    let listener = provision::listener(client, &balancer, port, args.tls.then_some(&name)).await?;
    let group = provision::group(
        client,
        &group_name(&service, target_type, container_port),
        target_type,
        container_port,
        args.health_path.as_deref(),
    )
    .await?;
    provision::route(client, &listener, host.as_deref(), &group).await?;
    let network = service.network_configuration.awsvpc_configuration.iter();
    for tasks_group in network.flat_map(|it| &it.security_groups) {
        if provision::allow(client, &balancer, tasks_group, container_port).await? {
            break;
        }
    }
    let deploys = service
        .load_balancers
        .iter()
        .all(|one| one.target_group_arn != group);
    if deploys {
        let mut balancers =
            Vec::from_iter(service.load_balancers.iter().map(|one| one.json.clone()));
        balancers.push(json!({"targetGroupArn": group, "containerName": container, "containerPort": container_port}));
        client.call("UpdateService", json!({"cluster": args.cluster, "service": args.service, "loadBalancers": balancers})).await?;
    }
    let suffix = if (port, args.tls) == (80, false) || (port, args.tls) == (443, true) {
        String::new()
    } else {
        format!(":{port}")
    };
    Ok(Exposed {
        url: format!(
            "{}://{name}{suffix}/",
            if args.tls { "https" } else { "http" }
        ),
        load_balancer_name: balancer.load_balancer_name,
        dns_name: balancer.dns_name,
        target_group_arn: group,
        deploys,
    })
}

fn container_port(
    definition: &ecs::TaskDefinition,
    wanted: Option<u16>,
) -> Result<(String, u16), Failure> {
    let mut ports = definition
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
        });
    ports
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

/// The URL has the first line to itself.
pub(super) fn report(answer: &Exposed) -> String {
    let start = if answer.deploys {
        "It answers once the new deployment has a healthy task. "
    } else {
        ""
    };
    escape::lines(&format!(
        "{}\n{start}`quorate lb describe {}` shows the targets.\n",
        answer.url, answer.load_balancer_name
    ))
}
