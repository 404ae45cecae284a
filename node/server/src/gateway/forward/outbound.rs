//! The forwarding node's end of the stream: sends calls to the leader, and routes each response to its caller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::ids::NodeId;
use quorate_proto::peer::relay_client::RelayClient;
use quorate_proto::peer::{Answers, Calls, SubmitReply, SubmitRequest};
use quorate_raft::Wire;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Streaming};

use super::{MESSAGES_AHEAD, WAITING, gather, next_ready};

/// gRPC's message limit: one response of the greatest size, plus a full message before it.
const ANSWERS_BYTES: usize = 8 << 20;
/// How long to wait before offering a stream again to a leader that does not support it. The leader may have been upgraded by then.
const ASK_AGAIN: Duration = Duration::from_secs(60);

/// The outcome of forwarding a call.
#[derive(Debug)]
pub(in super::super) enum ForwardOutcome {
    /// The leader's answer.
    Answered(SubmitReply),
    /// The call was not sent, so the leader cannot have executed it.
    Unsent,
    /// The stream broke after the call was sent, so the outcome is unknown.
    Lost,
    /// The leader's release has no forwarding streams. The call was not sent, and needs a separate RPC.
    NeedsSeparateRpc(SubmitRequest),
}

/// The leader and its term.
type LeaderTerm = (NodeId, u64);

/// Holds this node's current stream to the leader. Each term and each connection gets a new stream, because a node that leads
/// again may have another address and version.
pub(in super::super) struct LeaderStreams {
    /// The runtime that streams run on.
    runtime: Handle,
    now: Mutex<Option<(LeaderTerm, Arc<LeaderStream>)>>,
}

impl LeaderStreams {
    /// Opens no stream yet. The first call to [`Self::to`] does.
    pub(in super::super) fn new(runtime: Handle) -> Self {
        Self {
            runtime,
            now: Mutex::default(),
        }
    }

    /// The stream to `leader` in `term`. If no working stream exists, one is opened with `connect`. Calls on the previous stream
    /// run to completion.
    pub(in super::super) fn to(
        &self,
        leader: NodeId,
        term: u64,
        connect: impl FnOnce() -> Wire,
    ) -> Arc<LeaderStream> {
        let leader_term = (leader, term);
        let mut now = self.now.lock();
        if let Some((known, stream)) = &*now
            && *known == leader_term
            && !stream.calls.is_closed()
        {
            return Arc::clone(stream);
        }
        let stream = Arc::new(LeaderStream::open(connect(), &self.runtime));
        *now = Some((leader_term, Arc::clone(&stream)));
        stream
    }
}

/// A stream to a leader. It ends when its last handle is dropped.
pub(in super::super) struct LeaderStream {
    calls: mpsc::Sender<QueuedCall>,
    _task: AbortOnDropHandle<()>,
}

/// A queued call, and the channel for its outcome.
struct QueuedCall {
    call: SubmitRequest,
    answer: oneshot::Sender<ForwardOutcome>,
}

impl LeaderStream {
    fn open(wire: Wire, runtime: &Handle) -> Self {
        let (calls, waiting) = mpsc::channel(WAITING);
        Self {
            calls,
            _task: AbortOnDropHandle::new(runtime.spawn(run_stream(wire, waiting))),
        }
    }

    /// Forwards a call and waits for its result. Dropping the future cancels the call.
    pub(in super::super) async fn forward(&self, call: SubmitRequest) -> ForwardOutcome {
        let (answer, answered) = oneshot::channel();
        if self.calls.send(QueuedCall { call, answer }).await.is_err() {
            return ForwardOutcome::Unsent;
        }
        answered.await.unwrap_or(ForwardOutcome::Lost)
    }
}

/// Opens the stream, and forwards calls until it breaks. No call is sent before the leader has accepted the stream. So if opening
/// fails, all queued calls are known to be unsent.
async fn run_stream(wire: Wire, mut waiting: mpsc::Receiver<QueuedCall>) {
    let (messages, body) = mpsc::channel(MESSAGES_AHEAD);
    let mut client = RelayClient::new(wire).max_decoding_message_size(ANSWERS_BYTES);
    let mut unsent: fn(SubmitRequest) -> ForwardOutcome = |_| ForwardOutcome::Unsent;
    match client.session(ReceiverStream::new(body)).await {
        Ok(answers) => exchange(&messages, answers.into_inner(), &mut waiting).await,
        Err(status) if status.code() == Code::Unimplemented => {
            unsent = ForwardOutcome::NeedsSeparateRpc;
            let _ = timeout(ASK_AGAIN, return_unsent(&mut waiting, unsent)).await;
        }
        Err(status) => {
            tracing::debug!(code = ?status.code(), message = status.message(), "there is no connection to the leader");
        }
    }
    // Later callers open a new stream.
    waiting.close();
    return_unsent(&mut waiting, unsent).await;
}

async fn return_unsent(
    waiting: &mut mpsc::Receiver<QueuedCall>,
    unsent: fn(SubmitRequest) -> ForwardOutcome,
) {
    while let Some(QueuedCall { call, answer }) = waiting.recv().await {
        let _ = answer.send(unsent(call));
    }
}

/// Sends calls and receives responses until the stream ends. A call that has no response by then has an unknown outcome.
async fn exchange(
    messages: &mpsc::Sender<Calls>,
    mut answers: Streaming<Answers>,
    waiting: &mut mpsc::Receiver<QueuedCall>,
) {
    let mut callers = Callers::default();
    loop {
        tokio::select! {
            biased;
            received = answers.message() => match received {
                Ok(Some(received)) => callers.deliver(received),
                Ok(None) => return,
                Err(status) => {
                    tracing::debug!(code = ?status.code(), message = status.message(), "the connection to the leader was lost");
                    return;
                }
            },
            taken = next_ready(messages, waiting) => {
                let Some((permit, first)) = taken else { return };
                let taken = gather(first, waiting, |one: &QueuedCall| one.call.body.len()).await;
                permit.send(callers.message(taken));
            }
        }
    }
}

/// The waiting callers, by the number of the call.
#[derive(Default)]
struct Callers {
    last: u64,
    waiting: BTreeMap<u64, oneshot::Sender<ForwardOutcome>>,
}

impl Callers {
    /// Builds the next message. It numbers the calls whose callers still wait, and lists earlier calls that were cancelled.
    /// Cancellations are only sent with a new call. Without a new call, the cancelled calls end at their deadlines.
    fn message(&mut self, taken: Vec<QueuedCall>) -> Calls {
        let mut given_up = Vec::new();
        self.waiting.retain(|number, caller| {
            let is_given_up = caller.is_closed();
            if is_given_up {
                given_up.push(*number);
            }
            !is_given_up
        });
        let mut calls = Vec::with_capacity(taken.len());
        for QueuedCall { call, answer } in taken {
            if !answer.is_closed() {
                self.last += 1;
                self.waiting.insert(self.last, answer);
                calls.push(SubmitRequest {
                    number: self.last,
                    ..call
                });
            }
        }
        Calls { calls, given_up }
    }

    fn deliver(&mut self, received: Answers) {
        for reply in received.answers {
            if let Some(caller) = self.waiting.remove(&reply.number) {
                let _ = caller.send(ForwardOutcome::Answered(reply));
            }
        }
    }
}
