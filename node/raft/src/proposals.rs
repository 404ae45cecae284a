//! Queues this node's proposals, applies backpressure, and batches them into log entries.
//!
//! Each entry costs every node a message, an fsync and a dozen wake-ups, while an extra command in an entry costs little. So only
//! one entry is in flight, and all proposals that arrive meanwhile form the next entry. (With two entries in flight, each is half
//! as large, and the throughput of 64 clients is 10% lower.)
//!
//! If an entry has many proposals and is also slow, the CPUs are saturated. The next entry then waits briefly for more proposals,
//! which does not slow callers and saves 10% of the work.
//!
//! API calls queue separately from agents' reports and controllers' commands. Each queue has its own limits, and they are served alternately. So
//! under any API load, task changes are still recorded and no instance is wrongly considered lost.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use quorate_core::version::{self, StateVersion};
use quorate_core::{Entry, Millis, Outcome};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::membership::Member;
use crate::state_machine::{Raft, View};
use crate::types::{Command, Types};

/// The maximum number of waiting or in-flight items per queue. Further callers are rejected at once, because their results would
/// come too late.
const ADMITTED_ITEMS: usize = 4096;
/// The maximum number of waiting or in-flight bytes per queue, which bounds memory use.
const ADMITTED_BYTES: usize = 32 << 20;
/// The maximum number of items batched into an entry. It bounds how long readers wait for the entry to be applied.
pub(crate) const ENTRY_ITEMS: usize = 256;
/// The maximum size of the items batched into an entry. With its framing, the entry fits one stored log value (192 KiB).
pub(crate) const ENTRY_BYTES: usize = 128 << 10;
/// The maximum size of one proposal. A proposal must fit one entry, and an entry must fit one message.
const PROPOSAL_BYTES: usize = 768 << 10;

/// The pause after an entry that had at least `LARGE_BATCH` proposals and took at least `SLOW_COMMIT`. It is the timer's
/// resolution. Nodes with dedicated CPUs commit in a fraction of `SLOW_COMMIT`.
const BATCH_PAUSE: Duration = Duration::from_millis(1);
const LARGE_BATCH: usize = 8;
const SLOW_COMMIT: Duration = Duration::from_millis(2);

/// The result of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The index of the entry that contains the proposal.
    pub index: u64,
    /// The outcome of each item, in order.
    pub outcomes: Vec<Outcome>,
}

/// Why a proposal has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was proposed: this node does not lead.
    #[error("this node does not lead")]
    NotLeader {
        /// The leader, if it is known here.
        leader: Option<Member>,
    },
    /// The outcome is unknown: the deadline passed, leadership was lost, or this node stopped while the entry was in flight.
    /// Retry with the same request ids.
    #[error("the proposal timed out, and its outcome is unknown")]
    Timeout,
    /// Nothing was proposed: this node's consensus has stopped.
    #[error("this node has stopped")]
    Stopped,
    /// Nothing was proposed: the queue is full.
    #[error("too many writes are pending; try again later")]
    Overloaded,
    /// Nothing was proposed: the items do not fit one entry.
    #[error("a proposal of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The size of the items.
        bytes: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// Nothing was proposed: some nodes are too old to apply the command. The text says which nodes to upgrade.
    #[error("{0}")]
    TooEarly(String),
}

type Answer = Result<Proposed, ProposeError>;

struct Proposal {
    items: Vec<Bytes>,
    bytes: usize,
    answer: oneshot::Sender<Answer>,
    admitted: [OwnedSemaphorePermit; 2],
}

/// The origin of a proposal, which selects its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Callers of the API.
    Callers,
    /// Agents, nodes and controllers.
    Cluster,
}

