//! An agent's stream from start to end: Register, then a [`Session`] or a refusal, and a disconnect that is recorded in the state.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::Command;
use quorate_proto::agent::refused::Code;
use quorate_proto::agent::{FromAgent, Refused, Register, from_agent};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};
use tonic::Streaming;

use super::Dispatcher;
use super::enrol::{Enrolled, enrol};
use super::messages::{Message, SILENCE, refused};
use super::session::{Ending, Outbox, Session};
use super::submit::{item, submit};

/// How long a new stream may take to say who it is.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long this node goes on saying that an agent is gone. After that the leader has noticed its silence by itself.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// A stream that was opened.
pub(super) struct Conversation {
    dispatcher: Arc<Dispatcher>,
    /// The fingerprint of the agent's certified key; `None` without TLS.
    key: Option<String>,
    hear: Streaming<FromAgent>,
    say: Outbox,
    seat: OwnedSemaphorePermit,
}

impl Conversation {
    pub(super) fn new(
        dispatcher: Arc<Dispatcher>,
        key: Option<String>,
        hear: Streaming<FromAgent>,
        say: Outbox,
        seat: OwnedSemaphorePermit,
    ) -> Self {
        Self {
            dispatcher,
            key,
            hear,
            say,
            seat,
        }
    }

    /// Runs until either side ends it.
    pub(super) async fn run(mut self) {
        let initialized = tokio::select! {
            () = self.dispatcher.stop.cancelled() => return,
            () = self.say.closed() => return,
            initialized = begin(&self.dispatcher, self.key.as_deref(), &mut self.hear) => initialized,
        };
        let enrolled = match initialized {
            Ok(enrolled) => enrolled,
            Err(refusal) => {
                tracing::info!(reason = %refusal.message, "agent refused");
                count_registration("refused");
                return part(&self.say, refusal).await;
            }
        };
        count_registration("accepted");
        self.converse(enrolled).await;
    }

    async fn converse(mut self, me: Enrolled) {
        let ending = Session::new(Arc::clone(&self.dispatcher), me.clone(), self.say.clone())
            .run(&mut self.hear)
            .await;
        tracing::info!(instance = %me.instance, why = %ending, "agent left");
        if let Some(refusal) = last_message(&ending) {
            part(&self.say, refusal).await;
        }
        let Self {
            dispatcher,
            hear,
            say,
            seat,
            ..
        } = self;
        drop((hear, say, seat));
        if is_gone(&ending) {
            record_disconnect(&dispatcher, &me).await;
        }
    }
}

async fn begin(
    dispatcher: &Dispatcher,
    key: Option<&str>,
    hear: &mut Streaming<FromAgent>,
) -> Result<Enrolled, Refused> {
    let first = timeout(REGISTER_TIMEOUT, hear.message()).await;
    let register: Register = match first {
        Ok(Ok(Some(FromAgent {
            body: Some(from_agent::Body::Register(register)),
        }))) => register,
        Ok(Ok(_)) => return Err(refused(Code::Invalid, "the first message must be Register")),
        Ok(Err(_)) | Err(_) => {
            return Err(refused(Code::Retry, "the stream did not begin in time"));
        }
    };
    enrol(dispatcher, register, key).await
}

/// The last message before the stream is closed, if any.
fn last_message(ending: &Ending) -> Option<Refused> {
    let code = match ending {
        Ending::Superseded => Code::Superseded,
        Ending::Gone => Code::Inactive,
        Ending::Lapsed | Ending::Uncommitted(_) | Ending::Backlog => Code::Retry,
        Ending::Invalid(_) => Code::Invalid,
        Ending::Leaving | Ending::Parted | Ending::Silent | Ending::Stuck => return None,
    };
    Some(refused(code, ending.to_string()))
}

/// Whether the disconnect has to be recorded. A node that shuts down does not record it: its agents reconnect elsewhere first.
fn is_gone(ending: &Ending) -> bool {
    match ending {
        Ending::Parted
        | Ending::Silent
        | Ending::Stuck
        | Ending::Uncommitted(_)
        | Ending::Backlog
        | Ending::Invalid(_) => true,
        Ending::Leaving | Ending::Superseded | Ending::Gone | Ending::Lapsed => false,
    }
}

/// Sends the last message, unless the agent no longer reads.
async fn part(say: &Outbox, refusal: Refused) {
    let Message(word) = refusal.into();
    // An agent that does not read it has left, and needs no reason.
    let _ = timeout(SILENCE, say.send(Ok(word))).await;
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
