//! An agent's stream from start to end: Register, then a [`Session`] or a refusal, and a disconnect that is recorded in the state.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Command, State};
use quorate_proto::agent::refused::Code;
use quorate_proto::agent::{FromAgent, Refused, Register, from_agent};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use tonic::Streaming;

use super::Dispatcher;
use super::enrol::{Enrolled, enrol};
use super::messages::{Message, SILENCE, refused};
use super::session::{EndReason, Outbox, Session};
use super::submit::{item, submit};

/// How long a new stream may take to send `Register`.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(30);
/// A `Register` that takes longer may be TCP's retransmission on a connection that its agent has abandoned.
const REGISTER_LATE_AFTER: Duration = Duration::from_secs(1);
/// How long this node tries to record an agent's disconnect. By then the leader has noticed the missing heartbeats.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// An agent's open gRPC stream.
pub(super) struct Conversation {
    dispatcher: Arc<Dispatcher>,
    /// The fingerprint of the agent's certified key; `None` without TLS.
    key: Option<String>,
    inbound: Streaming<FromAgent>,
    outbox: Outbox,
    permit: OwnedSemaphorePermit,
}

impl Conversation {
    pub(super) fn new(
        dispatcher: Arc<Dispatcher>,
        key: Option<String>,
        inbound: Streaming<FromAgent>,
        outbox: Outbox,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self {
            dispatcher,
            key,
            inbound,
            outbox,
            permit,
        }
    }

    /// Runs until either side ends it.
    pub(super) async fn run(mut self) {
        let initialized = tokio::select! {
            () = self.dispatcher.stop.cancelled() => return,
            () = self.outbox.closed() => return,
            initialized = begin(&self.dispatcher, self.key.as_deref(), &mut self.inbound) => initialized,
        };
        let enrolled = match initialized {
            Ok(enrolled) => enrolled,
            Err(refusal) => {
                tracing::info!(reason = %refusal.message, "agent refused");
                count_registration("refused");
                return send_refusal(&self.outbox, refusal).await;
            }
        };
        count_registration("accepted");
        self.run_session(enrolled).await;
    }

    async fn run_session(mut self, me: Enrolled) {
        let ending = Session::new(
            Arc::clone(&self.dispatcher),
            me.clone(),
            self.outbox.clone(),
        )
        .run(&mut self.inbound)
        .await;
        tracing::info!(instance = %me.instance, why = %ending, "agent left");
        if let Some(refusal) = last_message(&ending) {
            send_refusal(&self.outbox, refusal).await;
        }
        let Self {
            dispatcher,
            inbound,
            outbox,
            permit,
            ..
        } = self;
        drop((inbound, outbox, permit));
        if is_gone(&ending) {
            record_disconnect(&dispatcher, &me).await;
        }
    }
}

async fn begin(
    dispatcher: &Dispatcher,
    key: Option<&str>,
    inbound: &mut Streaming<FromAgent>,
) -> Result<Enrolled, Refused> {
    let (opened_at, opened_in) = (Instant::now(), dispatcher.consensus.state());
    let first = timeout(REGISTER_TIMEOUT, inbound.message()).await;
    let register: Register = match first {
        Ok(Ok(Some(FromAgent {
            body: Some(from_agent::Body::Register(register)),
        }))) => register,
        Ok(Ok(_)) => return Err(refused(Code::Invalid, "the first message must be Register")),
        Ok(Err(_)) | Err(_) => {
            return Err(refused(
                Code::Retry,
                "the agent did not send Register in time",
            ));
        }
    };
    if opened_at.elapsed() > REGISTER_LATE_AFTER
        && has_new_session(&register, &opened_in, &dispatcher.consensus.state())
    {
        return Err(refused(
            Code::Retry,
            "the instance has registered on another connection since this stream was opened",
        ));
    }
    drop(opened_in);
    enrol(dispatcher, register, key).await
}

/// Whether the registering instance has begun another session between the two states.
fn has_new_session(register: &Register, before: &State, after: &State) -> bool {
    let session =
        |state: &State| Some(state.instance(&register.instance_id.parse().ok()?)?.session);
    session(before) != session(after)
}

/// The last message before the stream is closed, if any.
fn last_message(ending: &EndReason) -> Option<Refused> {
    let code = match ending {
        EndReason::Superseded => Code::Superseded,
        EndReason::Gone => Code::Inactive,
        EndReason::Lapsed
        | EndReason::Encrypted
        | EndReason::Uncommitted(_)
        | EndReason::Backlog => Code::Retry,
        EndReason::Invalid(_) => Code::Invalid,
        EndReason::ShuttingDown
        | EndReason::StreamClosed
        | EndReason::Silent
        | EndReason::Stuck => return None,
    };
    Some(refused(code, ending.to_string()))
}

/// Whether the disconnect has to be recorded. A disconnected instance gets no tasks, so a node records nothing when it sends a healthy
/// agent away, for example during a slow election. If that agent does not register again, the leader notices its silence.
fn is_gone(ending: &EndReason) -> bool {
    match ending {
        EndReason::StreamClosed | EndReason::Silent | EndReason::Stuck | EndReason::Invalid(_) => {
            true
        }
        EndReason::ShuttingDown
        | EndReason::Uncommitted(_)
        | EndReason::Backlog
        | EndReason::Superseded
        | EndReason::Gone
        | EndReason::Lapsed
        | EndReason::Encrypted => false,
    }
}

/// Sends the last message, unless the agent no longer reads.
async fn send_refusal(outbox: &Outbox, refusal: Refused) {
    let Message(message) = refusal.into();
    // An agent that does not read it has left, and needs no reason.
    let _ = timeout(SILENCE, outbox.send(Ok(message))).await;
}

async fn record_disconnect(dispatcher: &Dispatcher, me: &Enrolled) {
    let command = Command::Disconnect {
        instance: me.instance,
        session: me.session,
    };
    let deadline = Instant::now() + LAST_MESSAGE_TIMEOUT;
    let settled = tokio::select! {
        () = dispatcher.stop.cancelled() => return,
        settled = submit(&dispatcher.consensus, item(command), deadline) => settled,
    };
    if let Err(error) = settled {
        tracing::warn!(instance = %me.instance, %error, "could not record that the agent left; the leader will notice");
    }
}

fn count_registration(outcome: &'static str) {
    metrics::counter!("quorate_agent_registrations_total", "outcome" => outcome).increment(1);
}

#[cfg(test)]
mod tests {
    use quorate_raft::ProposeError;

    use super::*;

    #[test]
    fn slow_commits_make_an_agent_register_again_without_disconnecting_its_instance() {
        for ending in [
            EndReason::Uncommitted(ProposeError::Timeout),
            EndReason::Uncommitted(ProposeError::Overloaded),
            EndReason::Backlog,
        ] {
            let code = last_message(&ending).map(|refusal| refusal.code());
            assert_eq!(code, Some(Code::Retry), "{ending}");
            assert!(!is_gone(&ending), "{ending}");
        }
    }
}
