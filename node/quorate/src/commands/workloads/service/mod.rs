//! `quorate service`: creates, updates, lists, describes and deletes ECS services.

mod args;
mod autoscale;
pub(crate) mod expose;
pub(crate) mod progress;
mod replicas;
pub(crate) mod stable;
mod view;

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::{Client, ClientError, client_token};
use quorate_operations::{WithJson, ecs};
use quorate_resources::reason::ErrorReason;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use self::args::ServiceArgs;
use self::view::{in_full, refused, services_table};
use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::render::{Format, show, show_text};
use crate::response::Requests;
use crate::response::Typed;

/// How long CreateService is retried. This outlasts an election.
const CREATE_LIMIT: Duration = Duration::from_secs(60);
/// ECS's limit for one GetTaskProtection.
const PROTECTION_AT_ONCE: usize = 100;

/// The subcommands for services.
#[derive(Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Create a service, which keeps a number of tasks running
    Create(CreateArgs),
    /// Update a service. Settings that you omit keep their values
    Update(UpdateArgs),
    /// Put a service behind a load balancer, and print its URL
    Expose(expose::ExposeArgs),
    /// Scale a service with its load, or show how it is scaled
    Autoscale(autoscale::AutoscaleArgs),
    /// List the services of a cluster with their task counts, task definitions and deployment status
    Ls {
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
    /// Show services in full: tasks, deployments, newest events, placement, protected tasks
    Describe {
        /// Names or ARNs of the services
        #[arg(required = true, value_name = "SERVICE")]
        services: Vec<String>,
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
    /// List the replicas of a stateful service, with their machines and volumes
    Replicas(replicas::ServiceName),
    /// Replace a replica whose machine is gone. The replica starts on another machine, with empty volumes
    ReplaceReplica(replicas::ReplaceArgs),
    /// Delete a service; its tasks are stopped
    Delete {
        /// Name or ARN of the service
        service: String,
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
        /// Delete the service even if its desired count is not 0
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// Name of the service: up to 255 letters, digits, `-` and `_`
    #[arg(required_unless_present = "file")]
    name: Option<String>,
    /// Run one task on every eligible instance, instead of a desired count
    #[arg(long, conflicts_with = "desired_count")]
    daemon: bool,
    /// Subnet of the tasks, which the network mode awsvpc requires (repeatable)
    #[arg(long, value_name = "ID", conflicts_with = "file")]
    subnet: Vec<String>,
    /// Security group of awsvpc tasks (repeatable) [default: the VPC's default group]
    #[arg(long, value_name = "ID", requires = "subnet")]
    security_group: Vec<String>,
    #[command(flatten)]
    wanted: ServiceArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Args, Debug)]
pub(crate) struct UpdateArgs {
    /// Name or ARN of the service
    #[arg(required_unless_present = "file")]
    service: Option<String>,
    /// Replace all tasks even if the task definition has not changed
    #[arg(long)]
    force_new_deployment: bool,
    #[command(flatten)]
    wanted: ServiceArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Args, Debug)]
struct WaitArgs {
    /// Wait until the deployment is complete and all tasks are healthy
    #[arg(long)]
    wait: bool,
    /// Timeout of --wait, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,
}

pub(crate) async fn run(command: ServiceCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match command {
        ServiceCommand::Create(args) => {
            let answer = create(&args, &client).await?;
            settled(&client, answer, &args.wait, client_args.output).await
        }
        ServiceCommand::Update(args) => {
            let answer = update(&args, &client).await?;
            settled(&client, answer, &args.wait, client_args.output).await
        }
        ServiceCommand::Expose(args) => {
            let exposed = expose::run(&args, &client).await?;
            show_text(client_args.output, &exposed, &expose::report(&exposed))
        }
        ServiceCommand::Autoscale(args) => {
            let scaling = autoscale::run(&args, &client).await?;
            show_text(client_args.output, &scaling, &autoscale::report(&scaling))
        }
        ServiceCommand::Replicas(args) => replicas::list(&args, &client, client_args.output).await,
        ServiceCommand::ReplaceReplica(args) => {
            replicas::replace(&args, &client, client_args.output).await
        }
        ServiceCommand::Ls { cluster } => show(
            client_args.output,
            &all(&client, &cluster).await?,
            |all: &ecs::DescribeServicesResponse| services_table(&all.services),
        ),
        ServiceCommand::Describe { services, cluster } => {
            describe(&client, &cluster, &services, client_args.output).await
        }
        ServiceCommand::Delete {
            service,
            cluster,
            force,
        } => {
            let body = ecs::DeleteService {
                cluster: cluster.clone(),
                service: service.clone(),
                force,
            };
            let deleted = client.request(&body).await;
            let answer = deleted.map_err(|error| explained_in(error, &service, &cluster))?;
            show_one(client_args.output, answer.service)
        }
    }
}

