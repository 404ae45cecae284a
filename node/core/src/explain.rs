//! Explains where tasks were placed: rebuilds the placement problem from the state before the command that started a task, and evaluates it with
//! `why`. The current state is used only if that history has expired.

use std::collections::BTreeMap;

use crate::apply;
use crate::command::{
    Command, Entry, Item, NewTask, QueueStep, RequestedRules, Reservation, ServiceStep, TaskDemand,
    TaskObserved,
};
use crate::documents::Overrides;
use crate::ids::{
    ClusterName, DefinitionId, InstanceId, ProviderName, RequestId, ServiceKey, TaskId,
};
use crate::network::{NetworkRequest, TaskNetwork};
use crate::placement::{Need, Pool, Problem, Rules, Why, why_after};
use crate::reconcile::services::explain::{Earlier, why_next};
use crate::state::{Membership, State, StopCode, Task, TaskStatus, WaitingTask};

/// The verdict on each instance, and the rules that were applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explained {
    /// A row for each instance, and where placement puts the task.
    pub why: Why,
    /// The placement rules, including the task definition's rules.
    pub rules: Rules,
    /// The task's definition.
    pub definition: DefinitionId,
    /// How the instance was chosen.
    pub chooser: Chooser,
}

/// How an instance is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chooser {
    /// Placement, by the rules.
    Placement,
    /// The caller (StartTask).
    Caller,
    /// There is no choice, because a DAEMON service has one task on each eligible instance.
    Daemon,
    /// The original decision is no longer known. Only the task definition's rules are shown.
    Unknown,
}

/// The tasks that a command starts, if it is carried out.
pub fn started(command: &Command) -> impl Iterator<Item = &NewTask> {
    command.parts().iter().flat_map(started_by_part)
}

fn started_by_part(command: &Command) -> impl Iterator<Item = &NewTask> {
    let alone = match command {
        Command::StartTasks { tasks, .. } | Command::QueueTasks { tasks, .. } => tasks.as_slice(),
        Command::PlaceTasks(step) => step.tasks.as_slice(),
        _ => &[],
    };
    let of_service = match command {
        Command::StepService(step) => step.start.as_slice(),
        _ => &[],
    };
    alone
        .iter()
        .chain(of_service.iter().map(|start| &start.task))
}

/// Explains where the entry at `index` placed a task. `before` is the state before that entry. The entry's earlier commands are
/// replayed on a copy of it. Returns `None` if the entry did not start the task.
#[must_use]
pub fn decided(before: &State, index: u64, entry: &Entry, task: &TaskId) -> Option<Explained> {
    let starts = |item: &Item| started(&item.command).any(|new| new.id == *task);
    let place = entry.items.iter().position(starts)?;
    let mut state = before.clone();
    let earlier = Entry {
        at: entry.at,
        items: entry.items[..place].to_vec(),
    };
    apply(&mut state, index, &earlier);
    // The other parts of an atomic group free no resources and take none.
    let mut parts = entry.items[place].command.parts().iter();
    match parts.find(|part| started(part).any(|new| new.id == *task))? {
        Command::StartTasks { tasks, asked, .. } | Command::QueueTasks { tasks, asked, .. } => {
            of_call(state, tasks, asked.as_deref(), task)
        }
        Command::PlaceTasks(step) => of_queue(state, step, task),
        Command::StepService(step) => of_step(state, step, task),
        _ => None,
    }
}

fn of_call(
    mut state: State,
    tasks: &[NewTask],
    asked: Option<&RequestedRules>,
    task: &TaskId,
) -> Option<Explained> {
    let place = tasks.iter().position(|new| new.id == *task)?;
    let (earlier, new) = (&tasks[..place], &tasks[place]);
    // StartTask evaluates each named instance independently.
    let is_named = asked.is_some_and(|asked| asked.is_named);
    let seen = earlier
        .iter()
        .filter(|one| !is_named || one.instance == new.instance);
    let seen: Vec<NewTask> = seen.cloned().collect();
    if !seen.is_empty() {
        let start = Command::StartTasks {
            token: None,
            tasks: seen,
            asked: None,
        };
        apply_locally(&mut state, start)?;
    }
    let of_plan = earlier.iter().filter(|one| one.provider == new.provider);
    of_standalone(&state, &StandaloneTask::new(new), asked, &drawn(of_plan))
}

