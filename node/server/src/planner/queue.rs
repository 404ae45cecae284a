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
/// Plans in flight. Beyond that the queue waits: more would only be outrun together.
const IN_FLIGHT_MAX: usize = 256;

/// What an ask came to: the tasks, and why others could not be placed.
pub(super) type Planned = Result<(Vec<TaskId>, Vec<Missed>), PlanError>;

/// An ask on its way to the queue.
pub(super) struct QueuedRequest {
    pub(super) request: RequestId,
    /// Whose it is.
    pub(super) by: Arc<str>,
    pub(super) ask: Arc<RunTaskRequest>,
    pub(super) deadline: Instant,
    pub(super) answer: oneshot::Sender<Planned>,
}

pub(super) struct PlanQueue {
    consensus: Consensus,
    waiting: mpsc::Receiver<QueuedRequest>,
    mint: IdGenerator,
    /// Plans in flight, in their order: each as the entry that it would be by itself.
    in_flight: Vec<Entry>,
    /// The view that was last planned on.
    planning_view: Option<PlanningView>,
    /// Requests whose duplicate is in flight. They are planned again as soon as a proposal completes.
    later: Vec<QueuedRequest>,
}

/// A state with the plans in flight worked in. It is gone on with until the state moves, so that a plan is worked in once for each state, and not
/// again for each ask: that would cost more than all else about it.
struct PlanningView {
    /// The index of that state.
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
        let mut on_their_way = FuturesUnordered::new();
        let mut batch = Vec::with_capacity(BATCH_MAX);
        loop {
            tokio::select! {
                Some(landed) = on_their_way.next() => {
                    self.let_go(&landed);
                    batch.append(&mut self.later);
                }
                count = self.waiting.recv_many(&mut batch, BATCH_MAX), if on_their_way.len() < IN_FLIGHT_MAX => {
                    if count == 0 {
                        return;
                    }
                }
            }
            on_their_way.extend(
                self.plan_all(&mut batch)
                    .into_iter()
                    .map(|plan| carry(self.consensus.clone(), plan)),
            );
            if on_their_way.is_empty() {
                // At rest it would only keep in memory what the state has left behind.
                self.planning_view = None;
            }
        }
    }

    fn let_go(&mut self, landed: &Completed) {
        let is_its_own = |item: &Item| item.request == landed.request;
        self.in_flight
            .retain(|plan| !plan.items.iter().any(is_its_own));
        if !landed.is_carried_out {
            // What it would have taken is free.
            self.planning_view = None;
        }
    }

    fn plan_all(&mut self, batch: &mut Vec<QueuedRequest>) -> Vec<OnItsWay> {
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

    /// The newest state with the plans in flight worked in. Those that have been applied meanwhile are remembered by their request,
    /// and change nothing twice.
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

    /// Decides one ask; answers at once where nothing is to be proposed.
    fn plan(&mut self, real: &State, view: &mut State, queued: QueuedRequest) -> Option<OnItsWay> {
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
        Some(OnItsWay {
            item,
            missed,
            queued,
        })
    }
}

/// A plan that is being proposed, and who waits for it.
struct OnItsWay {
    item: Item,
    missed: Vec<Missed>,
    queued: QueuedRequest,
}

/// A plan whose way is over.
struct Completed {
    request: RequestId,
    /// It was applied. Otherwise it was rejected, or its outcome is unknown.
    is_carried_out: bool,
}

/// The state of a request before it is planned.
enum Known {
    Nothing,
    /// It was carried out before, or its token was used for something else.
    Answer(Planned),
    /// Its duplicate (same request id, or same token) is in flight: wait for that outcome.
    InFlight,
}

/// Looks for the request and for the client token: first in what is replicated, then in what is on its way.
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
fn answer(queued: QueuedRequest, planned: Planned) -> Option<OnItsWay> {
    let _ = queued.answer.send(planned);
    None
}

fn apply_locally(view: &mut State, plan: &Entry) {
    let index = view.applied_index() + 1;
    apply(view, index, plan);
}

/// Carries a plan through Raft and answers; says what came of it, so that the queue lets go of it.
async fn carry(consensus: Consensus, plan: OnItsWay) -> Completed {
    let OnItsWay {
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
    let landed = Completed {
        request: queued.request,
        is_carried_out: planned.is_ok(),
    };
    // The caller may have given up; the tasks run anyway, and a retry finds them by the request id.
    let _ = queued.answer.send(planned);
    landed
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;
    use std::time::Duration;

    use quorate_core::Command;
    use quorate_core::command::{Asked, NewInstance};
    use quorate_core::documents::{Capacity, DefinitionSpec, Document, Overrides};
    use quorate_core::ids::{ClusterName, NodeId};
    use quorate_core::placement::Rules;
    use quorate_core::state::Resources;

    use super::*;
    use quorate_core::run_request::Place;
    use quorate_core::samples;
    use quorate_raft::{ConsensusConfig, EngineKind, Member, Threads, start};

    const TASK_MIB: u64 = 64;

    /// A queue on a private node, whose only instance has room for so many tasks.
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

    /// Asks for one task; gives what is on its way then.
    fn ask(plan_queue: &mut PlanQueue, number: u128) -> Option<OnItsWay> {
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
            asked: Asked::default(),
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
        plan_queue.let_go(&Completed {
            request: RequestId::from_u128(10),
            is_carried_out: false,
        });
        let plan = ask(&mut plan_queue, 12).unwrap();
        let landed = carry(plan_queue.consensus.clone(), plan).await;
        assert!(landed.is_carried_out);
        plan_queue.let_go(&landed);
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
        let gone_on_with = plan_queue.view_with_pending(&real);
        assert!(plan_queue.planning_view.is_none(), "it was taken");
        assert_eq!(gone_on_with.tasks().count(), 5);
        assert!(gone_on_with == plan_queue.view_with_pending(&real));
        plan_queue.consensus.shutdown().await;
    }
}