/// Creates the service. A client token makes retries idempotent.
async fn create(args: &CreateArgs, client: &Client) -> Result<WithJson<ecs::Service>, Failure> {
    let mut body = args.wanted.members("CreateService")?;
    let flags = ecs::CreateService {
        service_name: args.name.clone().unwrap_or_default(),
        scheduling_strategy: if args.daemon { "DAEMON" } else { "" }.to_owned(),
        network_configuration: (!args.subnet.is_empty()).then(|| {
            ecs::NetworkConfiguration::new(args.subnet.clone(), args.security_group.clone())
        }),
        client_token: client_token(),
        ..ecs::CreateService::default()
    };
    body.extend(args::given_members(&flags));
    if args.daemon {
        body.remove("desiredCount");
    }
    complete(&body)?;
    let name = named(&body, "serviceName");
    let deadline = Instant::now() + CREATE_LIMIT;
    let created = client
        .call_until("CreateService", Value::Object(body), deadline)
        .await;
    let created: ecs::CreateServiceResponse =
        created.map_err(|error| explained(error, &name))?.typed()?;
    Ok(created.service)
}

/// Refuses a request that lacks a required flag.
fn complete(body: &Map<String, Value>) -> Result<(), Failure> {
    let is_daemon = named(body, "schedulingStrategy") == "DAEMON";
    let missing = [
        (
            "serviceName",
            "a service name is required",
            "quorate service create NAME ...",
        ),
        (
            "taskDefinition",
            "a task definition is required",
            "--task-definition FAMILY",
        ),
        (
            "desiredCount",
            "the number of tasks is required",
            "--desired-count N, or --daemon",
        ),
    ];
    let missing = missing.iter().find(|(member, ..)| {
        !(body.contains_key(*member) || is_daemon && *member == "desiredCount")
    });
    missing.map_or(Ok(()), |(_, what, next)| {
        Err(Failure::new(Exit::Usage, *what).next(*next))
    })
}

/// Updates the service. The call is not retried, because a retry could force a second deployment.
async fn update(args: &UpdateArgs, client: &Client) -> Result<WithJson<ecs::Service>, Failure> {
    let mut body = args.wanted.members("UpdateService")?;
    body.extend(args::given_members(&ecs::UpdateService {
        service: args.service.clone().unwrap_or_default(),
        force_new_deployment: args.force_new_deployment,
        ..Default::default()
    }));
    if !body.contains_key("service") {
        let failure = Failure::new(Exit::Usage, "a service name is required");
        return Err(failure.next("quorate service update SERVICE ..."));
    }
    let service = named(&body, "service");
    let cluster = named(&body, "cluster");
    let updated = client.request_document::<ecs::UpdateService>(body).await;
    Ok(updated
        .map_err(|error| explained_in(error, &service, &cluster))?
        .service)
}

/// Prints the service after a change. With `--wait`, first waits until the service is stable.
async fn settled(
    client: &Client,
    mut service: WithJson<ecs::Service>,
    args: &WaitArgs,
    output: Format,
) -> Result<(), Failure> {
    if args.wait {
        service = stable::wait(client, &service, Duration::from_secs(args.timeout)).await?;
    }
    show_one(output, service)
}

fn show_one(output: Format, service: WithJson<ecs::Service>) -> Result<(), Failure> {
    show_text(
        output,
        &json!({"service": service}),
        &services_table(&[service]),
    )
}

/// The service that a request names.
fn named(body: &Map<String, Value>, member: &str) -> String {
    body.get(member)
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned()
}

/// Every ACTIVE service of a cluster, described.
async fn all(
    client: &Client,
    cluster: &str,
) -> Result<WithJson<ecs::DescribeServicesResponse>, ClientError> {
    let arns = client
        .all_pages(ecs::ListServices {
            cluster: cluster.to_owned(),
            ..Default::default()
        })
        .await?;
    client
        .request_in_batches(&ecs::DescribeServices {
            cluster: cluster.to_owned(),
            services: arns.clone(),
            ..Default::default()
        })
        .await
}

