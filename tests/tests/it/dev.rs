//! Tests `quorate dev` as a new user runs it: the cluster starts, the sample service responds, and Ctrl-C cleans up everything.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use quorate_chaos::cluster::{ProcessId, ask};
use quorate_client::{Client, ClientConfig};
use quorate_tests::ecs::{Ecs, IMAGE};
use quorate_tests::engine::{Engine, assert_isolated};
use quorate_tests::harness::{eventually, quorate_binary};
use quorate_tests::hosts::SERVER;
use quorate_tests::tools::{client, run};
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// The timeout for starting three nodes, two agents and three sample tasks on a busy machine.
const READY_LIMIT: Duration = Duration::from_secs(60);
const END_LIMIT: Duration = Duration::from_secs(60);

/// Far from the defaults, so that a developer's own `quorate dev` is not in the way.
const BASE_PORT: &str = "17570";

#[tokio::test]
async fn dev_serves_a_sample_and_leaves_nothing_behind_with_processes() {
    story("process", None).await;
}

#[tokio::test]
async fn dev_serves_a_sample_and_leaves_nothing_behind_with_containers() {
    story("docker", None).await;
}

#[tokio::test]
async fn slow_dev_has_the_task_network_and_removes_it() {
    assert_isolated();
    let engine = Engine::new("", "").await;
    story("docker", Some(&engine)).await;
    let left = run(
        "sh",
        &[
            "-c",
            "PATH=$PATH:/usr/sbin; ip address; ip route; nft list ruleset",
        ],
    );
    assert!(
        ["quorate", "qtask", " 10."]
            .iter()
            .all(|word| !left.contains(word)),
        "{left}"
    );
}

/// A service with its own address answers by name.
async fn services_have_names(engine: &Engine, home: &Path) {
    let config = ClientConfig {
        endpoints: vec![format!("http://127.0.0.1:{BASE_PORT}")],
        region: "us-east-1".to_owned(),
        access_key_id: "AKIAQUORATEDEV000000".to_owned(),
        secret_access_key: std::fs::read_to_string(home.join(".quorate-dev-key"))
            .expect("dev has written its key")
            .trim()
            .to_owned(),
        session_token: None,
        timeout: READY_LIMIT,
    };
    let ecs = Ecs::new(Client::new(config).expect("a client can be made"));
    let container =
        json!({"name": "app", "image": IMAGE, "memory": 32, "command": ["sh", "-c", SERVER]});
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "web", "networkMode": "awsvpc", "containerDefinitions": [container]}),
    )
    .await;
    let network = ecs.network().await;
    ecs.call("CreateService", json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 2, "networkConfiguration": network})).await;
    // The tasks are on different agents, and the first reaches both.
    let script = "for one in $(nslookup -type=a web.default.internal | awk '/^Address: [0-9.]*$/ {print $2}'); do wget -qO- http://$one:8080/; done";
    eventually("both tasks answer by name", READY_LIMIT, || async {
        let task = ecs.service_tasks("web").await.pop()?;
        let words = [
            "--host",
            &engine.host(),
            "exec",
            task["containers"][0]["runtimeId"].as_str()?,
            "sh",
            "-c",
            script,
        ];
        (Command::new("docker")
            .args(words)
            .output()
            .await
            .ok()?
            .stdout
            == b"hello\nhello\n")
            .then_some(())
    })
    .await;
    ecs.call("DeleteService", json!({"service": "web", "force": true}))
        .await;
}

