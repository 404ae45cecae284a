//! Tests that the event stream resumes at another node when the first node is killed. Every version of each task must arrive
//! exactly once, in order.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;
use std::time::Duration;

use quorate_client::{EventQuery, Events, ToldEvent};
use quorate_tests::ecs::{Ecs, TASK_LIMIT};
use quorate_tests::harness::{TestCluster, eventually, quorate_binary};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

fn tasks(ecs: &Ecs, after: Option<String>) -> Events {
    ecs.client().events(EventQuery {
        after,
        cluster: Some("default".to_owned()),
        kind: Some("task".to_owned()),
        follows: true,
    })
}

/// The versions and statuses received for each task.
#[derive(Debug, Default)]
struct Heard(BTreeMap<String, Vec<(u64, String)>>);

impl Heard {
    fn take(&mut self, told: &ToldEvent) {
        let detail = &told.event["detail"];
        assert_eq!(told.event["detail-type"], "ECS Task State Change");
        assert_eq!(told.event["resources"][0], detail["taskArn"]);
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let heard = self.0.entry(text(&detail["taskArn"])).or_default();
        let version = detail["version"].as_u64().expect("a version");
        assert_eq!(version, heard.len() as u64 + 1, "{detail} after {heard:?}");
        heard.push((version, text(&detail["lastStatus"])));
    }

    /// Parses the command's output, ignoring an incomplete last line.
    fn printed(text: &str) -> Self {
        let mut heard = Self::default();
        let (whole, _) = text.rsplit_once('\n').unwrap_or_default();
        for line in whole.lines() {
            let event: Value = serde_json::from_str(line).expect("a line is JSON");
            heard.take(&ToldEvent {
                point: event["point"].as_str().expect("a point").to_owned(),
                kind: "task".to_owned(),
                event,
            });
        }
        heard
    }

    fn count(&self) -> usize {
        self.0.values().map(Vec::len).sum()
    }

    /// Listens until all of these tasks have stopped.
    async fn until_stopped(&mut self, events: &mut Events, tasks: &[String]) {
        let has_stopped = |heard: &Self, task| {
            let last = heard.0.get(task).and_then(|heard| heard.last());
            last.is_some_and(|(_, status)| status == "STOPPED")
        };
        while !tasks.iter().all(|task| has_stopped(self, task)) {
            let told = timeout(TASK_LIMIT, events.next()).await;
            let told = told.unwrap_or_else(|_| panic!("no more events: {self:?}"));
            let told = told.expect("the stream goes on");
            self.take(&told.expect("a stream that is followed has no end"));
        }
    }
}

/// `quorate events` of tasks, which asks this node first and then the others.
fn command(cluster: &TestCluster, first: &str) -> Command {
    let mut nodes: Vec<_> = cluster.living_nodes().collect();
    nodes.sort_by_key(|(member, _)| member.name != first);
    let endpoints: Vec<String> = nodes
        .iter()
        .map(|(_, addresses)| format!("http://{}", addresses.api))
        .collect();
    let keys = &cluster.identity().key_pair;
    let mut command = Command::new(quorate_binary());
    command
        .args(["events", "--type", "task", "--output", "json"])
        .env("AWS_ENDPOINT_URL_ECS", endpoints.join(","))
        .env("AWS_ACCESS_KEY_ID", &keys.id)
        .env("AWS_SECRET_ACCESS_KEY", &keys.secret)
        .env("AWS_REGION", "us-east-1")
        .stderr(Stdio::inherit())
        .kill_on_drop(true);
    command
}

