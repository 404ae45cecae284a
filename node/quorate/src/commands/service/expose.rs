//! `quorate service expose`: puts a service behind the shared load balancer, and prints its URL.

use clap::Args;
use quorate_client::Client;
use serde_json::{Value, json};

use crate::commands::lb::provision;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{list, text};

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

pub(super) async fn run(args: &ExposeArgs, client: &Client) -> Result<Value, Failure> {
    let service = client
        .call(
            "DescribeServices",
            json!({"cluster": args.cluster, "services": [args.service]}),
        )
        .await?["services"][0]
        .clone();
    if service["status"] != "ACTIVE" {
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
        service["deploymentConfiguration"]["strategy"].as_str(),
        None | Some("ROLLING")
    ) || service["deploymentController"]["type"] != "ECS"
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
            json!({"taskDefinition": service["taskDefinition"]}),
        )
        .await?["taskDefinition"]
        .take();
    let (container, container_port) = container_port(&definition, args.container_port)?;
    let target_type = if definition["networkMode"] == "awsvpc" {
        "ip"
    } else {
        "instance"
    };
    let (port, host) = (
        args.port.unwrap_or(if args.tls { 443 } else { 80 }),
        args.host.as_ref().map(|host| host.to_lowercase()),
    );
    let balancer = provision::balancer(client).await?;
    let name = host.clone().unwrap_or_else(|| text(&balancer, "/DNSName"));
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
    for tasks_group in list(
        &service,
        "/networkConfiguration/awsvpcConfiguration/securityGroups",
    ) {
        if provision::allow(client, &balancer, tasks_group, container_port).await? {
            break;
        }
    }
    let mut balancers = list(&service, "/loadBalancers").to_vec();
    let deploys = balancers.iter().all(|one| one["targetGroupArn"] != group);
    if deploys {
        balancers.push(json!({"targetGroupArn": group, "containerName": container, "containerPort": container_port}));
        client.call("UpdateService", json!({"cluster": args.cluster, "service": args.service, "loadBalancers": balancers})).await?;
    }
    let suffix = if (port, args.tls) == (80, false) || (port, args.tls) == (443, true) {
        String::new()
    } else {
        format!(":{port}")
    };
    Ok(json!({
        "url": format!("{}://{name}{suffix}/", if args.tls { "https" } else { "http" }),
        "loadBalancerName": balancer["LoadBalancerName"], "dnsName": balancer["DNSName"], "targetGroupArn": group, "deploys": deploys,
    }))
}

fn container_port(definition: &Value, wanted: Option<u16>) -> Result<(String, u16), Failure> {
    let mut ports = list(definition, "/containerDefinitions")
        .iter()
        .flat_map(|container| {
            let mappings = list(container, "/portMappings")
                .iter()
                .filter(|mapping| mapping["protocol"] != "udp");
            mappings.filter_map(move |mapping| {
                Some((
                    text(container, "/name"),
                    u16::try_from(mapping["containerPort"].as_u64()?).ok()?,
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

fn group_name(service: &Value, target_type: &str, port: u16) -> String {
    provision::unique_name(
        &text(service, "/serviceName"),
        &format!("{} {target_type} {port}", text(service, "/serviceArn")),
    )
}

/// The URL has the first line to itself.
pub(super) fn report(answer: &Value) -> String {
    let start = if answer["deploys"] == true {
        "It answers once the new deployment has a healthy task. "
    } else {
        ""
    };
    escape::lines(&format!(
        "{}\n{start}`quorate lb describe {}` shows the targets.\n",
        text(answer, "/url"),
        text(answer, "/loadBalancerName")
    ))
}
