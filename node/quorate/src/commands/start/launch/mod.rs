//! `quorate launch`: from an image or a directory with a Dockerfile to a URL, as an Express service.

mod request;
mod wait;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_client::Client;
use quorate_operations::{admin, ecs};

use crate::commands::ClientArgs;
use crate::commands::workloads::lb::verify::refusal;
use crate::failure::Failure;
use crate::render::show_text;
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct LaunchArgs {
    /// An image, or a directory with a Dockerfile
    #[arg(value_name = "IMAGE|DIRECTORY")]
    source: String,
    /// Name of the service [default: the name of the image or the directory]
    #[arg(long)]
    name: Option<String>,
    /// Name of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// Port on which the container serves HTTP. The container receives it in $PORT [default: the port that the image exposes, or 80]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    container_port: Option<u16>,
    /// Set an environment variable (repeatable). Without a value, the value is taken from your shell, and is stored as a secret
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Read environment variables from a file in the format of Compose's env_file (repeatable). The values are stored as secrets
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Give the container a secret that `quorate secret set` stored (repeatable). NAME is an environment variable, or the
    /// absolute path of a file
    #[arg(long, value_name = "NAME=SECRET")]
    secret: Vec<String>,
    /// Remove a variable or a secret that an earlier launch set (repeatable)
    #[arg(long, value_name = "NAME")]
    unset: Vec<String>,
    /// Reset every option that you omit to its default. The service keeps its volumes and its URL
    #[arg(long)]
    reset: bool,
    /// Keep the data at this container path in a sticky volume (repeatable). Volumes that the image declares are always kept
    #[arg(long, short, value_name = "[NAME:]PATH")]
    volume: Vec<String>,
    /// Host name in the service's URL. An empty name stands for a subdomain of the load balancer's name [default: the current
    /// name, or that subdomain]
    #[arg(long, value_name = "NAME", value_parser = host_name)]
    host: Option<String>,
    /// The port in the URL [default: the current port, or 80, or 443 with --tls; 6578 or 6579 under `quorate dev`]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Serve HTTPS. Uses an existing certificate for the host name, or requests a new certificate. A service keeps HTTPS until you
    /// pass --tls=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tls: Option<bool>,
    /// Path for HTTP health checks. A status from 200 to 399 is healthy. For the path /, any status below 500 is healthy [default: the current path, or /]
    #[arg(long, value_name = "PATH")]
    health_path: Option<String>,
    /// The number of tasks [default: the current number, or 1]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
    /// The memory limit of a task [default: the current limit, or none]
    #[arg(long, value_name = "MIB")]
    memory: Option<u32>,
    /// Build and deploy even if nothing has changed. This pulls the image tag again
    #[arg(long)]
    force: bool,
    /// Seconds to wait until the URL answers
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
    /// Do not wait for the deployment, and do not fetch the URL
    #[arg(long)]
    detach: bool,
    /// Command to run instead of the image's command, after `--`
    #[arg(last = true)]
    command: Vec<String>,
}

fn host_name(given: &str) -> Result<String, &'static str> {
    if given.is_empty() {
        return Ok(String::new());
    }
    crate::commands::workloads::service::expose::host_name(given)
}

fn say(line: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stderr(), "{}", crate::escape::value(line));
}

/// Returns `None` if the service is missing or INACTIVE.
async fn find_service(
    client: &Client,
    cluster: &str,
    name: &str,
) -> Result<Option<ecs::Service>, Failure> {
    let mut found = client
        .request(&ecs::DescribeServices::one(cluster, name))
        .await?;
    Ok(found
        .services
        .pop()
        .map(|it| it.value)
        .filter(|it| it.status != "INACTIVE"))
}

pub(crate) async fn run(args: &LaunchArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let name = args.service_name()?;
    let client = client_args.access.client()?;
    wait_for_draining(&client, args, &name).await?;
    let request = Box::pin(args.request(&client, &name)).await?;
    let launched: admin::Launched = client
        .request(&admin::LaunchService(request))
        .await
        .map_err(refusal)?;
    report_launch(&launched, &name);
    if !args.detach {
        wait_for_url(&client, args, &name, &launched.url).await?;
    }
    show_text(
        client_args.output,
        &launched,
        &format!("{}\n", launched.url),
    )
}

fn report_launch(launched: &admin::Launched, name: &str) {
    let volumes = launched
        .volumes
        .iter()
        .map(|(path, volume)| format!("; {path} is kept in the volume {volume}"));
    say(&format!(
        "port {}{}",
        launched.container_port,
        String::from_iter(volumes)
    ));
    if !launched.deploys {
        return say("nothing has changed");
    }
    for what in &launched.removed {
        say(&format!("removing {what}"));
    }
    say(&format!(
        "deploying {} as the service {name}",
        launched.task_definition
    ));
}

async fn wait_for_url(
    client: &Client,
    args: &LaunchArgs,
    name: &str,
    url: &str,
) -> Result<(), Failure> {
    let service = find_service(client, &args.cluster, name)
        .await?
        .unwrap_or_default();
    let limit = Duration::from_secs(args.timeout);
    let fetched = Box::pin(wait::until_it_answers(client, &service, url, limit)).await?;
    let cluster = match args.cluster.as_str() {
        "default" => String::new(),
        other => format!(" --cluster {other}"),
    };
    say(&format!(
        "the service answers with status {}; `quorate logs {name}{cluster}` shows its output",
        fetched.status
    ));
    if !fetched.resolves {
        say(&format!(
            "the host name does not resolve on this machine: add a DNS record that points to {}",
            fetched.address
        ));
    }
    Ok(())
}

/// If a service of this name was deleted, waits until it has stopped or the timeout has passed.
async fn wait_for_draining(client: &Client, args: &LaunchArgs, name: &str) -> Result<(), Failure> {
    for second in 0..args.timeout {
        let found = find_service(client, &args.cluster, name).await?;
        if found.is_none_or(|it| it.status == "ACTIVE") {
            break;
        }
        if second == 0 {
            say("waiting until the deleted service of this name has stopped");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}
