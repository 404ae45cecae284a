//! Turns placement requests into commands, one at a time, on a copy of the newest state with the proposals in flight applied.

use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt as _};
use quorate_core::command::Missed;
use quorate_core::ids::{RequestId, TaskId};
use quorate_core::run_request::{Decision, RunTaskRequest, decide};
use quorate_core::{Entry, IdGenerator, Item, Rejection, Reply, State, apply};
use quorate_raft::Consensus;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::{PlanError, only};
use crate::entropy;

/// Requests planned on one view of the state. Rebuilding the view reapplies the plans in flight, so its cost is shared.
const BATCH_MAX: usize = 64;
/// The most plans in flight. Beyond this the queue waits, because a state change would only invalidate more plans at once.
const IN_FLIGHT_MAX: usize = 256;

/// A request's outcome: the started tasks, and why other tasks could not be placed.
pub(super) type Planned = Result<(Vec<TaskId>, Vec<Missed>), PlanError>;

/// A placement request that waits in the queue.
pub(super) struct QueuedRequest {
    pub(super) request: RequestId,
    /// The ARN of the principal that made the request.
    pub(super) by: Arc<str>,
    pub(super) ask: Arc<RunTaskRequest>,
    pub(super) deadline: Instant,
    pub(super) answer: oneshot::Sender<Planned>,
}

pub(super) struct PlanQueue {
    consensus: Consensus,
    waiting: mpsc::Receiver<QueuedRequest>,
    mint: IdGenerator,
    /// The plans in flight, in order. Each is stored as its own log entry, so that it can be applied to a view.
    in_flight: Vec<Entry>,
    /// The view that was last planned on.
    planning_view: Option<PlanningView>,
    /// Requests whose duplicate is in flight. They are planned again as soon as a proposal completes.
    later: Vec<QueuedRequest>,
}

/// A copy of the state with the plans in flight applied. It is reused until the real state changes, because reapplying the plans
/// for each request would dominate the cost of planning.
struct PlanningView {
    /// The applied index of the state that was copied.
    index: u64,
    view: State,
}

impl PlanQueue {
    pub(super) fn new(consensus: Consensus, waiting: mpsc::Receiver<QueuedRequest>) -> Self {
        Self {
            consensus,
            waiting,
            mint: entropy::mint(),
            in_flight: Vec::new(),
            planning_view: None,
            later: Vec::new(),
        }
    }

    /// Plans until the channel is closed.
    pub(super) async fn run(mut self) {
        let mut proposals = FuturesUnordered::new();
        let mut batch = Vec::with_capacity(BATCH_MAX);
        loop {
            tokio::select! {
                Some(completed) = proposals.next() => {
                    self.release(&completed);
                    batch.append(&mut self.later);
                }
                count = self.waiting.recv_many(&mut batch, BATCH_MAX), if proposals.len() < IN_FLIGHT_MAX => {
                    if count == 0 {
                        return;
                    }
                }
            }
            proposals.extend(
                self.plan_all(&mut batch)
                    .into_iter()
                    .map(|plan| propose_plan(self.consensus.clone(), plan)),
            );
            if proposals.is_empty() {
                // While the queue is idle, the view would only keep outdated data in memory.
                self.planning_view = None;
            }
        }
    }

    fn release(&mut self, completed: &Completed) {
        let is_its_own = |item: &Item| item.request == completed.request;
        self.in_flight
            .retain(|plan| !plan.items.iter().any(is_its_own));
        if !completed.is_applied {
            // Rebuild the view, which frees the resources that the plan had reserved.
            self.planning_view = None;
        }
    }

    fn plan_all(&mut self, batch: &mut Vec<QueuedRequest>) -> Vec<PendingPlan> {
        if batch.is_empty() {
            return Vec::new();
        }
        let real = self.consensus.state();
        let mut view = self.view_with_pending(&real);
        let plans = batch
            .drain(..)
            .filter_map(|queued| self.plan(&real, &mut view, queued))
            .collect();
        self.planning_view = Some(PlanningView {
            index: real.applied_index(),
            view,
        });
        plans
    }

    /// The newest state with the plans in flight applied. A plan that the state already includes has no effect, because the state
    /// remembers its request id.
    fn view_with_pending(&mut self, real: &State) -> State {
        if let Some(PlanningView { index, view }) = self.planning_view.take()
            && index == real.applied_index()
        {
            return view;
        }
        let mut view = real.clone();
        for plan in &self.in_flight {
            apply_locally(&mut view, plan);
        }
        view
    }