/// The sending end of one queue, with its limits.
#[derive(Clone)]
struct Admission {
    queue: mpsc::Sender<Proposal>,
    items: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

impl Admission {
    fn open() -> (Self, mpsc::Receiver<Proposal>) {
        let (queue, waiting) = mpsc::channel(ADMITTED_ITEMS);
        let entrance = Self {
            queue,
            items: Arc::new(Semaphore::new(ADMITTED_ITEMS)),
            bytes: Arc::new(Semaphore::new(ADMITTED_BYTES)),
        };
        (entrance, waiting)
    }
}

/// The handle through which commands are proposed. Clones share the queues and limits.
#[derive(Clone)]
pub(crate) struct Proposer {
    view: View,
    callers: Admission,
    cluster: Admission,
}

/// Returns the handle and the background task that serves it. The task runs until `stop` is cancelled.
pub(crate) fn proposer(
    raft: Raft,
    view: View,
    clock: Clock,
    stop: CancellationToken,
) -> (Proposer, impl Future<Output = ()>) {
    let ((callers, called), (cluster, internal)) = (Admission::open(), Admission::open());
    let proposal_queue = ProposalQueue {
        raft,
        clock,
        waiting: Queues {
            first: called,
            second: internal,
        },
        next: None,
    };
    let proposer = Proposer {
        view,
        callers,
        cluster,
    };
    (proposer, proposal_queue.run(stop))
}

impl Proposer {
    /// Proposes the encoded `items` in a single entry, and waits for their outcomes. `needs` is the state version that they require.
    pub(crate) async fn propose(
        &self,
        origin: Origin,
        items: Vec<Bytes>,
        needs: StateVersion,
        deadline: Instant,
    ) -> Answer {
        if deadline <= Instant::now() {
            // The caller has already given up, so do not propose.
            return Err(ProposeError::Timeout);
        }
        version::admit(&self.view.state(), needs)
            .map_err(|why| ProposeError::TooEarly(why.to_string()))?;
        let bytes = items.iter().map(Bytes::len).sum();
        fits(bytes)?;
        let origin = match origin {
            Origin::Callers => &self.callers,
            Origin::Cluster => &self.cluster,
        };
        let admitted = [
            admit(&origin.items, items.len())?,
            admit(&origin.bytes, bytes)?,
        ];
        let (answer, answered) = oneshot::channel();
        let proposal = Proposal {
            items,
            bytes,
            answer,
            admitted,
        };
        origin
            .queue
            .try_send(proposal)
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
                mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped,
            })?;
        // The task that would answer may have ended while the entry is in flight. The outcome is then unknown.
        match timeout_at(deadline, answered).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => Err(ProposeError::Timeout),
        }
    }

    /// The number of items that are queued or in flight.
    pub(crate) fn pending(&self) -> usize {
        let sides = [&self.callers, &self.cluster];
        let pending = |origin: &Admission| ADMITTED_ITEMS - origin.items.available_permits();
        sides.into_iter().map(pending).sum()
    }
}

/// Rejects a proposal that is too large for one entry.
pub(crate) fn fits(bytes: usize) -> Result<(), ProposeError> {
    if bytes > PROPOSAL_BYTES {
        Err(ProposeError::TooLarge {
            bytes,
            limit: PROPOSAL_BYTES,
        })
    } else {
        Ok(())
    }
}

fn admit(limit: &Arc<Semaphore>, amount: usize) -> Result<OwnedSemaphorePermit, ProposeError> {
    let amount = u32::try_from(amount).map_err(|_| ProposeError::Overloaded)?;
    Arc::clone(limit)
        .try_acquire_many_owned(amount)
        .map_err(|_| ProposeError::Overloaded)
}

/// The background task that batches queued proposals into entries.
struct ProposalQueue {
    raft: Raft,
    clock: Clock,
    waiting: Queues,
    /// A dequeued proposal that did not fit the previous entry.
    next: Option<Proposal>,
}

impl ProposalQueue {
    /// Commits one entry at a time. Proposals that arrive meanwhile form the next entry.
    async fn run(mut self, stop: CancellationToken) {
        let working = async {
            while let Some(first) = self.take().await {
                let group = self.group(first);
                if group.is_empty() {
                    continue;
                }
                let (count, begun) = (group.len(), Instant::now());
                commit_batch(self.raft.clone(), self.clock.wall(), group).await;
                if count >= LARGE_BATCH && begun.elapsed() >= SLOW_COMMIT {
                    sleep(BATCH_PAUSE).await;
                }
            }
        };
        // Callers that still wait then get an unknown outcome.
        stop.run_until_cancelled(working).await;
    }

    async fn take(&mut self) -> Option<Proposal> {
        match self.next.take() {
            Some(proposal) => Some(proposal),
            None => self.waiting.recv().await,
        }
    }

    /// Batches `first` with as many queued proposals as fit one entry. Proposals whose callers have given up are dropped.
    fn group(&mut self, first: Proposal) -> Vec<Proposal> {
        let (mut group, mut items, mut bytes) = (Vec::new(), 0, 0);
        let mut candidate = Some(first);
        while let Some(proposal) = candidate {
            if !proposal.answer.is_closed() {
                items += proposal.items.len();
                bytes += proposal.bytes;
                if !group.is_empty() && (items > ENTRY_ITEMS || bytes > ENTRY_BYTES) {
                    self.next = Some(proposal);
                    break;
                }
                group.push(proposal);
            }
            candidate = self.waiting.try_recv();
        }
        group
    }
}

/// Two queues that are read alternately.
struct Queues {
    first: mpsc::Receiver<Proposal>,
    second: mpsc::Receiver<Proposal>,
}

impl Queues {
    fn try_recv(&mut self) -> Option<Proposal> {
        std::mem::swap(&mut self.first, &mut self.second);
        let taken = self.first.try_recv().or_else(|_| self.second.try_recv());
        taken.ok()
    }

    /// Waits for the next proposal. Returns `None` once both queues are closed.
    async fn recv(&mut self) -> Option<Proposal> {
        if let Some(proposal) = self.try_recv() {
            return Some(proposal);
        }
        tokio::select! {
            Some(proposal) = self.first.recv() => Some(proposal),
            Some(proposal) = self.second.recv() => Some(proposal),
            else => None,
        }
    }
}

