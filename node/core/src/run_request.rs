//! A validated RunTask or StartTask, and the command that places it.

use crate::command::{ClientToken, Missed, NewTask, NewWaiting, RequestedRules, TaskDemand};
use crate::documents::{Document, Overrides, StrategyItem, Tags};
use crate::ids::{ClusterName, DefinitionId, InstanceId, ProviderName, RequestId};
use crate::network::NetworkRequest;
use crate::placement::{
    Need, Order, ProviderPlacement, ProviderRequest, Refused, Rules, may_fit_later, place_beside,
    share,
};
use crate::reconcile::services::room::short_services;
use crate::{Command, IdGenerator, Plan, Problem, State, place};

/// RunTask or StartTask, parsed and checked.
#[derive(Clone, Debug)]
pub struct RunTaskRequest {
    /// The cluster to run the tasks in.
    pub cluster: ClusterName,
    /// The task definition.
    pub definition: DefinitionId,
    /// The number of tasks. With [`Place::On`], each listed instance gets one task.
    pub count: usize,
    /// TaskOverride, verbatim.
    pub overrides_document: Document,
    /// The parsed overrides.
    pub overrides: Overrides,
    /// The task group, which defaults to `family:NAME`.
    pub group: String,
    /// `startedBy`, or an empty string.
    pub started_by: String,
    /// Tags of the tasks.
    pub tags: Tags,
    /// EC2 | EXTERNAL | FARGATE.
    pub launch_type: String,
    /// enableExecuteCommand.
    pub enable_execute_command: bool,
    /// The client's idempotency token, if any.
    pub token: Option<ClientToken>,
    /// Whether placement or the caller chooses the instances.
    pub place: Place,
    /// The constraints and strategies, including the task definition's constraints.
    pub rules: Rules,
    /// The capacity provider strategy. It is empty if the request uses a launch type.
    pub strategy: Vec<StrategyItem>,
    /// The call's own constraints and strategies as text. The random seed is added during placement.
    pub asked: RequestedRules,
    /// awsvpcConfiguration.
    pub network: NetworkRequest,
}

/// Where tasks may go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// Placement chooses the instances (RunTask).
    Anywhere,
    /// One task for each listed instance (StartTask). An instance that is listed twice gets two tasks.
    On(Vec<InstanceId>),
}

/// The result of placing a request.
pub struct Decision {
    /// `None` if nothing could be placed.
    pub command: Option<Command>,
    /// Why the remaining tasks could not be placed.
    pub missed: Vec<Missed>,
}

/// Places the requested tasks on `state`. Places nothing if the definition was deleted after the caller looked it up, because
/// `apply` would reject the command.
pub fn decide(
    state: &State,
    request: RequestId,
    ask: &RunTaskRequest,
    mint: &mut IdGenerator,
) -> Decision {
    let Some(definition) = state.definition(&ask.definition) else {
        return Decision {
            command: None,
            missed: Vec::new(),
        };
    };
    let launch = definition.launch(&ask.overrides);
    let mut need = Need::of(
        state,
        &ask.cluster,
        definition,
        &ask.overrides,
        &ask.network,
    );
    if ask.count == 1 && matches!(ask.place, Place::Anywhere) {
        need.data_home = state.data_home_of_family(&ask.cluster, definition);
    }
    let problem = Problem {
        state,
        cluster: &ask.cluster,
        need: &need,
        group: &ask.group,
        rules: &ask.rules,
        seed: mint.request().as_u128() as u64,
        count: ask.count,
    };
    let order = Order {
        cluster: &ask.cluster,
        definition,
        launch: &launch,
        overrides: &ask.overrides_document,
        group: &ask.group,
        started_by: &ask.started_by,
        tags: &ask.tags,
        launch_type: &ask.launch_type,
        provider: None,
        enable_execute_command: ask.enable_execute_command,
    };
    if !ask.strategy.is_empty() {
        return share_out(ask, problem, order, mint);
    }
    // Fargate never lacks capacity, so its clients treat a failure as final.
    if ask.launch_type == ProviderName::FARGATE && may_fit_later(&problem) {
        let count = placeable_now(&problem);
        let placed = place(&Problem { count, ..problem }).placed;
        let tasks = placed.iter().map(|it| order.task(it, mint)).collect();
        let short = vec![(ProviderName::fargate(), ask.count - placed.len())];
        return start_or_queue(ask, (tasks, short), problem.seed, order, mint);
    }
    let plan = match &ask.place {
        Place::Anywhere => place(&problem),
        Place::On(instances) => place_each(&problem, instances),
    };
    let tasks: Vec<NewTask> = plan
        .placed
        .iter()
        .map(|placed| order.task(placed, mint))
        .collect();
    let missed = Missed::of(&plan.refused);
    let command = (!tasks.is_empty()).then(|| Command::StartTasks {
        token: token(ask, request, &missed),
        tasks,
        asked: asked(ask, problem.seed),
    });
    Decision { command, missed }
}