    /// Plans one request. If there is nothing to propose, responds at once.
    fn plan(
        &mut self,
        real: &State,
        view: &mut State,
        queued: QueuedRequest,
    ) -> Option<PendingPlan> {
        let known = match known(real, view, &queued) {
            Known::Nothing => None,
            Known::Answer(planned) => Some(planned),
            Known::InFlight => {
                self.later.push(queued);
                return None;
            }
        };
        let decision = known.map_or_else(
            || Ok(decide(view, queued.request, &queued.ask, &mut self.mint)),
            Err,
        );
        let (command, missed) = match decision {
            Ok(Decision {
                command: Some(command),
                missed,
            }) => (command, missed),
            Ok(Decision {
                command: None,
                missed,
            }) => return answer(queued, Ok((Vec::new(), missed))),
            Err(planned) => return answer(queued, planned),
        };
        let item = Item {
            request: queued.request,
            command,
            by: Some(Arc::clone(&queued.by)),
        };
        let plan = Entry {
            at: self.consensus.clock().wall(),
            items: vec![item.clone()],
        };
        apply_locally(view, &plan);
        self.in_flight.push(plan);
        Some(PendingPlan {
            item,
            missed,
            queued,
        })
    }
}

/// A plan that is being proposed, and the request that waits for it.
struct PendingPlan {
    item: Item,
    missed: Vec<Missed>,
    queued: QueuedRequest,
}

/// A plan whose proposal has finished.
struct Completed {
    request: RequestId,
    /// Whether the plan was applied. If not, it was rejected or its outcome is unknown.
    is_applied: bool,
}

/// Whether a request repeats an earlier request.
enum Known {
    Nothing,
    /// The request was already executed, or its client token was used for a different request.
    Answer(Planned),
    /// Its duplicate (same request id, or same token) is in flight: wait for that outcome.
    InFlight,
}

/// Looks up the request id and the client token, first in the replicated state and then in the plans in flight.
fn known(real: &State, view: &State, queued: &QueuedRequest) -> Known {
    if let Some(Reply::Tasks(tasks)) = real.remembered(queued.request) {
        let token = queued.ask.token.as_ref();
        let token = token.map(|token| token.token.as_str());
        let missed = real.missed(&queued.ask.cluster, token, queued.request);
        return Known::Answer(Ok((tasks.clone(), missed.to_vec())));
    }
    if view.remembered(queued.request).is_some() {
        return Known::InFlight;
    }
    let Some(token) = &queued.ask.token else {
        return Known::Nothing;
    };
    match real.token(&token.cluster, &token.token) {
        Some(used) if used.fingerprint == token.fingerprint => {
            Known::Answer(Ok((used.tasks.clone(), used.missed.clone())))
        }
        Some(used) => Known::Answer(Err(Rejection::TokenConflict {
            tasks: used.tasks.clone(),
        }
        .into())),
        None if view.token(&token.cluster, &token.token).is_some() => Known::InFlight,
        None => Known::Nothing,
    }
}

/// Answers without proposing. The caller may have given up, which is not an error.
fn answer(queued: QueuedRequest, planned: Planned) -> Option<PendingPlan> {
    let _ = queued.answer.send(planned);
    None
}

fn apply_locally(view: &mut State, plan: &Entry) {
    let index = view.applied_index() + 1;
    apply(view, index, plan);
}

