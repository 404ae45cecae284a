//! Tests that the settings of a task definition take effect in real containers.

mod application;
mod engine;
mod exec_user;
mod images;
mod limits;
mod members;
mod metadata;
mod registry;
mod secrets;
mod seeds;
mod volumes;

use std::process::Command;

use quorate_chaos::cluster::{ClusterOptions, Runtime};
use quorate_tests::ecs::{Ecs, IMAGE, TASK_LIMIT};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::run;
use serde_json::{Value, json};

/// Runs until it is told to stop, and then ends at once.
const IDLE: &str = "trap 'exit 0' TERM; while :; do sleep 1 & wait $!; done";

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// One node and one Docker agent, unless `adjust` says otherwise.
async fn docker_cluster(adjust: impl FnOnce(&mut ClusterOptions)) -> TestCluster {
    TestCluster::start_enrolled(|options| {
        options.nodes = 1;
        options.agents = 1;
        options.runtime = Runtime::Docker;
        options.node_arguments = words(&["--healthy-after", "1s"]);
        adjust(options);
        options
            .agent_arguments
            .push("--unfiltered-awsvpc".to_owned());
    })
    .await
}

fn merged(mut base: Value, more: Value) -> Value {
    let Value::Object(more) = more else {
        panic!("{more} is not an object");
    };
    base.as_object_mut().expect("an object").extend(more);
    base
}

/// A container that runs a shell script, with `more` members.
fn container(name: &str, script: &str, more: Value) -> Value {
    let base = json!({"name": name, "image": IMAGE, "memory": 32, "stopTimeout": 5, "command": ["sh", "-c", script]});
    merged(base, more)
}

/// Registers a revision of the family `test`, and runs one task of it.
async fn start(ecs: &Ecs, definition: Value) -> String {
    let mut body = json!({"taskDefinition": "test"});
    if definition["networkMode"] == "awsvpc" {
        body["networkConfiguration"] = ecs.network().await;
    }
    ecs.call(
        "RegisterTaskDefinition",
        merged(json!({"family": "test"}), definition),
    )
    .await;
    let answer = ecs.call("RunTask", body).await;
    assert_eq!(answer["failures"], json!([]));
    text(&answer["tasks"][0]["taskArn"])
}

async fn running(ecs: &Ecs, definition: Value) -> Value {
    ecs.running(&[start(ecs, definition).await]).await.remove(0)
}

async fn stopped(ecs: &Ecs, definition: Value) -> Value {
    ecs.stopped(&[start(ecs, definition).await]).await.remove(0)
}

/// The service's only task, once its only deployment has completed.
async fn settled(ecs: &Ecs, service: &str) -> Value {
    eventually(&format!("{service} is deployed"), TASK_LIMIT, || async {
        let deployments = ecs.service(service).await["deployments"].take();
        let is_done = deployments[1].is_null() && deployments[0]["rolloutState"] == "COMPLETED";
        let mut tasks = ecs.service_tasks(service).await;
        (is_done && tasks.len() == 1 && tasks[0]["lastStatus"] == "RUNNING")
            .then(|| tasks.remove(0))
    })
    .await
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is not a string"))
        .to_owned()
}

fn container_of<'a>(task: &'a Value, name: &str) -> &'a Value {
    let mut containers = task["containers"]
        .as_array()
        .expect("a task has containers")
        .iter();
    containers
        .find(|one| one["name"] == name)
        .unwrap_or_else(|| panic!("no container {name} in {task}"))
}

/// What a script prints in a container of the task.
fn exec(task: &Value, name: &str, script: &str) -> String {
    let id = text(&container_of(task, name)["runtimeId"]);
    run("docker", &["exec", &id, "sh", "-c", script])
        .trim()
        .to_owned()
}

fn inspect(task: &Value, name: &str) -> Value {
    let printed = run(
        "docker",
        &["inspect", &text(&container_of(task, name)["runtimeId"])],
    );
    serde_json::from_str::<Value>(&printed).expect("docker prints JSON")[0].take()
}

/// A shared Docker volume that is removed with this value. Declare it before the cluster, whose containers must go first.
struct SharedVolume(String);

impl SharedVolume {
    fn new() -> Self {
        Self(format!("quorate-test-{}", std::process::id()))
    }

    fn sticky(&self) -> Value {
        let configuration =
            json!({"scope": "shared", "autoprovision": true, "labels": {"quorate.sticky": "true"}});
        json!({"name": self.0, "dockerVolumeConfiguration": configuration})
    }
}

impl Drop for SharedVolume {
    fn drop(&mut self) {
        let _ = Command::new("docker")
            .args([
                "volume",
                "rm",
                "--force",
                &self.0,
                &format!("{}.gen2", self.0),
            ])
            .output();
    }
}
