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
const APART: Duration = Duration::from_millis(10);
/// The next call waits so long for the one before. That may be lost, or at a leader who is gone: then it is waited for beside the others.
const HELD_UP: Duration = Duration::from_millis(500);

type Answer = Result<Proposed, ProposeError>;

/// A proposal before its hop.
struct Waiting {
    items: Vec<Bytes>,
    deadline: Instant,
    answer: oneshot::Sender<Answer>,
}

/// The connection to the leader. Clones share it.
#[derive(Clone)]
pub(crate) struct ProposalForwarder {
    queue: mpsc::Sender<Waiting>,
}

/// Makes the way, and the work behind it, which runs until `stop`.
pub(crate) fn hop(
    calls: Calls,
    leadership: watch::Receiver<Leadership>,
    stop: CancellationToken,
) -> (ProposalForwarder, impl Future<Output = ()>) {
    let (queue, waiting) = mpsc::channel(WAITING);
    (ProposalForwarder { queue }, async move {
        let carrying = carry(calls, leadership, waiting);
        stop.run_until_cancelled(carrying).await;
    })
}

impl ProposalForwarder {
    /// Has the leader propose encoded `items`, in company with what others propose at the same time.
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

async fn carry(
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
        let next = Instant::now() + APART;
        under_way.push(group.travel(&calls, leadership.clone()));
        let _ = timeout(HELD_UP, under_way.next()).await;
        sleep_until(next).await;
    }
}

/// What travels together, and who waits for which part of the answer.
struct Group {
    items: Vec<Bytes>,
    /// The latest deadline of its callers.
    deadline: Instant,
    waiting: Vec<(usize, oneshot::Sender<Answer>)>,
}

impl Group {
    /// `first`, and what waits behind it, until an entry is full. Nobody waits for what is given up already: it is left out.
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

    async fn travel(self, calls: &Calls, mut leadership: watch::Receiver<Leadership>) {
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
                answer = pass_on(calls, leader, items, deadline) => answer,
                // The leader has changed, and the old one may never answer.
                () = other_leader(&mut leadership, &now) => Err(ProposeError::Timeout),
            },
            // It moved while they waited.
            Some(_) | None => Err(ProposeError::NotLeader { leader: None }),
        };
        share_out(answer, waiting);
    }
}

/// Gives each caller its part of the response. One that has given up is skipped.
fn share_out(answer: Answer, waiting: Vec<(usize, oneshot::Sender<Answer>)>) {
    match answer {
        Ok(Proposed { index, outcomes }) => {
            let mut outcomes = outcomes.into_iter();
            for (count, answer) in waiting {
                let outcomes = outcomes.by_ref().take(count).collect();
                let _ = answer.send(Ok(Proposed { index, outcomes }));
            }
        }
        Err(error) => {
            // One of them asked for what the cluster does not know yet. Whose fault it was, each finds out by himself.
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

/// Has `leader` propose encoded `items`, and nothing else with them.
pub(crate) async fn pass_on(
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

/// A proposal's refusal as a status, for the way back to the node that forwarded it.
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

/// Decodes it at the sender. Any error that does not state that nothing was proposed leaves the outcome unknown.
fn error_of(status: &Status) -> ProposeError {
    match status.code() {
        Code::ResourceExhausted => ProposeError::Overloaded,
        Code::Unimplemented => ProposeError::TooEarly(status.message().to_owned()),
        _ => ProposeError::Timeout,
    }
}
