//! The sample that a new `quorate dev` runs: three tasks of `quorate sample-app`, so that there is something to curl.

use std::time::Duration;

use quorate_client::{Client, TaskStatus, client_token};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::cluster::CLUSTER;
use super::cluster::until;
use crate::commands::lb::{elb, provision};
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::render::{list, text};

/// The family of the sample's definition.
pub(crate) const FAMILY: &str = "quorate-sample";

/// The image of the sample, built here and never pulled.
pub(crate) const IMAGE: &str = "quorate/sample-app";

const TASKS: usize = 3;

/// The port in the container; the host's is chosen by the placement.
pub(crate) const CONTAINER_PORT: u16 = 8080;

/// A first start may have to read the whole executable from disk.
const START_LIMIT: Duration = Duration::from_secs(60);

/// Starts the tasks unless they run, and returns them once they do.
pub(crate) async fn run(client: &Client) -> Result<Vec<Value>, Failure> {
    let running = client
        .paginate(
            "ListTasks",
            json!({"cluster": CLUSTER, "family": FAMILY}),
            "taskArns",
        )
        .await?;
    let mut tasks: Vec<String> = running
        .iter()
        .filter_map(|arn| arn.as_str().map(str::to_owned))
        .collect();
    if tasks.is_empty() {
        client.call("RegisterTaskDefinition", definition()).await?;
        tasks = start(client).await?;
    }
    let tasks = client
        .wait_tasks(CLUSTER, &tasks, TaskStatus::Running, START_LIMIT)
        .await?;
    Ok(tasks)
}

/// Puts the tasks behind the shared load balancer, and returns its URL once one of them is healthy there.
pub(crate) async fn expose(client: &Client, tasks: &[Value], port: u16) -> Result<String, Failure> {
    let group = provision::group(client, FAMILY, "instance", CONTAINER_PORT, None).await?;
    let listener =
        provision::listener(client, &provision::balancer(client).await?, port, None).await?;
    provision::route(client, &listener, None, &group).await?;
    let target = |task: &Value| json!({"Id": short(&text(task, "/containerInstanceArn")), "Port": task["containers"][0]["networkBindings"][0]["hostPort"]});
    let targets: Vec<Value> = tasks.iter().map(target).collect();
    let described = async || {
        elb(
            client,
            "DescribeTargetHealth",
            json!({"TargetGroupArn": group}),
        )
        .await
    };
    let earlier: Vec<Value> = list(&described().await?, "/TargetHealthDescriptions")
        .iter()
        .map(|one| one["Target"].clone())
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
        Ok(list(&described().await?, "/TargetHealthDescriptions")
            .iter()
            .any(|one| one["TargetHealth"]["State"] == "healthy")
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
    let answer = client
        .call_until("RunTask", ask, Instant::now() + START_LIMIT)
        .await?;
    match list(&answer, "/failures") {
        [] => Ok(list(&answer, "/tasks")
            .iter()
            .map(|task| text(task, "/taskArn"))
            .collect()),
        [first, ..] => Err(Failure::new(
            Exit::Failed,
            format!("the sample was not placed: {}", text(first, "/reason")),
        )),
    }
}

/// No entry point and no command: the process runtime takes this image for its own executable, and for Docker the
/// image says what to run. The port is heard from `PORT`, or is 8080 where the network is the container's own.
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

pub(crate) fn urls(task: &Value) -> Vec<String> {
    let bindings = list(task, "/containers")
        .iter()
        .flat_map(|container| list(container, "/networkBindings"));
    bindings
        .map(|binding| format!("http://127.0.0.1:{}", text(binding, "/hostPort")))
        .collect()
}
