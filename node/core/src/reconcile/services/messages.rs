//! The texts of service events, as ECS has them: deployment tools parse them.

use std::collections::BTreeSet;

use quorate_resources::reason::StoppedReason;
use quorate_resources::sites::{ABSENT_EVENT, PULLING_EVENT};

use super::launch::closeness;
use super::plan::Plan;
use super::pulls;
use super::view::{Member, ServiceView, TaskRole};
use crate::documents::Controller;
use crate::ids::{DeploymentId, TaskId};
use crate::monitoring::ALARM;
use crate::placement::{Refusal, Refused, RuleError};
use crate::state::{Deployment, FinalExit, Instance, Membership, StopCode, Task, Topic};
use crate::table::RowKey;

/// The last sentence of placement failure messages, as in ECS.
const MORE: &str =
    "For more information, see the Troubleshooting section of the Amazon ECS Developer Guide.";

/// A failure is reported again after this many other events, so that it stays among the newest events.
const REPEATS_SEARCHED: usize = 10;

pub(super) fn of(service_view: &ServiceView<'_>, text: impl AsRef<str>) -> String {
    let (name, text) = (&service_view.service.key.name, text.as_ref());
    match service_view.set {
        Some(id) => format!("(service {name}, taskSet {id}) {text}"),
        None => format!("(service {name}) {text}"),
    }
}

/// The events for the tasks that a step starts and stops.
pub(super) fn task_changes(service_view: &ServiceView<'_>, plan: &mut Plan) {
    let unhealthy: Vec<TaskId> = plan
        .stop
        .iter()
        .filter(|stop| stop.is_failure)
        .map(|stop| stop.task)
        .collect();
    for task in unhealthy {
        let text = match service_view
            .state
            .task(&task)
            .and_then(Task::unhealthy_target)
        {
            Some((group, health)) => {
                let reason = health.failure().map_or("", |one| &one.description);
                format!(
                    "(task {task}) is unhealthy in (target-group {group}) due to (reason {reason})."
                )
            }
            None => format!("(task {task}) failed container health checks."),
        };
        plan.emit(of(service_view, text));
    }
    not_applied(service_view, plan);
    let started: Vec<TaskId> = plan.start.iter().map(|start| start.task.id).collect();
    if !started.is_empty() {
        if let Some(one) = service_view
            .members
            .iter()
            .find(|it| it.task.is_suspected())
        {
            let text = format!(
                "is replacing its tasks on (container-instance {}), because no machine reaches that instance. If the instance returns before `lost-after`, its tasks stay and the replacements stop.",
                one.task.instance
            );
            plan.emit(of(service_view, text));
        }
        let text = format!("has started {} tasks: {}.", started.len(), list(&started));
        plan.emit(of(service_view, text));
    }
    let stopped: Vec<TaskId> = plan.stop.iter().map(|stop| stop.task).collect();
    if !stopped.is_empty() {
        let text = format!(
            "has stopped {} running tasks: {}.",
            stopped.len(),
            list(&stopped)
        );
        plan.emit(of(service_view, text));
    }
}

fn list(tasks: &[TaskId]) -> String {
    let each: Vec<String> = tasks.iter().map(|task| format!("(task {task})")).collect();
    each.join(" ")
}

/// stoppedReason of a task that its service stops.
pub(super) fn stop_reason(service_view: &ServiceView<'_>, member: &Member<'_>) -> String {
    match member.role {
        TaskRole::Unhealthy => match member.task.unhealthy_target() {
            Some((group, _)) => {
                format!(
                    "{} in (target-group {group})",
                    StoppedReason::UnhealthyTarget
                )
            }
            None => StoppedReason::Unhealthy.to_string(),
        },
        TaskRole::Draining => "Service scheduler: container instance is DRAINING".to_owned(),
        TaskRole::Staying | TaskRole::Outdated | TaskRole::Lost | TaskRole::Ending => {
            scaled(service_view, member.task.service.as_ref())
        }
    }
}

