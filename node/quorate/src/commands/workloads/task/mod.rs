//! `quorate task`: run, list, describe and stop tasks.

mod attach;
mod overrides;
mod view;

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use quorate_client::{Client, DESCRIBED_AT_ONCE, TaskStatus, client_token};
use quorate_operations::{WithJson, admin, ecs};
use quorate_resources::reason::ErrorReason;
use serde_json::{Value, json};
use tokio::time::Instant;

pub(crate) use self::attach::attach;
pub(crate) use self::overrides::{Overrides, container_override};
pub(crate) use self::view::refused;
use self::view::tasks_table;
use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::id_prefix::IdKind;
use crate::outline::outline;
use crate::render::{Format, show, show_text};
use crate::response::Requests;
use crate::response::Typed;

/// The subcommands for tasks.
#[derive(Debug, Subcommand)]
pub(crate) enum TaskCommand {
    /// Run standalone tasks from a task definition
    Run(RunArgs),
    /// List the tasks of a cluster
    Ls(LsArgs),
    /// Show tasks in full
    Describe(TasksArgs),
    /// Stop tasks: SIGTERM, then SIGKILL after their stop timeout
    Stop(StopArgs),
    /// Show or set whether the AWS SDK in a task with a role calls this cluster instead of AWS
    Endpoints(crate::commands::identity::task_access::EndpointsArgs),
}

#[derive(Args, Debug)]
pub(crate) struct RunArgs {
    /// Task definition to run: family, family:revision or ARN
    definition: String,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// Number of tasks to run, from 1 to 10
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=10))]
    count: u16,
    /// Task group to put the tasks in [default: family:FAMILY]
    #[arg(long)]
    group: Option<String>,
    /// Label that records who started the tasks (`startedBy` in ECS)
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    started_by: Option<String>,
    /// Allow `quorate exec` and `quorate port-forward` for the tasks
    #[arg(long)]
    enable_execute_command: bool,
    /// For an awsvpc definition: use the subnets and security groups of this service
    #[arg(long, value_name = "SERVICE")]
    network_of: Option<String>,
    /// Print the task's output until it stops, and exit with its container's exit code. --container selects the container.
    /// --timeout limits only the time to start
    #[arg(long, conflicts_with_all = ["count", "wait"])]
    attach: bool,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    overrides: Overrides,
}

#[derive(Args, Debug)]
struct WaitArgs {
    /// Wait until the tasks are RUNNING (for `task run`) or STOPPED (for `task stop`)
    #[arg(long)]
    wait: bool,
    /// Seconds to wait for the tasks to start or stop
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    timeout: u64,
}

