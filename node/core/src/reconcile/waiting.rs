//! Places tasks that wait for their capacity provider, in order of arrival, whenever capacity may have become free.
//!
//! A later task that fits may be placed before an earlier task that does not. Two kinds of room are kept from it: what services
//! need for their missing tasks, and what the task that has waited longest needs.

use super::Policy;
use super::services::{apply_locally, room};
use crate::apply::start_in_view;
use crate::command::{Command, NewTask, QueueStep, TaskDemand};
use crate::documents::{Launch, Overrides};
use crate::ids::{ClusterName, TaskId};
use crate::mint::IdGenerator;
use crate::placement::{Need, Order, Pool, Problem, Rules, find, hold};
use crate::state::{Queue, State, WaitingTask};
use crate::time::Millis;

/// After this wait, a task is no longer overtaken on the instance that is closest to having room for it.
const HOLD_AFTER_MS: u64 = 60_000;
/// The most tasks that one step places. This keeps an entry far below the log's size limit.
const TASKS_PER_STEP: usize = 50;
/// An expression can become true through changes that wake nothing, so waiting tasks are checked this often anyway.
const RECHECK_WAITING_MS: u64 = 15_000;

/// Appends a step for each due queue to `due_commands`, assuming that the earlier commands are applied. Returns immediately if no
/// task is queued.
pub(super) fn append_due(
    state: &State,
    policy: &Policy,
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
    let steps = due.map(|queue| plan_queue(&view, queue, policy, now, mint));
    due_commands.extend(steps.map(Command::PlaceTasks));
}

/// The tasks of a cluster's queue that fit now.
fn plan_queue(
    state: &State,
    queue: &Queue,
    policy: &Policy,
    now: Millis,
    mint: &mut IdGenerator,
) -> QueueStep {
    let mut view = state.clone();
    room::hold_for_services(state, &queue.cluster, &mut view);
    let (mut tasks, mut full) = (Vec::new(), Vec::new());
    let mut is_holding = false;
    let mut elsewhere = oldest_elsewhere(state, &queue.cluster, now);
    let waiting: Vec<&WaitingTask> = state.queued_in(&queue.cluster).collect();
    let mut rest = waiting.as_slice();
    while let [first, ..] = rest
        && tasks.len() < TASKS_PER_STEP
    {
        let demand = &first.new.wish;
        let alike = rest
            .iter()
            .take(TASKS_PER_STEP - tasks.len())
            .take_while(|one| one.new.wish == *demand)
            .count();
        let (run, others) = rest.split_at(alike);
        rest = others;
        if full.contains(&demand) {
            continue;
        }
        // Room is held only against later tasks, so two queues never wait for each other.
        let mut earlier = elsewhere
            .iter()
            .filter(|it| it.created_at < first.created_at);
        if earlier.any(|it| hold_for(&mut view, it)) {
            elsewhere.clear();
        }
        let placed = place(&view, run, queue.steps, mint);
        start_in_view(&mut view, &placed);
        if let Some(unplaced) = run.get(placed.len()) {
            full.push(demand);
            if !is_holding && now.since_ms(unplaced.created_at) >= HOLD_AFTER_MS {
                is_holding = hold_for(&mut view, unplaced);
            }
        }
        tasks.extend(placed);
    }
    let examined = &waiting[..waiting.len() - rest.len()];
    let overdue = examined.iter().filter(|it| {
        now.since_ms(it.created_at) >= policy.queue_timeout_ms
            && tasks.iter().all(|placed| placed.id != it.new.id)
    });
    let expired = overdue.take(TASKS_PER_STEP).map(|it| expiry(it)).collect();
    let has_more = !rest.is_empty();
    QueueStep {
        cluster: queue.cluster.clone(),
        seen_steps: queue.steps,
        seen_changes: queue.changes,
        tasks,
        expired,
        look_at: now.plus_ms(if has_more { 0 } else { RECHECK_WAITING_MS }),
    }
}

