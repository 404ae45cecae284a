//! OpenTofu with the real AWS provider, through a follower: apply, plan without a difference, update, import and destroy.

mod check;
mod public_stack;
mod stacks;

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::harness::TestCluster;
use quorate_tests::tools::{Judge, client, tool};
use serde_json::json;

fn try_tofu(judge: &Judge, folder: &Path, stage: u8, arguments: &[&str]) -> std::process::Output {
    let environment = judge.environment();
    let endpoint = environment
        .iter()
        .find(|(name, _)| *name == "AWS_ENDPOINT_URL_ECS")
        .expect("an endpoint");
    let mut command = Command::new(tool("QUORATE_TOFU", "tofu"));
    // The endpoint of every service, so that no call leaves loopback.
    command
        .env("AWS_ENDPOINT_URL", &endpoint.1)
        .envs(environment.clone());
    command.envs([
        ("TF_VAR_stage", &*stage.to_string()),
        ("TF_VAR_release", &*stage.to_string()),
        ("TF_CLI_ARGS", "-no-color"),
        ("TF_INPUT", "0"),
        ("CHECKPOINT_DISABLE", "1"),
    ]);
    command
        .args(arguments)
        .current_dir(folder)
        .output()
        .expect("OpenTofu is installed")
}

/// Runs `tofu`, which must exit with 0. With `-detailed-exitcode`, a plan that has changes does not.
fn tofu(judge: &Judge, folder: &Path, stage: u8, arguments: &[&str]) {
    let output = try_tofu(judge, folder, stage, arguments);
    let printed = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "tofu {arguments:?}, stage {stage}: {}",
        String::from_utf8_lossy(&printed)
    );
}

#[tokio::test]
async fn a_stack_is_applied_updated_imported_and_destroyed() {
    let cluster = TestCluster::start_enrolled(|options| {
        options.node_arguments = vec!["--healthy-after=2s".to_owned()];
        options.agent_arguments = vec!["--unfiltered-awsvpc".to_owned()];
    })
    .await;
    let judge = Judge::before(&cluster, &cluster.followers().await[0]);
    let (ecs, folder) = (
        cluster.any(),
        tempfile::tempdir().expect("a temporary directory"),
    );
    let folder = folder.path();
    for file in [
        "main.tf",
        "network.tf",
        "balancer.tf",
        "dns.tf",
        "monitoring.tf",
    ] {
        fs::copy(client("terraform").join(file), folder.join(file))
            .expect("the stack can be copied");
    }
    tofu(&judge, folder, 1, &["init"]);
    for stage in [1, 2] {
        check::apply(&judge, folder, stage);
        let tasks = ecs.service_tasks("web").await;
        assert_eq!(
            (tasks.len(), &tasks[0]["lastStatus"]),
            (1, &json!("RUNNING")),
            "it got its secrets"
        );
        tofu(&judge, folder, stage, &["plan", "-detailed-exitcode"]);
    }
    tofu(&judge, folder, 2, &["state", "rm", "aws_ecs_cluster.other"]);
    tofu(
        &judge,
        folder,
        2,
        &["import", "aws_ecs_cluster.other", "other"],
    );
    tofu(&judge, folder, 2, &["destroy", "-auto-approve"]);
    assert_eq!(
        ecs.call("ListServices", json!({})).await["serviceArns"],
        json!([])
    );
    assert_eq!(
        ecs.call("ListClusters", json!({})).await["clusterArns"]
            .as_array()
            .map(Vec::len),
        Some(1)
    );
    let seen = judge.finish();
    assert!(
        seen.to_string().contains("DeleteTaskSet") && seen.to_string().contains("DeleteSecret"),
        "{seen}"
    );
}

#[tokio::test]
async fn repositories_and_identity_providers_are_applied_updated_and_destroyed() {
    let cluster = crate::delivery::start(1, &[]).await;
    let (judge, folder) = (
        Judge::before(&cluster, "n1"),
        tempfile::tempdir().expect("a temporary directory"),
    );
    let folder = folder.path();
    fs::copy(client("terraform/delivery.tf"), folder.join("main.tf"))
        .expect("the stack can be copied");
    tofu(&judge, folder, 1, &["init"]);
    for stage in [1, 2] {
        tofu(&judge, folder, stage, &["apply", "-auto-approve"]);
        crate::delivery::image(&cluster, "push", "1");
        tofu(&judge, folder, stage, &["plan", "-detailed-exitcode"]);
    }
    tofu(&judge, folder, 2, &["destroy", "-auto-approve"]);
    let seen = judge.finish().to_string();
    assert!(seen.contains("DeleteRepository"), "{seen}");
}

#[tokio::test]
async fn an_express_service_is_applied_updated_and_destroyed() {
    let cluster = TestCluster::start_enrolled(|options| options.agents = 0).await;
    let (judge, folder) = (
        Judge::before(&cluster, "n1"),
        tempfile::tempdir().expect("a temporary directory"),
    );
    let folder = folder.path();
    fs::copy(client("terraform/express/main.tf"), folder.join("main.tf"))
        .expect("the stack can be copied");
    tofu(&judge, folder, 1, &["init"]);
    for stage in [1, 2] {
        check::apply(&judge, folder, stage);
        tofu(&judge, folder, stage, &["plan", "-detailed-exitcode"]);
    }
    tofu(&judge, folder, 2, &["destroy", "-auto-approve"]);
    assert!(
        judge
            .finish()
            .to_string()
            .contains("UpdateExpressGatewayService")
    );
}
