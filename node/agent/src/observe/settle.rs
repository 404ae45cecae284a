//! The conclusions that last: what was lost, why a task must stop, that it ran, that it ended. They are drawn of touched tasks only:
//! one look draws all that follows from what is known, so that a second one at a task that nobody touched would find nothing.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::order::{Readiness, readiness};
use super::{Cause, Observed, ObservedContainer, ObservedTask, Phase, lost, never_started};
use crate::assigned::{Assigned, AssignedTask};
use crate::runtime::{StartError, TaskId};

impl Observed {
    /// Draws the conclusions that last about all tasks that were touched, and says which these are: of others there is nothing new.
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
            draw_conclusions(task, seen, is_given_up, wall_ms);
            // Neither assigned nor given up: a word about other tasks can change that, so it is looked at again.
            if task.is_none() && !is_given_up {
                self.touched.insert(*id);
            }
        }
        touched
    }
}

fn draw_conclusions(
    task: Option<&AssignedTask>,
    seen: &mut ObservedTask,
    is_given_up: bool,
    wall_ms: i64,
) {
    // Until its assignment arrives, it is unknown whether an ordered task has containers that are yet to start.
    let may_have_more = !is_given_up && seen.each().any(|one| one.tag.is_ordered);
    let is_whole = task.map_or(!may_have_more, |task| {
        task.containers
            .keys()
            .all(|name| seen.containers.contains_key(name))
    });
    if seen.cause.is_none() {
        seen.cause = cause(task, seen, is_given_up, is_whole);
    }
    if seen.cause.is_some() {
        bury_created(seen, wall_ms);
        seen.ended |= seen.has_only_exits();
    }
    // After the burial, which may have taken away what it waited for.
    seen.ran |= is_whole && seen.has_come_up();
    // It ended by itself, perhaps in an earlier life of the agent, and the control plane counts on nothing of it.
    let ended_by_itself = seen.ended && seen.cause != Some(Cause::GivenUp);
    seen.acknowledged |= is_given_up && ended_by_itself;
}

fn add_lost(task: &AssignedTask, seen: &mut ObservedTask, now: Instant, wall_ms: i64) {
    for (name, spec) in &task.containers {
        seen.containers.entry(name.clone()).or_insert_with(|| {
            ObservedContainer::new(spec.tag.clone(), Phase::Exited(lost(wall_ms)), now)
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
    // An essential container that has ended is the task's cause, not what it did to its dependents.
    while let Some((name, spec, why)) = next(seen).filter(|_| seen.essential_exit().is_none()) {
        let exit = never_started(
            &StartError::CannotStart(format!("dependency not met: {why}")),
            wall_ms,
        );
        seen.containers.insert(
            name.clone(),
            ObservedContainer::new(spec.tag.clone(), Phase::Exited(exit), now),
        );
    }
}

/// The task is stopping: a container that was created is never started, and one that ended is not restarted.
fn bury_created(seen: &mut ObservedTask, wall_ms: i64) {
    for container in seen.containers.values_mut() {
        match &container.phase {
            Phase::Created => {
                container.phase = Phase::Exited(never_started(&StartError::Cancelled, wall_ms));
            }
            Phase::AwaitingRestart(exit) => container.phase = Phase::Exited(exit.clone()),
            Phase::Starting | Phase::Running | Phase::Exited(_) => {}
        }
    }
}

fn cause(
    task: Option<&AssignedTask>,
    seen: &ObservedTask,
    is_given_up: bool,
    is_whole: bool,
) -> Option<Cause> {
    if task.is_some_and(|task| task.stop) {
        return Some(Cause::Requested);
    }
    if is_given_up {
        return Some(Cause::GivenUp);
    }
    if let Some(error) = task.and_then(|task| task.error.clone()) {
        return Some(Cause::FailedToStart(error));
    }
    match seen.essential_exit() {
        Some(_) if seen.was_ended_by_reboot() => Some(Cause::Rebooted),
        Some(exit) if exit.never_started => Some(Cause::FailedToStart(exit.reason.clone())),
        Some(_) => Some(Cause::EssentialExited),
        // Without an essential container a task ends with its last one.
        None => (is_whole && !seen.containers.is_empty() && seen.has_only_exits())
            .then_some(Cause::EssentialExited),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gpus::tests::asking;
    use crate::runtime::{Seen, Sighting};

    /// What a runtime lists where these tasks run.
    fn running(digits: &[&str]) -> Vec<Sighting> {
        let sighting = |digit: &&str| Sighting {
            tag: asking(digit, 0).tag,
            runtime_id: (*digit).to_owned(),
            state: Seen::Running,
            health: None,
        };
        digits.iter().map(sighting).collect()
    }

    #[test]
    fn only_tasks_of_which_a_listing_shows_something_new_are_looked_at() {
        let mut observed = Observed::new("mi-1".to_owned());
        let mut assigned = Assigned::default();
        assigned.replace(1, Vec::new());
        let now = Instant::now();
        let mut look = |listing| {
            observed.absorb(listing, now, 0);
            observed.settle(&mut assigned, now, 0).len()
        };
        assert_eq!(look(running(&["1", "2"])), 2);
        assert_eq!(look(running(&["1", "2"])), 0);
        assert_eq!(look(running(&["1"])), 1, "the other one is gone");
        assert_eq!(look(running(&["1"])), 0);
    }
}
