//! Decides which tasks keep running until their instance has pulled the next deployment's images. That applies to a service
//! that stops a task before it starts the successor, because the pull would otherwise be part of the outage.

use quorate_resources::sites::PULL_CAPABILITY;

use super::{launch, pauses};
use crate::documents::{Controller, Scheduling};
use crate::ids::{DeploymentId, InstanceId};

use crate::state::{
    DesiredStatus, Instance, InstanceStatus, Service, ServiceStatus, Task, TaskStatus,
};
use crate::{Millis, State};

/// Whether the instance's agent takes orders to pull images.
#[must_use]
pub fn can_pull_first(instance: &Instance) -> bool {
    instance.attributes.contains_key(PULL_CAPABILITY)
}

/// The tasks of an instance whose successor's images it has to pull now, each with the successor's deployment.
#[must_use]
pub fn due_pulls(state: &State, instance: InstanceId, now: Millis) -> Vec<(&Task, DeploymentId)> {
    let due = state.live_tasks_on(&instance).filter_map(|task| {
        let service = state
            .service(&task.service_key()?)
            .filter(|it| it.deployments.len() > 1)?;
        let (deployment, awaits_pull) = awaited(state, service, service.wants_room)?;
        let is_due = task
            .pull_of(deployment, instance)
            .is_none_or(|it| it.retry_at() <= now);
        (is_due && awaits_pull(task) && obstacle(state, deployment, instance).is_none())
            .then_some((task, deployment))
    });
    due.collect()
}

/// Why the instance cannot run the deployment, as a sentence.
pub(super) fn obstacle(
    state: &State,
    deployment: DeploymentId,
    instance: InstanceId,
) -> Option<String> {
    launch::obstacle(state, deployment)(state.instance(&instance)?)
}

/// The deployment whose images are pulled first, and a predicate for the tasks that wait for such a pull. `None` if the service
/// starts its new tasks first. `wants_room` says that placement has failed.
pub(super) fn awaited<'a>(
    state: &'a State,
    service: &'a Service,
    wants_room: bool,
) -> Option<(DeploymentId, impl Fn(&Task) -> bool + use<'a>)> {
    let spec = &service.spec;
    let lead = pauses::lead(state, service)
        .filter(|it| it.rollout != crate::state::Rollout::Failed && it.traffic.is_none())?;
    let is_bound = spec.scheduling == Scheduling::Daemon
        || !state
            .definition(&lead.definition)?
            .spec
            .sticky_volumes
            .is_empty();
    let stops_first = wants_room || is_bound || spec.running_max() <= spec.desired_count;
    if !stops_first || service.status != ServiceStatus::Active || spec.controller != Controller::Ecs
    {
        return None;
    }
    let is_eligible = launch::is_eligible(state, service, lead).ok()?;
    let obstacle = launch::obstacle(state, lead.id);
    let can_run = move |instance: &Instance| obstacle(instance).is_none();
    let can_move = !is_bound
        && state
            .instances_in(&service.key.cluster)
            .any(|it| it.status == InstanceStatus::Active && can_run(it));
    // A task whose successor cannot run anywhere waits too.
    let waits = move |task: &Task, instance: &Instance| {
        if can_run(instance) {
            can_pull_first(instance) && !task.has_pulled(lead.id, task.instance)
        } else {
            !can_move
        }
    };
    let awaits_pull = move |task: &Task| {
        (task.last, task.desired) == (TaskStatus::Running, DesiredStatus::Running)
            && task
                .service
                .as_ref()
                .is_some_and(|it| it.deployment != lead.id)
            && state.instance(&task.instance).is_some_and(|it| {
                it.status == InstanceStatus::Active && is_eligible(it) && waits(task, it)
            })
    };
    Some((lead.id, awaits_pull))
}
