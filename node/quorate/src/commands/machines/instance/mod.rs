//! `quorate instance`: the machines that run tasks.

pub(crate) mod remove;

use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::{Client, ClientError};
use quorate_operations::{WithJson, admin, ecs};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::id_prefix::IdKind;
use crate::outline::outline;
use crate::render::{Format, row, short, show_text, table, time};
use crate::response::Requests;

/// ECS's limit for one UpdateContainerInstancesState.
const CHANGED_AT_ONCE: usize = 10;
/// Asks DescribeContainerInstances for `healthStatus`.
const HEALTH: &str = "CONTAINER_INSTANCE_HEALTH";
/// The interval between polls.
const POLL_EVERY: Duration = Duration::from_secs(1);

type Instances = WithJson<ecs::DescribeContainerInstancesResponse>;

/// The subcommands for container instances.
#[derive(Debug, Subcommand)]
pub(crate) enum InstanceCommand {
    /// List the container instances of a cluster: connection, free CPU and memory, tasks and sites
    Ls {
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
    /// Show container instances in full
    Describe(InstancesArgs),
    /// Stop placing tasks on instances, and move the tasks of services elsewhere. Standalone tasks keep running
    Drain(DrainArgs),
    /// Allow tasks to be placed on drained instances again
    Activate(InstancesArgs),
    /// Declare disconnected instances lost. Their tasks become STOPPED immediately, except tasks with a sticky volume
    GiveUp(GiveUpArgs),
    /// Remove instances permanently. Drains the instances that are still connected, then deregisters them and revokes their keys
    #[command(alias = "rm")]
    Remove(remove::RemoveArgs),
    /// Patch instances zone by zone. Quorate drains each instance, runs a hook (a command defined in the agent's settings), and activates the instance again
    Roll(super::roll::RollArgs),
}

#[derive(Args, Debug)]
pub(crate) struct InstancesArgs {
    /// Ids, unique id prefixes or ARNs of the instances
    #[arg(required = true, value_name = "INSTANCE")]
    instances: Vec<String>,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

#[derive(Args, Debug)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    which: InstancesArgs,
    /// Move sticky volumes to other instances before draining
    #[arg(long)]
    move_volumes: bool,
    /// Wait until the instances have no tasks left
    #[arg(long)]
    wait: bool,
    /// Timeout of --wait, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,
}

#[derive(Args, Debug)]
pub(crate) struct GiveUpArgs {
    /// Ids, unique id prefixes or ARNs of the instances
    #[arg(
        value_name = "INSTANCE",
        required_unless_present = "disconnected",
        conflicts_with = "disconnected"
    )]
    instances: Vec<String>,
    /// Give up every disconnected instance of the cluster
    #[arg(long)]
    disconnected: bool,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

pub(crate) async fn run(
    mut command: InstanceCommand,
    client_args: &ClientArgs,
) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    if let InstanceCommand::Describe(which)
    | InstanceCommand::Activate(which)
    | InstanceCommand::Remove(remove::RemoveArgs { which, .. })
    | InstanceCommand::Drain(DrainArgs { which, .. }) = &mut command
    {
        which.instances = IdKind::Instance
            .complete(&client, &which.cluster, &which.instances)
            .await?;
    }
    match command {
        InstanceCommand::Ls { cluster } => {
            let instances = describe_all(&client, &cluster).await?;
            // A limited key gives no summaries.
            let summaries = client
                .request(&admin::ListInstanceSummaries(admin::SummaryRequest {
                    cluster: Some(cluster.clone()),
                    ..Default::default()
                }))
                .await;
            let summaries: admin::InstanceSummaryList = summaries.unwrap_or_default();
            let text = instances_table(&instances) + &sites_table(&summaries.instances);
            show_text(client_args.output, &instances, &text)
        }
        InstanceCommand::Describe(which) => {
            let answer = describe(&client, &which).await?;
            show_text(client_args.output, &answer, &in_full(&answer))?;
            refused(&answer).map_or(Ok(()), Err)
        }
        InstanceCommand::GiveUp(args) => give_up(&client, args, client_args.output).await,
        InstanceCommand::Remove(args) => remove::run(&client, args, client_args.output).await,
        InstanceCommand::Roll(args) => super::roll::run(&client, &args, client_args.output).await,
        InstanceCommand::Drain(args) => drain(&client, &args, client_args.output).await,
        InstanceCommand::Activate(which) => {
            let answer = set_status(&client, &which, "ACTIVE").await?;
            show_text(client_args.output, &answer, &instances_table(&answer))?;
            refused(&answer).map_or(Ok(()), Err)
        }
    }
}