/// The stoppedReason of a task that is no longer needed.
pub(super) fn scaled(service_view: &ServiceView<'_>, member: Option<&Membership>) -> String {
    let by = match service_view.service.spec.controller {
        Controller::Ecs => service_view
            .service
            .primary()
            .map(|one| ("deployment", one.id)),
        Controller::External => member.map(|of| ("taskSet", of.deployment)),
    };
    match by {
        Some((kind, id)) => format!("Scaling activity initiated by ({kind} {id})"),
        None => "Scaling activity initiated by the service scheduler".to_owned(),
    }
}

/// The stoppedReason of a task that rebalancing replaced.
pub(super) fn moved(service_view: &ServiceView<'_>) -> String {
    match service_view.service.primary() {
        Some(primary) => format!(
            "Rebalancing activity initiated by (deployment {})",
            primary.id
        ),
        None => "Rebalancing activity initiated by the service scheduler".to_owned(),
    }
}

pub(super) fn rebalancing(service_view: &ServiceView<'_>) -> String {
    let text =
        "has started rebalancing its tasks across Availability Zones and container instances.";
    of(service_view, text)
}

pub(super) fn rebalanced(service_view: &ServiceView<'_>) -> String {
    let text =
        "has completed rebalancing its tasks across Availability Zones and container instances.";
    of(service_view, text)
}

pub(super) fn shifted(service_view: &ServiceView<'_>, id: DeploymentId, share: u16) -> String {
    of(
        service_view,
        format!(
            "(deployment {id}) has {}% of production traffic.",
            f64::from(share) / 10.0
        ),
    )
}

pub(super) fn hook_failed(service_view: &ServiceView<'_>, id: DeploymentId) -> String {
    of(
        service_view,
        format!("(deployment {id}) deployment failed: the task of a lifecycle hook failed."),
    )
}

pub(super) fn hook_started(service_view: &ServiceView<'_>, hook: &str, task: TaskId) -> String {
    of(
        service_view,
        format!("has started (task {task}) for (lifecycle hook {hook})."),
    )
}

pub(super) fn hook_not_placed(service_view: &ServiceView<'_>, hook: &str) -> String {
    of(
        service_view,
        format!(
            "was unable to place the task of (lifecycle hook {hook}): no container instance meets its requirements."
        ),
    )
}

pub(super) fn steady(service_view: &ServiceView<'_>) -> String {
    of(service_view, "has reached a steady state.")
}

pub(super) fn completed(service_view: &ServiceView<'_>, id: DeploymentId) -> String {
    of(
        service_view,
        format!("(deployment {id}) deployment completed."),
    )
}

/// Says why an outdated task keeps running, although its service stops tasks before it starts their successors.
pub(super) fn pulling(service_view: &ServiceView<'_>, task: &Task) -> (Topic, String) {
    let obstacle = service_view
        .lead
        .and_then(|it| pulls::obstacle(service_view.state, it.id, task.instance));
    let (topic, text) = match obstacle {
        Some(why) => (
            Topic::Blocked,
            format!(
                "keeps (task {}) running, because (container-instance {}) cannot run the new revision. {why}",
                task.id, task.instance
            ),
        ),
        None => (Topic::Pulling, PULLING_EVENT.to_owned()),
    };
    (topic, of(service_view, text))
}

/// The event for a daemon's deployment that completes without some instances.
pub(super) fn absent(
    service_view: &ServiceView<'_>,
    id: DeploymentId,
    instances: &[&Instance],
) -> String {
    of(
        service_view,
        format!(
            "(deployment {id}) {ABSENT_EVENT} {}.",
            machine_names(instances)
        ),
    )
}

/// The event for a daemon whose new revision has not run anywhere, because all of its instances are disconnected.
pub(super) fn all_absent(service_view: &ServiceView<'_>) -> String {
    let instances = service_view
        .leaving()
        .filter_map(|it| service_view.state.instance(&it.task.instance));
    let names = machine_names(&Vec::from_iter(instances));
    of(
        service_view,
        format!("is unable to deploy until one of its machines reconnects: {names}."),
    )
}

