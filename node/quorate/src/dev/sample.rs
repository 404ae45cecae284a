//! The sample that a new `quorate dev` runs: three tasks of `quorate sample-app`, so that there is something to curl.

use std::time::Duration;

use quorate_client::{Client, TaskStatus, client_token};
use quorate_operations::{ecs, elbv2};
use quorate_resources::elbv2::SHARED_BALANCER;
use quorate_resources::task_definition::{ContainerDefinition, PortMapping, TaskDefinition};
use serde_json::Value;
use tokio::time::Instant;

use super::cluster::CLUSTER;
use super::cluster::until;
use crate::commands::workloads::lb;
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::Requests;
use crate::response::Typed;

/// The family of the sample's definition.
pub(crate) const FAMILY: &str = "quorate-sample";

/// The image of the sample, built here and never pulled.
pub(crate) const IMAGE: &str = "quorate/sample-app";

const TASKS: usize = 3;

/// The container port. Placement chooses the host port.
pub(crate) const CONTAINER_PORT: u16 = 8080;

/// A first start may have to read the whole executable from disk.
const START_LIMIT: Duration = Duration::from_secs(60);

/// Starts the tasks unless they run, and returns them once they do.
pub(crate) async fn run(client: &Client) -> Result<Vec<ecs::Task>, Failure> {
    let mut tasks = client
        .all_pages(ecs::ListTasks {
            cluster: CLUSTER.to_owned(),
            family: FAMILY.to_owned(),
            ..Default::default()
        })
        .await?;
    if tasks.is_empty() {
        client.request(&definition()).await?;
        tasks = start(client).await?;
    }
    let tasks = client
        .wait_tasks(CLUSTER, &tasks, TaskStatus::Running, START_LIMIT)
        .await?;
    Ok(Value::from(tasks).typed()?)
}

/// Returns the target group behind `port`. The sample's tasks belong to no service, so ExposeService cannot serve them.
async fn target_group(client: &Client, port: u16) -> Result<String, Failure> {
    let groups = client
        .all_pages(elbv2::DescribeTargetGroups::default())
        .await?;
    let group = match groups.into_iter().find(|it| it.target_group_name == FAMILY) {
        Some(found) => found.value,
        None => client
            .request(&elbv2::CreateTargetGroup {
                name: FAMILY.to_owned(),
                protocol: "HTTP".into(),
                port: Some(CONTAINER_PORT.into()),
                health_check_interval_seconds: Some(10),
                healthy_threshold_count: Some(2),
                unhealthy_threshold_count: Some(3),
                ..Default::default()
            })
            .await?
            .target_groups
            .pop()
            .unwrap_or_default(),
    };
    let mut balancers = lb::balancers(client).await?;
    balancers.retain(|it| it.load_balancer_name == SHARED_BALANCER);
    if balancers.is_empty() {
        balancers = client
            .request(&elbv2::CreateLoadBalancer {
                name: SHARED_BALANCER.to_owned(),
                ..Default::default()
            })
            .await?
            .load_balancers;
    }
    let group = group.target_group_arn;
    let balancer = balancers.pop().unwrap_or_default();
    let actions = vec![elbv2::Action {
        r#type: "forward".into(),
        target_group_arn: group.clone(),
        ..Default::default()
    }];
    let listeners = lb::listeners(client, &balancer).await?;
    match listeners.iter().find(|it| it.port == i64::from(port)) {
        None => {
            client
                .request(&elbv2::CreateListener {
                    load_balancer_arn: balancer.load_balancer_arn.clone(),
                    port: Some(port.into()),
                    protocol: "HTTP".into(),
                    default_actions: actions.clone(),
                    ..Default::default()
                })
                .await?;
        }
        Some(it)
            if it
                .default_actions
                .first()
                .is_some_and(|action| action.r#type == "fixed-response") =>
        {
            client
                .request(&elbv2::ModifyListener {
                    listener_arn: it.listener_arn.clone(),
                    default_actions: actions.clone(),
                    ..Default::default()
                })
                .await?;
        }
        Some(_) => {}
    }
    Ok(group)
}

/// Puts the tasks behind the shared load balancer, and returns its URL once one of them is healthy there.
pub(crate) async fn expose(
    client: &Client,
    tasks: &[ecs::Task],
    port: u16,
) -> Result<String, Failure> {
    let group = target_group(client, port).await?;
    let target = |task: &ecs::Task| elbv2::TargetDescription {
        id: short(&task.container_instance_arn).to_owned(),
        port: host_ports(task).next(),
    };
    let targets: Vec<_> = tasks.iter().map(target).collect();
    let described = async || {
        client
            .request(&elbv2::DescribeTargetHealth {
                target_group_arn: group.clone(),
            })
            .await
    };
    let earlier: Vec<_> = described()
        .await?
        .target_health_descriptions
        .iter()
        .map(|one| one.target.value.clone())
        .filter(|one| !targets.contains(one))
        .collect();
    client
        .request(&elbv2::DeregisterTargets {
            target_group_arn: group.clone(),
            targets: earlier.clone(),
        })
        .await?;
    client
        .request(&elbv2::RegisterTargets {
            target_group_arn: group.clone(),
            targets: targets.clone(),
        })
        .await?;
    let healthy = until(async || {
        Ok(described()
            .await?
            .target_health_descriptions
            .iter()
            .any(|one| one.target_health.state == "healthy")
            .then_some(()))
    });
    let late = |_| {
        Failure::new(Exit::WaitTimedOut, "no target became healthy")
            .next("`quorate lb describe quorate` says why")
    };
    tokio::time::timeout(START_LIMIT, healthy)
        .await
        .map_err(late)??;
    Ok(format!("http://127.0.0.1:{port}"))
}

async fn start(client: &Client) -> Result<Vec<String>, Failure> {
    let ask = ecs::RunTask {
        cluster: CLUSTER.to_owned(),
        task_definition: FAMILY.to_owned(),
        count: Some(TASKS as u64),
        started_by: "quorate dev".into(),
        enable_execute_command: true,
        client_token: client_token(),
        ..Default::default()
    };
    let answer = client
        .request_until(&ask, Instant::now() + START_LIMIT)
        .await?;
    match &answer.failures[..] {
        [] => Ok(answer
            .tasks
            .iter()
            .map(|task| task.task_arn.clone())
            .collect()),
        [first, ..] => Err(Failure::new(
            Exit::Failed,
            format!("the sample was not placed: {}", first.reason),
        )),
    }
}

/// The sample's task definition. It needs no command: the process runtime maps this image to its own executable, and for Docker
/// the image has an entry point. The sample listens on `PORT`, or on 8080 in a container with its own network.
fn definition() -> TaskDefinition {
    let app = ContainerDefinition {
        name: "app".to_owned(),
        image: IMAGE.to_owned(),
        cpu: 32,
        memory: Some(64),
        port_mappings: vec![PortMapping::of_port(CONTAINER_PORT)],
        ..ContainerDefinition::default()
    };
    TaskDefinition {
        family: FAMILY.to_owned(),
        container_definitions: vec![app],
        ..TaskDefinition::default()
    }
}

pub(crate) fn urls(task: &ecs::Task) -> Vec<String> {
    host_ports(task)
        .map(|port| format!("http://127.0.0.1:{port}"))
        .collect()
}

fn host_ports(task: &ecs::Task) -> impl Iterator<Item = i64> {
    let bindings = task.containers.iter().flat_map(|one| &one.network_bindings);
    bindings.map(|binding| binding.host_port)
}
