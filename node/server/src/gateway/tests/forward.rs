//! Tests the forwarding stream: calls are batched, responses reach their callers, and a failed call reports whether it was sent.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::{self, BoxStream};
use quorate_core::ids::NodeId;
use quorate_proto::peer::relay_client::RelayClient;
use quorate_proto::peer::relay_server::{Relay, RelayServer};
use quorate_proto::peer::{
    Answers, Calls, JoinReply, JoinRequest, StatusReply, StatusRequest, SubmitReply, SubmitRequest,
};
use quorate_raft::{Connect, Wire};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use tower::{ServiceExt, service_fn};

use super::cluster::{self, Cluster};
use crate::gateway::forward::{ForwardOutcome, LeaderStreams, serve_stream};

type Conversation = BoxStream<'static, Result<Answers, Status>>;

/// A call that reached the leader, and the channel for its response.
type Arrived = (SubmitRequest, oneshot::Sender<SubmitReply>);

/// A fake leader. The test supplies the function that handles its forwarding streams.
struct Leader<F>(F);

#[tonic::async_trait]
impl<F> Relay for Leader<F>
where
    F: Fn(Streaming<Calls>) -> Result<Conversation, Status> + Send + Sync + 'static,
{
    type SessionStream = Conversation;

    async fn session(
        &self,
        calls: Request<Streaming<Calls>>,
    ) -> Result<Response<Conversation>, Status> {
        (self.0)(calls.into_inner()).map(Response::new)
    }

    async fn submit(&self, _: Request<SubmitRequest>) -> Result<Response<SubmitReply>, Status> {
        Err(Status::unimplemented("no call by itself"))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        Err(Status::unimplemented("no status"))
    }

    async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        Err(Status::unimplemented("nobody joins"))
    }
}

/// A connection to a fake leader that handles streams with `session`.
pub(super) fn wire<F>(session: F) -> Wire
where
    F: Fn(Streaming<Calls>) -> Result<Conversation, Status> + Send + Sync + 'static,
{
    let routes = Routes::new(RelayServer::new(Leader(session)));
    let infallible = ServiceExt::<http::Request<Body>>::map_err(routes, |never| match never {});
    Wire::new(infallible)
}

/// A connection to a fake leader whose responses the test sends one by one.
fn by_hand() -> (Wire, mpsc::UnboundedReceiver<Arrived>) {
    let (arrived, arriving) = mpsc::unbounded_channel::<Arrived>();
    let leader = wire(move |calls| {
        let arrived = arrived.clone();
        let execute = move |call: SubmitRequest| async move {
            let (answer, answered) = oneshot::channel();
            arrived.send((call, answer)).unwrap();
            answered.await.expect("the test gives an answer")
        };
        Ok(serve_stream(&Handle::current(), calls, execute))
    });
    (leader, arriving)
}

fn call(number: usize) -> SubmitRequest {
    SubmitRequest {
        body: number.to_string().into(),
        ..SubmitRequest::default()
    }
}

/// A response that echoes the call's body.
fn echo(call: &SubmitRequest) -> SubmitReply {
    SubmitReply {
        status: 200,
        body: call.body.clone(),
        number: call.number,
        ..SubmitReply::default()
    }
}

/// Echoes all calls of a message in one message of responses.
fn echoes(message: Result<Calls, Status>) -> Result<Answers, Status> {
    message.map(|message| Answers {
        answers: message.calls.iter().map(echo).collect(),
    })
}

fn answered(passed: ForwardOutcome) -> Bytes {
    match passed {
        ForwardOutcome::Answered(reply) => reply.body,
        other => panic!("no answer: {other:?}"),
    }
}

