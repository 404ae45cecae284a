//! Linearizable reads on any node: the leader's commit index, confirmed by a quorum, reached here.
//!
//! All reads that wait at one moment share one confirmation; those that come while it is under way share the next. A confirmation serves only
//! reads that began before it did, so each try carries an id of its own and an answer to an older try is not taken.

use std::time::Duration;

use quorate_bugs::{Bug, is_seeded};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::leadership::Leadership;
use crate::membership::leaderless::Leaderless;
use crate::read_index::read_index;
use crate::state_machine::{Raft, View};
use crate::storage::log_store::LogStore;
use crate::transport::Calls;

/// Reads that may wait here. More wait for a place, within their own deadlines.
const WAITING: usize = 8192;
/// Pause after a try that failed at once.
const TRY_PAUSE: Duration = Duration::from_millis(20);

/// Why a read cannot be made linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// No leader confirmed its commit index in time.
    #[error("no leader answered in time")]
    NoLeader,
    /// Too many nodes are missing for a leader.
    #[error("too few nodes answer to elect a leader")]
    NoMajority,
    /// It did, but this node did not catch up with it in time.
    #[error("this node is behind and did not catch up in time")]
    Behind,
    /// This node's consensus has stopped.
    #[error("this node has stopped")]
    Stopped,
}

type Waiting = oneshot::Sender<Result<u64, BarrierError>>;

/// The way in for reads. Clones share one queue.
#[derive(Clone)]
pub(crate) struct Barriers {
    queue: mpsc::Sender<Waiting>,
    view: View,
}

/// Makes the way in, and the work behind it, which runs until `stop`.
pub(crate) fn barriers(
    confirm: Confirm,
    leadership: watch::Receiver<Leadership>,
    leaderless: watch::Receiver<Option<Leaderless>>,
    view: View,
    stop: CancellationToken,
) -> (Barriers, impl Future<Output = ()>) {
    let (queue, waiting) = mpsc::channel(WAITING);
    let rounds = Rounds {
        confirm,
        leadership,
        leaderless,
        waiting,
        group: Vec::new(),
        probe: 0,
    };
    (Barriers { queue, view }, async move {
        stop.run_until_cancelled(rounds.run()).await;
    })
}

impl Barriers {
    /// Waits until this node has applied all that was committed when the call began; gives the index of it.
    pub(crate) async fn pass(&self, deadline: Instant) -> Result<u64, BarrierError> {
        if is_seeded(Bug::LocalRead) {
            return Ok(*self.view.applied().borrow());
        }
        let (answer, answered) = oneshot::channel();
        let confirmed = async {
            self.queue
                .send(answer)
                .await
                .map_err(|_| BarrierError::Stopped)?;
            answered.await.map_err(|_| BarrierError::Stopped)?
        };
        let index = timeout_at(deadline, confirmed)
            .await
            .map_err(|_| BarrierError::NoLeader)??;
        let mut applied = self.view.applied();
        let reached = timeout_at(deadline, applied.wait_for(|applied| *applied >= index)).await;
        reached
            .map_err(|_| BarrierError::Behind)?
            .map_err(|_| BarrierError::Stopped)?;
        Ok(index)
    }
}

struct Rounds {
    confirm: Confirm,
    leadership: watch::Receiver<Leadership>,
    leaderless: watch::Receiver<Option<Leaderless>>,
    waiting: mpsc::Receiver<Waiting>,
    /// The callers that wait for the next confirmation.
    group: Vec<Waiting>,
    probe: u64,
}

impl Rounds {
    async fn run(mut self) {
        while self.gather().await {
            self.probe += 1;
            let leadership = self.leadership.borrow_and_update().clone();
            let changed = async { self.leadership.changed().await.is_ok() };
            let index = tokio::select! {
                tried = self.confirm.index(&leadership, self.probe) => tried,
                _ = changed => Err(Status::aborted("the leader changed")),
                () = sleep(self.confirm.timeout) => Err(Status::deadline_exceeded("the leader did not answer")),
            };
            while is_seeded(Bug::BarrierReused)
                && let Ok(late) = self.waiting.try_recv()
            {
                self.group.push(late);
            }
            match index {
                Ok(index) => self.answer(Ok(index)),
                Err(status) => {
                    tracing::debug!(%status, waiting = self.group.len(), "no read barrier yet");
                    let is_stuck = |now: &Leaderless| now.is_stuck();
                    if self.leaderless.borrow().as_ref().is_some_and(is_stuck) {
                        self.answer(Err(BarrierError::NoMajority));
                    }
                    sleep(TRY_PAUSE).await;
                }
            }
        }
    }

    /// Answers all waiting callers. One that has given up meanwhile is skipped.
    fn answer(&mut self, answer: Result<u64, BarrierError>) {
        for waiting in self.group.drain(..) {
            let _ = waiting.send(answer);
        }
    }

    /// Waits for the first caller, then takes all that wait. False once the channel is closed.
    async fn gather(&mut self) -> bool {
        self.group.retain(|waiting| !waiting.is_closed());
        if self.group.is_empty() {
            match self.waiting.recv().await {
                Some(first) => self.group.push(first),
                None => return false,
            }
        }
        while let Ok(next) = self.waiting.try_recv() {
            self.group.push(next);
        }
        true
    }
}

/// Asks the leader, be it this node or another.
pub(crate) struct Confirm {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) calls: Calls,
    /// A try without an answer is made again after this long, with a new id. It takes up to three round trips: one to the leader, a heartbeat
    /// that is in flight, and the next.
    pub(crate) timeout: Duration,
}

impl Confirm {
    async fn index(&self, leadership: &Leadership, probe: u64) -> Result<u64, Status> {
        if leadership.is_me {
            return read_index(&self.raft, None).await;
        }
        let leader = leadership
            .leader
            .as_ref()
            .ok_or_else(|| Status::unavailable("no leader"))?;
        let vote = self.log.promised().vote;
        let asked = self.calls.read_barrier(leader, probe, vote, self.timeout);
        let reply = asked.await?;
        match reply {
            reply if reply.not_leader => {
                Err(Status::unavailable(format!("{leader} does not lead")))
            }
            reply if reply.probe != probe => {
                Err(Status::internal("the response belongs to another probe"))
            }
            reply => Ok(reply.index),
        }
    }
}
