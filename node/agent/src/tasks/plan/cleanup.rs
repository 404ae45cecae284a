//! Decides which ended tasks to remove. Their containers are kept for a while, so that users can read the logs. The retention
//! counts from the exit time that the runtime reports, so an agent restart does not change it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::runtime::TaskId;
use crate::tasks::assigned::Assigned;
use crate::tasks::observe::{Observed, ObservedTask};

/// The maximum number of ended tasks to keep, so that a crash loop cannot fill the disk within one cleanup wait. This many logs
/// are enough for debugging, and are still quick to list.
const KEPT_MAX: usize = 500;

/// The retention of ended tasks, with the current time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    /// How long a task is kept after it has ended.
    pub(crate) wait: Duration,
    /// The current time in Unix milliseconds.
    pub(crate) wall_ms: i64,
}

impl Retention {
    fn has_passed_since(self, finished_ms: i64) -> bool {
        let wait_ms = i64::try_from(self.wait.as_millis()).unwrap_or(i64::MAX);
        // A zero wait removes at once, even if the engine's clock is ahead of ours.
        self.wait.is_zero() || finished_ms.saturating_add(wait_ms) <= self.wall_ms
    }
}

/// The `touched` tasks to remove: those past their retention, those with nothing to keep, and the oldest beyond the limit. The
/// limit counts only touched tasks, so a removal can be late but never early.
pub(super) fn due<'a>(
    assigned: &Assigned,
    observed: &'a Observed,
    touched: &'a BTreeSet<TaskId>,
    keep: Retention,
) -> Vec<(&'a TaskId, &'a ObservedTask)> {
    let mut due = Vec::new();
    let mut kept = BTreeMap::new();
    let settled = |(id, task): &(&TaskId, &ObservedTask)| observed.is_settled(id, task, assigned);
    for (id, task) in observed.among(touched).filter(settled) {
        match task.finished_ms() {
            Some(finished_ms) if !keep.has_passed_since(finished_ms) => {
                kept.insert((finished_ms, id), task);
            }
            Some(_) | None => due.push((id, task)),
        }
    }
    let too_many = kept.len().saturating_sub(KEPT_MAX);
    let oldest = kept.into_iter().take(too_many);
    due.extend(oldest.map(|((_, id), task)| (id, task)));
    due
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use quorate_proto::agent as wire;
    use tokio::time::Instant;

    use super::super::{Action, plan};
    use super::*;
    use crate::runtime::{Exit, ListedContainer, ListedState};
    use crate::tasks::assigned;

    const WAIT: Duration = Duration::from_secs(60);

    fn id(number: usize) -> TaskId {
        TaskId::parse(&format!("{number:032x}")).unwrap()
    }

    /// A container of instance `mi-1` that ended at `at_ms`.
    fn ended(number: usize, at_ms: i64) -> ListedContainer {
        let container = wire::Container {
            name: "main".to_owned(),
            essential: true,
            ports: vec![wire::PortMapping {
                container_port: 80,
                host_port: 8080,
                ..Default::default()
            }],
            ..Default::default()
        };
        let assignment = wire::Assignment {
            task_id: id(number).to_string(),
            fencing_index: 5,
            containers: vec![container],
            ..Default::default()
        };
        let (_, task) = assigned::parse(assignment, "mi-1").unwrap();
        let exit = Exit {
            code: Some(1),
            reason: String::new(),
            never_started: false,
            started_ms: None,
            at_ms,
            last_output: String::new(),
        };
        ListedContainer {
            tag: task.containers["main"].tag.clone(),
            runtime_id: number.to_string(),
            state: ListedState::Exited(exit),
            health: None,
        }
    }

    /// The state of a new agent for `instance` that has listed these containers and received an empty full set.
    fn after_a_start(instance: &str, found: Vec<ListedContainer>) -> (Assigned, Observed) {
        let mut observed = Observed::new(instance.to_owned());
        let mut assigned = Assigned::default();
        let now = Instant::now();
        observed.apply_listing(found, now, 0);
        observed.settle(&mut assigned, now, 0);
        assigned.replace(9, Vec::new());
        observed.settle(&mut assigned, now, 0);
        (assigned, observed)
    }

    /// Plans the actions for all tasks.
    fn due_now(assigned: &Assigned, observed: &Observed, keep: Retention) -> Vec<Action> {
        let all: BTreeSet<TaskId> = observed.tasks().map(|(id, _)| *id).collect();
        plan(assigned, observed, &all, Instant::now(), keep)
    }

    fn removed(assigned: &Assigned, observed: &Observed, keep: Retention) -> BTreeSet<TaskId> {
        let actions = due_now(assigned, observed, keep);
        let removed = actions.into_iter().map(|action| match action {
            Action::Remove(key) => key.task,
            other => panic!("{other:?} of an ended task"),
        });
        removed.collect()
    }

    #[test]
    fn a_task_is_kept_from_its_own_end_on_though_the_agent_was_started_since() {
        for instance in ["mi-1", "mi-2"] {
            let (assigned, observed) = after_a_start(instance, vec![ended(1, 1000)]);
            let at = |wait, wall_ms| removed(&assigned, &observed, Retention { wait, wall_ms });
            assert_eq!(at(WAIT, 60_999), BTreeSet::new());
            assert_eq!(at(WAIT, 61_000), BTreeSet::from([id(1)]));
            assert_eq!(at(Duration::ZERO, 0), BTreeSet::from([id(1)]), "at once");
            assert_eq!(at(Duration::MAX, i64::MAX - 1), BTreeSet::new(), "for ever");
        }
    }

    #[test]
    fn of_a_kept_task_nothing_is_said_and_its_ports_are_free() {
        let (assigned, observed) = after_a_start("mi-1", vec![ended(1, 1000)]);
        assert!(observed.summary(&assigned).is_empty());
        assert!(observed.ports(&id(1)).is_empty());
    }

    #[test]
    fn a_kept_task_that_is_assigned_again_is_stopped_and_stays_so() {
        let (mut assigned, mut observed) = after_a_start("mi-1", vec![ended(1, 1000)]);
        let assignment = wire::Assignment {
            task_id: id(1).to_string(),
            fencing_index: 5,
            containers: vec![wire::Container {
                name: "main".to_owned(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let echo = assigned::parse(assignment, "mi-1").unwrap();
        assigned.change(9, vec![echo], Vec::new());
        observed.settle(&mut assigned, Instant::now(), 0);
        let keep = Retention {
            wait: Duration::ZERO,
            wall_ms: 0,
        };
        assert_eq!(removed(&assigned, &observed, keep), BTreeSet::new());
        assert_eq!(observed.summary(&assigned)[&id(1)].status, "STOPPED");
    }

    /// A slow engine starts a container after the requesting agent has died, and the next agent has recorded it as never started.
    #[test]
    fn a_container_that_runs_though_it_is_over_is_stopped_before_it_is_removed() {
        let seen_as = |state| ListedContainer {
            state,
            ..ended(1, 0)
        };
        let key = ended(1, 0).tag.key;
        let keep = Retention {
            wait: WAIT,
            wall_ms: 0,
        };
        let (mut assigned, mut observed) =
            after_a_start("mi-1", vec![seen_as(ListedState::Created)]);
        observed.acknowledge(id(1));
        let remove = vec![Action::Remove(key.clone())];
        assert_eq!(due_now(&assigned, &observed, keep), remove);
        observed.apply_listing(vec![seen_as(ListedState::Running)], Instant::now(), 0);
        observed.settle(&mut assigned, Instant::now(), 0);
        let stop = vec![Action::Stop(key)];
        assert_eq!(due_now(&assigned, &observed, keep), stop);
        observed.apply_listing(vec![ended(1, 0)], Instant::now(), 0);
        observed.settle(&mut assigned, Instant::now(), 0);
        assert_eq!(due_now(&assigned, &observed, keep), remove);
    }

    #[test]
    fn of_too_many_the_oldest_go_first() {
        let newest_first = |number: usize| ended(number, 1000 - i64::try_from(number).unwrap());
        let found = (0..KEPT_MAX + 2).map(newest_first).collect();
        let (assigned, mut observed) = after_a_start("mi-1", found);
        let keep = Retention {
            wait: WAIT,
            wall_ms: 2000,
        };
        let oldest = [id(KEPT_MAX), id(KEPT_MAX + 1)];
        assert_eq!(removed(&assigned, &observed, keep), oldest.into());
        for id in [KEPT_MAX, KEPT_MAX + 1].map(id) {
            observed.forget(id);
        }
        assert_eq!(removed(&assigned, &observed, keep), BTreeSet::new());
    }
}
