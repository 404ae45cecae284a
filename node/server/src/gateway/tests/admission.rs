//! An overloaded leader refuses forwarded calls at once, except those that may already have been executed.

use std::collections::VecDeque;
use std::future::ready;
use std::iter;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_proto::peer::{SubmitReply, SubmitRequest};
use quorate_raft::{Connect, Wire};
use serde_json::json;
use tokio::runtime::Handle;
use tonic::body::Body;
use tower::{ServiceExt as _, service_fn};

use super::cluster::{Cluster, body, call};
use super::forward::wire;
use crate::gateway::forward::serve_stream;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_at_other_nodes_hear_that_the_leader_has_no_room() {
    let cluster = Cluster::start().await;
    let (leader, follower) = (cluster.leader().await, cluster.followers().await[0]);
    let create = |name: &str| call("CreateCluster", &json!({ "clusterName": name }));
    let admission = &cluster.on(leader).admission;
    let admitted = iter::from_fn(|| admission.admit(SubmitRequest::default()));
    let admitted: Vec<_> = admitted.collect();

    let refused = cluster.on(follower).call(create("theirs")).await;
    assert_eq!(
        (refused.status, &body(&refused)["__type"]),
        (400, &json!("ThrottlingException"))
    );
    let own = cluster.on(leader).call(create("own")).await;
    assert_eq!(own.status, 200, "{}", body(&own));

    drop(admitted);
    let made = cluster.on(follower).call(create("theirs")).await;
    assert_eq!(made.status, 200, "{}", body(&made));
}

/// The replies that a fake leader gives to forwarded calls, in order.
type Script = Arc<Mutex<VecDeque<SubmitReply>>>;

/// Connects nodes over TCP, but answers forwarded calls from `script`.
fn by_script(script: &Script) -> Connect {
    let script = Arc::clone(script);
    let leader = wire(move |calls| {
        let script = Arc::clone(&script);
        let next = move |_: SubmitRequest| ready(script.lock().pop_front().unwrap_or_default());
        Ok(serve_stream(&Handle::current(), calls, next))
    });
    Connect::new(move |peer_address| {
        let (leader, others) = (leader.clone(), Connect::tcp().to(peer_address));
        Wire::new(service_fn(move |call: http::Request<Body>| {
            let is_passed_on = call.uri().path().ends_with("Relay/Session");
            let wire = if is_passed_on { &leader } else { &others };
            wire.clone().oneshot(call)
        }))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_may_have_been_carried_out_waits_for_room() {
    let unknown = SubmitReply {
        outcome_unknown: true,
        ..SubmitReply::default()
    };
    let no_room = SubmitReply {
        status: 400,
        no_room: true,
        ..SubmitReply::default()
    };
    let done = SubmitReply {
        status: 200,
        body: "{}".into(),
        ..SubmitReply::default()
    };
    let replies = [unknown, no_room.clone(), no_room, done];
    let script = Arc::new(Mutex::new(VecDeque::from(replies)));
    let cluster = Cluster::start_with(by_script(&script)).await;
    let follower = cluster.followers().await[0];
    let create = call("CreateCluster", &json!({}));
    let answer = cluster.on(follower).call(create).await;
    assert_eq!((answer.status, &answer.body[..]), (200, &b"{}"[..]));
    assert!(script.lock().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_is_no_answer_while_an_earlier_try_may_be_carried_out() {
    let unknown = SubmitReply {
        outcome_unknown: true,
        ..SubmitReply::default()
    };
    let refused = SubmitReply {
        status: 400,
        ..SubmitReply::default()
    };
    let script = Arc::new(Mutex::new(VecDeque::from([unknown, refused])));
    let cluster = Cluster::start_with(by_script(&script)).await;
    let follower = cluster.followers().await[0];
    let delete = call("DeleteCluster", &json!({"cluster": "late"}));
    let answer = cluster.on(follower).call(delete).await;
    assert_eq!(
        (answer.status, &body(&answer)["__type"]),
        (500, &json!("ServerException"))
    );
}
