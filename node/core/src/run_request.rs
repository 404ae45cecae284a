//! A validated RunTask or StartTask, and the command that places it.

use crate::command::{Asked, ClientToken, Missed, NewTask, NewWaiting, TaskDemand};
use crate::documents::{Document, Overrides, StrategyItem, Tags};
use crate::ids::{ClusterName, DefinitionId, InstanceId, RequestId};
use crate::network::NetworkRequest;
use crate::placement::{Need, Order, ProviderRequest, Refused, Rules, place_beside};
use crate::{Command, IdGenerator, Plan, Problem, State, place};

/// RunTask or StartTask, parsed and checked.
#[derive(Clone, Debug)]
pub struct RunTaskRequest {
    /// Whose instances.
    pub cluster: ClusterName,
    /// What to run.
    pub definition: DefinitionId,
    /// How many; with [`Place::On`], one on each instance.
    pub count: usize,
    /// TaskOverride, verbatim.
    pub overrides_document: Document,
    /// The same, parsed.
    pub overrides: Overrides,
    /// `family:NAME` unless the caller gave another.
    pub group: String,
    /// Empty if it was not given.
    pub started_by: String,
    /// Tags of the tasks.
    pub tags: Tags,
    /// EC2 | EXTERNAL | FARGATE.
    pub launch_type: String,
    /// enableExecuteCommand.
    pub enable_execute_command: bool,
    /// The client's token, where it gave one.
    pub token: Option<ClientToken>,
    /// Where.
    pub place: Place,
    /// Constraints and strategies, those of the definition included.
    pub rules: Rules,
    /// How tasks are shared out among capacity providers; empty where they go by launch type.
    pub strategy: Vec<StrategyItem>,
    /// The call's own constraints and strategies as it says them; what lots are drawn with is added when it is placed.
    pub asked: Asked,
    /// awsvpcConfiguration.
    pub network: NetworkRequest,
}

/// Where tasks may go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// Wherever placement says (RunTask).
    Anywhere,
    /// One on each of these, on one that is named twice two (StartTask).
    On(Vec<InstanceId>),
}

/// The result of placing a request.
pub struct Decision {
    /// `None` if nothing could be placed.
    pub command: Option<Command>,
    /// Why the remaining tasks could not be placed.
    pub missed: Vec<Missed>,
}

/// Places what `request` asks for on `state`. A definition that is gone places nothing: the caller looked it up, `apply` would refuse it.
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
    let need = Need::of(
        state,
        &ask.cluster,
        definition,
        &ask.overrides,
        &ask.network,
    );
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

/// The client's token with why not all tasks were placed. Where there is something to say of that, a request without a token gets one of its own.
fn token(ask: &RunTaskRequest, request: RequestId, missed: &[Missed]) -> Option<ClientToken> {
    let own = || ClientToken::of_request(ask.cluster.clone(), request);
    let given = ask.token.clone();
    let token = given.or_else(|| (!missed.is_empty()).then(own))?;
    Some(ClientToken {
        missed: missed.to_vec(),
        ..token
    })
}

/// Tasks that find no room with their capacity provider wait for it: none fails.
fn share_out(
    ask: &RunTaskRequest,
    problem: Problem<'_>,
    order: Order<'_>,
    mint: &mut IdGenerator,
) -> Decision {
    let tender = ProviderRequest {
        problem,
        order,
        strategy: &ask.strategy,
        have: &[],
        most: ask.count,
    };
    let shared = tender.place(mint);
    let mut waiting: Vec<NewWaiting> = Vec::new();
    for (provider, count) in shared.short {
        let wish = TaskDemand {
            definition: ask.definition.clone(),
            provider,
            group: ask.group.clone(),
            overrides: ask.overrides_document.clone(),
            constraints: ask.asked.constraints.clone(),
            strategies: ask.asked.strategies.clone(),
            network: ask.network.clone(),
        };
        waiting.extend((0..count).map(|_| order.waiting(wish.clone(), mint)));
    }
    let (token, tasks, asked) = (ask.token.clone(), shared.tasks, asked(ask, problem.seed));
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
fn asked(ask: &RunTaskRequest, seed: u64) -> Option<Box<Asked>> {
    Some(Box::new(Asked {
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
