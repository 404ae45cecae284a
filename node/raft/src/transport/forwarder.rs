//! Forwards proposals to the leader. Proposals that arrive during a call, or just after one, are batched into the next message and there into one
//! entry. Sent alone, each would cost both nodes a call with headers and a dozen wake-ups, and hundreds of agents report at once.
//!
//! Each caller gets its own part of the response. `submit` decides on retries.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt as _};
use quorate_core::codec;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::Calls;
use crate::leadership::{Leadership, other_leader};
use crate::membership::Member;
use crate::proposals::{ENTRY_BYTES, ENTRY_ITEMS, ProposeError, Proposed};

/// Proposals that may wait for the next call. Further callers block.
const WAITING: usize = 1024;
/// The least time between two calls. An agent's report is not urgent, and under light load none has to wait.
const CALL_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// How long a call waits for the previous call to finish. After that both run concurrently, because the previous call may be lost
/// or its leader may be down.
const PREVIOUS_CALL_WAIT: Duration = Duration::from_millis(500);

type Answer = Result<Proposed, ProposeError>;

/// A proposal that is waiting to be forwarded.
struct Waiting {
    items: Vec<Bytes>,
    deadline: Instant,
    answer: oneshot::Sender<Answer>,
}

/// The handle through which proposals are forwarded. Clones share one queue.
#[derive(Clone)]
pub(crate) struct ProposalForwarder {
    queue: mpsc::Sender<Waiting>,
}

/// Returns the handle and the background task that serves it. The task runs until `stop` is cancelled.
pub(crate) fn start(
    calls: Calls,
    leadership: watch::Receiver<Leadership>,
    stop: CancellationToken,
) -> (ProposalForwarder, impl Future<Output = ()>) {
    let (queue, waiting) = mpsc::channel(WAITING);
    (ProposalForwarder { queue }, async move {
        let carrying = run(calls, leadership, waiting);
        stop.run_until_cancelled(carrying).await;
    })
}

impl ProposalForwarder {
    /// Forwards encoded `items` to the leader, batched with concurrent proposals.
    pub(crate) async fn take(&self, items: Vec<Bytes>, deadline: Instant) -> Answer {
        let (answer, answered) = oneshot::channel();
        let waiting = Waiting {
            items,
            deadline,
            answer,
        };
        let carried = async {
            let queued = self.queue.send(waiting).await;
            queued.map_err(|_| ProposeError::Stopped)?;
            // The task that would answer may have ended during the call. The outcome is then unknown.
            answered.await.unwrap_or(Err(ProposeError::Timeout))
        };
        let carried = timeout_at(deadline, carried).await;
        carried.unwrap_or(Err(ProposeError::Timeout))
    }
}

async fn run(
    calls: Calls,
    leadership: watch::Receiver<Leadership>,
    mut queue: mpsc::Receiver<Waiting>,
) {
    let mut under_way = FuturesUnordered::new();
    loop {
        let first = tokio::select! {
            Some(()) = under_way.next() => continue,
            first = queue.recv() => first,
        };
        let Some(first) = first else { return };
        let group = Group::gather(first, &mut queue);
        let next = Instant::now() + CALL_INTERVAL_MIN;
        under_way.push(group.forward(&calls, leadership.clone()));
        let _ = timeout(PREVIOUS_CALL_WAIT, under_way.next()).await;
        sleep_until(next).await;
    }
}

/// A batch of proposals, with each caller's item count and response channel.
struct Group {
    items: Vec<Bytes>,
    /// The latest deadline of its callers.
    deadline: Instant,
    waiting: Vec<(usize, oneshot::Sender<Answer>)>,
}

impl Group {
    /// Batches `first` with queued proposals until they fill an entry. Proposals whose callers have given up are dropped.
    fn gather(first: Waiting, queue: &mut mpsc::Receiver<Waiting>) -> Self {
        let mut group = Self {
            items: Vec::new(),
            deadline: first.deadline,
            waiting: Vec::new(),
        };
        let (mut next, mut bytes) = (Some(first), 0);
        while let Some(one) = next {
            if !one.answer.is_closed() {
                bytes += one.items.iter().map(Bytes::len).sum::<usize>();
                group.deadline = group.deadline.max(one.deadline);
                group.waiting.push((one.items.len(), one.answer));
                group.items.extend(one.items);
            }
            next = if bytes < ENTRY_BYTES && group.items.len() < ENTRY_ITEMS {
                queue.try_recv().ok()
            } else {
                None
            };
        }
        group
    }

