//! A cluster under load gets a new program, node by node, with a step back on the way: every call is answered, the state's version rises when
//! all nodes know it and not before, and from then on the old program is refused.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_client::ClientError;
use quorate_tests::ecs::Ecs;
use quorate_tests::harness::{TestCluster, built, eventually, next_binary, quorate_binary};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// A planned restart moves leadership in a fraction of a second; the machine is busy with three nodes that start and stop.
const ANSWER_LIMIT: Duration = Duration::from_secs(15);
/// Nodes record what they know as they start, and the leader looks about every second.
const RISE_LIMIT: Duration = Duration::from_secs(30);
/// The exit code of a node whose disk is not for its program.
const DISK: i32 = 74;

#[tokio::test]
async fn a_cluster_is_upgraded_under_load_and_can_go_back_until_its_state_has_the_new_version() {
    let (old, new) = (quorate_binary(), next_binary());
    let mut cluster = TestCluster::start(|options| {
        options.agents = 1;
        // So few that nodes of both programs are given each other's snapshots, and start from their own.
        options.node_arguments = vec!["--snapshot-every".to_owned(), "100".to_owned()];
    })
    .await;
    let load = Load::start(&cluster);

    let plan = upgrade_plan(&cluster).await;
    assert_eq!(plan["isUnderWay"], false, "{plan}");
    let order: Vec<String> = ids(&plan["restart"]);
    assert_eq!(order.last(), Some(&cluster.the_leader().await), "{plan}");

    for node in &order[..2] {
        run(&mut cluster, node, &new).await;
    }
    // Back to the old program, because something may have been wrong with the new one.
    run(&mut cluster, &order[1], &old).await;
    let plan = upgrade_plan(&cluster).await;
    assert_eq!(
        (&plan["stateVersion"], &plan["possibleStateVersion"]),
        (&json!(2), &json!(3)),
        "{plan}"
    );
    let mut behind = vec![order[1].clone(), order[2].clone()];
    behind.sort();
    assert_eq!(ids(&plan["heldBackBy"]), behind, "{plan}");
    run(&mut cluster, &order[1], &new).await;

    // The last one stops and hands leadership over; a new program leads, and an old one is still known to be there.
    let last = &order[2];
    cluster.stop(last).expect("a node stops when it is told to");
    let refused = rehearse(&cluster, &order[0])
        .await
        .expect_err("it is too early");
    let text = format!("{refused:?}");
    let culprit = format!("node {} runs", last.trim_start_matches('n'));
    assert!(
        text.contains("UnsupportedFeature") && text.contains(&culprit),
        "{text}"
    );
    cluster.install(last, &new).expect("it is a member");
    cluster.start(last).expect("a node starts on its data");
    cluster.serve().await;

    eventually("the state has the new version", RISE_LIMIT, || async {
        (upgrade_plan(&cluster).await["stateVersion"] == 3).then_some(())
    })
    .await;
    rehearse(&cluster, last)
        .await
        .expect("every node knows the new command");
    load.end().await;

    an_old_program_is_refused(&mut cluster, &order[0], &old).await;
    cluster.install(&order[0], &new).expect("it is a member");
    cluster.start(&order[0]).expect("a node starts on its data");
    cluster.serve().await;
    cluster.settled(&cluster.followers().await[0]).await;
}

#[tokio::test]
async fn the_first_release_is_upgraded_node_by_node_and_its_agents_keep_working() {
    let (released, new) = (
        built("QUORATE_RELEASED_BIN", "a1446a1/quorate"),
        quorate_binary(),
    );
    let mut cluster = TestCluster::start(|options| {
        options.binary = released;
        options.node_arguments = vec!["--snapshot-every".to_owned(), "100".to_owned()];
    })
    .await;
    let ecs = cluster.any();
    let plain = ecs.register_sleeper("plain").await;
    let tasks = ecs.run(&plain, 2).await;
    ecs.running(&tasks).await;
    let processes = cluster.task_processes();
    let load = Load::start(&cluster);
    let secret = json!({"Name": "db", "SecretString": "value"});

    for node in ["n1", "n2"] {
        run(&mut cluster, node, &new).await;
    }
    let early = cluster
        .ecs(&["n1"])
        .client()
        .call_secrets_manager("CreateSecret", secret.clone())
        .await;
    assert!(
        matches!(early, Err(ClientError::Exception { status: 400, .. })),
        "{early:?}"
    );
    ecs.stop(&ecs.run(&plain, 2).await).await;
    run(&mut cluster, "n3", &new).await;
    eventually("the state has the new version", RISE_LIMIT, || async {
        (upgrade_plan(&cluster).await["stateVersion"] == 2).then_some(())
    })
    .await;
    load.end().await;

    // Old agents still take plain tasks, and none that they cannot run.
    let made = ecs
        .client()
        .call_secrets_manager("CreateSecret", secret)
        .await
        .expect("every node knows secrets");
    let container = json!({
        "name": "main", "image": "app", "memory": 16, "command": ["sh", "-c", "exit ${#DB}"], "secrets": [{"name": "DB", "valueFrom": made["ARN"]}],
    });
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "secret", "containerDefinitions": [container]}),
    )
    .await;
    let refused = ecs
        .call("RunTask", json!({"taskDefinition": "secret"}))
        .await;
    assert_eq!(refused["failures"][0]["reason"], "ATTRIBUTE", "{refused}");
    run(&mut cluster, "a1", &new).await;
    for task in ecs.stopped(&ecs.run("secret", 2).await).await {
        assert_eq!(task["containers"][0]["exitCode"], "value".len(), "{task}");
    }
    let more = ecs.run(&plain, 4).await;
    ecs.running(&more).await;
    ecs.stop(&more).await;
    ecs.running(&tasks).await;
    assert_eq!(
        (cluster.task_processes(), ecs.instances().await.len()),
        (processes, 2)
    );
}