#[tokio::test]
async fn a_reader_misses_nothing_when_its_node_is_killed() {
    let mut cluster = TestCluster::start(|_| {}).await;
    let any = cluster.any();
    let definition = any.register_sleeper("told").await;
    let leader = cluster.the_leader().await;
    let followers = cluster.followers().await;

    // The command watches from the beginning, and hears from the node that will be killed.
    let watched = tempfile::NamedTempFile::new().expect("there is a place for temporary files");
    let mut watch = command(&cluster, &leader)
        .args(["--watch", "--after", "kept"])
        .stdout(watched.reopen().expect("the file is there"))
        .spawn()
        .expect("it runs");

    // This reader knows only one node, and also gets changes made through other nodes.
    let mut first = tasks(&cluster.ecs(&[&leader]), Some("kept".to_owned()));
    let mut heard = Heard::default();
    let early = any.run(&definition, 3).await;
    any.running(&early).await;
    any.stop(&early[..1]).await;
    heard.until_stopped(&mut first, &early[..1]).await;
    let point = first.point().expect("it has heard something").to_owned();

    // This reader knows all nodes, and fails over automatically.
    let mut follower = tasks(&any, Some(point.clone()));
    let late = any.run(&definition, 3).await;
    cluster.kill(&leader).expect("the leader can be killed");
    drop(first);
    let survivors: Vec<&str> = followers.iter().map(String::as_str).collect();
    let survivors = cluster.ecs(&survivors);
    survivors.running(&late).await;
    let rest = [&early[1..], &late[..]].concat();
    survivors.stop(&rest).await;

    // Every node returns the same events after the same cursor.
    let mut other = tasks(&cluster.ecs(&[&followers[0]]), Some(point.clone()));
    let mut twin = Heard(heard.0.clone());
    heard.until_stopped(&mut other, &rest).await;
    twin.until_stopped(&mut follower, &rest).await;
    assert_eq!(heard.0, twin.0);
    assert_eq!(heard.0.len(), 6);
    for heard in heard.0.values() {
        assert_eq!(heard[0].1, "PENDING");
    }

    // The command that watched went on at another node by itself.
    let watched = eventually("the command has printed as much", TASK_LIMIT, || async {
        let printed = Heard::printed(&fs::read_to_string(watched.path()).ok()?);
        (printed.count() >= heard.count()).then_some(printed)
    })
    .await;
    assert_eq!(watched.0, heard.0);
    let ended = watch.try_wait().expect("it is our child");
    assert_eq!(ended, None, "it watches until it is interrupted");

    // Reading the retained history returns the same events again.
    let output = command(&cluster, &followers[0]).output();
    let output = timeout(Duration::from_secs(30), output).await;
    let output = output.expect("it ends by itself").expect("it runs");
    assert!(output.status.success());
    let printed = Heard::printed(&String::from_utf8_lossy(&output.stdout));
    assert_eq!(printed.0, heard.0);

    // A cursor beyond the end of the log is rejected, and so is a malformed cursor.
    for after in ["999999999.1", "soon"] {
        let refused = tasks(&survivors, Some(after.to_owned())).next().await;
        let error = refused.expect_err("no such point");
        assert_eq!(error.code(), Some("InvalidParameterException"), "{error}");
    }
}

#[tokio::test]
async fn a_service_tells_its_deployment_and_its_rest() {
    let cluster = TestCluster::start(|options| {
        options.node_arguments = vec!["--healthy-after=3s".to_owned()];
    })
    .await;
    let any = cluster.any();
    let mut events = any.client().events(EventQuery {
        after: Some("kept".to_owned()),
        follows: true,
        ..EventQuery::default()
    });
    let definition = any.register_sleeper("told").await;
    any.call(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": definition, "desiredCount": 1}),
    )
    .await;
    let mut names = Vec::new();
    while !names.contains(&"SERVICE_STEADY_STATE".to_owned()) {
        let told = timeout(2 * TASK_LIMIT, events.next()).await;
        let told = told.expect("a service comes to rest").expect("it goes on");
        let event = told.expect("no end").event;
        if let Some(name) = event["detail"]["eventName"].as_str() {
            let resource = event["resources"][0].as_str().expect("an ARN");
            assert!(resource.ends_with("service/default/web"), "{event}");
            names.push(name.to_owned());
        }
    }
    let expected = [
        "SERVICE_DEPLOYMENT_IN_PROGRESS",
        "SERVICE_DEPLOYMENT_COMPLETED",
        "SERVICE_STEADY_STATE",
    ];
    assert_eq!(names, expected);
}