fn machine_names(instances: &[&Instance]) -> String {
    const NAMED_MAX: usize = 20;
    let name = |one: &&Instance| match one.site() {
        "" => format!("{} (container-instance {})", one.hostname, one.id),
        site => format!("{} at {site} (container-instance {})", one.hostname, one.id),
    };
    let mut names = Vec::from_iter(instances.iter().take(NAMED_MAX).map(name));
    names.extend(
        (instances.len() > NAMED_MAX).then(|| format!("and {} more", instances.len() - NAMED_MAX)),
    );
    names.join(", ")
}

pub(super) fn tripped(service_view: &ServiceView<'_>, id: DeploymentId) -> String {
    let text = format!("(deployment {id}) deployment failed: tasks failed to start.");
    of(service_view, text)
}

pub(super) fn exited(service_view: &ServiceView<'_>, id: DeploymentId, exit: FinalExit) -> String {
    of(
        service_view,
        format!("(deployment {id}) deployment failed: {exit}."),
    )
}

pub(super) fn stops_last(service_view: &ServiceView<'_>, task: &Task) -> String {
    let text = format!(
        "keeps (task {}) running until the other tasks have left (container-instance {}), because it cannot move.",
        task.id, task.instance
    );
    of(service_view, text)
}

pub(super) fn kept_on_newer_data(service_view: &ServiceView<'_>) -> String {
    let text = format!(
        "stays on its failed deployment. {}",
        quorate_resources::profile::NEWER_DATA_ADVICE
    );
    of(service_view, text)
}

pub(super) fn alarm_fired(service_view: &ServiceView<'_>, id: DeploymentId, alarm: &str) -> String {
    of(
        service_view,
        format!("(deployment {id}) deployment failed: alarm detected: {alarm}."),
    )
}

pub(super) fn alarm_missing(
    service_view: &ServiceView<'_>,
    id: DeploymentId,
    alarm: &str,
) -> String {
    let cause = match service_view.state.table().get(&RowKey::new(ALARM, alarm)) {
        Some(_) => "this version of Quorate cannot read",
        None => "does not exist",
    };
    of(
        service_view,
        format!("(deployment {id}) was not monitored by the alarm {alarm}, which {cause}."),
    )
}

pub(super) fn stopped_by_caller(service_view: &ServiceView<'_>, id: DeploymentId) -> String {
    let text = format!("(deployment {id}) deployment failed: stopped by StopServiceDeployment.");
    of(service_view, text)
}

pub(super) fn held(service_view: &ServiceView<'_>, id: DeploymentId) -> String {
    let text = format!(
        "(deployment {id}) deployment failed: a lifecycle hook timed out or was answered with a rollback."
    );
    of(service_view, text)
}

pub(super) fn rolling_back(service_view: &ServiceView<'_>, to: DeploymentId) -> String {
    of(service_view, format!("rolling back to deployment {to}."))
}

pub(super) fn impaired(service_view: &ServiceView<'_>) -> String {
    of(
        service_view,
        "is unable to consistently start tasks successfully.",
    )
}

pub(super) fn blocked(service_view: &ServiceView<'_>) -> String {
    of(
        service_view,
        "was unable to stop or start tasks during a deployment because of the service deployment configuration. \
         Update the minimumHealthyPercent or maximumPercent value and try again.",
    )
}

pub(super) fn unroutable(service_view: &ServiceView<'_>, id: DeploymentId) -> String {
    of(
        service_view,
        format!(
            "was unable to shift traffic to (deployment {id}) because a target group or a forwarding listener rule is missing."
        ),
    )
}

pub(super) fn unchecked(service_view: &ServiceView<'_>) -> String {
    of(
        service_view,
        "is waiting for its targets to become healthy, but no container instance serves load balancers. Check that the agents are connected, and that the instance attribute quorate.ingress lets an instance serve load balancers.",
    )
}

pub(super) fn given_up(service_view: &ServiceView<'_>, deployment: &Deployment) -> String {
    if let Some(exit) = deployment.restarts.final_exit {
        return of(
            service_view,
            format!(
                "is not running all its tasks: {exit}. Start a new deployment to run it again."
            ),
        );
    }
    let id = deployment.id;
    let text = format!(
        "was unable to start tasks because (deployment {id}) failed. Start a new deployment of the service and try again."
    );
    of(service_view, text)
}