/// Commits a batch as one entry, and sends each proposal its outcomes.
async fn commit_batch(raft: Raft, at: Millis, group: Vec<Proposal>) {
    let mut items = Vec::with_capacity(ENTRY_ITEMS);
    let mut waiting = Vec::with_capacity(group.len());
    for proposal in group {
        waiting.push((proposal.items.len(), proposal.answer, proposal.admitted));
        items.extend(proposal.items);
    }
    match raft
        .client_write(Command(Entry::encode_with(at, &items)))
        .await
    {
        Ok(written) => {
            let ClientWriteResponse { log_id, data, .. } = written;
            let mut outcomes = data.into_iter();
            for (count, answer, _) in waiting {
                let outcomes = outcomes.by_ref().take(count).collect();
                // Sending fails only if the caller has given up.
                let _ = answer.send(Ok(Proposed {
                    index: log_id.index(),
                    outcomes,
                }));
            }
        }
        Err(error) => {
            let error = to_propose_error(error);
            metrics::counter!("quorate_proposals_failed_total").increment(items.len() as u64);
            for (_, answer, _) in waiting {
                let _ = answer.send(Err(error.clone()));
            }
        }
    }
}

fn to_propose_error(error: RaftError<Types, ClientWriteError<Types>>) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ProposeError::NotLeader {
                leader: forward
                    .leader_id
                    .zip(forward.leader_node)
                    .map(|(node, member)| Member::of(node, &member)),
            }
        }
        // Raft may have written the entry before it stopped, so the outcome is unknown.
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_) => {
            ProposeError::Timeout
        }
        RaftError::APIError(
            ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_),
        ) => {
            unreachable!("a plain write changes no membership and has no precondition")
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;

    use futures::future::join_all;
    use futures::poll;
    use quorate_core::ids::{NodeId, RequestId};
    use quorate_core::{Command, Item};
    use tokio::task::yield_now;

    use super::*;
    use crate::{Consensus, ConsensusConfig, EngineKind, Threads, start};
    use quorate_core::history::At;

    /// Enough proposals to fill several entries.
    const PROPOSALS: u128 = 1000;
    /// The test yields after this many proposals, so that some are processed while others still arrive.
    const AT_ONCE: u128 = 100;

    /// Starts a single node on the test's thread, so that it runs only when the test yields.
    async fn alone(directory: &Path) -> Consensus {
        let me = Member {
            node: NodeId(1),
            peer_address: "one".to_owned(),
            api_address: "one".to_owned(),
        };
        let mut config = ConsensusConfig::new(NodeId(1), vec![me], directory.to_owned());
        config.engine = EngineKind::Segments;
        config.threads = Threads::Shared;
        let node = start(config).await.unwrap();
        node.leadership().wait_for(|now| now.is_me).await.unwrap();
        node.await_base_version(Instant::now() + Duration::from_secs(60))
            .await;
        node
    }

    /// Sends every third proposal through the cluster's queue.
    fn origin(number: u128) -> Origin {
        if number.is_multiple_of(3) {
            Origin::Cluster
        } else {
            Origin::Callers
        }
    }

    #[tokio::test]
    async fn pipelined_proposals_keep_their_order() {
        let directory = tempfile::tempdir().unwrap();
        let node = alone(directory.path()).await;
        let begun = *node.applied().borrow();
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut answers = Vec::new();
        for number in 1..=PROPOSALS {
            let item = Item {
                request: RequestId::from_u128(number),
                command: Command::PurgeDefinitions,
                by: None,
            };
            let (items, needs) = (vec![item.encode()], StateVersion::BASE);
            let proposed = node.shared.propose(origin(number), items, needs, deadline);
            let mut answer = Box::pin(proposed);
            assert!(poll!(&mut answer).is_pending(), "{number} is not queued");
            answers.push(answer);
            if number.is_multiple_of(AT_ONCE) {
                yield_now().await;
            }
        }
        for answer in join_all(answers).await {
            answer.unwrap();
        }

        let passed = node
            .history()
            .encoded_between(At::Index(begun), At::Index(u64::MAX));
        let (_, entries) = passed.unwrap();
        let logged = entries.iter().flat_map(|entry| entry.read().items);
        let logged: Vec<u128> = logged.map(|item| item.request.as_u128()).collect();
        for from in [Origin::Callers, Origin::Cluster] {
            let is_theirs = |number: &u128| *number <= PROPOSALS && origin(*number) == from;
            let found: Vec<u128> = logged.iter().copied().filter(is_theirs).collect();
            let asked: Vec<u128> = (1..=PROPOSALS).filter(is_theirs).collect();
            assert_eq!(found, asked, "{from:?}");
        }
        node.shutdown().await;
    }
}