#[tokio::test]
async fn calls_arrive_in_their_order_and_answers_find_their_callers_in_any() {
    const CALLS: usize = 20;
    let (leader, mut arriving) = by_hand();
    let streams = LeaderStreams::new(Handle::current());
    let forwarder = streams.to(NodeId(1), 1, || leader);
    let calling = join_all((0..CALLS).map(|number| forwarder.forward(call(number))));
    let leading = async {
        let mut arrived = Vec::new();
        for number in 0..CALLS {
            let (came, answer) = arriving.recv().await.unwrap();
            assert_eq!(came.body, call(number).body);
            arrived.push((came, answer));
        }
        for (came, answer) in arrived.into_iter().rev() {
            answer.send(echo(&came)).unwrap();
        }
    };
    let (passed, ()) = tokio::join!(calling, leading);
    for (number, passed) in passed.into_iter().enumerate() {
        assert_eq!(answered(passed), call(number).body);
    }
}

#[tokio::test]
async fn many_calls_at_once_travel_in_few_messages_and_all_are_answered() {
    // More calls than the stream's queue holds.
    const CALLS: usize = 5_000;
    let messages = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&messages);
    let leader = wire(move |calls| {
        let counted = Arc::clone(&counted);
        let count = move |_: &Result<Calls, Status>| {
            counted.fetch_add(1, Ordering::SeqCst);
        };
        Ok(calls.inspect(count).map(echoes).boxed())
    });
    let streams = LeaderStreams::new(Handle::current());
    let forwarder = streams.to(NodeId(1), 1, || leader);
    let calling = join_all((0..CALLS).map(|number| forwarder.forward(call(number))));
    for (number, passed) in calling.await.into_iter().enumerate() {
        assert_eq!(answered(passed), call(number).body);
    }
    let messages = messages.load(Ordering::SeqCst);
    assert!(messages * 10 < CALLS, "{messages} messages");
}

#[tokio::test]
async fn answers_that_are_ready_together_travel_together() {
    const CALLS: usize = 20;
    let (leader, mut arriving) = by_hand();
    let numbered = |number: usize| SubmitRequest {
        number: number as u64,
        ..call(number)
    };
    let message = Calls {
        calls: (1..=CALLS).map(numbered).collect(),
        given_up: Vec::new(),
    };
    let calls = stream::iter([message]).chain(stream::pending());
    let mut client = RelayClient::new(leader);
    let mut answers = client.session(calls).await.unwrap().into_inner();
    let mut arrived = Vec::new();
    for _ in 0..CALLS {
        arrived.push(arriving.recv().await.unwrap());
    }
    for (came, answer) in arrived {
        answer.send(echo(&came)).unwrap();
    }
    let message = answers.message().await.unwrap().unwrap();
    assert_eq!(message.answers.len(), CALLS);
}

#[tokio::test]
async fn a_line_that_breaks_loses_what_was_sent_and_the_next_call_has_another() {
    let lines_taken = AtomicUsize::new(0);
    let leader = wire(move |calls| {
        if lines_taken.fetch_add(1, Ordering::SeqCst) > 0 {
            return Ok(calls.map(echoes).boxed());
        }
        // The leader receives one message, and closes the stream without a response.
        let silence = calls.take(1).filter_map(|_| ready(None));
        Ok(silence.boxed())
    });
    let streams = LeaderStreams::new(Handle::current());
    let forwarder = streams.to(NodeId(1), 1, || leader.clone());
    let passed = forwarder.forward(call(1)).await;
    assert!(matches!(passed, ForwardOutcome::Lost), "{passed:?}");
    let forwarder = streams.to(NodeId(1), 1, || leader.clone());
    assert_eq!(answered(forwarder.forward(call(2)).await), call(2).body);
}

#[tokio::test]
async fn a_call_to_an_unreachable_leader_counts_as_not_sent() {
    let refuse = |_: http::Request<Body>| {
        ready(Err::<http::Response<Body>, _>(Status::unavailable(
            "nobody is there",
        )))
    };
    let streams = LeaderStreams::new(Handle::current());
    let forwarder = streams.to(NodeId(1), 1, || Wire::new(service_fn(refuse)));
    let passed = forwarder.forward(call(1)).await;
    assert!(matches!(passed, ForwardOutcome::Unsent), "{passed:?}");
}