pub(super) fn protected(service_view: &ServiceView<'_>) -> String {
    let count = service_view
        .members
        .iter()
        .filter(|one| one.is_protected)
        .count();
    of(
        service_view,
        format!("was unable to scale in due to (reason {count} tasks under protection)"),
    )
}

/// The event for a failed placement. It reports either that there are no instances, or why the closest match was refused.
pub(super) fn not_placed(service_view: &ServiceView<'_>, refused: &[Refused]) -> String {
    if let Some(message) = waits_for_volume(service_view, refused)
        .or_else(|| waits_for_local_data(service_view, refused))
    {
        return message;
    }
    let head =
        "was unable to place a task because no container instance met all of its requirements.";
    // Ties go to the lowest instance id.
    let closest = refused.iter().rev().max_by_key(|one| closeness(&one.why));
    let why = match closest {
        None => "Reason: No Container Instances were found in your cluster.".to_owned(),
        Some(one) => format!(
            "The closest matching (container-instance {}) {}",
            one.instance,
            refusal_text(&one.why)
        ),
    };
    of(service_view, format!("{head} {why} {MORE}"))
}

/// The event for a service whose local data is on an instance that cannot accept the task.
fn waits_for_local_data(service_view: &ServiceView<'_>, refused: &[Refused]) -> Option<String> {
    let home = refused.iter().find_map(|one| match &one.why {
        Refusal::LocalData(home) => Some(home),
        _ => None,
    })?;
    let why = refused
        .iter()
        .find(|one| one.instance == home.instance)
        .map(|one| refusal_text(&one.why))?;
    let text = format!(
        "is waiting for (container-instance {}), which has its data in {} and {why} \
         To start elsewhere without that data, remove the instance, or deploy with the container label {}=false.",
        home.instance,
        home.places.join(" and "),
        quorate_resources::extensions::FOLLOW_DATA_LABEL
    );
    Some(of(service_view, text))
}

/// The event for a service whose sticky volume is tied to an instance that cannot accept the task.
fn waits_for_volume(service_view: &ServiceView<'_>, refused: &[Refused]) -> Option<String> {
    let definition = service_view
        .state
        .definition(&service_view.lead?.definition)?;
    let definition = definition.of_replica(service_view.replica.unwrap_or(0));
    let mut volumes = definition.spec.sticky_volumes.iter();
    let cluster = &service_view.service.key.cluster;
    let (name, holder) = volumes
        .find_map(|name| Some((name, service_view.state.volume_holder(cluster, name)?.id)))?;
    let why = match refused
        .iter()
        .find(|one| one.instance == holder)
        .map(|one| &one.why)
    {
        Some(Refusal::VolumeBlocked(block)) => {
            return Some(of(
                service_view,
                format!("is unable to place a task. {block}"),
            ));
        }
        None if service_view.replica.is_some() => "is deregistered.".to_owned(),
        Some(Refusal::NotActive) if service_view.replica.is_some() => {
            format!("is draining. Activate the instance, or run `quorate volume move {name}`.")
        }
        None => format!(
            "is deregistered.{} To restore a backup on another instance, run `quorate volume recover {name}`.",
            service_view.state.rejoin_advice(cluster, name)
        ),
        Some(Refusal::NotActive) => {
            format!("is draining. To keep the data, run `quorate volume move {name}`.")
        }
        Some(Refusal::AgentDisconnected) => "is disconnected.".to_owned(),
        Some(other) => refusal_text(other),
    };
    if let Some(index) = service_view.replica {
        let text = format!(
            "is unable to start replica {index}. Its volumes are on (container-instance {holder}), which {why}"
        );
        return Some(of(service_view, text));
    }
    let text = format!(
        "is waiting for (container-instance {holder}), which holds the sticky volume {name} and {why} \
         For the volume's copies and backups, see `quorate volume ls` and `quorate volume backups {name}`."
    );
    Some(of(service_view, text))
}

/// The event for a service whose task has a sticky volume and may still run on an unreachable instance.
pub(super) fn waits_for_instance(service_view: &ServiceView<'_>, task: &Task) -> String {
    let name = service_view.state.sticky_volumes_of(task).join(", ");
    let text = format!(
        "is waiting for (container-instance {}), which holds the sticky volume {name} and may still run (task {}). \
         If the machine is permanently lost, run `quorate volume ls` to see the volume's copies.",
        task.instance, task.id
    );
    of(service_view, text)
}

