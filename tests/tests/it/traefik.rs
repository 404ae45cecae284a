//! Tests that an unmodified Traefik discovers a service's tasks through a follower's API and routes HTTP to them.

use std::net::TcpListener;
use std::process::Stdio;
use std::time::Duration;

use quorate_chaos::cluster::{REGION, ask};
use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::{Judge, tool};
use serde_json::json;
use tokio::process::Command;

/// Traefik asks every second, and once more for what has moved.
const ROUTED_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn traefik_routes_to_a_task_that_it_finds_through_a_follower() {
    let cluster = TestCluster::start(|_| {}).await;
    let follower = cluster.followers().await.remove(0);
    let ecs = cluster.ecs(&[&follower]);
    let container = json!({
        "name": "web", "image": "quorate/sample-app", "memory": 64, "essential": true, "stopTimeout": 2,
        "portMappings": [{"containerPort": 8080, "hostPort": 0}],
        "dockerLabels": {"traefik.enable": "true", "traefik.http.routers.web.rule": "PathPrefix(`/`)"},
    });
    let definition =
        json!({"family": "web", "networkMode": "bridge", "containerDefinitions": [container]});
    ecs.call("RegisterTaskDefinition", definition).await;
    let service = json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 1});
    ecs.call("CreateService", service).await;
    let task = eventually("the service's task runs", TASK_LIMIT, || async {
        let tasks = ecs.service_tasks("web").await;
        tasks
            .into_iter()
            .find(|task| task["lastStatus"] == "RUNNING")
    })
    .await;

    let door = TcpListener::bind("127.0.0.1:0")
        .and_then(|listener| listener.local_addr())
        .expect("there is a free port");
    let judge = Judge::before(&cluster, &follower);
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    let traefik = Command::new(tool("QUORATE_TRAEFIK", "traefik"))
        .args([
            "--providers.ecs.ecsAnywhere=true",
            "--providers.ecs.clusters=default",
            "--providers.ecs.refreshSeconds=1",
        ])
        .args([
            "--providers.ecs.exposedByDefault=false",
            "--global.checkNewVersion=false",
            "--global.sendAnonymousUsage=false",
        ])
        .arg(format!("--providers.ecs.region={REGION}"))
        .arg(format!("--entryPoints.web.address={door}"))
        .envs(judge.environment())
        .current_dir(folder.path())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("traefik starts");
    let arn = task["taskArn"].as_str().expect("an ARN");
    let id = arn.rsplit('/').next().expect("an ARN has parts");
    eventually("the task answers through traefik", ROUTED_LIMIT, || async {
        let answer = ask(&door.to_string(), "/").await.ok()?;
        answer.body.contains(id).then_some(())
    })
    .await;
    drop(traefik);
    judge.finish();
}
