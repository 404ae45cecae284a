//! What services say, in ECS's words: deploy tools read them.

use std::collections::BTreeSet;

use super::launch::closeness;
use super::plan::Plan;
use super::sight::{Member, Sight, Standing};
use crate::documents::Controller;
use crate::ids::{DeploymentId, TaskId};
use crate::placement::{Refusal, Refused, RuleError};
use crate::state::Membership;

/// Ends messages about placement, as in ECS.
const MORE: &str =
    "For more information, see the Troubleshooting section of the Amazon ECS Developer Guide.";

fn of(sight: &Sight<'_>, text: impl AsRef<str>) -> String {
    let (name, text) = (&sight.service.key.name, text.as_ref());
    match sight.set {
        Some(id) => format!("(service {name}, taskSet {id}) {text}"),
        None => format!("(service {name}) {text}"),
    }
}

/// What a step starts and stops.
pub(super) fn moves(sight: &Sight<'_>, plan: &mut Plan) {
    let sick: Vec<TaskId> = plan
        .stop
        .iter()
        .filter(|stop| stop.is_failure)
        .map(|stop| stop.task)
        .collect();
    for task in sick {
        let text = format!("(task {task}) failed container health checks.");
        plan.say(of(sight, text));
    }
    not_applied(sight, plan);
    let started: Vec<TaskId> = plan.start.iter().map(|start| start.task.id).collect();
    if !started.is_empty() {
        let text = format!("has started {} tasks: {}.", started.len(), list(&started));
        plan.say(of(sight, text));
    }
    let stopped: Vec<TaskId> = plan.stop.iter().map(|stop| stop.task).collect();
    if !stopped.is_empty() {
        let text = format!(
            "has stopped {} running tasks: {}.",
            stopped.len(),
            list(&stopped)
        );
        plan.say(of(sight, text));
    }
}

fn list(tasks: &[TaskId]) -> String {
    let each: Vec<String> = tasks.iter().map(|task| format!("(task {task})")).collect();
    each.join(" ")
}

/// stoppedReason of a task that its service stops.
pub(super) fn stop_reason(sight: &Sight<'_>, member: &Member<'_>) -> String {
    match member.standing {
        Standing::Unhealthy => "Task failed container health checks".to_owned(),
        Standing::Draining => "Service scheduler: container instance is DRAINING".to_owned(),
        Standing::Staying | Standing::Outdated | Standing::Ending => {
            scaled(sight, member.task.service.as_ref())
        }
    }
}

/// The same of one that is not wanted any more.
pub(super) fn scaled(sight: &Sight<'_>, member: Option<&Membership>) -> String {
    let by = match sight.service.spec.controller {
        Controller::Ecs => sight.service.primary().map(|one| ("deployment", one.id)),
        Controller::External => member.map(|of| ("taskSet", of.deployment)),
    };
    match by {
        Some((kind, id)) => format!("Scaling activity initiated by ({kind} {id})"),
        None => "Scaling activity initiated by the service scheduler".to_owned(),
    }
}

/// The same of one that is stopped because another of the service's tasks was started where it is better placed.
pub(super) fn moved(sight: &Sight<'_>) -> String {
    match sight.service.primary() {
        Some(primary) => format!(
            "Rebalancing activity initiated by (deployment {})",
            primary.id
        ),
        None => "Rebalancing activity initiated by the service scheduler".to_owned(),
    }
}

pub(super) fn rebalancing(sight: &Sight<'_>) -> String {
    let text =
        "has started rebalancing its tasks across Availability Zones and container instances.";
    of(sight, text)
}

pub(super) fn rebalanced(sight: &Sight<'_>) -> String {
    let text =
        "has completed rebalancing its tasks across Availability Zones and container instances.";
    of(sight, text)
}

pub(super) fn steady(sight: &Sight<'_>) -> String {
    of(sight, "has reached a steady state.")
}

pub(super) fn completed(sight: &Sight<'_>, id: DeploymentId) -> String {
    of(sight, format!("(deployment {id}) deployment completed."))
}

pub(super) fn tripped(sight: &Sight<'_>, id: DeploymentId) -> String {
    let text = format!("(deployment {id}) deployment failed: tasks failed to start.");
    of(sight, text)
}

pub(super) fn stopped_by_caller(sight: &Sight<'_>, id: DeploymentId) -> String {
    let text = format!("(deployment {id}) deployment failed: stopped by StopServiceDeployment.");
    of(sight, text)
}

pub(super) fn held(sight: &Sight<'_>, id: DeploymentId) -> String {
    let text = format!("(deployment {id}) deployment failed: a lifecycle hook was not continued.");
    of(sight, text)
}

