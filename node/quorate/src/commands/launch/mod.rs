//! `quorate launch`: from an image or a directory with a Dockerfile to a URL, as an Express service.

mod definition;
mod wait;

use std::path::PathBuf;

use clap::Args;
use quorate_client::{Client, ClientError};
use quorate_resources::elbv2::URL_TAG;
use quorate_responses::ecs;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::ClientArgs;
use crate::dev::defaults;
use crate::failure::{Exit, Failure};
use crate::render::show_text;
use crate::response::Typed;

/// A tag on the task definition revision. It holds a hash of all launch options, to detect that nothing has changed.
const HASH_TAG: &str = "quorate:launch-hash";
/// The usual name of this role on AWS. If the role does not exist, the caller's own permissions apply.
const ROLE: &str = "ecsInfrastructureRoleForExpressServices";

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
    /// Set an environment variable (repeatable). Without a value, the value is taken from your shell
    #[arg(long, short, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Read environment variables from a file in the format of Compose's env_file (repeatable)
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Give the container a secret that `quorate secret set` stored (repeatable). NAME is an environment variable, or the
    /// absolute path of a file
    #[arg(long, value_name = "NAME=SECRET")]
    secret: Vec<String>,
    /// Keep the data at this container path in a sticky volume (repeatable). Volumes that the image declares are always kept
    #[arg(long, short, value_name = "[NAME:]PATH")]
    volume: Vec<String>,
    /// Host name in the service's URL [default: a subdomain of the load balancer's name]
    #[arg(long, value_name = "NAME", value_parser = super::service::expose::host_name)]
    host: Option<String>,
    /// The port in the URL [default: 80, or 443 with --tls; 6578 or 6579 under `quorate dev`]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Serve HTTPS. Uses an existing certificate for the host name, or requests a new certificate
    #[arg(long)]
    tls: bool,
    /// Path for HTTP health checks. A status from 200 to 399 is healthy. For the path /, any status below 500 is healthy
    #[arg(long, value_name = "PATH", default_value = "/")]
    health_path: String,
    /// The number of tasks
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    /// The memory limit of a task [default: none]
    #[arg(long, value_name = "MIB")]
    memory: Option<u32>,
    /// Build and deploy even if nothing has changed. This pulls the image tag again
    #[arg(long)]
    force: bool,
    /// Seconds to wait until the URL answers
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
    /// Command to run instead of the image's command, after `--`
    #[arg(last = true)]
    command: Vec<String>,
}

fn say(line: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stderr(), "{}", crate::escape::value(line));
}

async fn service(
    client: &Client,
    cluster: &str,
    name: &str,
) -> Result<Option<ecs::Service>, Failure> {
    let mut found: ecs::DescribeServicesResponse = client
        .call(
            "DescribeServices",
            json!({"cluster": cluster, "services": [name], "include": ["TAGS"]}),
        )
        .await?
        .typed()?;
    Ok(found
        .services
        .pop()
        .map(|it| it.value)
        .filter(|it| it.status != "INACTIVE"))
}

fn address_of(service: &ecs::Service) -> &str {
    service
        .tags
        .iter()
        .find(|it| it.key == URL_TAG)
        .map_or("https://", |it| &it.value)
}

impl LaunchArgs {
    /// The address to request. An existing service keeps its address unless `--host`, `--port` or `--tls` is given.
    fn address(&self, before: Option<&ecs::Service>, is_dev: bool) -> String {
        if let (Some(service), None, None, false) = (before, &self.host, self.port, self.tls) {
            return address_of(service).to_owned();
        }
        let port = self
            .port
            .or(is_dev
                .then_some(defaults::BASE_PORT + defaults::SAMPLE_OFFSET + u16::from(self.tls)))
            .map(|it| format!(":{it}"));
        format!(
            "{}://{}{}",
            if self.tls { "https" } else { "http" },
            self.host.as_deref().unwrap_or_default(),
            port.unwrap_or_default()
        )
    }
}

async fn update(
    client: &Client,
    service: &ecs::Service,
    address: &str,
    mut body: Value,
) -> Result<Value, ClientError> {
    let (moves, tag) = (address != address_of(service), |value| {
        client.call(
            "TagResource",
            json!({"resourceArn": service.service_arn, "tags": [{"key": URL_TAG, "value": value}]}),
        )
    });
    if moves {
        tag(address).await?;
    }
    body["serviceArn"] = json!(service.service_arn);
    let updated = client.call("UpdateExpressGatewayService", body).await;
    if moves && updated.as_ref().is_err_and(|it| !it.is_passing()) {
        tag(address_of(service)).await?;
    }
    updated
}

