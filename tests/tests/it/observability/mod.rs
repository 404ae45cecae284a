//! Logs, exec and metrics of real tasks, through the real clients.

mod exec;
mod logs;
mod metrics;

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use quorate_tests::ecs::{Ecs, IMAGE};
use quorate_tests::harness::TestCluster;
use quorate_tests::tools::tool;
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(90);

/// Registers a revision of one container that runs a script, with `more` members.
async fn register(ecs: &Ecs, family: &str, script: &str, more: Value) {
    let mut container = json!({"name": "main", "image": IMAGE, "memory": 64, "stopTimeout": 1, "command": ["sh", "-c", script]});
    container
        .as_object_mut()
        .expect("an object")
        .extend(more.as_object().expect("an object").clone());
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": family, "containerDefinitions": [container]}),
    )
    .await;
}

/// Runs a task that allows exec, and returns its id.
async fn run(ecs: &Ecs, family: &str) -> String {
    let ran = ecs
        .call(
            "RunTask",
            json!({"taskDefinition": family, "enableExecuteCommand": true}),
        )
        .await;
    let arn = ran["tasks"][0]["taskArn"]
        .as_str()
        .unwrap_or_else(|| panic!("{ran}"));
    arn.rsplit('/').next().expect("an ARN has an id").to_owned()
}

fn endpoint(cluster: &TestCluster, node: &str) -> String {
    format!(
        "http://{}",
        cluster
            .living_nodes()
            .find(|(member, _)| member.name == node)
            .expect("the node runs")
            .1
            .api
    )
}

/// The second version of the aws CLI, with the Session Manager plugin, at one node.
fn aws(cluster: &TestCluster, node: &str, arguments: &[&str]) -> Command {
    let (mut command, plugin) = (
        Command::new(tool("QUORATE_AWS_2", "/usr/bin/aws")),
        tool("QUORATE_SESSION_MANAGER", "session-manager-plugin"),
    );
    let path = format!(
        "/usr/bin:/bin:{}",
        plugin.parent().unwrap_or(&plugin).display()
    );
    command
        .args([
            "--endpoint-url",
            &endpoint(cluster, node),
            "--output",
            "json",
        ])
        .args(arguments)
        .envs(cluster.environment());
    command.envs([
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_PAGER", ""),
        ("PYTHONUNBUFFERED", "1"),
        ("PATH", &path),
    ]);
    command
}

/// A client that runs beside the test, and is killed with this value.
struct Running {
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    fn start(mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the client starts");
        let (output, (sender, lines)) = (
            BufReader::new(child.stdout.take().expect("it is piped")),
            channel(),
        );
        std::thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Self { child, lines }
    }

    /// The lines up to and including the first that contains `text`.
    fn until(&self, text: &str) -> Vec<String> {
        let (deadline, mut lines) = (Instant::now() + LIMIT, Vec::<String>::new());
        while lines.last().is_none_or(|last| !last.contains(text)) {
            let line = self
                .lines
                .recv_timeout(deadline.saturating_duration_since(Instant::now()));
            lines.push(line.unwrap_or_else(|error| {
                panic!(
                    "no {text:?}: {error}, after {:?}",
                    &lines[lines.len().saturating_sub(9)..]
                )
            }));
        }
        lines
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