pub(super) fn rolling_back(sight: &Sight<'_>, to: DeploymentId) -> String {
    of(sight, format!("rolling back to deployment {to}."))
}

pub(super) fn impaired(sight: &Sight<'_>) -> String {
    of(sight, "is unable to consistently start tasks successfully.")
}

pub(super) fn blocked(sight: &Sight<'_>) -> String {
    of(
        sight,
        "was unable to stop or start tasks during a deployment because of the service deployment configuration. \
         Update the minimumHealthyPercent or maximumPercent value and try again.",
    )
}

pub(super) fn given_up(sight: &Sight<'_>, id: DeploymentId) -> String {
    let text = format!(
        "was unable to start tasks because (deployment {id}) failed. Start a new deployment of the service and try again."
    );
    of(sight, text)
}

pub(super) fn protected(sight: &Sight<'_>) -> String {
    let count = sight.members.iter().filter(|one| one.is_protected).count();
    of(
        sight,
        format!("was unable to scale in due to (reason {count} tasks under protection)"),
    )
}

/// Why a task was not placed: no instances at all, or what is in the way on the one that came closest.
pub(super) fn not_placed(sight: &Sight<'_>, refused: &[Refused]) -> String {
    if let Some(message) = waits_for_volume(sight, refused) {
        return message;
    }
    let head =
        "was unable to place a task because no container instance met all of its requirements.";
    // Of those that came equally far, the lowest id.
    let closest = refused.iter().rev().max_by_key(|one| closeness(&one.why));
    let why = match closest {
        None => "Reason: No Container Instances were found in your cluster.".to_owned(),
        Some(one) => format!(
            "The closest matching (container-instance {}) {}",
            one.instance,
            in_the_way(&one.why)
        ),
    };
    of(sight, format!("{head} {why} {MORE}"))
}

/// For a service whose sticky volume is tied: the instance that holds it, and why that one takes no task.
fn waits_for_volume(sight: &Sight<'_>, refused: &[Refused]) -> Option<String> {
    let definition = sight.state.definition(&sight.lead?.definition)?;
    let mut volumes = definition.spec.sticky_volumes.iter();
    let cluster = &sight.service.key.cluster;
    let (name, holder) =
        volumes.find_map(|name| Some((name, sight.state.volume_holder(cluster, name)?.id)))?;
    let why = match refused
        .iter()
        .find(|one| one.instance == holder)
        .map(|one| &one.why)
    {
        None => "is deregistered.".to_owned(),
        Some(Refusal::NotActive) => "is draining.".to_owned(),
        Some(Refusal::AgentDisconnected) => "is disconnected.".to_owned(),
        Some(other) => in_the_way(other),
    };
    let text = format!(
        "is waiting for (container-instance {holder}), which holds the sticky volume {name} and {why} \
         To start elsewhere with an empty volume, run: quorate volume release {name}"
    );
    Some(of(sight, text))
}

/// Reports once which members of a definition are not applied where a task starts.
fn not_applied(sight: &Sight<'_>, plan: &mut Plan) {
    let messages = plan.start.iter().filter_map(|start| {
        let definition = sight.state.definition(&start.task.definition)?;
        let instance = sight.state.instance(&start.task.instance)?;
        let members = definition
            .features()
            .not_applied(|name| instance.attribute(name).is_some());
        let text = || {
            format!(
                "(task definition {}) runs without: {}.",
                definition.id,
                members.join(", ")
            )
        };
        (!members.is_empty()).then(|| of(sight, text()))
    });
    for message in messages.collect::<BTreeSet<_>>() {
        let mut events = sight.state.events_of(&sight.service.key);
        if !events.any(|event| event.message == message) {
            plan.say(message);
        }
    }
}

/// Rules that were taken when they were written, and that this version cannot read.
pub(super) fn unreadable(sight: &Sight<'_>, why: &RuleError) -> String {
    let head = "was unable to place a task because its placement rules can not be read:";
    of(sight, format!("{head} {why}"))
}

fn in_the_way(why: &Refusal) -> String {
    match why {
        Refusal::Cpu => "has insufficient CPU units available.".to_owned(),
        Refusal::Memory | Refusal::Overcommitted => "has insufficient memory available.".to_owned(),
        Refusal::Ports(_) => "is already using a port required by your task.".to_owned(),
        Refusal::Attribute(_) => "is missing an attribute required by your task.".to_owned(),
        Refusal::Capacity(_)
        | Refusal::NotActive
        | Refusal::AgentDisconnected
        | Refusal::RuntimeDown
        | Refusal::Volume(..)
        | Refusal::Gpu
        | Refusal::MemberOf(_)
        | Refusal::DistinctInstance => format!("encountered error \"{why}\"."),
    }
}
