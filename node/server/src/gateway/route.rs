//! Makes one attempt at a write: executes it if this node leads, and otherwise forwards it to the leader. The gateway decides
//! about retries.

use std::sync::Arc;
use std::time::Duration;

use quorate_bugs::{Bug, is_seeded};
use quorate_core::ids::RequestId;
use quorate_proto::peer::relay_client::RelayClient;
use quorate_proto::peer::{SubmitReply, SubmitRequest};
use quorate_raft::{Consensus, Leadership, Member};
use quorate_services::Operation;
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use super::forward::{ForwardOutcome, LeaderStreams};
use super::{Answer, Call, request};
use crate::entropy;
use crate::executor::{Executor, RetryReason};

/// The pause before a retry if the leader has not changed. It is about one commit's duration, which adds little latency and does
/// not flood the leader.
pub(super) const TRY_PAUSE: Duration = Duration::from_millis(50);
/// A forwarded call's timeout is this much shorter than its caller's, so that the leader's reply still arrives in time.
const HOP_MARGIN: Duration = Duration::from_millis(20);

/// The result of one attempt.
#[derive(Debug)]
pub(super) enum Attempt {
    /// The leader responded, with a success or an error.
    Answered(Answer),
    /// No leader received it, and nothing was changed.
    NoLeader,
    /// The leader is overloaded, and rejected the call unread.
    Overloaded,
    /// The call may have taken effect. A retry with the same request id finds out.
    Unknown,
}

/// Sends a write to the local executor or to the leader.
#[derive(Clone)]
pub(super) struct Route {
    consensus: Consensus,
    executor: Executor,
    streams: Arc<LeaderStreams>,
}

impl Route {
    /// Streams to the leader will run on the caller's runtime.
    pub(super) fn new(consensus: Consensus, executor: Executor) -> Self {
        Self {
            consensus,
            executor,
            streams: Arc::new(LeaderStreams::new(Handle::current())),
        }
    }

    /// Attempts the write once, at the leader that `leadership` names.
    pub(super) async fn attempt(
        &self,
        leadership: &Leadership,
        operation: &'static Operation,
        call: &Call,
    ) -> Attempt {
        match &leadership.leader {
            _ if leadership.is_me => here(&self.executor, operation, call).await,
            Some(leader) => {
                let tried = self.forward(leader, leadership.term, call).await;
                let result = match tried {
                    Attempt::Answered(_) => "answered",
                    Attempt::NoLeader => "not_leader",
                    Attempt::Overloaded => "no_room",
                    Attempt::Unknown => "unknown",
                };
                metrics::counter!("quorate_gateway_forwarded_total", "result" => result)
                    .increment(1);
                tried
            }
            None => Attempt::NoLeader,
        }
    }

    async fn forward(&self, leader: &Member, term: u64, call: &Call) -> Attempt {
        let time_limit = call
            .deadline
            .saturating_duration_since(Instant::now())
            .saturating_sub(HOP_MARGIN);
        let message = SubmitRequest {
            service: call.service.name().to_owned(),
            operation: call.operation.clone(),
            body: call.body.clone(),
            request_id: call.request_id.clone(),
            principal: call.principal.arn.clone(),
            access_key_id: call.principal.access_key_id.clone(),
            deadline_ms: u64::try_from(time_limit.as_millis()).unwrap_or(u64::MAX),
            leader_term: term,
            user_id: call.principal.user_id.clone(),
            context: serde_json::to_string(&call.principal.context)
                .expect("a context is plain data"),
            ..SubmitRequest::default()
        };
        let connect = || self.consensus.channel(leader);
        let stream = self.streams.to(leader.node, term, connect);
        match stream.forward(message).await {
            ForwardOutcome::Answered(reply) => settled(reply),
            ForwardOutcome::Unsent => Attempt::NoLeader,
            ForwardOutcome::Lost => Attempt::Unknown,
            ForwardOutcome::NeedsSeparateRpc(message) => {
                self.submit(leader, message, time_limit).await
            }
        }
    }

    /// Forwards a call as a separate RPC, for a leader whose release has no forwarding streams.
    async fn submit(
        &self,
        leader: &Member,
        message: SubmitRequest,
        time_limit: Duration,
    ) -> Attempt {
        let mut message = tonic::Request::new(message);
        message.set_timeout(time_limit);
        let mut client = RelayClient::new(self.consensus.channel(leader));
        match client.submit(message).await {
            Ok(reply) => settled(reply.into_inner()),
            Err(status) => {
                tracing::debug!(%leader, code = ?status.code(), message = status.message(), "could not forward a call to the leader");
                match status.code() {
                    // The leader did not execute a call that it could not decode.
                    Code::InvalidArgument | Code::Unimplemented | Code::Unauthenticated => {
                        Attempt::NoLeader
                    }
                    _ => Attempt::Unknown,
                }
            }
        }
    }
}

/// Attempts the write on this node.
async fn here(executor: &Executor, operation: &'static Operation, call: &Call) -> Attempt {
    match executor.change(operation, &request(call)).await {
        Ok(answer) => Attempt::Answered(answer.map_or_else(Answer::from, Answer::from)),
        Err(RetryReason::NotLeader) => Attempt::NoLeader,
        Err(RetryReason::Unknown) => Attempt::Unknown,
    }
}

fn settled(reply: SubmitReply) -> Attempt {
    match u16::try_from(reply.status) {
        _ if reply.not_leader => Attempt::NoLeader,
        _ if reply.outcome_unknown => Attempt::Unknown,
        _ if reply.no_room => Attempt::Overloaded,
        Ok(status) => Attempt::Answered(Answer {
            status,
            body: reply.body,
            index: (reply.index > 0).then_some(reply.index),
        }),
        Err(_) => Attempt::Unknown,
    }
}

/// Waits until there is a leader, and either the leader or this node's role differs from `known`.
pub(super) async fn other_leader(leadership: &mut watch::Receiver<Leadership>, known: &Leadership) {
    let is_other = |now: &Leadership| {
        now.leader.is_some() && (now.leader != known.leader || now.is_me != known.is_me)
    };
    if leadership.wait_for(is_other).await.is_err() {
        // Consensus has stopped, so leadership no longer changes; the deadline ends the wait.
        std::future::pending::<()>().await;
    }
}

/// Waits for `delay` or for a new leader, and returns false if the deadline comes first. Without a leader, it waits only for a new leader.
pub(super) async fn pause(
    leadership: &mut watch::Receiver<Leadership>,
    known: &Leadership,
    delay: Duration,
    deadline: Instant,
) -> bool {
    let has_leader = known.leader.is_some();
    let delay = async {
        if has_leader {
            sleep(delay).await;
        } else {
            std::future::pending::<()>().await;
        }
    };
    let news = async {
        tokio::select! {
            () = delay => {}
            () = other_leader(leadership, known) => {}
        }
    };
    timeout_at(deadline, news).await.is_ok()
}

/// Converts a call's id to the `RequestId` in the Raft log. A UUID, as the listener assigns, keeps its digits. Any other text is hashed.
pub(super) fn request_id(text: &str) -> RequestId {
    if is_seeded(Bug::FreshIdOnRetry) {
        return RequestId::from_u128(entropy::number());
    }
    let mut digits = String::with_capacity(text.len());
    digits.extend(text.chars().filter(|c| *c != '-'));
    digits.parse().unwrap_or_else(|_| {
        let digest = Sha256::digest(text);
        RequestId::from_u128(u128::from_be_bytes(
            digest[..16].try_into().expect("SHA-256 has 32 bytes"),
        ))
    })
}