/// The first task of each other cluster's queue for the same instances, if the task has waited for [`HOLD_AFTER_MS`]. The oldest comes first.
fn oldest_elsewhere<'a>(
    state: &'a State,
    cluster: &ClusterName,
    now: Millis,
) -> Vec<&'a WaitingTask> {
    let host = state.fargate_host(cluster);
    let mut oldest: Vec<&WaitingTask> = state
        .queues()
        .filter(|it| it.cluster != *cluster && state.fargate_host(&it.cluster) == host)
        .filter_map(|it| state.queued_in(&it.cluster).next())
        .filter(|it| now.since_ms(it.created_at) >= HOLD_AFTER_MS)
        .collect();
    oldest.sort_by_key(|it| it.created_at);
    oldest
}

fn expiry(task: &WaitingTask) -> (TaskId, String) {
    let reason = format!(
        "No container instance had room for the task ({}) within `queue-timeout`.",
        task.new.size()
    );
    (task.new.id, reason)
}

/// Holds room for the task in `view`. Returns whether an instance can ever have that room.
fn hold_for(view: &mut State, task: &WaitingTask) -> bool {
    let cluster = &task.new.cluster;
    let template = TaskTemplate::of(view, cluster, &task.new.wish);
    let held = template.map(|it| hold(&it.problem(view, cluster, 0, 1), |_| 1));
    held.into_iter()
        .flatten()
        .next()
        .map(|it| view.put_instance(it))
        .is_some()
}

/// Places as many of a run of equal demands as fit, from its start. The seed comes from the step count, so that a later explanation reproduces it.
fn place(view: &State, run: &[&WaitingTask], steps: u64, mint: &mut IdGenerator) -> Vec<NewTask> {
    let Some(template) = run
        .first()
        .and_then(|first| TaskTemplate::of(view, &first.new.cluster, &first.new.wish))
    else {
        return Vec::new();
    };
    let places = find(&template.problem(view, &run[0].new.cluster, steps, run.len()));
    let placed = places.iter().zip(run).map(|(place, waiting)| {
        let new = &waiting.new;
        let order = Order {
            cluster: &new.cluster,
            definition: template.definition,
            launch: &template.launch,
            overrides: &template.demand.overrides,
            group: &template.demand.group,
            started_by: &new.started_by,
            tags: &new.tags,
            launch_type: template.demand.provider.launch_type(),
            provider: template.demand.named_provider(),
            enable_execute_command: new.enable_execute_command,
        };
        let mut task = order.task(place, mint);
        new.copy_ids_to(&mut task);
        task
    });
    placed.collect()
}

/// The kind and the requirements of tasks with one demand.
struct TaskTemplate<'a> {
    demand: &'a TaskDemand,
    definition: &'a crate::state::RegisteredDefinition,
    launch: Launch,
    need: Need,
    rules: Rules,
}

impl<'a> TaskTemplate<'a> {
    fn problem(
        &'a self,
        state: &'a State,
        cluster: &'a ClusterName,
        seed: u64,
        count: usize,
    ) -> Problem<'a> {
        Problem {
            state,
            cluster,
            need: &self.need,
            group: &self.demand.group,
            rules: &self.rules,
            seed,
            count,
        }
    }

    /// Returns `None` if the definition or provider is missing, or the overrides or rules do not parse. `apply` and RunTask
    /// prevent these cases.
    fn of(view: &'a State, cluster: &ClusterName, demand: &'a TaskDemand) -> Option<Self> {
        let definition = view.definition(&demand.definition)?;
        let overrides = Overrides::parse(&demand.overrides.object()).ok()?;
        let launch = definition.launch(&overrides);
        let rules = Rules::read(&definition.spec, &demand.constraints, &demand.strategies).ok()?;
        Some(Self {
            demand,
            definition,
            need: Need {
                data_home: view.data_home_of_family(cluster, definition),
                ..Need::of(view, cluster, definition, &overrides, &demand.network)
            },
            launch,
            rules: rules.within(Pool::of(view, &demand.provider)?),
        })
    }
}
