//! Which image a task runs: credentials of the host, one digest for a deployment, the cache, failed pulls and cleanup.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::run;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::registry::{PASSWORD, Registry, USER};
use super::{IDLE, container, docker_cluster, exec, running, settled, stopped, text, words};

fn definition(registry: &Registry, script: &str) -> Value {
    json!({"family": "test", "containerDefinitions": [container("app", script, json!({"image": registry.image()}))]})
}

/// Restarts the agent with these shell words before its command, such as `NAME=VALUE`.
async fn restart_agent_with(cluster: &mut TestCluster, variables: &str) {
    let wrapper = cluster.directory().join("agent-with-variables");
    let binary = quorate_tests::harness::quorate_binary();
    cluster.kill_all_agents(&["a1"]).await;
    write_script(
        &wrapper,
        &format!("{variables} exec {} \"$@\"", binary.display()),
    );
    cluster.install("a1", &wrapper).expect("it is a member");
    cluster.start("a1").expect("the agent starts again");
    cluster.serve().await;
}

fn write_script(path: &Path, body: &str) {
    fs::write(path, format!("#!/bin/sh\n{body}\n")).expect("a file can be written");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("it is our file");
}

#[tokio::test]
async fn each_source_of_credentials_opens_a_private_registry() {
    let registry = Registry::start().await;
    registry.publish(1);
    let mut cluster = docker_cluster(|options| {
        options.agent_arguments = words(&["--image-pull-behavior", "always"]);
    })
    .await;
    let ecs = cluster.any();
    let refused = stopped(&ecs, definition(&registry, "true")).await;
    assert!(
        refused.to_string().contains("CannotPullContainerError"),
        "{refused}"
    );

    let local =
        json!({"family": "test", "containerDefinitions": [container("app", "exit 7", json!({}))]});
    let local = stopped(&ecs, local).await;
    assert_eq!(
        local["containers"][0]["exitCode"], 7,
        "a local image is never pulled: {local}"
    );

    let helper = cluster.directory().join("helper");
    fs::create_dir(&helper).expect("a directory can be made");
    let answer = json!({"Username": USER, "Secret": PASSWORD});
    write_script(
        &helper.join("docker-credential-test"),
        &format!("cat >/dev/null; echo '{answer}'"),
    );
    let config = json!({"credHelpers": {registry.address(): "test"}});
    fs::write(helper.join("config.json"), config.to_string()).expect("a file can be written");
    let data = json!({registry.address(): {"username": USER, "password": PASSWORD}});
    for variables in [
        format!("DOCKER_CONFIG={}", registry.docker_config().display()),
        format!("DOCKER_CONFIG={0} PATH={0}:$PATH", helper.display()),
        format!("ECS_ENGINE_AUTH_TYPE=docker ECS_ENGINE_AUTH_DATA='{data}'"),
    ] {
        restart_agent_with(&mut cluster, &variables).await;
        let task = stopped(&ecs, definition(&registry, "exit 7")).await;
        assert_eq!(task["containers"][0]["exitCode"], 7, "{variables}: {task}");
    }
}

#[tokio::test]
async fn a_deployment_keeps_its_digest_and_the_next_one_follows_the_tag() {
    let registry = Registry::start().await;
    registry.publish(1);
    let mut cluster = docker_cluster(|_| {}).await;
    restart_agent_with(
        &mut cluster,
        &format!("DOCKER_CONFIG={}", registry.docker_config().display()),
    )
    .await;
    let ecs = cluster.any();
    ecs.call("RegisterTaskDefinition", definition(&registry, IDLE))
        .await;
    ecs.call(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "test", "desiredCount": 1}),
    )
    .await;
    let first = settled(&ecs, "web").await;

    registry.publish(2);
    ecs.stop(&[text(&first["taskArn"])]).await;
    let replacement = settled(&ecs, "web").await;
    assert_eq!(exec(&replacement, "app", "echo $VERSION"), "1");
    assert_eq!(
        replacement["containers"][0]["imageDigest"],
        first["containers"][0]["imageDigest"]
    );

    ecs.call(
        "UpdateService",
        json!({"service": "web", "forceNewDeployment": true}),
    )
    .await;
    assert_eq!(
        exec(&settled(&ecs, "web").await, "app", "echo $VERSION"),
        "2"
    );

    registry.signal(Signal::KILL);
    let cached = running(&ecs, definition(&registry, IDLE)).await;
    assert_eq!(exec(&cached, "app", "echo $VERSION"), "2");
    // As a rollback asks for it.
    let mut earlier = definition(&registry, IDLE);
    earlier["containerDefinitions"][0]["image"] = format!(
        "{}/app@{}",
        registry.address(),
        text(&first["containers"][0]["imageDigest"])
    )
    .into();
    assert_eq!(
        exec(&running(&ecs, earlier).await, "app", "echo $VERSION"),
        "1"
    );
}

#[tokio::test]
async fn failed_pulls_trip_the_circuit_breaker() {
    let registry = Registry::start().await;
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    ecs.call("RegisterTaskDefinition", definition(&registry, IDLE))
        .await;
    let breaker = json!({"deploymentCircuitBreaker": {"enable": true, "rollback": false}});
    let service = json!({"serviceName": "web", "taskDefinition": "test", "desiredCount": 3, "deploymentConfiguration": breaker});
    ecs.call("CreateService", service).await;
    eventually("the deployment fails", TASK_LIMIT, || async {
        (ecs.service("web").await["deployments"][0]["rolloutState"] == "FAILED").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_pulled_image_is_removed_when_it_has_been_unused_for_long_enough() {
    expect_image_removal("--image-cleanup-age", "1s").await;
}

/// Under disk pressure an image is kept for two minutes.
#[tokio::test]
async fn slow_a_pulled_image_is_removed_early_when_the_disk_is_too_full() {
    expect_image_removal("--image-cleanup-disk-percent", "0").await;
}

async fn expect_image_removal(flag: &str, value: &str) {
    let registry = Registry::start().await;
    registry.publish(1);
    let mut cluster = docker_cluster(|options| {
        options.agent_arguments = words(&[flag, value, "--cleanup-wait", "0s"]);
    })
    .await;
    restart_agent_with(
        &mut cluster,
        &format!("DOCKER_CONFIG={}", registry.docker_config().display()),
    )
    .await;
    let ecs = cluster.any();
    let task = running(&ecs, definition(&registry, IDLE)).await;
    // Docker's containerd store fails to list an image while it removes it.
    let is_there = |image: &str| {
        let list = format!("docker images --quiet {image} || echo unknown");
        !run("sh", &["-c", &list]).is_empty()
    };
    assert!(is_there(&registry.image()));
    ecs.stop(&[text(&task["taskArn"])]).await;
    eventually("the image is removed", TASK_LIMIT * 5, || async {
        (!is_there(&registry.image())).then_some(())
    })
    .await;
    assert!(
        is_there(quorate_tests::ecs::IMAGE),
        "the agent did not pull this one"
    );
}