/// Restarts a node in order, with this program, and waits until it serves.
async fn run(cluster: &mut TestCluster, node: &str, program: &Path) {
    cluster.stop(node).expect("a node stops when it is told to");
    cluster.install(node, program).expect("it is a member");
    cluster.start(node).expect("a node starts on its data");
    cluster.serve().await;
}

/// Writes what only the new program knows.
async fn rehearse(cluster: &TestCluster, node: &str) -> Result<Value, ClientError> {
    let ecs = cluster.ecs(&[node]);
    ecs.client()
        .call_quorate("RehearseUpgrade", json!({}))
        .await
}

async fn upgrade_plan(cluster: &TestCluster) -> Value {
    let any = cluster.any();
    let plan = any
        .client()
        .call_quorate("DescribeUpgrade", json!({}))
        .await;
    plan.expect("any node says how the cluster is upgraded")
}

/// The nodes of a list, by their names.
fn ids(list: &Value) -> Vec<String> {
    let ids = list.as_array().expect("a list of nodes").iter();
    ids.map(|id| format!("n{id}")).collect()
}

async fn an_old_program_is_refused(cluster: &mut TestCluster, node: &str, old: &Path) {
    cluster.stop(node).expect("a node stops when it is told to");
    cluster.install(node, old).expect("it is a member");
    cluster.start(node).expect("the process starts");
    let code = cluster.exit_code(node).expect("the node was our child");
    let log = cluster.log_tail(node);
    assert_eq!(code, Some(DISK), "{log}");
    assert!(
        log.contains("the cluster's state has version 3") && log.contains("start this node with"),
        "{log}"
    );
}

/// Clients that write and read all the time. Each call has to be answered.
struct Load {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
    clients: JoinSet<Duration>,
}

impl Load {
    fn start(cluster: &TestCluster) -> Self {
        let mut load = Self {
            stop: Arc::default(),
            answered: Arc::default(),
            clients: JoinSet::new(),
        };
        for client in 0..2 {
            let (ecs, stop, answered) = (
                cluster.any(),
                Arc::clone(&load.stop),
                Arc::clone(&load.answered),
            );
            load.clients
                .spawn(call_on(ecs, format!("load-{client}"), stop, answered));
        }
        load
    }

    async fn end(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let mut longest = Duration::ZERO;
        while let Some(ended) = self.clients.join_next().await {
            longest = longest.max(ended.expect("every call was answered"));
        }
        let answered = self.answered.load(Ordering::Relaxed);
        println!(
            "{answered} calls, every one answered; the longest took {} ms",
            longest.as_millis()
        );
        assert!(answered > 100, "{answered} calls are no load");
    }
}

/// Registers one revision after the other and reads it back; gives the longest time that an answer took.
async fn call_on(
    ecs: Ecs,
    family: String,
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
) -> Duration {
    let mut longest = Duration::ZERO;
    let container = json!({"name": "main", "image": "app", "memory": 16});
    let register = json!({"family": family, "containerDefinitions": [container]});
    let describe = json!({"taskDefinition": family});
    while !stop.load(Ordering::Relaxed) {
        for (operation, body) in [
            ("RegisterTaskDefinition", &register),
            ("DescribeTaskDefinition", &describe),
        ] {
            let issued = Instant::now();
            let answer = ecs
                .client()
                .call_until(operation, body.clone(), issued + ANSWER_LIMIT)
                .await;
            answer.unwrap_or_else(|error| panic!("{operation} was not answered: {error:?}"));
            longest = longest.max(issued.elapsed());
            answered.fetch_add(1, Ordering::Relaxed);
        }
    }
    longest
}
