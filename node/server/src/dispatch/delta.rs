//! Computes the assignments that an agent lacks: the difference between the state and what was already sent on its stream. This
//! module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::ids::{InstanceId, SessionId, TaskId};
use quorate_core::state::{InstanceStatus, Task};

/// The tasks that one stream has carried, each with whether its stop was sent.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Sent(BTreeMap<TaskId, bool>);

impl Sent {
    /// Records that `delta` is being sent.
    pub(super) fn note(&mut self, delta: &AssignmentDelta) {
        self.0.extend(delta.assigned.iter().copied());
        for task in &delta.forgotten {
            self.0.remove(task);
        }
    }
}

/// The assignments to send.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AssignmentDelta {
    /// The tasks to assign, each with whether it must stop.
    pub(super) assigned: Vec<(TaskId, bool)>,
    /// Tasks that were sent but are no longer assigned to the agent, because they have ended or were given up.
    pub(super) forgotten: Vec<TaskId>,
}

/// Everything that the agent of `instance` lacks.
pub(super) fn delta(state: &State, instance: InstanceId, sent: &Sent) -> AssignmentDelta {
    let live = state.live_tasks_on(&instance).map(|task| task.id);
    let tasks: BTreeSet<TaskId> = live.chain(sent.0.keys().copied()).collect();
    delta_of(state, instance, sent, &tasks)
}

/// Like [`delta`], but only for `tasks`. STOPPED tasks are not assigned, so the agent treats their containers as orphans.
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
            (Some(stop), Some(assigned)) if stop == *assigned => {}
            (Some(stop), _) => delta.assigned.push((*id, stop)),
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

/// The status of an agent's session in the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionStatus {
    /// The session is its instance's newest, and is connected.
    Current,
    /// A newer session has replaced this session.
    Superseded,
    /// The leader has marked the instance as disconnected or lost. The agent must register again.
    Lapsed,
    /// The instance was deregistered, or is unknown.
    Gone,
}

/// Looks up the status of `session`, which belongs to the instance `id`.
pub(super) fn session_status(state: &State, id: InstanceId, session: SessionId) -> SessionStatus {
    match state.instance(&id) {
        None => SessionStatus::Gone,
        Some(instance) if instance.status == InstanceStatus::Inactive => SessionStatus::Gone,
        Some(instance) if instance.session != session => SessionStatus::Superseded,
        Some(instance) if !instance.connected => SessionStatus::Lapsed,
        Some(_) => SessionStatus::Current,
    }
}