/// The client's token, with the placement failures attached. A request with failures and no token gets a substitute token.
fn token(ask: &RunTaskRequest, request: RequestId, missed: &[Missed]) -> Option<ClientToken> {
    let own = || ClientToken::of_request(ask.cluster.clone(), request);
    let given = ask.token.clone();
    let token = given.or_else(|| (!missed.is_empty()).then(own))?;
    Some(ClientToken {
        missed: missed.to_vec(),
        ..token
    })
}

/// Places tasks by a capacity provider strategy. Tasks without capacity wait instead of failing.
fn share_out(
    ask: &RunTaskRequest,
    problem: Problem<'_>,
    order: Order<'_>,
    mint: &mut IdGenerator,
) -> Decision {
    let provider_request = ProviderRequest {
        problem,
        order,
        strategy: &ask.strategy,
        have: &[],
        most: ask.count,
    };
    let shared = if placeable_now(&problem) > 0 {
        provider_request.place(mint)
    } else {
        let providers = ask.strategy.iter().map(|it| it.provider.clone());
        ProviderPlacement {
            short: providers
                .zip(share(&ask.strategy, &[], ask.count))
                .collect(),
            ..ProviderPlacement::default()
        }
    };
    start_or_queue(ask, (shared.tasks, shared.short), problem.seed, order, mint)
}

/// How many of the tasks may be placed without going through the queue. The queue decides while earlier tasks or services need room.
fn placeable_now(problem: &Problem<'_>) -> usize {
    let (state, cluster) = (problem.state, problem.cluster);
    let host = state.fargate_host(cluster);
    let has_queue = state
        .queues()
        .any(|it| state.fargate_host(&it.cluster) == host);
    let is_contended = has_queue || !short_services(state, cluster).is_empty();
    if is_contended { 0 } else { problem.count }
}

/// Starts `tasks`, and queues the number of tasks that `short` gives for each provider.
fn start_or_queue(
    ask: &RunTaskRequest,
    (tasks, short): (Vec<NewTask>, Vec<(ProviderName, usize)>),
    seed: u64,
    order: Order<'_>,
    mint: &mut IdGenerator,
) -> Decision {
    let mut waiting: Vec<NewWaiting> = Vec::new();
    for (provider, count) in short {
        let wish = TaskDemand {
            definition: ask.definition.clone(),
            provider,
            group: ask.group.clone(),
            overrides: ask.overrides_document.clone(),
            constraints: ask.asked.constraints.clone(),
            strategies: ask.asked.strategies.clone(),
            network: ask.network.clone(),
            is_by_launch_type: ask.strategy.is_empty(),
        };
        waiting.extend((0..count).map(|_| order.waiting(wish.clone(), mint)));
    }
    let (token, asked) = (ask.token.clone(), asked(ask, seed));
    let command = if waiting.is_empty() {
        Command::StartTasks {
            token,
            tasks,
            asked,
        }
    } else {
        Command::QueueTasks {
            token,
            tasks,
            waiting,
            asked,
        }
    };
    Decision {
        command: Some(command),
        missed: Vec::new(),
    }
}

/// The placement rules of a request, as they are stored.
fn asked(ask: &RunTaskRequest, seed: u64) -> Option<Box<RequestedRules>> {
    Some(Box::new(RequestedRules {
        seed,
        is_named: matches!(ask.place, Place::On(_)),
        ..ask.asked.clone()
    }))
}

fn place_each(problem: &Problem<'_>, instances: &[InstanceId]) -> Plan {
    let mut plan = Plan::default();
    for id in instances {
        let Some(instance) = problem.state.instance(id) else {
            continue;
        };
        match place_beside(problem, instance, &plan.placed) {
            Ok(placed) => plan.placed.push(placed),
            Err(why) => plan.refused.push(Refused { instance: *id, why }),
        }
    }
    plan
}