pub(crate) async fn run(args: &LaunchArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let (name, client) = (args.service_name()?, client_args.access.client()?);
    let before = service_after_draining(&client, args, &name).await?;
    let is_dev = defaults::is_dev(&client);
    let running: ecs::DescribeTaskDefinitionResponse = match &before {
        Some(it) if it.resource_management_type != "ECS" => {
            return Err(Failure::new(
                Exit::Usage,
                format!(
                    "the service {name} already exists, and `quorate launch` did not create it"
                ),
            )
            .next("choose another --name, or use `quorate deploy`"));
        }
        Some(it) => client
            .call(
                "DescribeTaskDefinition",
                json!({"taskDefinition": it.task_definition, "include": ["TAGS"]}),
            )
            .await?
            .typed()?,
        None => Default::default(),
    };
    let mut definition =
        Box::pin(args.definition(&client, &name, &running.task_definition, is_dev)).await?;
    let address = args.address(before.as_ref(), is_dev);
    let body = json!({"healthCheckPath": args.health_path, "scalingTarget": {"minTaskCount": args.count, "maxTaskCount": args.count}});
    let hash = hex::encode(Sha256::digest(format!("{definition}{address}{body}")));
    let deploys = args.force
        || running.tags.iter().all(|it| it.value != hash)
        || before.iter().any(|it| {
            it.desired_count == 0
                || it
                    .deployments
                    .first()
                    .is_some_and(|it| it.rollout_state == "FAILED")
        });
    if deploys {
        definition["tags"] = json!([{"key": HASH_TAG, "value": hash}]);
        let before = before.as_ref();
        deploy(&client, args, &name, before, &address, definition, body).await?;
    } else {
        say("nothing has changed");
    }
    let service = service(&client, &args.cluster, &name)
        .await?
        .unwrap_or_default();
    let (url, fetched) = Box::pin(wait::until_it_answers(&client, args, &service)).await?;
    say(&format!(
        "the service answers with status {}; `quorate logs {name}` shows its output",
        fetched.status
    ));
    if !fetched.resolves {
        say(&format!(
            "the host name does not resolve on this machine: add a DNS record that points to {}",
            fetched.address
        ));
    }
    show_text(
        client_args.output,
        &json!({"url": url, "serviceArn": service.service_arn, "deploys": deploys}),
        &format!("{url}\n"),
    )
}

/// Looks the service up. If it was deleted, waits until it has stopped or the timeout has passed.
async fn service_after_draining(
    client: &Client,
    args: &LaunchArgs,
    name: &str,
) -> Result<Option<ecs::Service>, Failure> {
    let mut found = service(client, &args.cluster, name).await?;
    for second in 0..args.timeout {
        if found.as_ref().is_none_or(|it| it.status == "ACTIVE") {
            break;
        }
        if second == 0 {
            say("waiting until the deleted service of this name has stopped");
        }
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        found = service(client, &args.cluster, name).await?;
    }
    Ok(found)
}

/// Registers the definition, and creates or updates the service. If that is refused, the definition is deregistered.
async fn deploy(
    client: &Client,
    args: &LaunchArgs,
    name: &str,
    before: Option<&ecs::Service>,
    address: &str,
    definition: Value,
    mut body: Value,
) -> Result<(), Failure> {
    let registered = client
        .call("RegisterTaskDefinition", definition)
        .await?
        .typed::<ecs::DescribeTaskDefinitionResponse>()?
        .task_definition;
    body["taskDefinitionArn"] = json!(registered.task_definition_arn);
    let deployed = if let Some(service) = before {
        update(client, service, address, body).await
    } else {
        body["infrastructureRoleArn"] = format!(
            "arn:aws:iam::{}:role/{ROLE}",
            client.caller_identity().await?.account
        )
        .into();
        (body["cluster"], body["serviceName"], body["tags"]) = (
            json!(args.cluster),
            json!(name),
            json!([{"key": URL_TAG, "value": address}]),
        );
        client.call("CreateExpressGatewayService", body).await
    };
    if deployed.as_ref().is_err_and(|it| !it.is_passing()) {
        let _ = client
            .call(
                "DeregisterTaskDefinition",
                json!({"taskDefinition": registered.task_definition_arn}),
            )
            .await;
    }
    deployed?;
    say(&format!(
        "deploying {}:{} as the service {name}",
        registered.family, registered.revision
    ));
    Ok(())
}
