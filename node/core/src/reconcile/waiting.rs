//! Tasks that wait for capacity of their provider: tried in the order of arrival, as soon as there may be capacity.
//!
//! A task that does not fit blocks only tasks of its own kind: one for another provider, or with smaller needs, may be placed first.

use super::services::apply_locally;
use crate::apply::foresee;
use crate::command::{Command, NewTask, QueueStep, TaskDemand};
use crate::documents::{Launch, Overrides};
use crate::ids::ClusterName;
use crate::mint::IdGenerator;
use crate::placement::{Need, Order, Pool, Problem, Rules, find};
use crate::state::{Queue, State, WaitingTask};
use crate::time::Millis;

/// Tasks placed in one step: keeps an entry far below the limit of the log.
const TASKS_PER_STEP: usize = 50;
/// An expression can become true through changes that wake nothing, so waiting tasks are checked this often anyway.
const RECHECK_WAITING_MS: u64 = 15_000;

/// Appends the waiting tasks' commands to `commands`, assuming the earlier ones. Costs nothing if none waits.
pub(super) fn append_due(
    state: &State,
    now: Millis,
    mint: &mut IdGenerator,
    due_commands: &mut Vec<Command>,
) {
    if state.queues().next().is_none() {
        return;
    }
    let mut view = state.clone();
    for command in due_commands.iter() {
        apply_locally(&mut view, command, now, mint);
    }
    let due = view.queues().filter(|queue| queue.look_at <= now);
    let steps = due.map(|queue| look(&view, queue, now, mint));
    due_commands.extend(steps.map(Command::PlaceTasks));
}

/// The tasks of a cluster's queue that fit now.
fn look(state: &State, queue: &Queue, now: Millis, mint: &mut IdGenerator) -> QueueStep {
    let mut view = state.clone();
    let (mut tasks, mut full) = (Vec::new(), Vec::new());
    let waiting: Vec<&WaitingTask> = state.queued_in(&queue.cluster).collect();
    let mut rest = waiting.as_slice();
    while let [first, ..] = rest
        && tasks.len() < TASKS_PER_STEP
    {
        let wish = &first.new.wish;
        let alike = rest.iter().take_while(|one| one.new.wish == *wish).count();
        let (run, others) = rest.split_at(alike.min(TASKS_PER_STEP - tasks.len()));
        rest = others;
        if full.contains(&wish) {
            continue;
        }
        let placed = place(&view, run, queue.steps, mint);
        if placed.len() < run.len() {
            full.push(wish);
        }
        foresee(&mut view, &placed);
        tasks.extend(placed);
    }
    let has_more = !rest.is_empty();
    QueueStep {
        cluster: queue.cluster.clone(),
        seen_steps: queue.steps,
        seen_changes: queue.changes,
        tasks,
        look_at: now.plus_ms(if has_more { 0 } else { RECHECK_WAITING_MS }),
    }
}

/// Places as many of a run of equal demands as fit, from its start. The seed comes from the step count, so that a later explanation reproduces it.
fn place(view: &State, run: &[&WaitingTask], steps: u64, mint: &mut IdGenerator) -> Vec<NewTask> {
    let Some(kind) = run
        .first()
        .and_then(|first| Kind::of(view, &first.new.cluster, &first.new.wish))
    else {
        return Vec::new();
    };
    let places = find(&Problem {
        state: view,
        cluster: &run[0].new.cluster,
        need: &kind.need,
        group: &kind.wish.group,
        rules: &kind.rules,
        seed: steps,
        count: run.len(),
    });
    let placed = places.iter().zip(run).map(|(place, waiting)| {
        let new = &waiting.new;
        let order = Order {
            cluster: &new.cluster,
            definition: kind.definition,
            launch: &kind.launch,
            overrides: &kind.wish.overrides,
            group: &kind.wish.group,
            started_by: &new.started_by,
            tags: &new.tags,
            launch_type: kind.wish.provider.launch_type(),
            provider: Some(&kind.wish.provider),
            enable_execute_command: new.enable_execute_command,
        };
        let mut task = order.task(place, mint);
        new.lend_ids(&mut task);
        task
    });
    placed.collect()
}

/// The kind and the requirements of tasks with one demand.
struct Kind<'a> {
    wish: &'a TaskDemand,
    definition: &'a crate::state::TaskDefinition,
    launch: Launch,
    need: Need,
    rules: Rules,
}

impl<'a> Kind<'a> {
    /// `None` if its definition or provider is gone, or what was written does not parse, which `apply` and RunTask do not let happen.
    fn of(view: &'a State, cluster: &ClusterName, wish: &'a TaskDemand) -> Option<Self> {
        let definition = view.definition(&wish.definition)?;
        let overrides = Overrides::parse(&wish.overrides.object()).ok()?;
        let launch = definition.launch(&overrides);
        let rules = Rules::read(&definition.spec, &wish.constraints, &wish.strategies).ok()?;
        Some(Self {
            wish,
            definition,
            need: Need::of(view, cluster, definition, &overrides, &wish.network),
            launch,
            rules: rules.within(Pool::of(view, &wish.provider)?),
        })
    }
}
