//! Tests a rolling upgrade under load, including the rollback of one node. Every call must get a response. The state version must
//! rise only when all nodes support it, and after that the old binary must be rejected.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_chaos::cluster::ask;
use quorate_client::ClientError;
use quorate_core::StateVersion;
use quorate_tests::ecs::Ecs;
use quorate_tests::harness::{TestCluster, built, eventually, next_binary, quorate_binary};
use quorate_tests::tools::{Operator, client, tool};
use serde_json::{Value, json};

use crate::load::Load;

/// The timeout for the state version to rise. Nodes record their supported version at start-up, and the leader checks about every second.
const RISE_LIMIT: Duration = Duration::from_secs(30);
/// The exit code of a node whose data is incompatible with its binary.
const DISK: i32 = 74;

#[tokio::test]
async fn a_cluster_is_upgraded_under_load_and_can_go_back_until_its_state_has_the_new_version() {
    let (old, new) = (quorate_binary(), next_binary());
    let mut cluster = TestCluster::start(|options| {
        options.agents = 1;
        // Snapshot often, so that old and new nodes exchange snapshots and restart from their own.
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
        (
            &json!(StateVersion::NEWEST.0),
            &json!(StateVersion::NEWEST.0 + 1)
        ),
        "{plan}"
    );
    let mut behind = vec![order[1].clone(), order[2].clone()];
    behind.sort();
    assert_eq!(ids(&plan["heldBackBy"]), behind, "{plan}");
    run(&mut cluster, &order[1], &new).await;

    // The last old node stops and transfers leadership. The new leader still counts it as a member with the old version.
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
        (upgrade_plan(&cluster).await["stateVersion"] == StateVersion::NEWEST.0 + 1).then_some(())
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

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_open_cluster_is_secured_under_load_and_no_task_restarts() {
    let mut cluster = TestCluster::start(|_| ()).await;
    let ecs = cluster.any();
    let plain = ecs.register_sleeper("plain").await;
    let tasks = ecs.run(&plain, 2).await;
    ecs.running(&tasks).await;
    let processes = cluster.task_processes();

    let made = ecs
        .client()
        .call_secrets_manager(
            "CreateSecret",
            json!({"Name": "db", "SecretString": "value"}),
        )
        .await
        .expect("a secret can be created");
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
    assert_eq!(
        refused["failures"][0]["reason"], "ATTRIBUTE",
        "an agent without a token gets no secrets: {refused}"
    );
    enroll(&mut cluster, "a1").await;
    for task in ecs.stopped(&ecs.run("secret", 2).await).await {
        assert_eq!(task["containers"][0]["exitCode"], "value".len(), "{task}");
    }
    let more = ecs.run(&plain, 4).await;
    ecs.running(&more).await;
    ecs.stop(&more).await;
    let ecs = secure(&mut cluster).await;
    ecs.running(&tasks).await;
    ecs.stop(&ecs.run(&plain, 2).await).await;
    assert_eq!(
        (cluster.task_processes(), ecs.instances().await.len()),
        (processes, 2)
    );
}

/// The two releases time their elections differently, so each leads the other, and a leader dies in each mixture.
#[tokio::test]
async fn release_f117e251_is_upgraded_node_by_node_under_load_and_no_task_restarts() {
    upgrade_with_killed_leaders(built("QUORATE_F117E251_BIN", "f117e251/quorate")).await;
}

#[test]
fn slow_a_project_of_c386eb15_keeps_its_tasks_rows_backups_and_images() {
    upgrade_site(
        "project",
        &built("QUORATE_C386EB15_BIN", "c386eb15/quorate"),
    );
}

#[test]
fn slow_a_site_of_f117e251_with_copied_ids_and_two_vpcs_loses_no_request() {
    upgrade_site(
        "defaults",
        &built("QUORATE_F117E251_BIN", "f117e251/quorate"),
    );
}

/// Runs a scenario of the script, which builds three machines with Docker in namespaces.
fn upgrade_site(scenario: &str, released: &Path) {
    let status = Command::new(tool("QUORATE_PYTHON", "python3"))
        .arg("-B")
        .arg(client("sites/upgrade.py"))
        .arg(scenario)
        .arg(released)
        .env("QUORATE_BIN", quorate_binary())
        .status();
    assert!(status.expect("Python starts").success());
}

async fn upgrade_with_killed_leaders(released: std::path::PathBuf) {
    let new = quorate_binary();
    let mut cluster = TestCluster::start(|options| {
        options.binary.clone_from(&released);
        options.node_arguments = vec!["--snapshot-every".to_owned(), "100".to_owned()];
    })
    .await;
    let ecs = cluster.any();
    let tasks = ecs.run(&ecs.register_sleeper("steady").await, 2).await;
    ecs.running(&tasks).await;
    let processes = cluster.task_processes();
    let load = Load::start(&cluster);

    let steps = [
        ("1", &new),
        ("2", &new),
        ("2", &released),
        ("2", &new),
        ("3", &new),
    ];
    for (id, program) in steps {
        let node = format!("n{id}");
        run(&mut cluster, &node, program).await;
        let operator = Operator::of(&cluster);
        eventually("the restarted node leads", RISE_LIMIT, || async {
            let _ = operator.run(&["node", "transfer", id]);
            (cluster.the_leader().await == node).then_some(())
        })
        .await;
        cluster.kill(&node).expect("a node can be killed");
        cluster.the_leader().await;
        cluster.start(&node).expect("a node starts on its data");
        cluster.serve().await;
    }
    load.end().await;
    cluster.settled(&cluster.followers().await[0]).await;
    ecs.running(&tasks).await;
    assert_eq!(cluster.task_processes(), processes);
}

/// Restarts an agent with a token, and waits until its instance can get secrets.
async fn enroll(cluster: &mut TestCluster, agent: &str) {
    let ecs = cluster.any();
    let enrolled = async || {
        ecs.instances()
            .await
            .iter()
            .filter(|one| one["attributes"].to_string().contains("task-iam-role"))
            .count()
    };
    let before = enrolled().await;
    cluster
        .stop(agent)
        .expect("an agent stops when it is told to");
    cluster.start_with_token(agent).await;
    eventually("the agent has joined", RISE_LIMIT, || async {
        (enrolled().await > before).then_some(())
    })
    .await;
}

/// Closes the cluster while clients call over HTTPS, once a2 has a token too. Gives such a client.
async fn secure(cluster: &mut TestCluster) -> Ecs {
    let (plain, bundle) = (Operator::of(cluster), cluster.directory().join("ca.pem"));
    std::fs::write(&bundle, plain.ok(&["ca", "show"])).expect("a file can be written");
    let endpoints: Vec<String> = cluster
        .living_nodes()
        .map(|(_, at)| format!("https://{}", at.api))
        .collect();
    let operator = plain.with(vec![
        ("AWS_ENDPOINT_URL_ECS", endpoints.join(",")),
        ("AWS_CA_BUNDLE", bundle.display().to_string()),
    ]);
    let key = cluster.identity().key_pair.clone();
    let https = || crate::security::https(endpoints.clone(), (&key.id, &key.secret), &bundle);
    let load = Load::of(https);
    eventually("nodes authenticate each other", RISE_LIMIT, || async {
        (!operator.ok(&["status"]).contains("without TLS")).then_some(())
    })
    .await;
    assert!(
        operator
            .ok(&["status"])
            .contains("agents without a token (1 now)")
    );
    let health = cluster
        .living_nodes()
        .next()
        .expect("a node")
        .1
        .health
        .clone();
    let metrics = ask(&health, "/metrics")
        .await
        .expect("a node has metrics")
        .body;
    assert!(
        metrics.contains("quorate_insecure_access_accepted{kind=\"plain_http\"} 1"),
        "{metrics}"
    );
    let shown = operator.ok(&["secure"]);
    assert!(
        shown.contains(":container-instance/")
            && shown.contains("127.0.0.1")
            && shown.contains("Nothing was changed"),
        "{shown}"
    );
    let (code, _, said) = operator.run(&["secure", "--confirm"]);
    assert!(
        code != 0 && said.contains("would lose their tasks"),
        "{said}"
    );
    enroll(cluster, "a2").await;
    let _ = operator.ok(&["secure", "--confirm"]);
    eventually("plain HTTP is refused", RISE_LIMIT, || async {
        plain
            .run(&["cluster", "ls"])
            .2
            .contains("only HTTPS")
            .then_some(())
    })
    .await;
    assert_eq!(operator.warnings(), [""; 0]);
    load.end().await;
    https()
}

/// Restarts a node gracefully with this binary, and waits until it is ready.
async fn run(cluster: &mut TestCluster, node: &str, program: &Path) {
    cluster.stop(node).expect("a node stops when it is told to");
    cluster.install(node, program).expect("it is a member");
    cluster.start(node).expect("a node starts on its data");
    cluster.serve().await;
}

/// Makes a write that only the new version supports.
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
        log.contains(&format!(
            "the cluster's state has version {}",
            StateVersion::NEWEST.0 + 1
        )) && log.contains("start this node with"),
        "{log}"
    );
}
