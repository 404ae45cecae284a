//! The assignments that an agent lacks: the difference between the state and what its stream has carried. Pure.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::ids::{InstanceId, SessionId, TaskId};
use quorate_core::state::{InstanceStatus, Task};

/// The tasks that one stream has carried, each with whether its stop was sent.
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

/// The assignments to send.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AssignmentDelta {
    /// Tasks to run or, where it says so, to stop.
    pub(super) told: Vec<(TaskId, bool)>,
    /// Tasks that were sent and are the agent's no more: they have ended, or were given up.
    pub(super) forgotten: Vec<TaskId>,
}

/// Everything that the agent of `instance` lacks.
pub(super) fn delta(state: &State, instance: InstanceId, sent: &Sent) -> AssignmentDelta {
    let live = state.live_tasks_on(&instance).map(|task| task.id);
    let tasks: BTreeSet<TaskId> = live.chain(sent.0.keys().copied()).collect();
    delta_of(state, instance, sent, &tasks)
}

/// What it lacks of these tasks. STOPPED ones are not assigned: the agent treats their containers as orphans.
pub(super) fn delta_of(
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

/// Whether a change of the task at `index` may have to be sent to its agent. If the assignment is unchanged, the change came from the agent itself.
pub(super) fn needs_delivery(state: &State, id: &TaskId, index: u64) -> bool {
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
