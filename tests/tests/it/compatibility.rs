//! Tests that this build opens the data directories and backups of each earlier release, and returns the same API responses.
//!
//! The archive of a1446a1 has three nodes (both log engines, a snapshot and later entries), their settings, a backup, test-only keys, and
//! the release's answers in `expected.json`. Its nodes use fixed ports, which are free in the test's own network namespace.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use quorate_client::{Client, ClientConfig};
use quorate_tests::ecs::Ecs;
use quorate_tests::harness::{SERVING_LIMIT, eventually, quorate_binary};
use quorate_tests::tools::run;
use serde_json::{Value, json};
use tokio::process::{Child, Command};

#[tokio::test]
async fn data_directories_and_a_backup_of_the_first_release_open_whole() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let folder = folder.path();
    open_first_release(folder, &[]).await;

    let restore = [
        "backup",
        "restore",
        "cluster.backup",
        "--data-dir",
        "restored",
        "--key-file",
        "secret.key",
    ];
    let restored = Command::new(quorate_binary())
        .args(restore)
        .current_dir(folder)
        .output()
        .await
        .expect("quorate runs");
    assert!(restored.status.success(), "{restored:?}");
    let _node = start(folder, "restored");
    assert_same_answers(folder, "restored").await;
}

#[tokio::test]
async fn the_log_of_the_first_release_gives_its_answers_without_a_snapshot() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    open_first_release(folder.path(), &["--exclude=*.snapshot"]).await;
}

/// Unpacks the three nodes of a1446a1, starts them, and compares their answers with the recorded ones.
async fn open_first_release(folder: &Path, tar_flags: &[&str]) {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/a1446a1.tar.xz");
    let unpack = [
        "xf",
        archive,
        "--no-same-owner",
        "-C",
        &folder.to_string_lossy(),
    ];
    assert_eq!(run("tar", &[&unpack, tar_flags].concat()), "");
    let names = ["node1", "node2", "node3"];
    let nodes = names.map(|name| start(folder, name));
    for name in names {
        assert_same_answers(folder, name).await;
    }
    drop(nodes);
}

/// A node, its agent and an encrypted backup, with rows of every service.
#[test]
fn what_16aaf3d_stored_opens_whole() {
    open_release("16aaf3d");
}

/// The fixture of 0.2.0 also has a container image and a volume's backup repository.
#[test]
fn what_c386eb15_stored_opens_whole() {
    open_release("c386eb15");
}

/// The fixture of 0.3.0 also has a project's versions, a team's secret, an experiment template and an Auto Scaling group.
#[test]
fn what_f117e251_stored_opens_whole() {
    open_release("f117e251");
}

fn open_release(release: &str) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/open_release.py");
    let mut command = std::process::Command::new("python3");
    let output = command
        .args([script, release])
        .arg(quorate_binary())
        .output()
        .expect("python3 runs");
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && printed.contains(" 0 differences"),
        "{printed}"
    );
}

fn start(folder: &Path, name: &str) -> Child {
    let mut command = Command::new(quorate_binary());
    command
        .args(["server", "--config", &format!("{name}.toml")])
        .current_dir(folder);
    command
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("a node starts")
}

/// Signs with a key that is stored in the state.
fn client(folder: &Path, name: &str) -> Client {
    let read = |name: &str| fs::read_to_string(folder.join(name)).expect("the archive has it");
    let (settings, keys) = (read(&format!("{name}.toml")), read("created-access-key"));
    let api = settings
        .lines()
        .find_map(|line| line.strip_prefix("api = "))
        .expect("an address");
    let config = ClientConfig::from_variables(|variable| match variable {
        "AWS_ENDPOINT_URL_ECS" => Some(format!("http://{}", api.trim_matches('"'))),
        "AWS_REGION" => Some("us-east-1".to_owned()),
        _ => keys
            .lines()
            .find_map(|line| Some(line.split_once(&format!("{variable}="))?.1.to_owned())),
    });
    Client::new(config.expect("an endpoint and keys")).expect("a client")
}

async fn assert_same_answers(folder: &Path, name: &str) {
    let ecs = Ecs::new(client(folder, name));
    eventually(&format!("{name} answers"), SERVING_LIMIT, || async {
        ecs.client().call("ListClusters", json!({})).await.ok()
    })
    .await;
    let expected: Value = serde_json::from_slice(
        &fs::read(folder.join("expected.json")).expect("the archive has it"),
    )
    .expect("JSON");
    let mut compared = 0;
    for (question, answer) in expected.as_object().expect("answers by question") {
        let (operation, what) = question.split_once(' ').unwrap_or((question, ""));
        // Instances, tasks and counts change as soon as the agent is missed.
        let body = match operation {
            "ListClusters" => json!({}),
            "DescribeCapacityProviders" => json!({"include": ["TAGS"]}),
            "DescribeTaskDefinition" => json!({"taskDefinition": what, "include": ["TAGS"]}),
            "DescribeServiceRevisions" => json!({"serviceRevisionArns": [what]}),
            "ListTagsForResource" => json!({ "resourceArn": what }),
            "ListTaskDefinitions" => json!({ "status": what }),
            "ListServices" | "ListContainerInstances" => json!({ "cluster": what }),
            _ => continue,
        };
        let now = ecs.call_safely(operation, body).await;
        assert!(
            contains(&now, answer),
            "{name}, {question}: {now} instead of {answer}"
        );
        compared += 1;
    }
    assert!(compared > 20, "only {compared} answers were compared");
    ecs.call_safely("CreateCluster", json!({"clusterName": "default"}))
        .await;
}

/// Compares two responses, ignoring fields that a later release added.
fn contains(now: &Value, before: &Value) -> bool {
    match (now, before) {
        (Value::Object(_), Value::Object(before)) => before
            .iter()
            .all(|(name, value)| contains(&now[name], value)),
        (Value::Array(now), Value::Array(before)) => {
            now.len() == before.len() && now.iter().zip(before).all(|(a, b)| contains(a, b))
        }
        _ => now == before,
    }
}
