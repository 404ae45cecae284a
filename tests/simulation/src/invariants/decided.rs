//! Infers the scheduler's decisions from state changes: which tasks it started and stopped for a service, and which earlier
//! states it may have based that decision on.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_core::State;
use quorate_core::ids::ServiceKey;
use quorate_core::state::{DesiredStatus, Service, ServiceStatus, StopCode, Task};

use super::{Step, Timeline};

/// The tasks that the scheduler started and stopped for one service in one step.
pub(super) struct Decision<'a> {
    /// The service before the step. It is ACTIVE, and the step changes neither its configuration nor its desired count.
    pub(super) before: &'a Service,
    pub(super) after: &'a Service,
    /// The tasks that the step created.
    pub(super) started: Vec<&'a Task>,
    /// The tasks that the scheduler stopped, as they were before the step.
    pub(super) stopped: Vec<&'a Task>,
}

/// Returns the decisions in a step, one for each service. A service is skipped if the step also contains a user's update or a
/// change of the desired count, because it is then unknown which limits applied to the decision.
pub(super) fn decided(step: &Step) -> Vec<Decision<'_>> {
    let (before, after) = (&step.before, &step.after);
    let tasks = step.touched.tasks.iter();
    let keys: BTreeSet<ServiceKey> = tasks
        .filter_map(|id| after.task(id).or_else(|| before.task(id)))
        .filter_map(Task::service_key)
        .collect();
    keys.iter()
        .filter_map(|key| {
            let (old, new) = (before.service(key)?, after.service(key)?);
            let is_plain = old.updates == new.updates
                && old.spec.desired_count == new.spec.desired_count
                && [old.status, new.status] == [ServiceStatus::Active; 2];
            is_plain.then(|| Decision {
                before: old,
                after: new,
                started: started(step, key),
                stopped: stopped(step, key),
            })
        })
        .filter(|one| !one.started.is_empty() || !one.stopped.is_empty())
        .collect()
}

fn started<'a>(step: &'a Step, key: &ServiceKey) -> Vec<&'a Task> {
    let ids = step.touched.tasks.iter();
    let new = ids.filter(|id| step.before.task(id).is_none());
    new.filter_map(|id| step.after.task(id))
        .filter(|task| task.service_key().as_ref() == Some(key))
        .collect()
}

fn stopped<'a>(step: &'a Step, key: &ServiceKey) -> Vec<&'a Task> {
    let ids = step.touched.tasks.iter();
    let ours = ids.filter_map(|id| Some((step.before.task(id)?, step.after.task(id)?)));
    ours.filter(|(old, new)| {
        old.service_key().as_ref() == Some(key)
            && old.desired == DesiredStatus::Running
            && new.desired == DesiredStatus::Stopped
            && new.stop_code == Some(StopCode::ServiceSchedulerInitiated)
    })
    .map(|(old, _)| old)
    .collect()
}

/// The states that a decision applied after `before` may be based on: all states since the service's previous scheduler step.
pub(super) fn decision_states<'a>(
    timeline: &'a Timeline,
    before: &State,
    key: &'a ServiceKey,
) -> impl Iterator<Item = &'a Arc<State>> {
    let steps = before.service(key).map(|service| service.steps);
    let states = timeline.between(0, before.applied_index());
    states.take_while(move |state| state.service(key).map(|service| service.steps) == steps)
}
