//! Confirms that a task still runs once `healthy-after` has passed. The control plane waits for that before it counts the task as healthy,
//! because the report of an exit can be late.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use crate::runtime::TaskId;
use crate::tasks::assigned::Assigned;
use crate::tasks::observe::{ContainerPhase, Observed, ObservedTask};

/// The tasks whose confirmation the control plane awaits.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// When each running task is due.
    due: BTreeMap<TaskId, Instant>,
    /// A query to the runtime is in flight. Only one runs at a time.
    is_in_flight: bool,
}

/// For each task, the runtime's ids of the containers that must run.
pub(super) type ConfirmationQuery = BTreeMap<TaskId, Vec<String>>;

impl Confirmations {
    /// Starts the timer of each of these tasks that has just come up.
    pub(super) fn note(
        &mut self,
        touched: &BTreeSet<TaskId>,
        (assigned, observed): (&Assigned, &Observed),
        now: Instant,
    ) {
        for id in touched {
            let is_waiting = |seen: &ObservedTask| {
                seen.ran && seen.cause.is_none() && !seen.is_steady && !seen.has_held_exit()
            };
            let after = assigned.task(id).and_then(|task| task.confirm_after);
            match after.filter(|_| observed.task(id).is_some_and(is_waiting)) {
                Some(after) => _ = self.due.entry(*id).or_insert(now + after),
                None => _ = self.due.remove(id),
            }
        }
    }

    /// What to ask the runtime now, if anything.
    pub(super) fn ask(&mut self, observed: &Observed, now: Instant) -> Option<ConfirmationQuery> {
        let due = self
            .due
            .iter()
            .filter(|(_, at)| !self.is_in_flight && **at <= now);
        let containers = |(id, _): (&TaskId, _)| Some((*id, required(observed.task(id)?)?));
        let query: ConfirmationQuery = due.filter_map(containers).collect();
        self.is_in_flight |= !query.is_empty();
        (!query.is_empty()).then_some(query)
    }

    /// Confirms each queried task whose containers are all in `running`. The other tasks are queried again later.
    pub(super) fn answer(
        &mut self,
        query: &ConfirmationQuery,
        running: &BTreeSet<String>,
        observed: &mut Observed,
    ) {
        self.is_in_flight = false;
        for (task, containers) in query {
            if containers.iter().all(|id| running.contains(id)) {
                observed.confirm(*task);
            }
        }
    }
}

/// The essential containers; `None` while one of them is not running, as between two restarts.
fn required(task: &ObservedTask) -> Option<Vec<String>> {
    let essential = task.containers.values().filter(|one| one.tag.essential);
    essential
        .map(|one| {
            one.runtime_id
                .clone()
                .filter(|_| one.phase == ContainerPhase::Running)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::machine::gpus::tests::asking;
    use crate::runtime::{ContainerTag, ListedContainer, ListedState};
    use crate::tasks::assigned::AssignedTask;

    #[test]
    fn a_task_is_confirmed_only_by_an_answer_from_after_its_time() {
        let tag = ContainerTag {
            essential: true,
            ..asking("1", 0).tag
        };
        let (id, start, after) = (tag.key.task, Instant::now(), Duration::from_secs(2));
        let mut observed = Observed::new(tag.instance_id.clone());
        let mut assigned = Assigned::default();
        let task = AssignedTask {
            fencing: 1,
            confirm_after: Some(after),
            ..AssignedTask::default()
        };
        assigned.replace(1, vec![(id, task)]);
        let entry = ListedContainer {
            tag,
            runtime_id: "c".to_owned(),
            state: ListedState::Running,
            health: None,
        };
        observed.apply_listing(vec![entry], start, 0);
        let touched = observed.settle(&mut assigned, start, 0);
        let mut confirmations = Confirmations::default();
        confirmations.note(&touched, (&assigned, &observed), start);
        assert_eq!(confirmations.ask(&observed, start + after / 2), None);
        for (running, is_steady) in [(BTreeSet::new(), false), (["c".to_owned()].into(), true)] {
            let query = confirmations
                .ask(&observed, start + after)
                .expect("it is due");
            assert_eq!(confirmations.ask(&observed, start + after), None);
            confirmations.answer(&query, &running, &mut observed);
            assert_eq!(observed.summary(&assigned)[&id].is_steady, is_steady);
        }
    }
}