/// Shows services in full, each with those of its tasks that are protected.
async fn describe(
    client: &Client,
    cluster: &str,
    named: &[String],
    output: Format,
) -> Result<(), Failure> {
    let WithJson { mut json, value } = client
        .request_in_batches(&ecs::DescribeServices {
            cluster: cluster.to_owned(),
            services: named.to_vec(),
            ..Default::default()
        })
        .await?;
    let mut texts = Vec::new();
    for (place, service) in value.services.iter().enumerate() {
        let protected = protected(client, service).await?;
        texts.push(in_full(service, &protected));
        json["services"][place]["protectedTasks"] = json!(protected);
    }
    show_text(output, &json, &texts.join("\n"))?;
    refused(&value.failures).map_or(Ok(()), Err)
}

async fn protected(
    client: &Client,
    service: &ecs::Service,
) -> Result<Vec<WithJson<ecs::ProtectedTask>>, ClientError> {
    let filter = ecs::ListTasks {
        cluster: service.cluster_arn.clone(),
        service_name: service.service_name.clone(),
        ..Default::default()
    };
    let mut protected = Vec::new();
    for some in client.all_pages(filter).await?.chunks(PROTECTION_AT_ONCE) {
        let body = ecs::GetTaskProtection {
            cluster: service.cluster_arn.clone(),
            tasks: some.to_vec(),
        };
        let answer = client.request(&body).await?;
        protected.extend(
            answer
                .protected_tasks
                .into_iter()
                .filter(|task| task.protection_enabled),
        );
    }
    Ok(protected)
}

/// Converts an API error about a service that should exist in `cluster`.
fn explained_in(error: ClientError, service: &str, cluster: &str) -> Failure {
    match &error {
        ClientError::Exception { code, .. } if code == "ServiceNotFoundException" => {
            Failure::no_service(service, cluster)
        }
        _ => explained(error, service),
    }
}

/// Converts an API error into a failure, with a hint for the common cases.
fn explained(error: ClientError, service: &str) -> Failure {
    let next = match crate::failure::reason_of(&error) {
        Some(ErrorReason::ServiceHasTasks) => {
            format!(
                "run `quorate service update {service} --desired-count 0` first, or add --force"
            )
        }
        Some(ErrorReason::ServiceExists) => {
            format!("the service already exists: `quorate service update {service}` changes it")
        }
        Some(ErrorReason::DefinitionNotFound) => {
            "`aws ecs list-task-definitions` lists the task definitions".to_owned()
        }
        Some(ErrorReason::NetworkMissing) => {
            "give `service create` --subnet ID, or put networkConfiguration in --file; `aws ec2 describe-subnets` lists the subnets".to_owned()
        }
        _ if error.code() == Some("ServiceNotActiveException") => {
            format!("the service was deleted: `quorate service create {service}` creates it again")
        }
        _ => return error.into(),
    };
    Failure::from(error).next(next)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn object(value: Value) -> Map<String, Value> {
        let Value::Object(object) = value else {
            panic!("{value} is no object")
        };
        object
    }

    #[test]
    fn a_missing_flag_is_named() {
        let asked = |body: Value| complete(&object(body)).map_err(|failure| failure.to_string());
        let whole = json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 0});
        assert_eq!(asked(whole), Ok(()));
        let daemon =
            json!({"serviceName": "web", "taskDefinition": "web", "schedulingStrategy": "DAEMON"});
        assert_eq!(asked(daemon), Ok(()));
        let missing = asked(json!({"serviceName": "web", "desiredCount": 1})).unwrap_err();
        assert!(
            missing.ends_with("next: --task-definition FAMILY"),
            "{missing}"
        );
    }

    #[test]
    fn a_refusal_says_what_can_be_done() {
        let refused = |code: &str, reason: Option<ErrorReason>| {
            let reason =
                reason.map(|reason| (ErrorReason::MEMBER.to_owned(), reason.as_str().into()));
            let error = ClientError::Exception {
                code: code.to_owned(),
                message: "Any wording.".to_owned(),
                status: 400,
                request_id: "r-1".to_owned(),
                fields: Map::from_iter(reason),
            };
            explained(error, "web").to_string()
        };
        let scaled = Some(ErrorReason::ServiceHasTasks);
        let text = refused("InvalidParameterException", scaled);
        assert!(
            text.ends_with("`quorate service update web --desired-count 0` first, or add --force")
        );
        let text = refused("ServiceNotActiveException", None);
        assert!(text.ends_with("`quorate service create web` creates it again"));
        let text = refused("ServiceNotFoundException", None);
        assert!(text.ends_with("`quorate service ls` lists the services"));
    }
}
