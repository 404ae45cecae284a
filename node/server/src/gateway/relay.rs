//! Receives the writes that other nodes forward. They are executed if this node leads and is below its limit, and never forwarded again.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use quorate_aws::exception::Exception;
use quorate_proto::peer::relay_server::Relay;
use quorate_proto::peer::{
    Answers, Calls, JoinReply, JoinRequest, StatusReply, StatusRequest, SubmitReply, SubmitRequest,
};
use quorate_raft::Member;
use quorate_services::{Caller, OperationKind};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request as Message, Response, Status, Streaming};

use super::{Answer, Gateway, forward, join, route};
use crate::executor::{Request, RetryReason};

/// The longest timeout of a call. A longer one is a mistake, and the cap keeps the deadline from overflowing.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// Serves other nodes.
pub struct RelayService {
    gateway: Arc<Gateway>,
}

impl RelayService {
    pub(super) fn new(gateway: Gateway) -> Self {
        Self {
            gateway: Arc::new(gateway),
        }
    }
}

#[tonic::async_trait]
impl Relay for RelayService {
    type SessionStream = BoxStream<'static, Result<Answers, Status>>;

    async fn submit(
        &self,
        message: Message<SubmitRequest>,
    ) -> Result<Response<SubmitReply>, Status> {
        let execution = execute(Arc::clone(&self.gateway), message.into_inner());
        let execution = AbortOnDropHandle::new(self.gateway.runtime.spawn(execution));
        match execution.await {
            Ok(reply) if reply.outcome_unknown => {
                Err(Status::deadline_exceeded("the outcome is unknown"))
            }
            Ok(reply) => Ok(Response::new(reply)),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    async fn session(
        &self,
        message: Message<Streaming<Calls>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let gateway = Arc::clone(&self.gateway);
        let execute = move |call| execute(gateway, call);
        let answers = forward::serve_stream(&self.gateway.runtime, message.into_inner(), execute);
        Ok(Response::new(answers))
    }

    async fn status(
        &self,
        message: Message<StatusRequest>,
    ) -> Result<Response<StatusReply>, Status> {
        let own_status =
            crate::executor::nodes::own_status(&self.gateway.executor, message.into_inner()).await;
        Ok(Response::new(own_status))
    }

    async fn join(&self, message: Message<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let reply = join::admit_node(&self.gateway, message).await;
        Ok(Response::new(reply))
    }
}

/// Executes a forwarded call if this node leads and has capacity. Both are checked at once, before the future runs, because a
/// waiting call uses memory too.
fn execute(
    gateway: Arc<Gateway>,
    submitted: SubmitRequest,
) -> impl Future<Output = SubmitReply> + Send {
    let admitted = match leader_hint_unless_leading(&gateway, submitted.leader_term) {
        Some(hint) => Err(not_leader(hint)),
        None => gateway.admission.admit(submitted).ok_or_else(no_room),
    };
    async move {
        match admitted {
            Ok((submitted, _share)) => execute_as_leader(&gateway, submitted).await,
            Err(reply) => reply,
        }
    }
}

async fn execute_as_leader(gateway: &Gateway, submitted: SubmitRequest) -> SubmitReply {
    let operation = quorate_services::find(&submitted.service, &submitted.operation)
        .ok()
        .filter(|operation| operation.kind() == OperationKind::Write);
    let Some(operation) = operation else {
        tracing::debug!(
            operation = submitted.operation,
            "another node forwarded an operation that is not a write"
        );
        return not_leader(String::new());
    };
    let request = request(submitted);
    match gateway.executor.change(operation, &request).await {
        Ok(answer) => {
            let answer = answer.map_or_else(Answer::from, Answer::from);
            SubmitReply {
                status: answer.status.into(),
                body: answer.body,
                index: answer.index.unwrap_or_default(),
                ..SubmitReply::default()
            }
        }
        Err(RetryReason::NotLeader) => not_leader(String::new()),
        Err(RetryReason::Unknown) => SubmitReply {
            outcome_unknown: true,
            ..SubmitReply::default()
        },
    }
}

/// Returns `None` if this node leads in `term`, the term for which the call was sent. Otherwise returns the leader's address,
/// which is empty if unknown.
///
/// A call from an earlier term must not run. A connection can delay a call beyond the end of a term. By then the sender has
/// retried elsewhere, and may have told its caller that nothing was changed.
fn leader_hint_unless_leading(gateway: &Gateway, term: u64) -> Option<String> {
    let leadership = gateway.consensus.leadership();
    let now = leadership.borrow();
    let address = |leader: &Member| leader.peer_address.clone();
    let leads = now.is_me && now.term == term;
    (!leads).then(|| now.leader.as_ref().map(address).unwrap_or_default())
}

fn not_leader(leader_hint: String) -> SubmitReply {
    SubmitReply {
        not_leader: true,
        leader_hint,
        ..SubmitReply::default()
    }
}

/// The reply for a call that was rejected unread because of overload.
fn no_room() -> SubmitReply {
    let refusal = Answer::from(Exception::throttled());
    SubmitReply {
        status: refusal.status.into(),
        body: refusal.body,
        no_room: true,
        ..SubmitReply::default()
    }
}

/// Converts a forwarded call to the executor's request.
fn request(submitted: SubmitRequest) -> Request {
    let account = submitted.principal.split(':').nth(4).unwrap_or_default();
    let time_limit = Duration::from_millis(submitted.deadline_ms).min(TIMEOUT_MAX);
    Request {
        id: route::request_id(&submitted.request_id),
        body: submitted.body,
        caller: Caller {
            account: account.to_owned(),
            arn: submitted.principal,
            user_id: submitted.user_id,
            context: serde_json::from_str(&submitted.context).unwrap_or_default(),
            access_key_id: submitted.access_key_id,
        },
        at: None,
        deadline: Instant::now() + time_limit,
    }
}
