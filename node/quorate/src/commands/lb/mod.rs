//! `quorate lb`: load balancers with their listeners, rules and targets, and the settings that they share.

pub(crate) mod provision;
mod view;

use std::path::PathBuf;

use clap::Subcommand;
use quorate_client::{Client, ClientError};
use serde_json::{Value, json};

use super::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{list, show};

#[derive(Debug, Subcommand)]
pub(crate) enum LbCommand {
    /// List load balancers
    Ls,
    /// Show a balancer's listeners, rules and targets, and why a target is unhealthy
    Describe {
        /// Its name
        name: String,
    },
    /// Show or change the settings of all balancers; an empty value resets one
    Configure {
        /// The domain of the names of new balancers [default: elb.internal]
        #[arg(long, value_name = "NAME")]
        domain: Option<String>,
        /// Order requested certificates here, not from the cluster's CA. This accepts the directory's terms of service
        #[arg(long, value_name = "URL")]
        acme_directory: Option<String>,
        /// A PEM file with the roots that the directory's own certificate is verified with [default: the nodes' system roots]
        #[arg(long, value_name = "FILE", requires = "acme_directory")]
        acme_roots: Option<PathBuf>,
    },
}

pub(crate) async fn run(command: LbCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match command {
        LbCommand::Ls => {
            let balancers = all(&client, "LoadBalancers", json!({})).await?;
            show(
                client_args.output,
                &json!({"LoadBalancers": balancers}),
                view::balancers,
            )
        }
        LbCommand::Describe { name } => show(
            client_args.output,
            &describe(&client, &name).await?,
            view::in_full,
        ),
        LbCommand::Configure {
            domain,
            acme_directory,
            acme_roots,
        } => {
            let read = |path: PathBuf| {
                std::fs::read_to_string(&path).map_err(|error| {
                    Failure::new(Exit::Usage, format!("read {}", path.display())).because(error)
                })
            };
            let roots = acme_roots
                .map(read)
                .transpose()?
                .or(acme_directory.as_ref().map(|_| String::new()));
            let operation = if domain.is_some() || acme_directory.is_some() {
                "ConfigureLoadBalancing"
            } else {
                "DescribeLoadBalancing"
            };
            let answer = client
                .call_quorate(
                    operation,
                    json!({"domain": domain, "acmeDirectory": acme_directory, "acmeRoots": roots}),
                )
                .await?;
            show(client_args.output, &answer, view::settings)
        }
    }
}

pub(crate) async fn elb(
    client: &Client,
    operation: &str,
    body: Value,
) -> Result<Value, ClientError> {
    client
        .call_service("elasticloadbalancing", operation, body)
        .await
}

/// Every page of `Describe` and the list's name.
pub(crate) async fn all(
    client: &Client,
    member: &str,
    mut body: Value,
) -> Result<Vec<Value>, ClientError> {
    let mut found = Vec::new();
    loop {
        let page = elb(client, &format!("Describe{member}"), body.clone()).await?;
        found.extend_from_slice(list(&page, &format!("/{member}")));
        if page["NextMarker"].is_null() {
            return Ok(found);
        }
        body["Marker"] = page["NextMarker"].clone();
    }
}

/// The balancer, with `Listeners` that have `Rules`, and `TargetGroups` that have `Targets`.
async fn describe(client: &Client, name: &str) -> Result<Value, Failure> {
    let found = all(client, "LoadBalancers", json!({}))
        .await?
        .into_iter()
        .find(|one| one["LoadBalancerName"] == name || one["LoadBalancerArn"] == name);
    let mut balancer = found.ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("there is no load balancer {name}"))
            .next("`quorate lb ls` lists them")
    })?;
    let of_it = json!({"LoadBalancerArn": balancer["LoadBalancerArn"]});
    let (mut listeners, mut groups) = (
        all(client, "Listeners", of_it.clone()).await?,
        all(client, "TargetGroups", of_it).await?,
    );
    listeners.sort_by_key(|one| one["Port"].as_u64());
    for listener in &mut listeners {
        listener["Rules"] = all(
            client,
            "Rules",
            json!({"ListenerArn": listener["ListenerArn"]}),
        )
        .await?
        .into();
    }
    for group in &mut groups {
        group["Targets"] = elb(
            client,
            "DescribeTargetHealth",
            json!({"TargetGroupArn": group["TargetGroupArn"]}),
        )
        .await?["TargetHealthDescriptions"]
            .take();
    }
    (balancer["Listeners"], balancer["TargetGroups"]) = (listeners.into(), groups.into());
    Ok(balancer)
}
