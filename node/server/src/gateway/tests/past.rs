//! Point-in-time reads at any node.

use quorate_core::Millis;
use quorate_core::history::At;
use serde_json::{Value, json};

use super::cluster::{Cluster, body, call};

async fn names(cluster: &Cluster, node: u64, at: Option<At>) -> Value {
    let mut list = call("ListClusters", &json!({}));
    list.at = at;
    let listed = body(&cluster.on(node).call(list).await);
    let arns = listed["clusterArns"].as_array().unwrap().iter();
    arns.map(|arn| arn.as_str().unwrap().rsplit('/').next().unwrap())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_can_read_the_past_and_the_author_of_a_change() {
    let cluster = Cluster::start().await;
    let node = cluster.followers().await[0];
    let mut moments = Vec::new();
    for name in ["a", "b", "c"] {
        let create = call("CreateCluster", &json!({ "clusterName": name }));
        assert_eq!(cluster.on(node).call(create).await.status, 200);
        names(&cluster, node, None).await;
        let state = cluster.state(node);
        moments.push((At::Index(state.applied_index()), At::Time(state.now())));
    }
    let (index, time) = moments[1];
    for at in [index, time] {
        assert_eq!(names(&cluster, node, Some(at)).await, json!(["a", "b"]));
    }
    assert_eq!(names(&cluster, node, None).await, json!(["a", "b", "c"]));

    let (At::Index(first), At::Index(last)) = (moments[0].0, moments[2].0) else {
        unreachable!("so they were made")
    };
    let between = json!({ "from": first.to_string(), "to": last.to_string() });
    let mut ask = call("DescribeChanges", &between);
    ask.service = crate::gateway::Service::Quorate;
    let told = body(&cluster.on(node).call(ask).await);
    // Nodes record their capabilities when they start, which may happen in between. Those changes are listed too.
    let of_clusters = |one: &&Value| one["resourceArn"].as_str().unwrap().contains(":cluster/");
    let changes: Vec<&Value> = told["changes"]
        .as_array()
        .unwrap()
        .iter()
        .filter(of_clusters)
        .collect();
    let made: Vec<&str> = changes
        .iter()
        .filter(|one| one["change"] == "CREATED")
        .map(|one| one["resourceArn"].as_str().unwrap())
        .collect();
    assert_eq!(
        made,
        ["b", "c"].map(|name| format!("arn:aws:ecs:us-east-1:000000000000:cluster/{name}"))
    );
    let cause = &changes[0]["causes"][0];
    assert_eq!(
        (&cause["command"], &cause["principal"]),
        (
            &json!("CreateCluster"),
            &json!("arn:aws:iam::000000000000:user/dev")
        )
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_past_is_not_changed_and_the_future_not_known() {
    let cluster = Cluster::start().await;
    let node = cluster.followers().await[0];
    let refused = async |operation, at| {
        let mut call = call(operation, &json!({}));
        call.at = Some(at);
        let answer = body(&cluster.on(node).call(call).await);
        assert_eq!(answer["__type"], "InvalidParameterException", "{answer}");
        answer["message"].as_str().unwrap().to_owned()
    };
    let text = refused("CreateCluster", At::Index(1)).await;
    assert!(
        text.contains("does not support point-in-time reads"),
        "{text}"
    );
    let text = refused("ListClusters", At::Index(1_000_000)).await;
    assert!(text.contains("does not exist yet"), "{text}");
    // These nodes have seen everything from the beginning.
    assert_eq!(
        names(&cluster, node, Some(At::Time(Millis(1)))).await,
        json!([])
    );
}
