//! One try of a write: here if this node leads, else one hop to the leader. Whether and how often to try is the gateway's affair.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::Operation;
use quorate_bugs::{Bug, is_seeded};
use quorate_core::ids::RequestId;
use quorate_proto::peer::relay_client::RelayClient;
use quorate_proto::peer::{SubmitReply, SubmitRequest};
use quorate_raft::{Consensus, Leadership, Member};
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use super::forward::{Lines, Passed};
use super::{Answer, Call, request};
use crate::entropy;
use crate::executor::{Executor, RetryReason};

/// Pause before a new try where no change of leader is seen: about a commit, so as neither to be late nor to hammer.
pub(super) const TRY_PAUSE: Duration = Duration::from_millis(50);
/// A hop gets this much less time than its caller, so that its answer, or what is known without one, still arrives.
const HOP_MARGIN: Duration = Duration::from_millis(20);

/// The result of one attempt.
#[derive(Debug)]
pub(super) enum Attempt {
    /// The answer, be it a success or a refusal.
    Answered(Answer),
    /// No leader received it, and nothing was changed.
    NotThere,
    /// The leader has no room for the call, and has not looked at it.
    Overloaded,
    /// It may have been carried out. The same request id finds that out.
    Unknown,
}

/// The ways of a write.
#[derive(Clone)]
pub(super) struct Route {
    consensus: Consensus,
    executor: Executor,
    lines: Arc<Lines>,
}

impl Route {
    /// Lines to leaders run on the caller's runtime.
    pub(super) fn new(consensus: Consensus, executor: Executor) -> Self {
        Self {
            consensus,
            executor,
            lines: Arc::new(Lines::new(Handle::current())),
        }
    }

    /// Tries where `leadership` says that the leader is.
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
                    Attempt::NotThere => "not_leader",
                    Attempt::Overloaded => "no_room",
                    Attempt::Unknown => "unknown",
                };
                metrics::counter!("quorate_gateway_forwarded_total", "result" => result)
                    .increment(1);
                tried
            }
            None => Attempt::NotThere,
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
        let line = self.lines.to(leader.node, term, connect);
        match line.pass_on(message).await {
            Passed::Answered(reply) => settled(reply),
            Passed::Unsent => Attempt::NotThere,
            Passed::Lost => Attempt::Unknown,
            Passed::ByItself(message) => self.submit(leader, message, time_limit).await,
        }
    }

    /// The hop to a leader whose program takes calls one by one.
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
                tracing::debug!(%leader, code = ?status.code(), message = status.message(), "hop failed");
                match status.code() {
                    // The leader did not execute a call that it could not decode.
                    Code::InvalidArgument | Code::Unimplemented | Code::Unauthenticated => {
                        Attempt::NotThere
                    }
                    _ => Attempt::Unknown,
                }
            }
        }
    }
}

/// Tries here.
async fn here(executor: &Executor, operation: &'static Operation, call: &Call) -> Attempt {
    match executor.change(operation, &request(call)).await {
        Ok(answer) => Attempt::Answered(answer.map_or_else(Answer::from, Answer::from)),
        Err(RetryReason::NotLeader) => Attempt::NotThere,
        Err(RetryReason::Unknown) => Attempt::Unknown,
    }
}

fn settled(reply: SubmitReply) -> Attempt {
    match u16::try_from(reply.status) {
        _ if reply.not_leader => Attempt::NotThere,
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

/// Waits until a leader other than the one in `known` is known, or this node's part in it changes.
pub(super) async fn other_leader(leadership: &mut watch::Receiver<Leadership>, known: &Leadership) {
    let is_other = |now: &Leadership| {
        now.leader.is_some() && (now.leader != known.leader || now.is_me != known.is_me)
    };
    if leadership.wait_for(is_other).await.is_err() {
        // Consensus has stopped, so leadership no longer changes; the deadline ends the wait.
        std::future::pending::<()>().await;
    }
}

/// Waits for a `moment`, or for another leader; false at the deadline. Without a leader it waits for the next change of leadership.
pub(super) async fn pause(
    leadership: &mut watch::Receiver<Leadership>,
    known: &Leadership,
    moment: Duration,
    deadline: Instant,
) -> bool {
    let has_leader = known.leader.is_some();
    let moment = async {
        if has_leader {
            sleep(moment).await;
        } else {
            std::future::pending::<()>().await;
        }
    };
    let news = async {
        tokio::select! {
            () = moment => {}
            () = other_leader(leadership, known) => {}
        }
    };
    timeout_at(deadline, news).await.is_ok()
}

/// The replicated id of a call. The listener gives calls UUIDs, whose digits it is; of any other text it is a digest.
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
