//! A Docker engine that stops and returns. The test has an engine of its own, in a network namespace of its own.

use std::process::Command;
use std::time::Duration;

use quorate_tests::ecs::{Ecs, TASK_LIMIT};
use quorate_tests::engine::{Engine, assert_isolated};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::{Operator, client, run, tool};
use serde_json::{Value, json};

use super::{IDLE, container, docker_cluster, running, settled, text, words};

async fn engine(has_live_restore: bool) -> Engine {
    Engine::new(
        "unshare --net",
        &format!("--bridge none --iptables=false --live-restore={has_live_restore}"),
    )
    .await
}

async fn cluster_on(engine: &Engine, lost_after: Duration) -> TestCluster {
    docker_cluster(|options| {
        options.lost_after = lost_after;
        options.agent_arguments = words(&["--docker-host", &engine.host()]);
    })
    .await
}

fn definition() -> Value {
    json!({"family": "test", "networkMode": "host", "containerDefinitions": [container("app", IDLE, json!({}))]})
}

async fn until_health(ecs: &Ecs, expected: &str) {
    let arn = ecs.instances().await[0]["containerInstanceArn"].take();
    let body = json!({"containerInstances": [arn], "include": ["CONTAINER_INSTANCE_HEALTH"]});
    eventually(
        &format!("the instance is {expected}"),
        TASK_LIMIT,
        || async {
            let health =
                ecs.call("DescribeContainerInstances", body.clone()).await["containerInstances"][0]
                    ["healthStatus"]
                    .take();
            let runtime = &health["details"][1];
            (health["overallStatus"] == expected
                && runtime["type"] == "CONTAINER_RUNTIME"
                && runtime["status"] == expected)
                .then_some(())
        },
    )
    .await;
}

#[tokio::test]
async fn with_live_restore_tasks_outlast_a_restart_of_the_engine_and_the_agent() {
    let mut engine = engine(true).await;
    let mut cluster = cluster_on(&engine, Duration::from_secs(120)).await;
    let ecs = cluster.any();
    let task = running(&ecs, definition()).await;
    engine.stop();
    until_health(&ecs, "IMPAIRED").await;
    let refused = ecs.call("RunTask", json!({"taskDefinition": "test"})).await;
    assert_eq!(
        (
            &refused["tasks"],
            refused["failures"].as_array().map(Vec::len)
        ),
        (&json!([]), Some(1))
    );

    cluster.restart("a1").expect("the agent starts again");
    engine.start().await;
    until_health(&ecs, "OK").await;
    cluster.serve().await;
    running(&ecs, definition()).await;
    let now = ecs.running(&[text(&task["taskArn"])]).await.remove(0);
    assert_eq!(
        now["containers"][0]["runtimeId"],
        task["containers"][0]["runtimeId"]
    );
    assert_eq!(cluster.task_processes(), [], "nothing ran on the host");
}

#[tokio::test]
async fn without_live_restore_the_tasks_of_a_stopped_engine_are_lost_and_replaced() {
    let mut engine = engine(false).await;
    let cluster = cluster_on(&engine, Duration::from_secs(5)).await;
    let ecs = cluster.any();
    ecs.call("RegisterTaskDefinition", definition()).await;
    ecs.call(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "test", "desiredCount": 1}),
    )
    .await;
    let first = settled(&ecs, "web").await;
    engine.stop();
    until_health(&ecs, "IMPAIRED").await;
    eventually("the task is lost", TASK_LIMIT, || async {
        (ecs.service("web").await["runningCount"] == 0).then_some(())
    })
    .await;
    let why = Operator::of(&cluster).run(&["why", "web"]).1;
    assert!(why.contains("CONTAINER_RUNTIME"), "{why}");

    engine.start().await;
    ecs.stopped(&[text(&first["taskArn"])]).await;
    let replacement = settled(&ecs, "web").await;
    let listed = run(
        "docker",
        &["--host", &engine.host(), "ps", "--quiet", "--no-trunc"],
    );
    assert_eq!(listed.trim(), replacement["containers"][0]["runtimeId"]);
}

#[tokio::test]
async fn slow_a_bridged_container_gets_its_task_role_at_the_address_that_sdks_accept() {
    assert_isolated();
    let engine = Engine::new("", "--iptables=false").await;
    let mut cluster = cluster_on(&engine, Duration::from_secs(60)).await;
    let _ = Operator::of(&cluster).python("task_role.py", &[]);
    let task = running(
        &cluster.any(),
        json!({"taskRoleArn": "app", "containerDefinitions": [container("app", IDLE, json!({}))]}),
    )
    .await;
    let inspected = run(
        "docker",
        &[
            "--host",
            &engine.host(),
            "inspect",
            &text(&task["containers"][0]["runtimeId"]),
        ],
    );
    let inspected: Value = serde_json::from_str(&inspected).unwrap();
    let variables: Vec<String> = inspected[0]["Config"]["Env"]
        .as_array()
        .unwrap()
        .iter()
        .map(text)
        .collect();
    assert!(
        variables
            .concat()
            .contains("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://169.254.170.2:"),
        "{variables:?}"
    );
    // The image has no SDK, so boto3 runs in the container's network namespace, with its variables.
    let finds_credentials = || {
        let mut command = Command::new("nsenter");
        command
            .args([
                "--net",
                "--target",
                &inspected[0]["State"]["Pid"].to_string(),
                "env",
                "-i",
                "AWS_EC2_METADATA_DISABLED=true",
            ])
            .args(&variables);
        command
            .arg(tool("QUORATE_PYTHON", "python3"))
            .arg(client("task_role.py"))
            .arg("find")
            .status()
            .unwrap()
            .success()
    };
    assert!(finds_credentials());
    cluster.restart("a1").unwrap();
    eventually("a new agent serves the container", TASK_LIMIT, || async {
        finds_credentials().then_some(())
    })
    .await;
    cluster.kill("n1").unwrap();
    assert!(finds_credentials(), "they outlast the control plane");
}
