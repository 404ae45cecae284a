//! What an agent is owed: the difference between the state and what its stream has carried. Pure.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::ids::{InstanceId, SessionId, TaskId};
use quorate_core::state::{InstanceStatus, Task};

/// What one stream has carried so far: each task, and whether it was told to stop.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Sent(BTreeMap<TaskId, bool>);

impl Sent {
    /// `delta` is on its way.
    pub(super) fn note(&mut self, delta: &AssignmentDelta) {
        self.0.extend(delta.told.iter().copied());
        for task in &delta.forgotten {
            self.0.remove(task);
        }
    }
}

/// What is to be said.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AssignmentDelta {
    /// Tasks to run or, where it says so, to stop.
    pub(super) told: Vec<(TaskId, bool)>,
    /// Tasks that were sent and are the agent's no more: they have ended, or were given up.
    pub(super) forgotten: Vec<TaskId>,
}

/// All that the agent of `instance` is owed.
pub(super) fn delta(state: &State, instance: InstanceId, sent: &Sent) -> AssignmentDelta {
    let live = state.live_tasks_on(&instance).map(|task| task.id);
    let tasks: BTreeSet<TaskId> = live.chain(sent.0.keys().copied()).collect();
    owed_of(state, instance, sent, &tasks)
}

/// What it is owed of these tasks. STOPPED ones are none of the agent's: what it still runs of them is an orphan to it.
pub(super) fn owed_of(
    state: &State,
    instance: InstanceId,
    sent: &Sent,
    tasks: &BTreeSet<TaskId>,
) -> AssignmentDelta {
    let mut delta = AssignmentDelta::default();
    for id in tasks {
        let is_its_own = |task: &&Task| task.instance == instance && task.holds_resources();
        let due = state.task(id).filter(is_its_own).map(Task::must_stop);
        match (due, sent.0.get(id)) {
            (Some(stop), Some(told)) if stop == *told => {}
            (Some(stop), _) => delta.told.push((*id, stop)),
            (None, Some(_)) => delta.forgotten.push(*id),
            (None, None) => {}
        }
    }
    delta
}

/// Whether a change of the task at `index` can be owed to its agent. Where it goes on as it was assigned before, the news came from the agent itself.
pub(super) fn is_news(state: &State, id: &TaskId, index: u64) -> bool {
    state.task(id).is_none_or(|task| {
        task.assigned_index >= index || task.must_stop() || !task.holds_resources()
    })
}

/// How a session stands in the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// The newest of its instance, and connected.
    Current,
    /// A newer session took its place.
    Superseded,
    /// The leader counts it as disconnected, or lost; only a new session mends that.
    Lapsed,
    /// The instance was deregistered, or is unknown.
    Gone,
}

/// How this session of the instance stands.
pub(super) fn standing(state: &State, id: InstanceId, session: SessionId) -> Standing {
    match state.instance(&id) {
        None => Standing::Gone,
        Some(instance) if instance.status == InstanceStatus::Inactive => Standing::Gone,
        Some(instance) if instance.session != session => Standing::Superseded,
        Some(instance) if !instance.connected => Standing::Lapsed,
        Some(_) => Standing::Current,
    }
}