/// Proposes a plan to Raft, and responds to its caller. Returns the outcome, so that the queue can drop the plan.
async fn propose_plan(consensus: Consensus, plan: PendingPlan) -> Completed {
    let PendingPlan {
        item,
        missed,
        queued,
    } = plan;
    let proposed = consensus.propose(vec![item], queued.deadline).await;
    let planned = match proposed.map(|proposed| only(proposed.outcomes)) {
        Err(error) => Err(error.into()),
        Ok(Err(rejection)) => Err(rejection.into()),
        Ok(Ok(Reply::Tasks(tasks))) => Ok((tasks, missed)),
        Ok(Ok(other)) => unreachable!("a run replies with tasks, not {other:?}"),
    };
    let completed = Completed {
        request: queued.request,
        is_applied: planned.is_ok(),
    };
    // The caller may have given up; the tasks run anyway, and a retry finds them by the request id.
    let _ = queued.answer.send(planned);
    completed
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;
    use std::time::Duration;

    use quorate_core::Command;
    use quorate_core::command::{NewInstance, RequestedRules};
    use quorate_core::documents::{Capacity, DefinitionSpec, Document, Overrides};
    use quorate_core::ids::{ClusterName, NodeId};
    use quorate_core::placement::Rules;
    use quorate_core::state::Resources;

    use super::*;
    use quorate_core::run_request::Place;
    use quorate_core::samples;
    use quorate_raft::{ConsensusConfig, EngineKind, Member, Threads, start};

    const TASK_MIB: u64 = 64;

    /// A queue on a single node, whose only instance fits `room` tasks.
    async fn plan_queue(directory: &Path, room: u64) -> PlanQueue {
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
        let commands = [create_default(), define_web(), register(room)];
        let items = commands.into_iter().zip(1..).map(|(command, number)| Item {
            request: RequestId::from_u128(number),
            command,
            by: None,
        });
        let proposed = node.propose(items.collect(), in_time()).await.unwrap();
        assert!(proposed.outcomes.iter().all(Result::is_ok), "{proposed:?}");
        let (_, nobody_asks) = mpsc::channel(1);
        PlanQueue::new(node, nobody_asks)
    }

    fn in_time() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    fn create_default() -> Command {
        Command::CreateCluster {
            name: ClusterName::default_cluster(),
            tags: Vec::new(),
            document: Document::default(),
            capacity: Capacity::default(),
        }
    }

    fn define_web() -> Command {
        let json = serde_json::json!({
            "family": "web",
            "containerDefinitions": [{ "name": "main", "image": "app", "memory": TASK_MIB }],
        });
        let document = json.as_object().unwrap();
        Command::RegisterDefinition {
            family: "web".parse().unwrap(),
            spec: Arc::new(DefinitionSpec::parse(document).unwrap()),
            document: Document::new(document),
            tags: Vec::new(),
            registered_by: String::new(),
            owner: None,
        }
    }

    fn register(room: u64) -> Command {
        let resources = Resources {
            cpu_units: 1024,
            memory_mib: room * TASK_MIB,
            ..Resources::default()
        };
        Command::RegisterInstance(Box::new(NewInstance {
            resources,
            ..samples::instance(1)
        }))
    }

    /// Requests one task, and returns the plan if the task was placed.
    fn ask(plan_queue: &mut PlanQueue, number: u128) -> Option<PendingPlan> {
        let ask = RunTaskRequest {
            network: Default::default(),
            cluster: ClusterName::default_cluster(),
            definition: "web:1".parse().unwrap(),
            count: 1,
            overrides_document: Document::default(),
            overrides: Overrides::default(),
            group: "family:web".to_owned(),
            started_by: String::new(),
            tags: Vec::new(),
            launch_type: "EXTERNAL".to_owned(),
            enable_execute_command: false,
            token: None,
            place: Place::Anywhere,
            rules: Rules::default(),
            strategy: Vec::new(),
            asked: RequestedRules::default(),
        };
        let queued = QueuedRequest {
            request: RequestId::from_u128(number),
            by: "somebody".into(),
            ask: Arc::new(ask),
            deadline: in_time(),
            answer: oneshot::channel().0,
        };
        plan_queue.plan_all(&mut vec![queued]).pop()
    }

    #[tokio::test]
    async fn a_plan_in_flight_holds_its_place_until_it_comes_to_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let mut plan_queue = plan_queue(directory.path(), 1).await;
        assert!(ask(&mut plan_queue, 10).is_some());
        assert!(ask(&mut plan_queue, 11).is_none(), "there is no more room");
        plan_queue.release(&Completed {
            request: RequestId::from_u128(10),
            is_applied: false,
        });
        let plan = ask(&mut plan_queue, 12).unwrap();
        let completed = propose_plan(plan_queue.consensus.clone(), plan).await;
        assert!(completed.is_applied);
        plan_queue.release(&completed);
        assert!(ask(&mut plan_queue, 13).is_none(), "the state has it now");
        plan_queue.consensus.shutdown().await;
    }

    #[tokio::test]
    async fn an_incremental_result_equals_a_rebuilt_one() {
        let directory = tempfile::tempdir().unwrap();
        let mut plan_queue = plan_queue(directory.path(), 5).await;
        for number in 10..15 {
            assert!(ask(&mut plan_queue, number).is_some());
        }
        let real = plan_queue.consensus.state();
        let reused = plan_queue.view_with_pending(&real);
        assert!(plan_queue.planning_view.is_none(), "it was taken");
        assert_eq!(reused.tasks().count(), 5);
        assert!(reused == plan_queue.view_with_pending(&real));
        plan_queue.consensus.shutdown().await;
    }
}
