//! What callers get just after a node has stopped.

use serde_json::json;

use super::cluster::{Cluster, body, call};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_died_a_moment_ago_does_not_count_toward_the_quorum_of_a_removal() {
    let mut cluster = Cluster::start().await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let made = cluster.on(leader).call(call("CreateCluster", &json!({})));
    assert_eq!(made.await.status, 200);
    cluster.end(followers[0]).await;
    let remove = call("RemoveNode", &json!({"nodeId": followers[1]}));
    let told = body(&cluster.on(leader).call(remove).await).to_string();
    assert!(told.contains("only 1 of them answer"), "{told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_at_a_node_that_stops_gets_an_error() {
    let mut cluster = Cluster::start().await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    for follower in followers {
        cluster.end(follower).await;
    }
    let gateway = cluster.on(leader).clone();
    let write = gateway.call(call("CreateCluster", &json!({})));
    let (answer, ()) = tokio::join!(write, cluster.end(leader));
    let told = body(&answer).to_string();
    assert_eq!(answer.status, 500, "{told}");
    let is_told = told.contains("This node is shutting down") && told.contains("shut down");
    assert!(is_told, "{told}");
}