/// The event for a service that has no room for the early replacement of a suspected task.
pub(super) fn waits_for_lost_after(service_view: &ServiceView<'_>, task: &Task) -> String {
    let text = format!(
        "cannot replace its tasks on the unreachable (container-instance {}) yet, because maximumPercent allows no more tasks. \
         The service replaces them when other tasks have stopped, or when `lost-after` has passed.",
        task.instance
    );
    of(service_view, text)
}

/// Reports why the deployment's last task did not start, once for each instance and reason.
pub(super) fn failed_to_start(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
) {
    let (state, key) = (service_view.state, &service_view.service.key);
    if deployment.failed_in_row == 0 {
        return;
    }
    let has_reason = |task: &&Task| {
        task.stop_code == Some(StopCode::TaskFailedToStart) && !task.stopped_reason.is_empty()
    };
    let Some(task) = state
        .last_failed_task(key, deployment.id)
        .filter(has_reason)
    else {
        return;
    };
    let (instance, reason) = (task.instance, &task.stopped_reason);
    let text = format!("could not start a task on (container-instance {instance}): {reason}");
    let message = of(service_view, text);
    let events = state.events_of(key).take(REPEATS_SEARCHED);
    let mut recent = events.take_while(|event| event.at >= deployment.created_at);
    if !recent.any(|event| event.message == message) {
        plan.emit(message);
    }
}

/// Reports once which members of a definition are not applied where a task starts.
fn not_applied(service_view: &ServiceView<'_>, plan: &mut Plan) {
    let messages = plan.start.iter().filter_map(|start| {
        let definition = service_view.state.definition(&start.task.definition)?;
        let instance = service_view.state.instance(&start.task.instance)?;
        let members = definition.not_applied(service_view.state.table(), |name| {
            instance.attribute(name).is_some()
        });
        let text = || {
            format!(
                "(task definition {}) has settings that are not applied: {}.",
                definition.id,
                members.join(", ")
            )
        };
        (!members.is_empty()).then(|| of(service_view, text()))
    });
    for message in messages.collect::<BTreeSet<_>>() {
        let mut events = service_view.state.events_of(&service_view.service.key);
        if !events.any(|event| event.message == message) {
            plan.emit(message);
        }
    }
}

/// The event for placement rules that were accepted when stored, but that this release cannot parse.
pub(super) fn unreadable(service_view: &ServiceView<'_>, why: &RuleError) -> String {
    let head = "was unable to place a task because this version of Quorate cannot parse its placement constraints or strategy:";
    of(service_view, format!("{head} {why}"))
}

fn refusal_text(why: &Refusal) -> String {
    match why {
        Refusal::Cpu => "has insufficient CPU units available.".to_owned(),
        Refusal::Memory | Refusal::Overcommitted => "has insufficient memory available.".to_owned(),
        Refusal::Ports(_) | Refusal::PortTaken(_) => {
            "is already using a port required by your task.".to_owned()
        }
        Refusal::Attribute(_) => "is missing an attribute required by your task.".to_owned(),
        Refusal::OtherReplica(index) => {
            format!("has replica {index}, and each replica needs its own machine.")
        }
        Refusal::VolumeBlocked(block) => format!("cannot take the task. {block}"),
        Refusal::Platform(image) => format!("cannot take the task. {image}"),
        Refusal::Path(need) => format!("cannot take the task. {need}"),
        Refusal::Network(obstacle) => format!("cannot take the task. {obstacle}"),
        Refusal::Capacity(_)
        | Refusal::NotActive
        | Refusal::AgentDisconnected
        | Refusal::RuntimeDown
        | Refusal::Volume(..)
        | Refusal::LocalData(_)
        | Refusal::OldCopy(_)
        | Refusal::Gpu
        | Refusal::Addresses(_)
        | Refusal::MemberOf(_)
        | Refusal::DistinctInstance => format!("encountered error \"{why}\"."),
    }
}