/// Explains a task that was placed from the queue. Tasks with the same demand that were placed right before it belong to the same plan.
fn of_queue(mut state: State, step: &QueueStep, task: &TaskId) -> Option<Explained> {
    let place = step.tasks.iter().position(|new| new.id == *task)?;
    let (earlier, new) = (&step.tasks[..place], &step.tasks[place]);
    let demand = |new: &NewTask| Some(&state.waiting_task(&new.id)?.new.wish);
    let own = demand(new)?.clone();
    let of_plan = earlier.iter().rev();
    let of_plan = drawn(of_plan.take_while(|one| demand(one) == Some(&own)));
    if !earlier.is_empty() {
        let half = QueueStep {
            tasks: earlier.to_vec(),
            expired: Vec::new(),
            ..step.clone()
        };
        apply_locally(&mut state, Command::PlaceTasks(half))?;
    }
    let asked = asked_by(&own, step.seen_steps);
    of_standalone(&state, &StandaloneTask::new(new), Some(&asked), &of_plan)
}

fn asked_by(demand: &TaskDemand, seed: u64) -> RequestedRules {
    RequestedRules {
        constraints: demand.constraints.clone(),
        strategies: demand.strategies.clone(),
        seed,
        is_named: false,
    }
}

/// Why a task that waits finds no room, or where it would go now.
#[must_use]
pub fn waiting(state: &State, task: &WaitingTask) -> Option<Explained> {
    if let Some(member) = task.new.service_key().zip(task.new.service.as_ref()) {
        return of_member(state, member, Some(&task.new.wish.provider));
    }
    let asked = asked_by(&task.new.wish, 0);
    of_standalone(
        state,
        &StandaloneTask::waiting(task),
        Some(&asked),
        &BTreeMap::new(),
    )
}

fn of_step(mut state: State, step: &ServiceStep, task: &TaskId) -> Option<Explained> {
    let place = step.start.iter().position(|one| one.task.id == *task)?;
    let (earlier, start) = (&step.start[..place], &step.start[place]);
    let (deployment, provider) = (start.deployment, &start.task.provider);
    let steps = state.service(&step.key)?.steps;
    let of_plan = earlier
        .iter()
        .filter(|one| one.deployment == deployment && one.task.provider == *provider);
    let earlier_in_plan = Earlier {
        drawn: drawn(of_plan.map(|one| &one.task)),
        steps: Some(steps),
        provider: provider.clone(),
        replica: step
            .start
            .first()
            .and_then(|it| Some(it.task.replica?.index)),
    };
    if !earlier.is_empty() {
        let half = ServiceStep {
            start: earlier.to_vec(),
            stop: Vec::new(),
            wait: Vec::new(),
            turns: Vec::new(),
            events: Vec::new(),
            ..step.clone()
        };
        apply_locally(&mut state, Command::StepService(Box::new(half)))?;
    }
    why_next(&state, &step.key, Some(deployment), &earlier_in_plan)
}

/// How many of `tasks` each instance got.
fn drawn<'a>(tasks: impl Iterator<Item = &'a NewTask>) -> BTreeMap<InstanceId, u32> {
    let mut drawn = BTreeMap::new();
    tasks.for_each(|new| *drawn.entry(new.instance).or_default() += 1);
    drawn
}

/// Explains where a service's next task would go. Returns `None` if no deployment can start tasks.
#[must_use]
pub fn next(state: &State, service: &ServiceKey) -> Option<Explained> {
    why_next(state, service, None, &Earlier::default())
}

/// Explains where a task would go if it were placed now. Its own resources count as free, and the rules of its original call are unknown.
#[must_use]
pub fn again(state: &State, task: &Task) -> Option<Explained> {
    let mut state = state.clone();
    if task.holds_resources() {
        // An end that nobody has asked for would count as a failed start, and make placement avoid the task's own instance.
        let stop = Command::StopTask {
            task: task.id,
            code: StopCode::UserInitiated,
            reason: String::new(),
        };
        apply_locally(&mut state, stop)?;
        let end = ended(&state, task)?;
        apply_locally(&mut state, end)?;
    }
    let member = task.service_key().zip(task.service.as_ref());
    let of_service = member.and_then(|member| of_member(&state, member, task.provider.as_ref()));
    of_service.or_else(|| of_standalone(&state, &StandaloneTask::of(task), None, &BTreeMap::new()))
}

