//! Where asks become commands: one at a time, on the newest state with the plans in flight applied to a copy of it.

use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt as _};
use quorate_core::command::Missed;
use quorate_core::ids::{RequestId, TaskId};
use quorate_core::run_request::{Decision, RunTaskRequest, decide};
use quorate_core::{Entry, Item, Mint, Rejection, Reply, State, apply};
use quorate_raft::Consensus;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::{PlanError, only};
use crate::entropy;

/// Asks planned together on one look at the state: after it moved, a look costs the plans in flight once more, so it is shared.
const BATCH_MAX: usize = 64;
/// Plans in flight. Beyond that the queue waits: more would only be outrun together.
const IN_FLIGHT_MAX: usize = 256;

/// What an ask came to: the tasks, and why others could not be placed.
pub(super) type Planned = Result<(Vec<TaskId>, Vec<Missed>), PlanError>;

/// An ask on its way to the queue.
pub(super) struct Wish {
    pub(super) request: RequestId,
    /// Whose it is.
    pub(super) by: Arc<str>,
    pub(super) ask: Arc<RunTaskRequest>,
    pub(super) deadline: Instant,
    pub(super) answer: oneshot::Sender<Planned>,
}

pub(super) struct PlanQueue {
    consensus: Consensus,
    waiting: mpsc::Receiver<Wish>,
    mint: Mint,
    /// Plans in flight, in their order: each as the entry that it would be by itself.
    in_flight: Vec<Entry>,
    /// What was planned on last.
    outlook: Option<Outlook>,
    /// Asks whose twin is on its way: planned again as soon as something lands.
    later: Vec<Wish>,
}

/// A state with the plans in flight worked in. It is gone on with until the state moves, so that a plan is worked in once for each state, and not
/// again for each ask: that would cost more than all else about it.
struct Outlook {
    /// The index of that state.
    index: u64,
    view: State,
}

impl PlanQueue {
    pub(super) fn new(consensus: Consensus, waiting: mpsc::Receiver<Wish>) -> Self {
        Self {
            consensus,
            waiting,
            mint: entropy::mint(),
            in_flight: Vec::new(),
            outlook: None,
            later: Vec::new(),
        }
    }

    /// Plans until nobody asks any more.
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
                self.outlook = None;
            }
        }
    }

    fn let_go(&mut self, landed: &Landed) {
        let is_its_own = |item: &Item| item.request == landed.request;
        self.in_flight
            .retain(|plan| !plan.items.iter().any(is_its_own));
        if !landed.is_carried_out {
            // What it would have taken is free.
            self.outlook = None;
        }
    }

    fn plan_all(&mut self, batch: &mut Vec<Wish>) -> Vec<OnItsWay> {
        if batch.is_empty() {
            return Vec::new();
        }
        let real = self.consensus.state();
        let mut view = self.view_with_pending(&real);
        let plans = batch
            .drain(..)
            .filter_map(|wish| self.plan(&real, &mut view, wish))
            .collect();
        self.outlook = Some(Outlook {
            index: real.applied_index(),
            view,
        });
        plans
    }

    /// The newest state with the plans in flight worked in. Those that have been applied meanwhile are remembered by their request,
    /// and change nothing twice.
    fn view_with_pending(&mut self, real: &State) -> State {
        if let Some(Outlook { index, view }) = self.outlook.take()
            && index == real.applied_index()
        {
            return view;
        }
        let mut view = real.clone();
        for plan in &self.in_flight {
            work_in(&mut view, plan);
        }
        view
    }

    /// Decides one ask; answers at once where nothing is to be proposed.
    fn plan(&mut self, real: &State, view: &mut State, wish: Wish) -> Option<OnItsWay> {
        let known = match known(real, view, &wish) {
            Known::Nothing => None,
            Known::Answer(planned) => Some(planned),
            Known::InFlight => {
                self.later.push(wish);
                return None;
            }
        };
        let decision = known.map_or_else(
            || Ok(decide(view, wish.request, &wish.ask, &mut self.mint)),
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
            }) => return answer(wish, Ok((Vec::new(), missed))),
            Err(planned) => return answer(wish, planned),
        };
        let item = Item {
            request: wish.request,
            command,
            by: Some(Arc::clone(&wish.by)),
        };
        let plan = Entry {
            at: self.consensus.clock().wall(),
            items: vec![item.clone()],
        };
        work_in(view, &plan);
        self.in_flight.push(plan);
        Some(OnItsWay { item, missed, wish })
    }
}

