//! The planner: a pure function from the assigned and the observed state to the next actions. It keeps no state between calls. It
//! returns an action again and again until the observed state shows that the action has begun.

mod cleanup;
#[cfg(test)]
mod order_tests;
#[cfg(test)]
mod properties;

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

pub(crate) use cleanup::Retention;

use crate::runtime::{ContainerKey, ContainerSpec, TaskId};
use crate::tasks::assigned::{Assigned, AssignedTask};
use crate::tasks::observe::order::{Readiness, may_stop, readiness};
use crate::tasks::observe::{ContainerPhase, Observed, ObservedContainer, ObservedTask};

/// A kill that had no effect, as with a hung engine, is retried after this time.
const KILL_AGAIN: Duration = Duration::from_secs(5);

/// An action for the agent's loop to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Pull the image if needed, then create and start the container.
    Start(Box<ContainerSpec>),
    /// Start an ended container again.
    Restart(Box<ContainerSpec>),
    /// Cancel a start that has not created its container yet.
    Cancel(ContainerKey),
    /// Send the container its stop signal.
    Stop(ContainerKey),
    /// Kill the container, because its stop timeout has passed.
    Kill(ContainerKey),
    /// Remove the container and its files.
    Remove(ContainerKey),
    /// Drop the task from the observed state, because all its containers are removed.
    Forget(TaskId),
}

/// Plans the actions for the `touched` (changed) tasks. Call `Observed::settle` with the same `assigned` first. Planning for all
/// tasks would add only the kills and removals that have become due with time.
pub(crate) fn plan(
    assigned: &Assigned,
    observed: &Observed,
    touched: &BTreeSet<TaskId>,
    now: Instant,
    keep: Retention,
) -> Vec<Action> {
    let mut actions = Vec::new();
    for (id, seen) in observed.among(touched) {
        match (assigned.task(id), &seen.cause) {
            (Some(task), None) => start_missing(task, seen, observed, now, &mut actions),
            (None, None) => {}
            (_, Some(_)) => stop_all(seen, now, &mut actions),
        }
    }
    for (id, seen) in cleanup::due(assigned, observed, touched, keep) {
        remove_all(id, seen, &mut actions);
    }
    actions
}

fn start_missing(
    task: &AssignedTask,
    seen: &ObservedTask,
    observed: &Observed,
    now: Instant,
    actions: &mut Vec<Action>,
) {
    // The containers come from a later assignment, so this assignment is stale.
    if seen.fencing() > task.fencing {
        return;
    }
    for (name, spec) in &task.containers {
        match seen.containers.get(name).map(|container| &container.phase) {
            None if readiness(task, seen, spec, now) != Readiness::Ready => {}
            None | Some(ContainerPhase::Created)
                if observed.is_volume_busy(&spec.tag.key.task, spec) => {}
            None | Some(ContainerPhase::Created) => actions.push(Action::Start(spec.clone())),
            Some(ContainerPhase::AwaitingRestart(_)) if !observed.may_restart(seen, spec, now) => {}
            Some(ContainerPhase::AwaitingRestart(_)) => actions.push(Action::Restart(spec.clone())),
            Some(
                ContainerPhase::Starting | ContainerPhase::Running | ContainerPhase::Exited(_),
            ) => {}
        }
    }
}

fn stop_all(seen: &ObservedTask, now: Instant, actions: &mut Vec<Action>) {
    for container in seen.containers.values() {
        let key = container.tag.key.clone();
        match container.phase {
            ContainerPhase::Starting if !container.cancelled => actions.push(Action::Cancel(key)),
            ContainerPhase::Running if may_stop(seen, container) => {
                actions.extend(stop_step(container, now).map(|step| step(key)));
            }
            ContainerPhase::Exited(_) if container.runs_after_exit => {
                actions.extend(stop_step(container, now).map(|step| step(key)));
            }
            ContainerPhase::Starting
            | ContainerPhase::Created
            | ContainerPhase::Running
            | ContainerPhase::AwaitingRestart(_)
            | ContainerPhase::Exited(_) => {}
        }
    }
}

fn stop_step(container: &ObservedContainer, now: Instant) -> Option<fn(ContainerKey) -> Action> {
    let timeout = Duration::from_secs(container.tag.stop_timeout_s);
    match (container.signalled_at, container.killed_at) {
        (None, _) => Some(Action::Stop),
        (Some(signalled), None) => (now >= signalled + timeout).then_some(Action::Kill),
        (Some(_), Some(killed)) => (now >= killed + KILL_AGAIN).then_some(Action::Kill),
    }
}

fn remove_all(id: &TaskId, seen: &ObservedTask, actions: &mut Vec<Action>) {
    let left: Vec<_> = seen
        .containers
        .values()
        .filter(|container| container.runtime_id.is_some())
        .collect();
    if left.is_empty() {
        actions.push(Action::Forget(*id));
    }
    for container in left
        .into_iter()
        .filter(|container| !container.is_being_removed && !container.runs_after_exit)
    {
        actions.push(Action::Remove(container.tag.key.clone()));
    }
}