async fn describe(client: &Client, which: &InstancesArgs) -> Result<Instances, ClientError> {
    client
        .request_in_batches(&ecs::DescribeContainerInstances {
            cluster: which.cluster.clone(),
            include: vec![HEALTH.to_owned()],
            container_instances: which.instances.clone(),
        })
        .await
}

async fn give_up(client: &Client, args: GiveUpArgs, output: Format) -> Result<(), Failure> {
    let instances = if args.disconnected {
        let all = describe_all(client, &args.cluster).await?;
        let silent = all
            .container_instances
            .iter()
            .filter(|one| !one.agent_connected);
        silent
            .map(|one| one.container_instance_arn.clone())
            .collect()
    } else {
        IdKind::Instance
            .complete(client, &args.cluster, &args.instances)
            .await?
    };
    let which = InstancesArgs {
        instances: instances.clone(),
        cluster: args.cluster.clone(),
    };
    let before = match instances.is_empty() {
        true => 0,
        false => tasks_left(&describe(client, &which).await?),
    };
    for instance in &instances {
        let input = admin::GiveUpContainerInstance {
            cluster: Some(args.cluster.clone()),
            container_instance: instance.clone(),
        };
        client.request(&input).await?;
    }
    if instances.is_empty() {
        let none = format!(
            "no instance of the cluster {} is disconnected\n",
            args.cluster
        );
        return show_text(output, &json!({"containerInstances": []}), &none);
    }
    let answer = describe(client, &which).await?;
    let left = tasks_left(&answer);
    let kept = match left {
        0 => "",
        _ => " Tasks with a sticky volume are kept. See: quorate volume ls",
    };
    let text = format!(
        "{}Tasks given up: {}.{kept}\nTo take a machine out of the cluster for good: quorate instance remove INSTANCE\n",
        instances_table(&answer),
        before.saturating_sub(left)
    );
    show_text(output, &answer, &text)
}

async fn drain(client: &Client, args: &DrainArgs, output: Format) -> Result<(), Failure> {
    if args.move_volumes {
        Box::pin(crate::commands::workloads::volume::jobs::move_all(
            client,
            &args.which.cluster,
            &args.which.instances,
        ))
        .await?;
    }
    let mut answer = set_status(client, &args.which, "DRAINING").await?;
    let refusal = refused(&answer);
    if args.wait && refusal.is_none() {
        answer = empty(client, args).await?;
    }
    show_text(output, &answer, &instances_table(&answer))?;
    refusal.map_or(Ok(()), Err)
}

async fn set_status(
    client: &Client,
    which: &InstancesArgs,
    status: &str,
) -> Result<Instances, Failure> {
    let (mut changed, mut failures) = (Vec::new(), Vec::new());
    for some in which.instances.chunks(CHANGED_AT_ONCE) {
        let body = ecs::UpdateContainerInstancesState {
            cluster: which.cluster.clone(),
            container_instances: some.to_vec(),
            status: status.to_owned(),
        };
        let answer = client.request(&body).await?;
        changed.extend(answer.container_instances);
        failures.extend(answer.failures);
    }
    Ok(WithJson {
        json: json!({"containerInstances": changed, "failures": failures}),
        value: ecs::DescribeContainerInstancesResponse {
            container_instances: changed,
            failures,
        },
    })
}

