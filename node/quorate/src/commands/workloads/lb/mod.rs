//! `quorate lb`: load balancers with their listeners, rules and targets, and the settings that they share.

pub(crate) mod verify;
mod view;

use std::path::PathBuf;

use clap::Subcommand;
use quorate_client::{Client, ClientError};
use quorate_operations::{WithJson, admin, elbv2};
use serde_json::{Value, json};

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{show, show_text};
use crate::response::Requests;

#[derive(Debug, Subcommand)]
pub(crate) enum LbCommand {
    /// List load balancers
    Ls,
    /// Show a balancer's listeners, rules and targets, and why a target is unhealthy
    Describe {
        /// Name or ARN of the load balancer
        name: String,
    },
    /// Show or change the settings that all load balancers share. An empty value resets a setting
    Configure {
        /// Domain under which new load balancers get their DNS names [default: elb.internal]
        #[arg(long, value_name = "NAME")]
        domain: Option<String>,
        /// Directory URL of an ACME server, which then issues certificates instead of the cluster's CA. By setting the URL, you accept the server's terms of service
        #[arg(long, value_name = "URL")]
        acme_directory: Option<String>,
        /// PEM file with the root certificates for verifying the ACME server [default: the nodes' system roots]
        #[arg(long, value_name = "FILE", requires = "acme_directory")]
        acme_roots: Option<PathBuf>,
    },
}

pub(crate) async fn run(command: LbCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match command {
        LbCommand::Ls => {
            let balancers = balancers(&client).await?;
            show_text(
                client_args.output,
                &json!({"LoadBalancers": balancers}),
                &view::balancers(&balancers),
            )
        }
        LbCommand::Describe { name } => {
            let balancer = describe(&client, &name).await?;
            show_text(
                client_args.output,
                &balancer.json(),
                &view::in_full(&balancer),
            )
        }
        LbCommand::Configure {
            domain,
            acme_directory,
            acme_roots,
        } => {
            let read = |path: PathBuf| {
                std::fs::read_to_string(&path).map_err(|error| {
                    Failure::new(Exit::Usage, format!("cannot read {}", path.display()))
                        .because(error)
                })
            };
            let roots = acme_roots
                .map(read)
                .transpose()?
                .or(acme_directory.as_ref().map(|_| String::new()));
            let answer = if domain.is_some() || acme_directory.is_some() {
                client
                    .request_json(&admin::ConfigureLoadBalancing {
                        domain,
                        acme_directory,
                        acme_roots: roots,
                    })
                    .await?
            } else {
                client.request_json(&admin::DescribeLoadBalancing).await?
            };
            show(client_args.output, &answer, view::settings)
        }
    }
}

pub(crate) async fn balancers(
    client: &Client,
) -> Result<Vec<WithJson<elbv2::LoadBalancer>>, ClientError> {
    client
        .all_pages(elbv2::DescribeLoadBalancers::default())
        .await
}

pub(crate) async fn listeners(
    client: &Client,
    balancer: &elbv2::LoadBalancer,
) -> Result<Vec<WithJson<elbv2::Listener>>, ClientError> {
    client
        .all_pages(elbv2::DescribeListeners {
            load_balancer_arn: balancer.load_balancer_arn.clone(),
            ..Default::default()
        })
        .await
}

pub(crate) async fn rules(
    client: &Client,
    listener: &elbv2::Listener,
) -> Result<Vec<WithJson<elbv2::Rule>>, ClientError> {
    client
        .all_pages(elbv2::DescribeRules {
            listener_arn: listener.listener_arn.clone(),
            ..Default::default()
        })
        .await
}

/// A resource with its children, such as a listener with its rules.
type WithParts<T, P> = (WithJson<T>, Vec<WithJson<P>>);

/// A load balancer with its listeners, rules, target groups and targets.
struct Described {
    balancer: WithJson<elbv2::LoadBalancer>,
    listeners: Vec<WithParts<elbv2::Listener, elbv2::Rule>>,
    groups: Vec<WithParts<elbv2::TargetGroup, elbv2::TargetHealthDescription>>,
}

impl Described {
    /// The balancer, with `Listeners` that have `Rules`, and `TargetGroups` that have `Targets`.
    fn json(&self) -> Value {
        let with = |whole: &Value, member: &str, parts: Value| {
            let mut whole = whole.clone();
            whole[member] = parts;
            whole
        };
        let listeners = self
            .listeners
            .iter()
            .map(|(one, rules)| with(&one.json, "Rules", json!(rules)));
        let groups = self
            .groups
            .iter()
            .map(|(one, targets)| with(&one.json, "Targets", json!(targets)));
        with(
            &with(&self.balancer.json, "Listeners", listeners.collect()),
            "TargetGroups",
            groups.collect(),
        )
    }
}

/// Describes the load balancer with this name or ARN.
async fn describe(client: &Client, name: &str) -> Result<Described, Failure> {
    let found = balancers(client)
        .await?
        .into_iter()
        .find(|one| one.load_balancer_name == name || one.load_balancer_arn == name);
    let balancer = found.ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("there is no load balancer {name}"))
            .next("`quorate lb ls` lists them")
    })?;
    let (mut with_rules, mut groups) = (Vec::new(), Vec::new());
    for listener in listeners(client, &balancer).await? {
        let rules = rules(client, &listener).await?;
        with_rules.push((listener, rules));
    }
    with_rules.sort_by_key(|(listener, _)| listener.port);
    for group in client
        .all_pages(elbv2::DescribeTargetGroups {
            load_balancer_arn: balancer.load_balancer_arn.clone(),
            ..Default::default()
        })
        .await?
    {
        let health = client
            .request(&elbv2::DescribeTargetHealth {
                target_group_arn: group.target_group_arn.clone(),
            })
            .await?;
        groups.push((group, health.target_health_descriptions));
    }
    Ok(Described {
        balancer,
        listeners: with_rules,
        groups,
    })
}
