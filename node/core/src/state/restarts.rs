//! Limits on restarts, which apply to each replica of a project's service as they do to a container under Docker.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{State, Task};
use crate::documents::{Controller, Scheduling};
use crate::ids::{DefinitionId, TaskId};

/// The restarts of one deployment's replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restarts {
    /// For each live task that has replaced a failed task, how often its replica has been restarted.
    counts: BTreeMap<TaskId, u32>,
    /// The counts of the replicas that wait for their next task.
    waiting: Vec<u32>,
    /// The live tasks whose replacements have used up their replica's restarts. They keep running, and are not replaced.
    last_tasks: BTreeSet<TaskId>,
    /// How many replicas get no further task.
    pub ended: u64,
    /// The last exit that has used up a replica's restarts.
    pub final_exit: Option<FinalExit>,
}

impl Restarts {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn note_start(&mut self, task: TaskId) {
        self.counts.extend(self.waiting.pop().map(|it| (task, it)));
    }

    pub(crate) fn is_last(&self, task: TaskId) -> bool {
        self.last_tasks.contains(&task)
    }

    pub(crate) fn keep_as_last(&mut self, task: TaskId, exit: FinalExit) {
        self.last_tasks.insert(task);
        self.final_exit = Some(exit);
    }

    /// Forgets a task that has ended, and returns how often its replica had been restarted.
    pub(crate) fn take_count(&mut self, task: TaskId) -> u32 {
        self.last_tasks.remove(&task);
        self.counts.remove(&task).unwrap_or(0)
    }

    pub(crate) fn await_next_task(&mut self, count: u32) {
        if count > 0 {
            self.waiting.push(count);
        }
    }

    /// Follows an update of the service, which removes `count` replicas. The replicas that have ended go first. The others may be
    /// replaced again.
    pub(crate) fn note_update(&mut self, count: u64) {
        self.last_tasks.clear();
        let others = count.saturating_sub(self.ended);
        self.waiting
            .truncate(self.waiting.len().saturating_sub(others as usize));
        self.ended = self.ended.saturating_sub(count);
        if self.ended == 0 {
            self.final_exit = None;
        }
    }

    pub(crate) fn end_replica(&mut self, exit: FinalExit) {
        self.ended += 1;
        self.final_exit = Some(exit);
    }
}

/// The end of a task after which its replica is not restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalExit {
    /// The task, which may have been deleted since.
    pub task: TaskId,
    /// The exit code of its essential container.
    pub code: Option<i32>,
}

impl std::fmt::Display for FinalExit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let code = self
            .code
            .map(|it| format!(" with code {it}"))
            .unwrap_or_default();
        write!(
            f,
            "task {} exited{code}, and its restart policy allows no further start",
            self.task
        )
    }
}

impl State {
    /// Whether the definition is a project's work, which its restart policy ends at exit code 0.
    #[must_use]
    pub fn may_complete(&self, definition: &DefinitionId) -> bool {
        self.definition(definition).is_some_and(|it| {
            let features = it.features();
            let first = features.containers.first();
            features.profile.is_some()
                && first.is_some_and(|it| it.extensions.completes_within == u32::MAX)
        })
    }

    /// How often the replica of a service's task is restarted after a failure. `None` means without limit.
    pub(crate) fn restart_limit(&self, task: &Task) -> Option<u32> {
        let limit = self.profile_of(task)?.restarts_max?;
        let spec = &self.service(&task.service_key()?)?.spec;
        let is_interchangeable = task.replica.is_none()
            && spec.scheduling == Scheduling::Replica
            && spec.controller == Controller::Ecs;
        is_interchangeable.then_some(limit)
    }

    /// Whether the task may have begun work that must not run twice, so that no other task of its deployment replaces it.
    #[must_use]
    pub fn is_irreplaceable(&self, task: &Task) -> bool {
        let may_have_begun = task.started_at.is_some() || task.lost_at.is_some();
        may_have_begun && self.restart_limit(task) == Some(0)
    }
}
