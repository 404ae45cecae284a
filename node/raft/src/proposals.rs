//! Proposals made on this node: admitted up to a limit, and grouped into entries while earlier entries are on their way.
//!
//! An entry costs every node a message, a flush and a dozen wake-ups, whatever is in it; a command in it costs little. So what arrives while an
//! entry is on its way goes into the next one together, without any timer: alone when it is quiet, many at once under load. (Two entries on their way
//! at once were tried: they are half as large each, and 64 clients get a tenth less done.) Where many write and entries take long all the same,
//! processors are short: then the next one waits a moment for company, which costs callers nothing and saves a tenth of the work.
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

/// Items of one queue that may be waiting or in flight. Beyond that a caller is refused at once, instead of waiting for a result that comes too late.
const ADMITTED_ITEMS: usize = 4096;
/// The same in bytes: what the proposals of a side may hold of this node's memory.
const ADMITTED_BYTES: usize = 32 << 20;
/// Items of one entry: bounds the time that applying it takes from readers.
pub(crate) const ENTRY_ITEMS: usize = 256;
/// Bytes of items of one entry: with what comes around it, it fits one value of the log on disk (192 KiB).
pub(crate) const ENTRY_BYTES: usize = 128 << 10;
/// Bytes that the items of one proposal may have; they go into one entry, and an entry into one message.
const PROPOSAL_BYTES: usize = 768 << 10;

/// A moment is this, the shortest that a timer knows; many are so many in one entry; and so long is long. Nodes that have their processors for
/// themselves are done in a fraction of that.
const MOMENT: Duration = Duration::from_millis(1);
const MANY: usize = 8;
const LONG: Duration = Duration::from_millis(2);

/// The result of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The entry that carried it.
    pub index: u64,
    /// One for each item, in order.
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
    /// The outcome is unknown: it did not come in time, or leadership was lost or this node stopped while the entry was on its way. Try again
    /// with the same request ids.
    #[error("the proposal timed out, and its outcome is unknown")]
    Timeout,
    /// Nothing was proposed: this node's consensus has stopped.
    #[error("this node has stopped")]
    Stopped,
    /// Nothing was proposed: as much is on its way as this node takes.
    #[error("too many writes are pending; try again later")]
    Overloaded,
    /// Nothing was proposed: the items do not fit one entry.
    #[error("a proposal of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The size of the items.
        bytes: usize,
        /// What fits.
        limit: usize,
    },
    /// Nothing was proposed: not every node would know it in the log. Says which nodes to upgrade.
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
pub(crate) enum Side {
    /// Callers of the API.
    Callers,
    /// Agents, nodes and controllers.
    Cluster,
}

/// One side's way in.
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

/// The way in for proposals. Clones share the limits.
#[derive(Clone)]
pub(crate) struct Proposer {
    view: View,
    callers: Admission,
    cluster: Admission,
}

/// Makes the way in, and the work behind it, which runs until `stop`.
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
    /// Proposes encoded `items`, which need this version of the state, all in one entry, and waits for what they come to.
    pub(crate) async fn propose(
        &self,
        side: Side,
        items: Vec<Bytes>,
        needs: StateVersion,
        deadline: Instant,
    ) -> Answer {
        if deadline <= Instant::now() {
            // Its caller has given up, so it is not proposed.
            return Err(ProposeError::Timeout);
        }
        version::admit(&self.view.state(), needs)
            .map_err(|why| ProposeError::TooEarly(why.to_string()))?;
        let bytes = items.iter().map(Bytes::len).sum();
        fits(bytes)?;
        let side = match side {
            Side::Callers => &self.callers,
            Side::Cluster => &self.cluster,
        };
        let admitted = [admit(&side.items, items.len())?, admit(&side.bytes, bytes)?];
        let (answer, answered) = oneshot::channel();
        let proposal = Proposal {
            items,
            bytes,
            answer,
            admitted,
        };
        side.queue.try_send(proposal).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded,
            mpsc::error::TrySendError::Closed(_) => ProposeError::Stopped,
        })?;
        // The task that would answer may have ended while the entry is in flight. The outcome is then unknown.
        match timeout_at(deadline, answered).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) | Err(_) => Err(ProposeError::Timeout),
        }
    }

    /// Items that wait or are on their way.
    pub(crate) fn pending(&self) -> usize {
        let sides = [&self.callers, &self.cluster];
        let pending = |side: &Admission| ADMITTED_ITEMS - side.items.available_permits();
        sides.into_iter().map(pending).sum()
    }
}

/// Refuses items that no entry could carry.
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

/// Where proposals wait and are made into entries.
struct ProposalQueue {
    raft: Raft,
    clock: Clock,
    waiting: Queues,
    /// Taken from the queue, but too big for the entry before.
    next: Option<Proposal>,
}

impl ProposalQueue {
    /// One entry at a time: what comes while it is flushed and replicated makes the next.
    async fn run(mut self, stop: CancellationToken) {
        let working = async {
            while let Some(first) = self.take().await {
                let group = self.group(first);
                if group.is_empty() {
                    continue;
                }
                let (count, begun) = (group.len(), Instant::now());
                carry(self.raft.clone(), self.clock.wall(), group).await;
                if count >= MANY && begun.elapsed() >= LONG {
                    sleep(MOMENT).await;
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

    /// `first`, and what waits behind it, as far as one entry carries it. Nobody waits for what is given up already: it is left out.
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

/// Two queues that take turns while both have something.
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

    /// `None` once nobody can propose any more.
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

/// Carries a group through Raft as one entry, and gives each proposal its part of the answer.
async fn carry(raft: Raft, at: Millis, group: Vec<Proposal>) {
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
                // A caller that gave up meanwhile does not hear it.
                let _ = answer.send(Ok(Proposed {
                    index: log_id.index(),
                    outcomes,
                }));
            }
        }
        Err(error) => {
            let error = why_not(error);
            metrics::counter!("quorate_proposals_failed_total").increment(items.len() as u64);
            for (_, answer, _) in waiting {
                let _ = answer.send(Err(error.clone()));
            }
        }
    }
}

fn why_not(error: RaftError<Types, ClientWriteError<Types>>) -> ProposeError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            ProposeError::NotLeader {
                leader: forward
                    .leader_id
                    .zip(forward.leader_node)
                    .map(|(node, member)| Member::of(node, &member)),
            }
        }
        // A core that ends may have written the entry before.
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

    /// Enough for several entries, each as full as one may be.
    const PROPOSALS: u128 = 1000;
    /// After so many some are taken up, while others still come.
    const AT_ONCE: u128 = 100;

    /// A node on the test's own thread: nothing happens between two proposals but what the test waits for.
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
        node
    }

    /// One in three comes from the other side, in between.
    fn side(number: u128) -> Side {
        if number.is_multiple_of(3) {
            Side::Cluster
        } else {
            Side::Callers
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
            let (items, needs) = (vec![item.encode()], StateVersion::FIRST);
            let proposed = node.shared.propose(side(number), items, needs, deadline);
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
        for from in [Side::Callers, Side::Cluster] {
            let is_theirs = |number: &u128| *number <= PROPOSALS && side(*number) == from;
            let found: Vec<u128> = logged.iter().copied().filter(is_theirs).collect();
            let asked: Vec<u128> = (1..=PROPOSALS).filter(is_theirs).collect();
            assert_eq!(found, asked, "{from:?}");
        }
        node.shutdown().await;
    }
}