/// A plan that is being proposed, and who waits for it.
struct OnItsWay {
    item: Item,
    missed: Vec<Missed>,
    wish: Wish,
}

/// A plan whose way is over.
struct Landed {
    request: RequestId,
    /// The state has it. Otherwise it was refused, or nobody knows.
    is_carried_out: bool,
}

/// What is known of an ask before it is planned.
enum Known {
    Nothing,
    /// It was carried out before, or its token was used for something else.
    Answer(Planned),
    /// Its twin (same request, or same token) is on its way: wait for what becomes of that.
    InFlight,
}

/// Looks for the request and for the client token: first in what is replicated, then in what is on its way.
fn known(real: &State, view: &State, wish: &Wish) -> Known {
    if let Some(Reply::Tasks(tasks)) = real.remembered(wish.request) {
        let token = wish.ask.token.as_ref();
        let token = token.map(|token| token.token.as_str());
        let missed = real.missed(&wish.ask.cluster, token, wish.request);
        return Known::Answer(Ok((tasks.clone(), missed.to_vec())));
    }
    if view.remembered(wish.request).is_some() {
        return Known::InFlight;
    }
    let Some(token) = &wish.ask.token else {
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

/// Answers without proposing. Whoever asked may have given up, which is no error.
fn answer(wish: Wish, planned: Planned) -> Option<OnItsWay> {
    let _ = wish.answer.send(planned);
    None
}

fn work_in(view: &mut State, plan: &Entry) {
    let index = view.applied_index() + 1;
    apply(view, index, plan);
}

/// Carries a plan through Raft and answers; says what came of it, so that the queue lets go of it.
async fn carry(consensus: Consensus, plan: OnItsWay) -> Landed {
    let OnItsWay { item, missed, wish } = plan;
    let proposed = consensus.propose(vec![item], wish.deadline).await;
    let planned = match proposed.map(|proposed| only(proposed.outcomes)) {
        Err(error) => Err(error.into()),
        Ok(Err(rejection)) => Err(rejection.into()),
        Ok(Ok(Reply::Tasks(tasks))) => Ok((tasks, missed)),
        Ok(Ok(other)) => unreachable!("a run replies with tasks, not {other:?}"),
    };
    let landed = Landed {
        request: wish.request,
        is_carried_out: planned.is_ok(),
    };
    // Whoever asked may have given up; the tasks run all the same, and the request id finds them.
    let _ = wish.answer.send(planned);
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

    /// A desk on a node of its own, which nobody else uses, and whose only instance has room for so many tasks.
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
        let wish = Wish {
            request: RequestId::from_u128(number),
            by: "somebody".into(),
            ask: Arc::new(ask),
            deadline: in_time(),
            answer: oneshot::channel().0,
        };
        plan_queue.plan_all(&mut vec![wish]).pop()
    }

    #[tokio::test]
    async fn a_plan_in_flight_holds_its_place_until_it_comes_to_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let mut plan_queue = plan_queue(directory.path(), 1).await;
        assert!(ask(&mut plan_queue, 10).is_some());
        assert!(ask(&mut plan_queue, 11).is_none(), "there is no more room");
        plan_queue.let_go(&Landed {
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
    async fn what_is_gone_on_with_is_what_would_be_made_anew() {
        let directory = tempfile::tempdir().unwrap();
        let mut plan_queue = plan_queue(directory.path(), 5).await;
        for number in 10..15 {
            assert!(ask(&mut plan_queue, number).is_some());
        }
        let real = plan_queue.consensus.state();
        let gone_on_with = plan_queue.view_with_pending(&real);
        assert!(plan_queue.outlook.is_none(), "it was taken");
        assert_eq!(gone_on_with.tasks().count(), 5);
        assert!(gone_on_with == plan_queue.view_with_pending(&real));
        plan_queue.consensus.shutdown().await;
    }
}
