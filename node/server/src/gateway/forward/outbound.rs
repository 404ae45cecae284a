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

use super::{MESSAGES_AHEAD, WAITING, gather, turn};

/// gRPC's message limit: one response of the greatest size, plus a full message before it.
const ANSWERS_BYTES: usize = 8 << 20;
/// A leader whose program knows no lines is asked again after this: by then it may run another.
const ASK_AGAIN: Duration = Duration::from_secs(60);

/// What came of passing a call on.
#[derive(Debug)]
pub(in super::super) enum Passed {
    /// The leader's answer.
    Answered(SubmitReply),
    /// The leader never heard of it.
    Unsent,
    /// The stream broke after the call was sent, so the outcome is unknown.
    Lost,
    /// The leader's program is of before there were lines. The call was not sent, and has to go by itself.
    ByItself(SubmitRequest),
}

/// The leader and its term.
type LeaderTerm = (NodeId, u64);

/// This node's stream to the leader. Each term and each connection has its own, because a node that leads again may have another address and version.
pub(in super::super) struct Lines {
    /// Where lines run.
    runtime: Handle,
    now: Mutex<Option<(LeaderTerm, Arc<Line>)>>,
}

impl Lines {
    /// No line yet.
    pub(in super::super) fn new(runtime: Handle) -> Self {
        Self {
            runtime,
            now: Mutex::default(),
        }
    }

    /// The line to `leader` in `term`, over what `connect` gives if there is none that works. Calls on the line before it are carried to their end.
    pub(in super::super) fn to(
        &self,
        leader: NodeId,
        term: u64,
        connect: impl FnOnce() -> Wire,
    ) -> Arc<Line> {
        let office = (leader, term);
        let mut now = self.now.lock();
        if let Some((known, line)) = &*now
            && *known == office
            && !line.calls.is_closed()
        {
            return Arc::clone(line);
        }
        let line = Arc::new(Line::open(connect(), &self.runtime));
        *now = Some((office, Arc::clone(&line)));
        line
    }
}

/// A stream to a leader. It ends when its last handle is dropped.
pub(in super::super) struct Line {
    calls: mpsc::Sender<Waiting>,
    _carrying: AbortOnDropHandle<()>,
}

/// A call on its way, and who waits for what comes of it.
struct Waiting {
    call: SubmitRequest,
    answer: oneshot::Sender<Passed>,
}

impl Line {
    fn open(wire: Wire, runtime: &Handle) -> Self {
        let (calls, waiting) = mpsc::channel(WAITING);
        Self {
            calls,
            _carrying: AbortOnDropHandle::new(runtime.spawn(carry(wire, waiting))),
        }
    }

    /// Forwards a call and waits for its result. Dropping the future cancels the call.
    pub(in super::super) async fn pass_on(&self, call: SubmitRequest) -> Passed {
        let (answer, answered) = oneshot::channel();
        if self.calls.send(Waiting { call, answer }).await.is_err() {
            return Passed::Unsent;
        }
        answered.await.unwrap_or(Passed::Lost)
    }
}

/// Opens the stream and carries calls until it breaks. The first call leaves when the leader has taken the stream: so it is known of all that wait
/// until then that they were not sent.
async fn carry(wire: Wire, mut waiting: mpsc::Receiver<Waiting>) {
    let (messages, body) = mpsc::channel(MESSAGES_AHEAD);
    let mut client = RelayClient::new(wire).max_decoding_message_size(ANSWERS_BYTES);
    let mut unsent: fn(SubmitRequest) -> Passed = |_| Passed::Unsent;
    match client.session(ReceiverStream::new(body)).await {
        Ok(answers) => converse(&messages, answers.into_inner(), &mut waiting).await,
        Err(status) if status.code() == Code::Unimplemented => {
            unsent = Passed::ByItself;
            let _ = timeout(ASK_AGAIN, give_back(&mut waiting, unsent)).await;
        }
        Err(status) => {
            tracing::debug!(code = ?status.code(), message = status.message(), "there is no connection to the leader");
        }
    }
    // Later callers open a new stream.
    waiting.close();
    give_back(&mut waiting, unsent).await;
}

async fn give_back(waiting: &mut mpsc::Receiver<Waiting>, unsent: fn(SubmitRequest) -> Passed) {
    while let Some(Waiting { call, answer }) = waiting.recv().await {
        let _ = answer.send(unsent(call));
    }
}

/// A call that has no response when this ends has an unknown outcome.
async fn converse(
    messages: &mpsc::Sender<Calls>,
    mut answers: Streaming<Answers>,
    waiting: &mut mpsc::Receiver<Waiting>,
) {
    let mut callers = Callers::default();
    loop {
        tokio::select! {
            biased;
            heard = answers.message() => match heard {
                Ok(Some(heard)) => callers.hear(heard),
                Ok(None) => return,
                Err(status) => {
                    tracing::debug!(code = ?status.code(), message = status.message(), "the connection to the leader was lost");
                    return;
                }
            },
            taken = turn(messages, waiting) => {
                let Some((room, first)) = taken else { return };
                let taken = gather(first, waiting, |one: &Waiting| one.call.body.len()).await;
                room.send(callers.message(taken));
            }
        }
    }
}

/// The waiting callers, by the number of the call.
#[derive(Default)]
struct Callers {
    last: u64,
    waiting: BTreeMap<u64, oneshot::Sender<Passed>>,
}

impl Callers {
    /// Numbers these calls, except those whose callers have given up, and lists the earlier ones that were cancelled. If no further call follows, the
    /// leader is not notified: their own deadlines end them.
    fn message(&mut self, taken: Vec<Waiting>) -> Calls {
        let mut given_up = Vec::new();
        self.waiting.retain(|number, caller| {
            let is_given_up = caller.is_closed();
            if is_given_up {
                given_up.push(*number);
            }
            !is_given_up
        });
        let mut calls = Vec::with_capacity(taken.len());
        for Waiting { call, answer } in taken {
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

    fn hear(&mut self, heard: Answers) {
        for reply in heard.answers {
            if let Some(caller) = self.waiting.remove(&reply.number) {
                let _ = caller.send(Passed::Answered(reply));
            }
        }
    }
}
