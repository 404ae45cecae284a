//! Read barriers, which make reads linearizable on any node. A read waits until this node has applied the leader's commit index,
//! as confirmed by a quorum.
//!
//! All waiting reads share one confirmation. Reads that arrive during a confirmation wait for the next. A confirmation is valid
//! only for reads that began before it, so each attempt has its own id, and responses to older attempts are ignored.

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

/// The capacity of the read queue. When the queue is full, a read waits for space until its deadline.
const WAITING: usize = 8192;
/// The pause after a failed confirmation.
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
    /// The leader confirmed its commit index, but this node did not apply up to that index in time.
    #[error("this node is behind and did not catch up in time")]
    Behind,
    /// This node's consensus has stopped.
    #[error("this node has stopped")]
    Stopped,
}

type Waiting = oneshot::Sender<Result<u64, BarrierError>>;

/// The handle through which reads request a barrier. Clones share one queue.
#[derive(Clone)]
pub(crate) struct Barriers {
    queue: mpsc::Sender<Waiting>,
    view: View,
}

/// Returns the handle and the background task that serves it. The task runs until `stop` is cancelled.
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
    /// Waits until this node has applied every entry that was committed when the call began. Returns that commit index.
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

/// The background task, which runs one confirmation at a time.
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

/// Gets a confirmed commit index from the leader, which may be this node.
pub(crate) struct Confirm {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) calls: Calls,
    /// After this timeout, an attempt is retried with a new id. An attempt takes up to three round trips: the request to the
    /// leader, the heartbeat that is in flight, and the next heartbeat.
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
