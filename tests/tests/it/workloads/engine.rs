//! A Docker engine that stops and returns. The test has an engine of its own, in a network namespace of its own.

use std::fs::File;
use std::process::{Child, Command};
use std::time::Duration;

use quorate_tests::ecs::{Ecs, IMAGE, TASK_LIMIT};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::{Operator, client, run, tool};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{IDLE, container, docker_cluster, running, settled, text, words};

struct Engine {
    folder: TempDir,
    has_live_restore: bool,
    /// It runs in the network namespace of the test, which must be a new one.
    has_bridge: bool,
    process: Option<Child>,
}

impl Engine {
    async fn new(has_live_restore: bool) -> Self {
        Self::with(has_live_restore, false).await
    }

    async fn with(has_live_restore: bool, has_bridge: bool) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut engine = Self {
            folder,
            has_live_restore,
            has_bridge,
            process: None,
        };
        engine.start().await;
        let loaded = run(
            "sh",
            &[
                "-c",
                "docker save $0 | docker --host $1 load",
                IMAGE,
                &engine.host(),
            ],
        );
        assert!(loaded.contains(IMAGE), "{loaded}");
        engine
    }

    fn host(&self) -> String {
        format!("unix://{}/docker.sock", self.folder.path().display())
    }

    async fn start(&mut self) {
        let script = "PATH=$PATH:/usr/sbin:/sbin; echo {} >daemon.json
            exec $2 dockerd --host $0 --live-restore=$1 --config-file daemon.json --data-root $PWD/data --exec-root $PWD/run \
            --pidfile $PWD/pid --storage-driver vfs $3 --iptables=false --containerd-namespace quorate-test";
        let log = File::create(self.folder.path().join("log")).expect("a file can be written");
        let mut command = Command::new("sh");
        command.args([
            "-c",
            script,
            &self.host(),
            &self.has_live_restore.to_string(),
        ]);
        if !self.has_bridge {
            command.args(["unshare --net", "--bridge none"]);
        }
        self.process = Some(
            command
                .current_dir(self.folder.path())
                .stderr(log)
                .spawn()
                .expect("dockerd starts"),
        );
        eventually("the engine answers", TASK_LIMIT, || async {
            let asked = Command::new("docker")
                .args(["--host", &self.host(), "version"])
                .output();
            asked.ok()?.status.success().then_some(())
        })
        .await;
    }

    fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = kill_process(Pid::from_child(&process), Signal::TERM);
            let _ = process.wait();
        }
    }

    async fn cluster(&self, lost_after: Duration) -> TestCluster {
        docker_cluster(|options| {
            options.lost_after = lost_after;
            options.agent_arguments = words(&["--docker-host", &self.host()]);
        })
        .await
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let remove = "docker --host $0 ps -aq | xargs -r docker --host $0 rm --force";
        let _ = Command::new("sh")
            .args(["-c", remove, &self.host()])
            .output();
        self.stop();
        let unmount = "grep -o \" $0/[^ ]*\" /proc/mounts | sort -r | xargs -r umount";
        let _ = Command::new("sh")
            .args(["-c", unmount])
            .arg(self.folder.path())
            .output();
    }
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
    let mut engine = Engine::new(true).await;
    let mut cluster = engine.cluster(Duration::from_secs(120)).await;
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
async fn without_live_restore_the_tasks_of_a_stopped_engine_are_given_up_and_replaced() {
    let mut engine = Engine::new(false).await;
    let cluster = engine.cluster(Duration::from_secs(5)).await;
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
    ecs.stopped(&[text(&first["taskArn"])]).await;
    let why = Operator::of(&cluster).run(&["why", "web"]).1;
    assert!(why.contains("CONTAINER_RUNTIME"), "{why}");

    engine.start().await;
    let replacement = settled(&ecs, "web").await;
    let listed = run(
        "docker",
        &["--host", &engine.host(), "ps", "--quiet", "--no-trunc"],
    );
    assert_eq!(listed.trim(), replacement["containers"][0]["runtimeId"]);
}

#[tokio::test]
async fn slow_a_bridged_container_gets_its_task_role_at_the_address_that_sdks_accept() {
    let links = run("ip", &["-brief", "link"]);
    assert!(
        !links.contains("docker0") && !links.contains("eth0"),
        "run it with tests/isolate: {links}"
    );
    let engine = Engine::with(false, true).await;
    let mut cluster = engine.cluster(Duration::from_secs(60)).await;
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