/// Waits until nothing is left on the instances.
async fn empty(client: &Client, args: &DrainArgs) -> Result<Instances, Failure> {
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    let mut seen = "no node answered".to_owned();
    loop {
        match describe(client, &args.which).await {
            Ok(answer) => {
                let left = tasks_left(&answer);
                if left == 0 {
                    return Ok(answer);
                }
                seen = format!("{left} tasks are left");
            }
            // Transient errors, as during an election, are retried.
            Err(error) if error.is_passing() => {}
            Err(error) => return Err(error.into()),
        }
        if Instant::now() + POLL_EVERY >= deadline {
            let what = format!(
                "the instances are not empty after {} s: {seen}",
                args.timeout
            );
            return Err(Failure::new(Exit::WaitTimedOut, what).next(
                "`quorate task ls --instance INSTANCE` lists the remaining tasks. Stop standalone tasks with `quorate task stop`",
            ));
        }
        sleep(POLL_EVERY).await;
    }
}

fn tasks_left(answer: &Instances) -> u64 {
    let instances = answer.container_instances.iter();
    instances
        .map(|one| (one.running_tasks_count + one.pending_tasks_count).unsigned_abs())
        .sum()
}

fn in_full(answer: &Instances) -> String {
    let instances = answer.container_instances.iter();
    instances
        .map(|one| outline(&one.json))
        .collect::<Vec<_>>()
        .join("\n")
}

/// Combines the `failures` of a response into one error, if there are any.
fn refused(answer: &Instances) -> Option<Failure> {
    let failures = &answer.failures;
    let one = |failure: &WithJson<ecs::Failure>| {
        let id = short(&failure.arn);
        if failure.reason == "MISSING" {
            format!("no instance has the id {id}")
        } else {
            format!("{id} {}", failure.reason)
        }
    };
    let all = failures.iter().map(one).collect::<Vec<_>>().join("; ");
    let is_missing = |failure: &WithJson<ecs::Failure>| failure.reason == "MISSING";
    let exit = match &failures[..] {
        [] => return None,
        missing if missing.iter().all(is_missing) => Exit::NotFound,
        _ => Exit::Failed,
    };
    Some(Failure::new(exit, all).next("`quorate instance ls` lists the instances and their ids"))
}

/// Every instance of a cluster, described.
pub(crate) async fn describe_all(client: &Client, cluster: &str) -> Result<Instances, Failure> {
    let arns = client
        .all_pages(ecs::ListContainerInstances {
            cluster: cluster.to_owned(),
            ..Default::default()
        })
        .await?;
    Ok(client
        .request_in_batches(&ecs::DescribeContainerInstances {
            cluster: cluster.to_owned(),
            include: vec![HEALTH.to_owned()],
            container_instances: arns.clone(),
        })
        .await?)
}

fn instances_table(answer: &Instances) -> String {
    let row = |instance: &WithJson<ecs::ContainerInstance>| {
        let attribute = |name: &str| {
            let found = instance.attributes.iter().find(|one| one.name == name);
            found.map_or_else(String::new, |one| one.value.clone())
        };
        let connected = if instance.agent_connected {
            "yes"
        } else {
            "no"
        };
        let is_impaired = instance
            .health_status
            .details
            .get(1)
            .is_some_and(|it| it.status == "IMPAIRED");
        row![
            short(&instance.container_instance_arn),
            instance.status.clone() + if is_impaired { ",IMPAIRED" } else { "" },
            connected,
            free_of(instance, "CPU"),
            free_of(instance, "MEMORY"),
            instance.running_tasks_count,
            instance.pending_tasks_count,
            attribute("quorate.address"),
            attribute("quorate.hostname"),
            quorate_proto::build_info::with_commit(
                &instance.version_info.agent_version,
                &instance.version_info.agent_hash
            ),
        ]
    };
    let heads = [
        "INSTANCE",
        "STATUS",
        "CONNECTED",
        "CPU FREE",
        "MEMORY FREE",
        "RUNNING",
        "PENDING",
        "ADDRESS",
        "HOST",
        "VERSION",
    ];
    table(&heads, answer.container_instances.iter().map(row))
}

