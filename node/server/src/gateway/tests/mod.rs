//! The gateway's guarantees, on three real nodes in one process: any node answers any call, a write is executed once, a leader change delays calls
//! but fails none, and calls are answered without a majority too.
#![allow(clippy::unwrap_used)]

mod admission;
mod cluster;
mod events;
mod forward;
mod nodes;
mod past;

use std::time::Duration;

use quorate_core::ids::RequestId;
use quorate_core::{Command, Item, samples};
use quorate_proto::peer::SubmitRequest;
use quorate_proto::peer::relay_client::RelayClient;
use quorate_raft::Connect;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::cluster::{Cluster, body, call};
use super::route::request_id;

fn definition() -> serde_json::Value {
    json!({"family": "web", "containerDefinitions": [{"name": "app", "image": "x", "memory": 8}]})
}

#[test]
fn a_uuid_is_the_request_id_and_any_other_text_has_one() {
    let id = request_id("12345678-9abc-def0-1234-56789abcdef0");
    assert_eq!(
        id,
        RequestId::from_u128(0x1234_5678_9abc_def0_1234_5678_9abc_def0)
    );
    assert_eq!(request_id("mine"), request_id("mine"));
    assert_ne!(request_id("mine"), request_id("yours"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_takes_any_call_and_sees_what_another_acknowledged() {
    let cluster = Cluster::start().await;
    let followers = cluster.followers().await;
    for round in 0..5 {
        let name = format!("c{round}");
        let made = cluster
            .on(followers[0])
            .call(call("CreateCluster", &json!({ "clusterName": name })))
            .await;
        assert_eq!(
            (made.status, &body(&made)["cluster"]["clusterName"]),
            (200, &json!(name))
        );
        let read = cluster
            .on(followers[1])
            .call(call("DescribeClusters", &json!({ "clusters": [name] })))
            .await;
        assert_eq!(body(&read)["clusters"][0]["status"], "ACTIVE");
    }
    let refused = cluster
        .on(followers[0])
        .call(call("DeleteCluster", &json!({"cluster": "nope"})))
        .await;
    assert_eq!(
        (refused.status, &body(&refused)["__type"]),
        (400, &json!("ClusterNotFoundException"))
    );
    let unknown = cluster
        .on(followers[0])
        .call(call("CreateDaemon", &json!({"daemonName": "d"})))
        .await;
    assert_eq!(body(&unknown)["__type"], "UnsupportedFeatureException");
    let nodes = body(
        &cluster
            .on(followers[1])
            .call(call("ListNodes", &json!({})))
            .await,
    );
    let nodes = nodes["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 3);
    assert!(
        nodes
            .iter()
            .all(|node| node["reachable"] == true && node["digest"].as_str().unwrap().len() == 64)
    );
    assert_eq!(
        nodes.iter().filter(|node| node["role"] == "LEADER").count(),
        1
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_call_through_two_nodes_is_carried_out_once() {
    let cluster = Cluster::start().await;
    let register = call("RegisterTaskDefinition", &definition());
    let mut answers = JoinSet::new();
    for node in cluster.nodes.values() {
        let (gateway, register) = (node.gateway.clone(), register.clone());
        answers.spawn(async move { gateway.call(register).await });
    }
    while let Some(answer) = answers.join_next().await {
        let answer = answer.unwrap();
        assert_eq!(
            (answer.status, &body(&answer)["taskDefinition"]["revision"]),
            (200, &json!(1))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_run_task_keeps_its_placement_failures() {
    let cluster = Cluster::start().await;
    let followers = cluster.followers().await;
    let (one, other) = (cluster.on(followers[0]), cluster.on(followers[1]));
    one.call(call("CreateCluster", &json!({}))).await;
    one.call(call("RegisterTaskDefinition", &definition()))
        .await;
    let instance = Item {
        request: RequestId::from_u128(1),
        command: Command::RegisterInstance(Box::new(samples::instance(1))),
        by: None,
    };
    let node = &cluster.nodes[&followers[0]].consensus;
    let deadline = Instant::now() + cluster::TIMEOUT;
    let registered = node.submit(vec![instance], deadline).await.unwrap();
    assert!(registered.outcomes[0].is_ok(), "{registered:?}");
    // Without a client token, the request id alone must make the retry idempotent.
    let run = json!({
        "taskDefinition": "web", "count": 2, "placementConstraints": [{"type": "distinctInstance"}],
    });
    let run = call("RunTask", &run);
    let first = body(&one.call(run.clone()).await);
    assert_eq!(first["failures"].as_array().unwrap().len(), 1, "{first}");
    let again = body(&other.call(run).await);
    assert_eq!(again["failures"], first["failures"]);
    assert_eq!(again["tasks"][0]["taskArn"], first["tasks"][0]["taskArn"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_dies_and_no_call_is_lost_nor_carried_out_twice() {
    const CALLS: usize = 40;
    let mut cluster = Cluster::start().await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let mut answers = JoinSet::new();
    for number in 0..CALLS {
        let gateway = cluster.on(followers[number % 2]).clone();
        answers.spawn(async move {
            sleep(Duration::from_millis(number as u64 * 10)).await;
            gateway
                .call(call("RegisterTaskDefinition", &definition()))
                .await
        });
    }
    sleep(Duration::from_millis(150)).await;
    cluster.end(leader).await;
    let mut revisions = Vec::new();
    while let Some(answer) = answers.join_next().await {
        let answer = answer.unwrap();
        assert_eq!(answer.status, 200, "{}", body(&answer));
        revisions.push(
            body(&answer)["taskDefinition"]["revision"]
                .as_u64()
                .unwrap(),
        );
    }
    revisions.sort_unstable();
    assert_eq!(revisions, (1..=CALLS as u64).collect::<Vec<_>>());
}

/// A call that a connection delayed during a partition can arrive when the same node leads again. `quorate-chaos soak --seed
/// 1000` shows the effect: a deletion reports that the cluster does not exist, and deletes it 26 seconds later.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_was_sent_in_an_earlier_term_is_not_carried_out() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let leadership = cluster.nodes[&leader].consensus.leadership();
    let now = leadership.borrow().clone();
    let wire = Connect::tcp().to(&now.leader.unwrap().peer_address);
    let mut client = RelayClient::new(wire);
    for (term, is_refused) in [(now.term - 1, true), (now.term, false)] {
        let create = SubmitRequest {
            service: "ecs".to_owned(),
            operation: "CreateCluster".to_owned(),
            body: "{}".into(),
            request_id: term.to_string(),
            principal: "arn:aws:iam::000000000000:user/dev".to_owned(),
            context: serde_json::to_string(&quorate_aws::sigv4::CallContext::internal()).unwrap(),
            deadline_ms: 60_000,
            leader_term: term,
            ..SubmitRequest::default()
        };
        let reply = client.submit(create).await.unwrap().into_inner();
        assert_eq!(reply.not_leader, is_refused, "{reply:?}");
        let has_cluster = cluster.state(leader).clusters().next().is_some();
        assert_eq!(has_cluster, !is_refused);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_every_call_is_answered_by_its_deadline() {
    let mut cluster = Cluster::start().await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    cluster.end(leader).await;
    cluster.end(followers[0]).await;
    let alone = cluster.on(followers[1]);
    let time_limit = Duration::from_secs(3);
    for operation in ["CreateCluster", "DescribeClusters"] {
        let mut call = call(operation, &json!({}));
        call.deadline = Instant::now() + time_limit;
        let initialized = Instant::now();
        let answer = alone.call(call).await;
        assert_eq!(
            (answer.status, &body(&answer)["__type"]),
            (500, &json!("ServerException")),
            "{operation}"
        );
        assert!(
            is_in_time(initialized.elapsed(), time_limit * 4),
            "{operation} took {:?}",
            initialized.elapsed()
        );
    }
    // Once the node knows that quorum is lost, calls fail fast and the error names the remedy.
    for operation in ["CreateCluster", "DescribeClusters"] {
        let mut call = call(operation, &json!({}));
        call.deadline = Instant::now() + Duration::from_secs(300);
        let answer = timeout(Duration::from_secs(60), alone.call(call)).await;
        let told = body(&answer.unwrap())["message"].to_string();
        assert!(
            told.contains("do not answer") && told.contains("quorate recover"),
            "{told}"
        );
    }
    let nodes = body(&alone.call(call("ListNodes", &json!({}))).await);
    let reachable = nodes["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|node| node["reachable"] == true);
    assert_eq!(reachable.count(), 1);
}

/// Limits on wall-clock time are checked only by `tests/run --full`, so that the gate does not depend on the machine's speed.
fn is_in_time(took: Duration, limit: Duration) -> bool {
    took < limit || std::env::var_os("QUORATE_TEST_TIMED").is_none()
}
