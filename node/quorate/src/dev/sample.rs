//! The sample that a new `quorate dev` runs: three tasks of `quorate sample-app`, so that there is something to curl.

use std::time::Duration;

use quorate_client::{Client, TaskStatus, client_token};
use quorate_resources::elbv2::SHARED_BALANCER;
use quorate_responses::{ecs, elbv2};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::cluster::CLUSTER;
use super::cluster::until;
use crate::commands::lb::{self, elb};
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::{Typed, list_all};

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
    let mut tasks = list_all(
        client,
        "ListTasks",
        json!({"cluster": CLUSTER, "family": FAMILY}),
        "taskArns",
    )
    .await?;
    if tasks.is_empty() {
        client.call("RegisterTaskDefinition", definition()).await?;
        tasks = start(client).await?;
    }
    let tasks = client
        .wait_tasks(CLUSTER, &tasks, TaskStatus::Running, START_LIMIT)
        .await?;
    Ok(Value::from(tasks).typed()?)
}

/// Returns the target group behind `port`. The sample's tasks belong to no service, so ExposeService cannot serve them.
async fn target_group(client: &Client, port: u16) -> Result<String, Failure> {
    let mut groups = lb::target_groups(client, json!({})).await?;
    groups.retain(|it| it.target_group_name == FAMILY);
    if groups.is_empty() {
        let body = json!({"Name": FAMILY, "Protocol": "HTTP", "Port": CONTAINER_PORT, "HealthCheckIntervalSeconds": 10, "HealthyThresholdCount": 2, "UnhealthyThresholdCount": 3});
        groups = elb(client, "CreateTargetGroup", body)
            .await?
            .typed::<elbv2::DescribeTargetGroupsOutput>()?
            .target_groups;
    }
    let mut balancers = lb::balancers(client).await?;
    balancers.retain(|it| it.load_balancer_name == SHARED_BALANCER);
    if balancers.is_empty() {
        balancers = elb(
            client,
            "CreateLoadBalancer",
            json!({"Name": SHARED_BALANCER}),
        )
        .await?
        .typed::<elbv2::DescribeLoadBalancersOutput>()?
        .load_balancers;
    }
    let group = groups.pop().unwrap_or_default().value.target_group_arn;
    let balancer = balancers.pop().unwrap_or_default();
    let actions = json!([{"Type": "forward", "TargetGroupArn": group}]);
    let listeners = lb::listeners(client, &balancer).await?;
    let (operation, body) = match listeners.iter().find(|it| it.port == i64::from(port)) {
        None => (
            "CreateListener",
            json!({"LoadBalancerArn": balancer.load_balancer_arn, "Port": port, "Protocol": "HTTP", "DefaultActions": actions}),
        ),
        Some(it) if it.json["DefaultActions"][0]["Type"] == "fixed-response" => (
            "ModifyListener",
            json!({"ListenerArn": it.listener_arn, "DefaultActions": actions}),
        ),
        Some(_) => return Ok(group),
    };
    elb(client, operation, body).await?;
    Ok(group)
}

/// Puts the tasks behind the shared load balancer, and returns its URL once one of them is healthy there.
pub(crate) async fn expose(
    client: &Client,
    tasks: &[ecs::Task],
    port: u16,
) -> Result<String, Failure> {
    let group = target_group(client, port).await?;
    let target = |task: &ecs::Task| json!({"Id": short(&task.container_instance_arn), "Port": host_ports(task).next()});
    let targets: Vec<Value> = tasks.iter().map(target).collect();
    let described = async || {
        elb(
            client,
            "DescribeTargetHealth",
            json!({"TargetGroupArn": group}),
        )
        .await?
        .typed::<elbv2::DescribeTargetHealthOutput>()
    };
    let earlier: Vec<Value> = described()
        .await?
        .target_health_descriptions
        .iter()
        .map(|one| one.target.json.clone())
        .filter(|one| !targets.contains(one))
        .collect();
    elb(
        client,
        "DeregisterTargets",
        json!({"TargetGroupArn": group, "Targets": earlier}),
    )
    .await?;
    elb(
        client,
        "RegisterTargets",
        json!({"TargetGroupArn": group, "Targets": targets}),
    )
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
    let ask = json!({
        "cluster": CLUSTER, "taskDefinition": FAMILY, "count": TASKS, "startedBy": "quorate dev", "enableExecuteCommand": true, "clientToken": client_token(),
    });
    let answer: ecs::DescribeTasksResponse = client
        .call_until("RunTask", ask, Instant::now() + START_LIMIT)
        .await?
        .typed()?;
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
fn definition() -> Value {
    json!({
        "family": FAMILY,
        "containerDefinitions": [{
            "name": "app",
            "image": IMAGE,
            "cpu": 32,
            "memory": 64,
            "essential": true,
            "portMappings": [{"containerPort": CONTAINER_PORT, "hostPort": 0, "protocol": "tcp"}],
        }],
    })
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