    async fn forward(self, calls: &Calls, mut leadership: watch::Receiver<Leadership>) {
        let Self {
            items,
            deadline,
            waiting,
        } = self;
        if waiting.is_empty() {
            return;
        }
        let now = leadership.borrow_and_update().clone();
        let answer = match &now.leader {
            Some(leader) if !now.is_me => tokio::select! {
                answer = forward_to_leader(calls, leader, items, deadline) => answer,
                // The leader has changed, and the old one may never answer.
                () = other_leader(&mut leadership, &now) => Err(ProposeError::Timeout),
            },
            // Leadership changed while the proposals were queued.
            Some(_) | None => Err(ProposeError::NotLeader { leader: None }),
        };
        distribute(answer, waiting);
    }
}

/// Sends each caller its part of the response.
fn distribute(answer: Answer, waiting: Vec<(usize, oneshot::Sender<Answer>)>) {
    match answer {
        Ok(Proposed { index, outcomes }) => {
            let mut outcomes = outcomes.into_iter();
            for (count, answer) in waiting {
                let outcomes = outcomes.by_ref().take(count).collect();
                let _ = answer.send(Ok(Proposed { index, outcomes }));
            }
        }
        Err(error) => {
            // Some proposal in the batch needs a newer state version. `Timeout` makes each caller retry alone, so that only that proposal fails.
            let is_of_one = matches!(error, ProposeError::TooEarly(_)) && waiting.len() > 1;
            let error = if is_of_one {
                ProposeError::Timeout
            } else {
                error
            };
            for (_, answer) in waiting {
                let _ = answer.send(Err(error.clone()));
            }
        }
    }
}

/// Forwards encoded `items` to `leader` in a call of their own.
pub(crate) async fn forward_to_leader(
    calls: &Calls,
    leader: &Member,
    items: Vec<Bytes>,
    deadline: Instant,
) -> Answer {
    let count = items.len();
    let timeout_after = deadline.saturating_duration_since(Instant::now());
    let reply = calls
        .propose(leader, items, timeout_after)
        .await
        .map_err(|status| error_of(&status))?;
    if reply.not_leader {
        return Err(ProposeError::NotLeader {
            leader: reply.leader.map(Member::from),
        });
    }
    let decoded = reply
        .outcomes
        .iter()
        .map(|bytes| codec::decode_outcome(bytes))
        .collect::<Result<Vec<_>, _>>();
    match decoded {
        Ok(outcomes) if outcomes.len() == count => Ok(Proposed {
            index: reply.index,
            outcomes,
        }),
        Ok(_) | Err(_) => {
            tracing::warn!(%leader, "the leader's answer to a proposal cannot be read");
            Err(ProposeError::Timeout)
        }
    }
}

/// Encodes a proposal's error as a gRPC status for the forwarding node.
pub(crate) fn status_of(error: &ProposeError) -> Status {
    let code = match error {
        ProposeError::NotLeader { .. } => Code::FailedPrecondition,
        ProposeError::Timeout => Code::DeadlineExceeded,
        ProposeError::Stopped => Code::Unavailable,
        ProposeError::Overloaded => Code::ResourceExhausted,
        ProposeError::TooLarge { .. } => Code::OutOfRange,
        ProposeError::TooEarly(_) => Code::Unimplemented,
    };
    Status::new(code, error.to_string())
}

/// Decodes the status from [`status_of`]. Unless the status proves that nothing was proposed, the outcome is unknown.
fn error_of(status: &Status) -> ProposeError {
    match status.code() {
        Code::ResourceExhausted => ProposeError::Overloaded,
        Code::Unimplemented => ProposeError::TooEarly(status.message().to_owned()),
        _ => ProposeError::Timeout,
    }
}