/// The instances by site, with the revisions of their daemons. Empty if no instance has a site.
fn sites_table(instances: &[admin::InstanceSummary]) -> String {
    if instances.iter().all(|it| it.site.is_none()) {
        return String::new();
    }
    let mut instances = Vec::from_iter(instances);
    instances.sort_by_key(|it| (&it.site, &it.hostname));
    let rows = instances.iter().map(|it| {
        let connected = it
            .disconnected_at
            .map_or_else(|| "yes".to_owned(), |at| format!("not since {}", time(at)));
        row![
            it.site,
            it.hostname,
            it.instance_id,
            connected,
            it.daemons.join(",")
        ]
    });
    format!(
        "\n{}",
        table(&["SITE", "HOST", "INSTANCE", "CONNECTED", "DAEMONS"], rows)
    )
}

/// `free/all` of one resource.
fn free_of(instance: &ecs::ContainerInstance, resource: &str) -> String {
    let amount = |resources: &[ecs::Resource]| {
        let found = resources.iter().find(|one| one.name == resource);
        found.map_or_else(String::new, |one| one.integer_value.to_string())
    };
    format!(
        "{}/{}",
        amount(&instance.remaining_resources),
        amount(&instance.registered_resources)
    )
}

/// The values that a cluster's instances have for one attribute. Empty if the call fails.
pub(crate) async fn attribute_values(client: &Client, cluster: &str, name: &str) -> Vec<String> {
    let request = ecs::ListAttributes {
        cluster: cluster.to_owned(),
        target_type: "container-instance".into(),
        attribute_name: name.to_owned(),
        ..Default::default()
    };
    let found = client.all_pages(request).await.unwrap_or_default();
    found.into_iter().map(|attribute| attribute.value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;

    #[test]
    fn free_and_whole_stand_together() {
        let resource = |name: &str, value: u64| json!({"name": name, "type": "INTEGER", "integerValue": value});
        let answer = json!({"containerInstances": [{
            "containerInstanceArn": "arn:aws:ecs:us-east-1:000000000000:container-instance/default/mi-0123456789abcdef0",
            "status": "ACTIVE", "agentConnected": false, "runningTasksCount": 2, "pendingTasksCount": 0, "versionInfo": {"agentVersion": "0.2.0", "agentHash": "1.ab"},
            "attributes": [{"name": "quorate.address", "value": "10.0.0.4"}, {"name": "quorate.hostname", "value": "web-1"}],
            "remainingResources": [resource("CPU", 1536), resource("MEMORY", 900)],
            "registeredResources": [resource("CPU", 2048), resource("MEMORY", 1000)],
        }], "failures": []});
        let expected = "\
INSTANCE              STATUS  CONNECTED  CPU FREE   MEMORY FREE  RUNNING  PENDING  ADDRESS   HOST   VERSION
mi-0123456789abcdef0  ACTIVE  no         1536/2048  900/1000     2        0        10.0.0.4  web-1  0.2.0+1.ab
";
        assert_eq!(instances_table(&example(answer.clone())), expected);
        assert_eq!(tasks_left(&example(answer.clone())), 2);
        assert!(in_full(&example(answer)).contains("status: ACTIVE\n"));
    }

    #[test]
    fn failures_decide_the_exit_code() {
        let failure = |reason: &str| json!({"arn": "c/mi-1", "reason": reason});
        let refused =
            |failures: &[serde_json::Value]| refused(&example(json!({ "failures": failures })));
        assert!(refused(&[]).is_none());
        let code = |failures: &[serde_json::Value]| refused(failures).map(|failure| failure.code);
        assert_eq!(code(&[failure("MISSING")]), Some(3));
        assert_eq!(code(&[failure("MISSING"), failure("INACTIVE")]), Some(1));
        let text = refused(&[failure("MISSING")]).map(|failure| failure.to_string());
        assert!(text.is_some_and(|text| text.starts_with("no instance has the id mi-1\n")));
    }
}
