//! Real nodes on which strace delays every fsync, from their first start on.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_tests::harness::{TestCluster, eventually, quorate_binary};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);

/// A script in `directory` that runs `quorate` with slow syncs. With `-D` the program keeps the script's process id.
fn with_slow_fsync(directory: &Path, delay_ms: u64) -> PathBuf {
    let script = format!(
        "#!/bin/sh\nexec strace -D -f --seccomp-bpf -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_exit={} '{}' \"$@\"\n",
        delay_ms * 1000,
        quorate_binary().display()
    );
    let path = directory.join("quorate");
    fs::write(&path, script).expect("the folder can be written to");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("the script is ours");
    path
}

/// Creates an ECS cluster through `node`, and gives the time of the call that succeeded.
async fn write(cluster: &TestCluster, node: &str, name: &str) -> Duration {
    let ecs = cluster.ecs(&[node]);
    eventually("a write succeeds", LIMIT, || async {
        let began = tokio::time::Instant::now();
        let created = ecs
            .client()
            .call("CreateCluster", json!({"clusterName": name}));
        created.await.ok().map(|_| began.elapsed())
    })
    .await
}

#[tokio::test]
async fn nodes_elect_serve_and_fail_over_with_fsyncs_of_150_ms() {
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    let mut cluster = TestCluster::start(|options| {
        options.binary = with_slow_fsync(folder.path(), 150);
        options.agents = 0;
    })
    .await;
    let (leader, followers) = (cluster.the_leader().await, cluster.followers().await);
    let took = write(&cluster, &followers[0], "before").await;
    assert!(took >= Duration::from_millis(150), "no delay: {took:?}");

    cluster.kill(&leader).expect("the leader can be killed");
    write(&cluster, &followers[0], "after").await;
    let listed = cluster.ecs(&[&followers[1]]);
    let listed = listed.client().call("ListClusters", json!({})).await;
    let listed = listed.expect("a read succeeds").to_string();
    assert!(listed.contains("/before") && listed.contains("/after"));
}

#[test]
fn doctor_names_the_election_setting_that_a_slow_disk_needs() {
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    let peer = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let peer = peer.local_addr().expect("it is bound");
    let latency = |more: &str| -> Value {
        let settings = folder.path().join("node.toml");
        let text = format!(
            "data-dir = {:?}\nnode-id = 1\nnodes = \"1=127.0.0.1:1/127.0.0.1:2,2={peer}/127.0.0.1:3\"\n{more}",
            folder.path().join("data")
        );
        fs::write(&settings, text).expect("the folder can be written to");
        let output = Command::new(with_slow_fsync(folder.path(), 700))
            .args(["doctor", "--output", "json", "--node-config"])
            .arg(settings)
            .env("QUORATE_AGENT_RUNTIME", "process")
            .env("QUORATE_AGENT_DATA_DIR", folder.path().join("agent"))
            .output()
            .expect("doctor starts");
        let report: Value = serde_json::from_slice(&output.stdout).expect("it prints JSON");
        let findings = report["findings"].as_array().expect("a list");
        let found = findings.iter().find(|one| one["check"] == "latency");
        found.expect("latency is checked").clone()
    };
    let finding = latency("");
    assert_eq!(finding["level"], "FAIL", "{finding}");
    let detail = finding["detail"].as_str().expect("text");
    assert!(
        detail.contains(&format!("round trip to {peer}")),
        "{detail}"
    );

    let fix = finding["fix"].as_str().expect("text");
    let range = fix.split('"').nth(1).expect("the fix quotes a value");
    let finding = latency(&format!("election = \"{range}\""));
    assert_eq!(finding["level"], "OK", "{finding}");
}