#[derive(Args, Debug)]
pub(crate) struct LsArgs {
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// List only tasks of this task definition family
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    family: Option<String>,
    /// List only tasks on this container instance
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    instance: Option<String>,
    /// List only tasks with this `startedBy` label
    #[arg(long, conflicts_with_all = ["family", "instance"], value_parser = NonEmptyStringValueParser::new())]
    started_by: Option<String>,
    /// List the tasks with this desired status
    #[arg(long, value_enum, default_value_t)]
    status: Which,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Which {
    #[default]
    Running,
    Stopped,
    All,
}

#[derive(Args, Debug)]
pub(crate) struct TasksArgs {
    /// Ids, unique id prefixes or ARNs of the tasks
    #[arg(required = true, value_name = "TASK")]
    tasks: Vec<String>,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

#[derive(Args, Debug)]
pub(crate) struct StopArgs {
    #[command(flatten)]
    which: TasksArgs,
    /// Text to record as the reason why the tasks stopped
    #[arg(long)]
    reason: Option<String>,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(crate) async fn run(mut command: TaskCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match &mut command {
        TaskCommand::Describe(which) | TaskCommand::Stop(StopArgs { which, .. }) => {
            which.tasks = IdKind::Task
                .complete(&client, &which.cluster, &which.tasks)
                .await?;
        }
        TaskCommand::Ls(LsArgs {
            instance: Some(instance),
            cluster,
            ..
        }) => {
            *instance = IdKind::Instance
                .complete_one(&client, cluster, instance)
                .await?;
        }
        TaskCommand::Ls(_) | TaskCommand::Run(_) | TaskCommand::Endpoints(_) => {}
    }
    match command {
        TaskCommand::Endpoints(args) => {
            crate::commands::identity::task_access::endpoints(&args, client_args).await
        }
        TaskCommand::Run(args) => start(&args, &client, client_args.output).await,
        TaskCommand::Ls(args) => show(
            client_args.output,
            &found(&args, &client).await?,
            |found: &ecs::DescribeTasksResponse| tasks_table(&found.tasks),
        ),
        TaskCommand::Describe(args) => describe(&args, &client, client_args.output).await,
        TaskCommand::Stop(args) => stop(&args, &client, client_args.output).await,
    }
}

/// Runs the tasks. A client token makes retries idempotent.
async fn start(args: &RunArgs, client: &Client, output: Format) -> Result<(), Failure> {
    let mut body = ecs::RunTask {
        cluster: args.cluster.clone(),
        task_definition: args.definition.clone(),
        count: Some(args.count.into()),
        client_token: client_token(),
        ..Default::default()
    };
    body.group = args.group.clone().unwrap_or_default();
    body.started_by = args.started_by.clone().unwrap_or_default();
    if let Some(service) = &args.network_of {
        body.network_configuration = Some(network_of(client, &args.cluster, service).await?);
    }
    if args.enable_execute_command {
        body.enable_execute_command = true;
    }
    if let Some(overrides) = args
        .overrides
        .of_container(&args.definition, client)
        .await?
    {
        body.overrides = Some(ecs::TaskOverride {
            container_overrides: vec![overrides],
        });
    }
    let deadline = Instant::now() + Duration::from_secs(args.wait.timeout);
    let WithJson { mut json, value } =
        client
            .request_until(&body, deadline)
            .await
            .map_err(|error| {
                if crate::failure::reason_of(&error) == Some(ErrorReason::NetworkMissing) {
                    Failure::from(error).next("add --network-of SERVICE")
                } else {
                    error.into()
                }
            })?;
    let ecs::RunTaskResponse {
        mut tasks,
        failures,
    } = value;
    if let Some(task) = tasks.first().filter(|_| args.attach) {
        return attach(
            client,
            task,
            args.overrides.container.as_deref(),
            Duration::from_secs(args.wait.timeout),
            output,
        )
        .await;
    }
    if args.wait.wait && !tasks.is_empty() {
        tasks = wait(
            client,
            &args.cluster,
            &tasks,
            TaskStatus::Running,
            &args.wait,
        )
        .await?;
        json["tasks"] = json!(tasks);
    }
    show_text(output, &json, &tasks_table(&tasks))?;
    refused(&failures).map_or(Ok(()), Err)
}

async fn found(
    args: &LsArgs,
    client: &Client,
) -> Result<WithJson<ecs::DescribeTasksResponse>, Failure> {
    let filter = ecs::ListTasks {
        cluster: args.cluster.clone(),
        family: args.family.clone().unwrap_or_default(),
        container_instance: args.instance.clone().unwrap_or_default(),
        started_by: args.started_by.clone().unwrap_or_default(),
        ..Default::default()
    };
    let statuses: &[&str] = match args.status {
        Which::Running => &["RUNNING"],
        Which::Stopped => &["STOPPED"],
        Which::All => &["RUNNING", "STOPPED"],
    };
    let mut arns = Vec::new();
    for status in statuses {
        arns.extend(
            client
                .all_pages(ecs::ListTasks {
                    desired_status: (*status).to_owned(),
                    ..filter.clone()
                })
                .await?,
        );
    }
    Ok(client
        .request_in_batches(&ecs::DescribeTasks {
            cluster: args.cluster.clone(),
            tasks: arns.clone(),
            ..Default::default()
        })
        .await?)
}

async fn describe(args: &TasksArgs, client: &Client, output: Format) -> Result<(), Failure> {
    let WithJson { mut json, value } = client
        .request_in_batches(&ecs::DescribeTasks {
            cluster: args.cluster.clone(),
            tasks: args.tasks.clone(),
            ..Default::default()
        })
        .await?;
    let ecs::DescribeTasksResponse {
        mut tasks,
        failures,
    } = value;
    add_output(args, client, &mut tasks).await?;
    json["tasks"] = json!(tasks);
    // A task has too many members for a table row, so it is shown as an outline.
    let texts: Vec<String> = tasks.iter().map(|task| outline(&task.json)).collect();
    show_text(output, &json, &texts.join("\n"))?;
    refused(&failures).map_or(Ok(()), Err)
}

/// Adds details that DescribeTasks lacks: the last output of failed containers, and the parts of the definition that are not applied.
async fn add_output(
    args: &TasksArgs,
    client: &Client,
    tasks: &mut [WithJson<ecs::Task>],
) -> Result<(), Failure> {
    for some in tasks.chunks_mut(DESCRIBED_AT_ONCE) {
        let body = admin::DescribeTaskOutput {
            cluster: Some(args.cluster.clone()),
            tasks: arns(some),
        };
        let outputs = client.request(&body).await?;
        for output in &outputs.tasks {
            let same = some
                .iter_mut()
                .filter(|task| task.task_arn == output.task_arn);
            same.for_each(|task| merge_output(task, output));
        }
    }
    Ok(())
}

fn merge_output(
    WithJson { json, value: task }: &mut WithJson<ecs::Task>,
    output: &admin::TaskOutput,
) {
    if !output.not_applied.is_empty() {
        json["notApplied"] = json!(output.not_applied);
    }
    if task
        .containers
        .iter()
        .all(|one| one.exit_code.unwrap_or(0) == 0)
    {
        return;
    }
    for (place, container) in task.containers.iter().enumerate() {
        if let Some(printed) = output
            .containers
            .iter()
            .find(|one| one.name == container.name)
        {
            json["containers"][place]["lastOutput"] = json!(printed.last_output);
        }
    }
}

async fn stop(args: &StopArgs, client: &Client, output: Format) -> Result<(), Failure> {
    let TasksArgs { tasks, cluster } = &args.which;
    let mut stopped = Vec::new();
    for task in tasks {
        let mut body = ecs::StopTask {
            cluster: cluster.clone(),
            task: task.clone(),
            ..Default::default()
        };
        if let Some(reason) = &args.reason {
            body.reason = reason.clone();
        }
        stopped.push(client.request(&body).await?.task);
    }
    if args.wait.wait {
        stopped = wait(client, cluster, &stopped, TaskStatus::Stopped, &args.wait).await?;
    }
    show_text(output, &json!({"tasks": stopped}), &tasks_table(&stopped))
}

async fn wait(
    client: &Client,
    cluster: &str,
    tasks: &[WithJson<ecs::Task>],
    wanted: TaskStatus,
    args: &WaitArgs,
) -> Result<Vec<WithJson<ecs::Task>>, Failure> {
    let tasks = client
        .wait_tasks(
            cluster,
            &arns(tasks),
            wanted,
            Duration::from_secs(args.timeout),
        )
        .await?;
    Ok(Value::from(tasks).typed()?)
}

fn arns(tasks: &[WithJson<ecs::Task>]) -> Vec<String> {
    tasks.iter().map(|task| task.task_arn.clone()).collect()
}

pub(crate) async fn network_of(
    client: &Client,
    cluster: &str,
    service: &str,
) -> Result<ecs::NetworkConfiguration, Failure> {
    let mut found = client
        .request(&ecs::DescribeServices::one(cluster, service))
        .await?;
    found
        .services
        .pop()
        .filter(|it| it.status != "INACTIVE")
        .map(|it| it.value.network_configuration)
        .filter(|it| it.awsvpc_configuration.is_some())
        .ok_or_else(|| {
            Failure::new(
                Exit::NotFound,
                format!("--network-of: there is no awsvpc service {service}"),
            )
        })
}