/// Cancels a call once it has reached the leader.
async fn given_up(
    passing: impl Future<Output = ForwardOutcome>,
    arriving: &mut mpsc::UnboundedReceiver<Arrived>,
) -> Arrived {
    tokio::select! {
        passed = passing => panic!("nobody has answered: {passed:?}"),
        arrived = arriving.recv() => arrived.unwrap(),
    }
}

#[tokio::test]
async fn a_response_after_the_deadline_is_dropped() {
    let (leader, mut arriving) = by_hand();
    let streams = LeaderStreams::new(Handle::current());
    let forwarder = streams.to(NodeId(1), 1, || leader);
    let (came, late) = given_up(forwarder.forward(call(1)), &mut arriving).await;
    late.send(echo(&came)).unwrap();
    let leading = async {
        let (came, answer) = arriving.recv().await.unwrap();
        answer.send(echo(&came)).unwrap();
    };
    let (passed, ()) = tokio::join!(forwarder.forward(call(2)), leading);
    assert_eq!(answered(passed), call(2).body);
}

#[tokio::test]
async fn what_is_given_up_ends_at_the_leader_when_the_next_call_comes() {
    let (leader, mut arriving) = by_hand();
    let streams = LeaderStreams::new(Handle::current());
    let forwarder = streams.to(NodeId(1), 1, || leader);
    let (_, mut nobody_waits) = given_up(forwarder.forward(call(1)), &mut arriving).await;
    let (_, still_waits) = given_up(forwarder.forward(call(2)), &mut arriving).await;
    nobody_waits.closed().await;
    assert!(!still_waits.is_closed());
}

#[tokio::test]
async fn a_call_whose_handler_panicked_has_an_unknown_outcome() {
    let (leader, mut arriving) = by_hand();
    let streams = LeaderStreams::new(Handle::current());
    let forwarder = streams.to(NodeId(1), 1, || leader);
    let leading = async { drop(arriving.recv().await) };
    let (passed, ()) = tokio::join!(forwarder.forward(call(1)), leading);
    assert!(
        matches!(&passed, ForwardOutcome::Answered(reply) if reply.outcome_unknown),
        "{passed:?}"
    );
}

#[tokio::test]
async fn a_leader_that_knows_no_lines_is_asked_once_and_gives_calls_back() {
    let asked = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&asked);
    let leader = wire(move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        Err(Status::unimplemented("a line"))
    });
    let streams = LeaderStreams::new(Handle::current());
    for number in 1..=3 {
        let forwarder = streams.to(NodeId(1), 1, || leader.clone());
        match forwarder.forward(call(number)).await {
            ForwardOutcome::NeedsSeparateRpc(back) => assert_eq!(back, call(number)),
            other => panic!("it was sent: {other:?}"),
        }
    }
    assert_eq!(asked.load(Ordering::SeqCst), 1);
}

/// Connects over TCP, but makes nodes look like a release without forwarding streams.
fn to_old_programs(peer_address: &str) -> Wire {
    let wire = Connect::tcp().to(peer_address);
    Wire::new(service_fn(move |call: http::Request<Body>| {
        let wire = wire.clone();
        async move {
            if call.uri().path().ends_with("Relay/Session") {
                return Ok(Status::unimplemented("a line").into_http());
            }
            wire.oneshot(call).await
        }
    }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_an_old_program_is_passed_calls_one_by_one() {
    let cluster = Cluster::start_with(Connect::new(to_old_programs)).await;
    let follower = cluster.followers().await[0];
    for round in 0..3 {
        let create = cluster::call(
            "CreateCluster",
            &json!({"clusterName": format!("c{round}")}),
        );
        let made = cluster.on(follower).call(create).await;
        assert_eq!(made.status, 200, "{}", cluster::body(&made));
    }
}