/// Only an `engine` in the test's own network namespace gets the task network.
async fn story(runtime: &str, engine: Option<&Engine>) {
    let scratch = tempfile::tempdir().expect("there is a place for temporary files");
    let (cgroups_before, containers_before) = (cgroups(), containers(runtime));
    let home = tempfile::tempdir().expect("there is a place for temporary files");
    let mut dev = start(scratch.path(), home.path(), runtime, engine);
    let pid = ProcessId::of(dev.id().expect("it runs")).expect("it runs");
    let output = dev.stdout.take().expect("its output is a pipe");
    let url = timeout(READY_LIMIT, first_url(output))
        .await
        .expect("it says in time where the sample answers");

    let address = url
        .trim_start_matches("http://")
        .trim_end_matches('/')
        .to_owned();
    let answer = eventually("the sample answers", READY_LIMIT, || async {
        ask(&address, "/").await.ok()
    })
    .await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let curl = run("curl", &["--silent", "--show-error", "--fail", &url]);
    assert!(!curl.is_empty());
    let key = home
        .path()
        .join(".quorate-dev-key")
        .metadata()
        .expect("dev has written its key");
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&key) & 0o777, 0o600);
    if let Some(engine) = engine {
        services_have_names(engine, home.path()).await;
    }
    let children = descendants(pid.pid);
    assert!(
        children.len() >= 5,
        "three nodes and two agents: {children:?}"
    );

    pid.signal(Signal::INT).expect("it runs");
    let status = timeout(END_LIMIT, dev.wait())
        .await
        .expect("it ends in time")
        .expect("it can be waited for");
    assert!(matches!(status.code(), Some(0 | 130)), "{status}");
    let left: Vec<_> = children.iter().filter(|child| child.is_alive()).collect();
    assert!(left.is_empty(), "processes are left: {left:?}");
    let files: Vec<_> = std::fs::read_dir(scratch.path())
        .expect("the folder is there")
        .flatten()
        .map(|entry| entry.path())
        .collect();
    assert!(files.is_empty(), "files are left: {files:?}");
    assert_eq!(cgroups(), cgroups_before, "cgroups are left");
    assert_eq!(
        containers(runtime),
        containers_before,
        "containers are left"
    );
}

/// The sample's containers that there are; a developer's own `quorate dev` may have some.
fn containers(runtime: &str) -> String {
    let filter = "label=com.amazonaws.ecs.task-definition-family=quorate-sample";
    if runtime == "docker" {
        run("docker", &["ps", "--all", "--quiet", "--filter", filter])
    } else {
        String::new()
    }
}

fn start(scratch: &Path, home: &Path, runtime: &str, engine: Option<&Engine>) -> Child {
    let mut dev = Command::new(quorate_binary());
    dev.args(["dev", "--runtime", runtime, "--base-port", BASE_PORT]);
    match engine {
        Some(engine) => dev.env("DOCKER_HOST", engine.host()),
        None => dev.arg("--task-network=off"),
    };
    // Put its temporary data directory where the test can check that it is deleted.
    dev.env("TMPDIR", scratch)
        .env("HOME", home)
        .env_remove("SUDO_UID")
        .stdout(Stdio::piped())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    dev.spawn().expect("the binary runs")
}

/// The address that the newcomer is told to `curl`.
async fn first_url(output: impl tokio::io::AsyncRead + Unpin) -> String {
    let mut lines = BufReader::new(output).lines();
    let mut seen = String::new();
    while let Some(line) = lines.next_line().await.expect("its output can be read") {
        seen.push_str(&line);
        seen.push('\n');
        if let Some((_, rest)) = line.split_once("curl ") {
            let url = rest
                .split_whitespace()
                .find(|word| word.starts_with("http://"));
            return url
                .unwrap_or_else(|| panic!("curl what? {line}"))
                .to_owned();
        }
    }
    panic!("it ended without a word about curl:\n{seen}");
}

/// All processes that descend from this one.
fn descendants(of: i32) -> Vec<ProcessId> {
    let children = run("ps", &["-e", "-o", "pid=,ppid="]);
    let pairs: Vec<(i32, i32)> = children
        .lines()
        .filter_map(|line| {
            let mut numbers = line.split_whitespace().map(str::parse);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        })
        .collect();
    let mut family = vec![of];
    let mut at = 0;
    while let Some(&parent) = family.get(at) {
        family.extend(
            pairs
                .iter()
                .filter(|(_, its)| *its == parent)
                .map(|(child, _)| child),
        );
        at += 1;
    }
    family[1..]
        .iter()
        .filter_map(|pid| ProcessId::of(u32::try_from(*pid).ok()?))
        .collect()
}

/// The cgroups of tasks that there are.
fn cgroups() -> Vec<String> {
    let found = run(
        "find",
        &["/sys/fs/cgroup", "-path", "*/quorate/*", "-type", "d"],
    );
    let mut found: Vec<String> = found.lines().map(str::to_owned).collect();
    found.sort();
    found
}

#[test]
fn the_console_works_in_a_browser_with_containers() {
    let (script, binary) = (client("javascript/console.cjs"), quorate_binary());
    let printed = run(
        "node",
        &[
            &script.to_string_lossy(),
            &binary.to_string_lossy(),
            IMAGE,
            BASE_PORT,
        ],
    );
    assert!(printed.ends_with("passed\n"), "{printed}");
}
