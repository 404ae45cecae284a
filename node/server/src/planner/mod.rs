//! Places tasks and proposes the result to Raft. If the state changed meanwhile, it plans again. The executor calls it, on the leader only.
//!
//! Requests that wait together are planned together. Planning uses a copy of the newest state with the proposals in flight
//! applied, so each request sees the resources that earlier requests took.

mod queue;

use std::sync::Arc;

use quorate_core::command::Missed;
use quorate_core::ids::{RequestId, TaskId};
use quorate_core::{Item, Outcome, Rejection, Reply, State};
use quorate_raft::{Consensus, Member, ProposeError};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::queue::{PlanQueue, QueuedRequest};

pub use quorate_core::run_request::{Place, RunTaskRequest};

/// Requests that may wait for the queue. Further ones are refused at once: the queue plans thousands a second, so this is seconds of work.
const WAITING_MAX: usize = 4096;
/// A burst of reports can outdate a plan once or twice.
const PLAN_TRIES: usize = 3;

/// Why a request failed, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// The replicated state refused; nothing was changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// This node does not lead; nothing was changed.
    #[error("this node does not lead")]
    NotLeader(Option<Member>),
    /// The outcome is unknown; the same request id may be tried again.
    #[error("no outcome before the deadline")]
    TimedOut,
    /// Too much is waiting; nothing was changed.
    #[error("too many requests are waiting")]
    Overloaded,
    /// The request needs a newer state version; nothing was changed. The text names the nodes to upgrade.
    #[error("{0}")]
    TooEarly(String),
    /// This node is stopping; nothing was changed.
    #[error("this node is stopping")]
    Stopped,
}

impl From<ProposeError> for PlanError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader } => Self::NotLeader(leader),
            ProposeError::Timeout => Self::TimedOut,
            ProposeError::Overloaded | ProposeError::TooLarge { .. } => Self::Overloaded,
            ProposeError::Stopped => Self::Stopped,
            ProposeError::TooEarly(why) => Self::TooEarly(why),
        }
    }
}

/// The result of an applied change.
#[derive(Clone, Debug)]
pub struct Done {
    /// The state machine's reply.
    pub reply: Reply,
    /// A state that includes the change.
    pub state: Arc<State>,
}

/// The result of a request to run tasks. Only the tasks that fit were started.
#[derive(Clone, Debug)]
pub struct Ran {
    /// The tasks that were started, now or by an earlier request with the same client token or request id.
    pub tasks: Vec<TaskId>,
    /// Why instances could not take more tasks, if fewer were started than requested.
    pub missed: Vec<Missed>,
    /// A state that holds the tasks.
    pub state: Arc<State>,
}

/// Proposes changes, and queues requests that need placement.
#[derive(Clone)]
pub struct Planner {
    consensus: Consensus,
    requests: mpsc::Sender<QueuedRequest>,
}

impl Planner {
    /// Starts the queue; it ends with `stop`.
    #[must_use]
    pub fn start(consensus: Consensus, stop: CancellationToken, tasks: &TaskTracker) -> Self {
        let (requests, waiting) = mpsc::channel(WAITING_MAX);
        let plan_queue = PlanQueue::new(consensus.clone(), waiting);
        tasks.spawn(async move { stop.run_until_cancelled(plan_queue.run()).await });
        Self {
            consensus,
            requests,
        }
    }

    /// Proposes a command that needs no placement, and waits until it is applied.
    pub async fn change(&self, item: Item, deadline: Instant) -> Result<Done, PlanError> {
        if let Some(reply) = self.consensus.state().remembered(item.request) {
            return Ok(Done {
                reply: reply.clone(),
                state: self.consensus.state(),
            });
        }
        let proposed = self.consensus.propose(vec![item], deadline).await?;
        let reply = only(proposed.outcomes)?;
        Ok(Done {
            reply,
            state: self.consensus.state(),
        })
    }

    /// Places and starts tasks for the principal `by`. A plan that the state has invalidated is made again.
    pub async fn run(
        &self,
        request: RequestId,
        by: Arc<str>,
        ask: RunTaskRequest,
        deadline: Instant,
    ) -> Result<Ran, PlanError> {
        let ask = Arc::new(ask);
        let mut tries = 0;
        loop {
            tries += 1;
            let queued = (request, Arc::clone(&by), Arc::clone(&ask));
            match self.run_once(queued, deadline).await {
                Err(PlanError::Rejected(Rejection::NoLongerFits { .. })) if tries < PLAN_TRIES => {
                    metrics::counter!("quorate_plans_outrun_total").increment(1);
                }
                other => return other,
            }
        }
    }

    async fn run_once(
        &self,
        (request, by, ask): (RequestId, Arc<str>, Arc<RunTaskRequest>),
        deadline: Instant,
    ) -> Result<Ran, PlanError> {
        let (answer, answered) = oneshot::channel();
        let queued = QueuedRequest {
            request,
            by,
            ask,
            deadline,
            answer,
        };
        self.requests
            .try_send(queued)
            .map_err(|error| match error {
                mpsc::error::TrySendError::Full(_) => PlanError::Overloaded,
                mpsc::error::TrySendError::Closed(_) => PlanError::Stopped,
            })?;
        // If the queue stopped without responding, it may already have proposed the plan, so the outcome is unknown.
        let planned = timeout_at(deadline, answered).await;
        let (tasks, missed) = match planned {
            Ok(Ok(planned)) => planned?,
            Ok(Err(_)) | Err(_) => return Err(PlanError::TimedOut),
        };
        Ok(Ran {
            tasks,
            missed,
            state: self.consensus.state(),
        })
    }
}

/// The outcome of the only item of a proposal.
fn only(outcomes: Vec<Outcome>) -> Outcome {
    let mut outcomes = outcomes.into_iter();
    outcomes
        .next()
        .expect("one outcome for each item, and one item was proposed")
}