/// Explains where a service would now place a task of the given deployment and provider.
fn of_member(
    state: &State,
    (key, member): (ServiceKey, &Membership),
    provider: Option<&ProviderName>,
) -> Option<Explained> {
    let as_before = Earlier {
        provider: provider.cloned(),
        ..Earlier::default()
    };
    why_next(state, &key, Some(member.deployment), &as_before)
}

fn ended(state: &State, task: &Task) -> Option<Command> {
    let instance = state.instance(&task.instance)?;
    Some(Command::Observe {
        instance: instance.id,
        session: instance.session,
        tasks: vec![TaskObserved::of(task.id, TaskStatus::Stopped)],
    })
}

/// The placement inputs of a standalone task.
struct StandaloneTask<'a> {
    cluster: &'a ClusterName,
    definition: &'a DefinitionId,
    reserved: &'a Reservation,
    group: &'a str,
    launch_type: &'a str,
    provider: Option<&'a ProviderName>,
    network: NetworkRequest,
}

impl<'a> StandaloneTask<'a> {
    fn waiting(task: &'a WaitingTask) -> Self {
        let (new, demand) = (&task.new, &task.new.wish);
        Self {
            cluster: &new.cluster,
            definition: &demand.definition,
            reserved: &new.reserved,
            group: &demand.group,
            launch_type: demand.provider.launch_type(),
            provider: demand.named_provider(),
            network: demand.network.clone(),
        }
    }

    fn new(new: &'a NewTask) -> Self {
        Self {
            cluster: &new.cluster,
            definition: &new.definition,
            reserved: &new.reserved,
            group: &new.group,
            launch_type: &new.launch_type,
            provider: new.provider.as_ref(),
            network: new
                .network
                .as_deref()
                .map(TaskNetwork::request)
                .unwrap_or_default(),
        }
    }

    fn of(task: &'a Task) -> Self {
        Self {
            cluster: &task.cluster,
            definition: &task.definition,
            reserved: &task.reserved,
            group: &task.group,
            launch_type: &task.launch_type,
            provider: task.provider.as_ref(),
            network: task
                .network
                .as_deref()
                .map(TaskNetwork::request)
                .unwrap_or_default(),
        }
    }
}

fn of_standalone(
    state: &State,
    task: &StandaloneTask<'_>,
    asked: Option<&RequestedRules>,
    drawn: &BTreeMap<InstanceId, u32>,
) -> Option<Explained> {
    let definition = state.definition(task.definition)?;
    let spec = &definition.spec;
    // Overrides change only resource amounts, which the task's reservation records.
    let need = Need {
        cpu_units: task.reserved.cpu_units,
        memory_mib: task.reserved.memory_mib,
        gpus: task.reserved.gpus,
        ..Need::of(
            state,
            task.cluster,
            definition,
            &Overrides::default(),
            &task.network,
        )
    };
    let rules = match asked {
        Some(asked) => Rules::read(spec, &asked.constraints, &asked.strategies),
        None => Rules::read(spec, &[], &[]),
    };
    let rules = rules.ok()?;
    let rules = match Pool::binding(state, task.launch_type, task.provider) {
        Some(pool) => rules.within(pool),
        None => rules,
    };
    let problem = Problem {
        state,
        cluster: task.cluster,
        need: &need,
        group: task.group,
        rules: &rules,
        seed: asked.map_or(0, |asked| asked.seed),
        count: 1,
    };
    let why = why_after(&problem, drawn);
    Some(Explained {
        why,
        rules,
        definition: task.definition.clone(),
        chooser: match asked {
            None => Chooser::Unknown,
            Some(asked) if asked.is_named => Chooser::Caller,
            Some(_) => Chooser::Placement,
        },
    })
}

/// Applies a command to a copy of the state. Returns `None` if it is rejected.
fn apply_locally(state: &mut State, command: Command) -> Option<()> {
    let entry = Entry {
        at: state.now(),
        items: vec![Item {
            // The state is a private copy, so no other command has used this request id.
            request: RequestId::from_u128(u128::MAX),
            command,
            by: None,
        }],
    };
    let index = state.applied_index() + 1;
    let outcomes = apply(state, index, &entry).outcomes;
    outcomes.iter().all(Result::is_ok).then_some(())
}
