//! Derives each task's lasting state from its containers: which containers are lost, why the task must stop, and whether it has
//! run or ended. One pass derives everything that follows, so tasks that have not changed since (are not *touched*) can be
//! skipped.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::order::{Readiness, readiness};
use super::{
    ContainerPhase, Observed, ObservedContainer, ObservedTask, StopCause, lost, never_started,
};
use crate::runtime::{StartError, TaskId};
use crate::tasks::assigned::{Assigned, AssignedTask};

impl Observed {
    /// Updates the derived state of all touched tasks, and returns their ids.
    pub(crate) fn settle(
        &mut self,
        assigned: &mut Assigned,
        now: Instant,
        wall_ms: i64,
    ) -> BTreeSet<TaskId> {
        let mut touched = std::mem::take(&mut self.touched);
        touched.extend(assigned.take_touched());
        let has_fresh_leader = std::mem::take(&mut self.has_fresh_leader);
        for id in &touched {
            let task = assigned.task(id);
            if task.is_some() {
                self.tasks.entry(*id).or_default();
            }
            let Some(seen) = self.tasks.get_mut(id) else {
                continue;
            };
            if let Some(task) = task.filter(|task| task.began || seen.ran) {
                add_lost(task, seen, now, wall_ms);
            }
            if let Some(task) = task {
                super::restart::hold_exits(task, seen, now);
            }
            if has_fresh_leader || task.is_none() {
                seen.release_exits();
            }
            if let Some(task) = task.filter(|_| seen.cause.is_none()) {
                fail_blocked(task, seen, now, wall_ms);
            }
            let is_kept = seen
                .each()
                .any(|one| one.is_holding() && self.undecided.has_any(&one.tag.sticky_volumes));
            let is_given_up = seen.is_former(&self.instance_id)
                || self.is_removed && seen.stops_on_removal()
                || !is_kept && assigned.is_given_up(id, seen.fencing());
            derive_task_state(task, seen, is_given_up, wall_ms);
            // The task is neither assigned nor given up. A message about other tasks can change that, so check it again next turn.
            if task.is_none() && !is_given_up {
                self.touched.insert(*id);
            }
        }
        touched
    }
}

fn derive_task_state(
    task: Option<&AssignedTask>,
    seen: &mut ObservedTask,
    is_given_up: bool,
    wall_ms: i64,
) {
    // Until its assignment arrives, it is unknown whether an ordered task has containers that are yet to start.
    let may_have_more = !is_given_up && seen.each().any(|one| one.tag.is_ordered);
    let has_all_containers = task.map_or(!may_have_more, |task| {
        task.containers
            .keys()
            .all(|name| seen.containers.contains_key(name))
    });
    if seen.cause.is_none() {
        seen.cause = cause(task, seen, is_given_up, has_all_containers);
    }
    if seen.cause.is_some() {
        cancel_pending_starts(seen, wall_ms);
        seen.ended |= seen.has_only_exits();
    }
    // This comes last, because the step above may have ended a container that the task was waiting for.
    seen.ran |= has_all_containers && seen.has_come_up();
    // The task ended by itself, perhaps before the agent restarted, and the control plane has dropped it. No report is needed.
    let ended_by_itself = seen.ended && seen.cause != Some(StopCause::GivenUp);
    seen.acknowledged |= is_given_up && ended_by_itself;
}

fn add_lost(task: &AssignedTask, seen: &mut ObservedTask, now: Instant, wall_ms: i64) {
    for (name, spec) in &task.containers {
        seen.containers.entry(name.clone()).or_insert_with(|| {
            ObservedContainer::new(spec.tag.clone(), ContainerPhase::Exited(lost(wall_ms)), now)
        });
    }
}

/// Fails the containers whose dependencies can no longer be met, and then those that depend on these.
fn fail_blocked(task: &AssignedTask, seen: &mut ObservedTask, now: Instant, wall_ms: i64) {
    let next = |seen: &ObservedTask| {
        let mut missing = task
            .containers
            .iter()
            .filter(|(name, _)| !seen.containers.contains_key(*name));
        missing.find_map(|(name, spec)| match readiness(task, seen, spec, now) {
            Readiness::Never(why) => Some((name, spec, why)),
            Readiness::Ready | Readiness::Waiting => None,
        })
    };
    // If an essential container has exited, that exit must be the stop cause, not the failure of its dependents.
    while let Some((name, spec, why)) = next(seen).filter(|_| seen.essential_exit().is_none()) {
        let exit = never_started(
            &StartError::CannotStart(format!("dependency not met: {why}")),
            wall_ms,
        );
        seen.containers.insert(
            name.clone(),
            ObservedContainer::new(spec.tag.clone(), ContainerPhase::Exited(exit), now),
        );
    }
}

/// Marks the containers of a stopping task that wait for a start or a restart as exited.
fn cancel_pending_starts(seen: &mut ObservedTask, wall_ms: i64) {
    for container in seen.containers.values_mut() {
        match &container.phase {
            ContainerPhase::Created => {
                container.phase =
                    ContainerPhase::Exited(never_started(&StartError::Cancelled, wall_ms));
            }
            ContainerPhase::AwaitingRestart(exit) => {
                container.phase = ContainerPhase::Exited(exit.clone());
            }
            ContainerPhase::Starting | ContainerPhase::Running | ContainerPhase::Exited(_) => {}
        }
    }
}

fn cause(
    task: Option<&AssignedTask>,
    seen: &ObservedTask,
    is_given_up: bool,
    has_all_containers: bool,
) -> Option<StopCause> {
    if task.is_some_and(|task| task.stop) {
        return Some(StopCause::Requested);
    }
    if is_given_up {
        return Some(StopCause::GivenUp);
    }
    if let Some(error) = task.and_then(|task| task.error.clone()) {
        return Some(StopCause::FailedToStart(error));
    }
    match seen.essential_exit() {
        Some(_) if seen.was_ended_by_reboot() => Some(StopCause::Rebooted),
        Some(exit) if exit.never_started => Some(StopCause::FailedToStart(exit.reason.clone())),
        Some(_) => Some(StopCause::EssentialExited),
        // A task without an essential container ends when its last container exits.
        None => (has_all_containers && !seen.containers.is_empty() && seen.has_only_exits())
            .then_some(StopCause::EssentialExited),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::gpus::tests::asking;
    use crate::runtime::{ListedContainer, ListedState};

    /// A runtime listing in which these tasks are running.
    fn running(digits: &[&str]) -> Vec<ListedContainer> {
        let entry = |digit: &&str| ListedContainer {
            tag: asking(digit, 0).tag,
            runtime_id: (*digit).to_owned(),
            state: ListedState::Running,
            health: None,
        };
        digits.iter().map(entry).collect()
    }

    #[test]
    fn only_tasks_of_which_a_listing_shows_something_new_are_looked_at() {
        let mut observed = Observed::new("mi-1".to_owned());
        let mut assigned = Assigned::default();
        assigned.replace(1, Vec::new());
        let now = Instant::now();
        let mut look = |listing| {
            observed.apply_listing(listing, now, 0);
            observed.settle(&mut assigned, now, 0).len()
        };
        assert_eq!(look(running(&["1", "2"])), 2);
        assert_eq!(look(running(&["1", "2"])), 0);
        assert_eq!(look(running(&["1"])), 1, "the other one is gone");
        assert_eq!(look(running(&["1"])), 0);
    }
}
