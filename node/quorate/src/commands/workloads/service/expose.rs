//! `quorate service expose`: puts a service behind the shared load balancer, and prints its URL once that answers.

use std::time::Duration;

use clap::Args;
use quorate_client::Client;
use quorate_operations::{admin, ecs};
use serde::Serialize;

use crate::commands::workloads::lb::verify::{Fetched, Site, refusal};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::response::Requests;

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
pub(super) struct Exposed {
    #[serde(flatten)]
    route: admin::Exposed,
    #[serde(skip)]
    fetched: Option<Fetched>,
}

pub(super) async fn run(args: &ExposeArgs, client: &Client) -> Result<Exposed, Failure> {
    let service = active_service(args, client).await?;
    let request = admin::ExposeRequest {
        cluster: Some(args.cluster.clone()),
        service: args.service.clone(),
        host: args.host.clone(),
        port: args.port,
        tls: args.tls,
        container_port: args.container_port,
        health_path: args.health_path.clone(),
    };
    let route: admin::Exposed = client
        .request(&admin::ExposeService(request))
        .await
        .map_err(refusal)?;
    let site = Site {
        client,
        service: &service,
        url: &route.url,
        has_new_group: route.deploys,
    };
    let limit = Duration::from_secs(args.timeout);
    let fetched = match args.detach {
        true => None,
        false => Some(Box::pin(site.wait(tokio::time::Instant::now(), limit)).await?),
    };
    Ok(Exposed { route, fetched })
}

async fn active_service(args: &ExposeArgs, client: &Client) -> Result<ecs::Service, Failure> {
    let service = client
        .request(&ecs::DescribeServices::one(&args.cluster, &args.service))
        .await?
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
        }) => format!("{}\nIt answered with status {status}.", answer.route.url),
        Some(Fetched {
            status, address, ..
        }) => format!(
            "{}\nIt answered with status {status} at {address}. The name does not lead there from this machine: add a DNS record for it.",
            answer.route.url
        ),
    };
    escape::lines(&format!(
        "{outcome}\n`quorate lb describe {}` shows the targets.\n",
        answer.route.load_balancer_name
    ))
}
