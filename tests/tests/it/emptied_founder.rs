//! A node whose `nodes` setting lists only itself loses its disk after others have joined it.

use std::fs;
use std::time::Duration;

use quorate_chaos::cluster::ask;
use quorate_tests::harness::{TestCluster, eventually};
use serde_json::json;

const LIMIT: Duration = Duration::from_secs(60);
/// The exit code of a node that must not run on its disk.
const DISK: i32 = 74;

/// Three voters that require TLS of each other, of which `n1` is the founder.
async fn grown_cluster(agents: usize) -> TestCluster {
    let mut cluster = TestCluster::start(|options| {
        (options.nodes, options.agents) = (1, agents);
    })
    .await;
    let founder = cluster.ecs(&["n1"]);
    for _ in 0..2 {
        let invited = founder.client().call_quorate("InviteNode", json!({})).await;
        let invited = invited.expect("a node can be invited");
        let token = invited["token"].as_str().expect("a token");
        cluster.join(token).expect("a node can be started");
    }
    cluster.all_vote().await;
    let founder = cluster.member("n1").expect("it is a member");
    let peers = founder
        .data_dir(cluster.directory())
        .join("consensus/peers");
    eventually("doctor can find the joined nodes", LIMIT, || async {
        (fs::read_to_string(&peers).ok()?.lines().count() == 2).then_some(())
    })
    .await;
    for (_, addresses) in cluster.living_nodes() {
        eventually("TLS is required", LIMIT, || async {
            let metrics = ask(&addresses.health, "/metrics").await.ok()?.body;
            metrics.contains("{kind=\"plain_nodes\"} 0").then_some(())
        })
        .await;
    }
    cluster
}

/// Kills `n1` and empties its disk. Its key file is in the data directory from now on, as it is by default, so it makes a new CA.
fn empty_the_founder(cluster: &mut TestCluster) {
    cluster.kill("n1").expect("a node can be killed");
    let member = cluster.member("n1").expect("it is a member");
    fs::remove_dir_all(member.data_dir(cluster.directory())).expect("its data can be removed");
    let changed = cluster.reconfigure("n1", |arguments, _| {
        if let Some(at) = arguments.iter().position(|word| word == "--key-file") {
            arguments.drain(at..at + 2);
        }
    });
    changed.expect("it is a member");
}

fn log(cluster: &TestCluster, name: &str) -> String {
    let member = cluster.member(name).expect("it is a member");
    fs::read_to_string(member.log()).expect("a log can be read")
}

#[tokio::test]
async fn it_exits_and_the_others_serve_on() {
    let mut cluster = grown_cluster(0).await;
    empty_the_founder(&mut cluster);
    cluster.the_leader().await;
    cluster.start("n1").expect("a process can be started");
    eventually("the founder names the remedy", LIMIT, || async {
        let is_gone = !cluster.member("n1").ok()?.is_alive();
        (is_gone && log(&cluster, "n1").contains("quorate node replace")).then_some(())
    })
    .await;
    assert_eq!(cluster.exit_code("n1").expect("a member"), Some(DISK));
    let survivors = cluster.ecs(&["n2", "n3"]);
    survivors
        .call("CreateCluster", json!({"clusterName": "after"}))
        .await;
    let founder = cluster.member("n1").expect("it is a member");
    let key_file = founder.data_dir(cluster.directory()).join("secret.key");
    assert!(!key_file.exists(), "it would refuse the machine's join");
}

#[tokio::test]
async fn if_it_founds_again_while_the_others_are_down_their_agents_keep_their_tasks() {
    let mut cluster = grown_cluster(1).await;
    let ecs = cluster.any();
    let tasks = ecs.run(&ecs.register_sleeper("steady").await, 1).await;
    ecs.running(&tasks).await;
    let processes = cluster.task_processes();
    for node in ["n2", "n3"] {
        cluster.kill(node).expect("a node can be killed");
    }
    empty_the_founder(&mut cluster);
    cluster.start("n1").expect("a process can be started");
    eventually("the founder refuses the agent", LIMIT, || async {
        log(&cluster, "n1")
            .contains("has founded another")
            .then_some(())
    })
    .await;

    for node in ["n2", "n3"] {
        cluster.start(node).expect("a node starts on its data");
    }
    let survivors = cluster.ecs(&["n2", "n3"]);
    let more = eventually("the agent takes tasks again", LIMIT, || async {
        let run = json!({"taskDefinition": "steady"});
        let answer = survivors.client().call("RunTask", run).await.ok()?;
        Some(answer["tasks"][0]["taskArn"].as_str()?.to_owned())
    })
    .await;
    survivors.running(&[more]).await;
    survivors.running(&tasks).await;
    let now = cluster.task_processes();
    assert!(processes.iter().all(|process| now.contains(process)));
}
