//! Keeps each replica of a stateful service running, and takes down one replica at a time.
//!
//! Missing replicas start without waiting for each other, because an application may need a quorum to become healthy. A working
//! replica is stopped only while all other replicas are steadily healthy. Each replica is assigned to a deployment, and restarts
//! with that deployment until its turn comes. A bad revision therefore reaches only one working replica.

use std::cmp::Reverse;

use quorate_bugs::{Bug, is_seeded};

use super::plan::Plan;
use super::view::{Member, ServiceView, TaskRole};
use super::{launch, messages, replica};
use crate::command::Transition;
use crate::mint::IdGenerator;
use crate::state::health::{is_checked, steady_at};
use crate::state::{ReplicaRecord, ReplicaStatus, Task, Topic};

/// How long a starting replica delays the restart of an unhealthy replica. The starting replica may depend on that restart.
const RESTART_GAP_MS: u64 = 300_000;
/// How often a service checks whether a delayed stop has become possible.
const POLL_MS: u64 = 15_000;

/// Why a replica's task has to stop. Earlier variants go first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Surplus,
    /// The replica was down when a deployment reached it.
    Reassigned,
    Unhealthy,
    Draining,
    Outdated,
}

pub(super) fn plan_tasks(view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) {
    let mut records =
        Vec::from_iter((0..view.service.replica_count()).filter_map(|index| record(view, index)));
    let is_throttled = start(view, plan, &mut records, mint);
    if plan.start.is_empty() && replica::kept_by_drain(view, plan).is_none() {
        stop(view, plan, &mut records, is_throttled);
    }
    if records != view.service.replicas {
        plan.turns.push(Transition::Replicas(records));
        // A deployment that no replica is assigned to can now be retired.
        plan.has_more = true;
    }
    plan.look_at(view.next_health_change());
    let steady = view.members.iter().filter_map(|it| steady_at(it.task));
    plan.look_at(steady.filter(|at| *at > view.now).min());
}

fn status(view: &ServiceView<'_>, index: u32) -> ReplicaStatus {
    view.state.replica_status(view.service, index, view.now)
}

fn is_steady(view: &ServiceView<'_>, index: u32) -> bool {
    view.state
        .replica_task(view.service, index)
        .and_then(steady_at)
        .is_some_and(|at| at <= view.now)
}

/// Whether the replica is known not to work, so that stopping its task takes nothing away.
fn is_down(view: &ServiceView<'_>, index: u32) -> bool {
    let is_failing = |task: &Task| {
        matches!(
            status(view, index),
            ReplicaStatus::Starting | ReplicaStatus::Unhealthy
        ) && (is_checked(task) || task.started_at.is_none())
            && !task.is_routed
    };
    view.state
        .replica_task(view.service, index)
        .is_none_or(is_failing)
}

/// Whether all other replicas have been healthy for `healthy-after`.
fn are_others_ready(view: &ServiceView<'_>, index: u32) -> bool {
    let mut others = (0..view.service.replica_count()).filter(|it| *it != index);
    view.state
        .other_unavailable(view.service, index, view.now)
        .is_none()
        && (others.all(|it| is_steady(view, it)) || is_seeded(Bug::SecondReplicaStopped))
}

/// The replica's record, brought up to date. `None` if the service has no deployment.
fn record(view: &ServiceView<'_>, index: u32) -> Option<ReplicaRecord> {
    let lead = view.lead?.id;
    let task = view.state.replica_task(view.service, index);
    let stored = view
        .service
        .replicas
        .get(index as usize)
        .filter(|it| view.service.deployment(it.deployment).is_some());
    let mut record = stored.copied().unwrap_or(ReplicaRecord {
        deployment: task
            .and_then(|it| it.service.as_ref())
            .map_or(lead, |it| it.deployment),
        healthy_during: None,
        was_steady: false,
    });
    record.was_steady |= is_steady(view, index);
    // A rollback reuses the id of an earlier deployment.
    record.healthy_during.take_if(|it| *it != lead);
    if status(view, index) == ReplicaStatus::Healthy {
        record.healthy_during = Some(lead);
    }
    // Replicas that have been down since before the deployment get it together, because it may be what repairs their quorum.
    let is_its_turn = record.healthy_during != Some(lead) || are_others_ready(view, index);
    if view.starter().is_some() && is_down(view, index) && is_its_turn {
        record.deployment = lead;
    }
    Some(record)
}

/// Starts one missing replica, so that the next placement sees it. Returns whether a backoff delays any replica.
fn start(
    view: &ServiceView<'_>,
    plan: &mut Plan,
    records: &mut [ReplicaRecord],
    mint: &mut IdGenerator,
) -> bool {
    let mut is_throttled = false;
    for (index, record) in (0..).zip(records) {
        let deployment = view.service.deployment(record.deployment);
        let Some(deployment) = deployment.filter(|_| status(view, index) == ReplicaStatus::Missing)
        else {
            continue;
        };
        let has_failed =
            !record.was_steady && view.state.replica_holder(view.service, index).is_some();
        if has_failed && replica::is_throttled(view, plan, deployment) {
            is_throttled = true;
        } else if launch::place_anywhere(&view.of_replica(index), plan, deployment, (1, 1), mint)
            > 0
        {
            record.was_steady = false;
            plan.has_more = true;
            break;
        } else {
            plan.unplaced.count = 1;
        }
    }
    is_throttled
}

fn cause(view: &ServiceView<'_>, records: &[ReplicaRecord], member: &Member<'_>) -> Option<Cause> {
    let index = member.task.replica_index();
    match (member.role, records.get(index as usize)) {
        (TaskRole::Ending, _) => None,
        (_, None) => Some(Cause::Surplus),
        _ if matches!(
            status(view, index),
            ReplicaStatus::Unreachable | ReplicaStatus::Stopping
        ) =>
        {
            None
        }
        (_, Some(record)) if !member.is_of(record.deployment) && is_down(view, index) => {
            Some(Cause::Reassigned)
        }
        (TaskRole::Unhealthy, _) => Some(Cause::Unhealthy),
        (TaskRole::Draining, _) => Some(Cause::Draining),
        (TaskRole::Outdated, _) => view.starter().map(|_| Cause::Outdated),
        (TaskRole::Staying | TaskRole::Lost, _) => None,
    }
}

/// Whether the other replicas allow stopping the task now.
fn may_stop(view: &ServiceView<'_>, task: &Task, cause: Cause, is_throttled: bool) -> bool {
    let index = task.replica_index();
    let is_gone = cause == Cause::Surplus && status(view, index) == ReplicaStatus::Unreachable;
    if cause == Cause::Outdated || !(is_down(view, index) || is_gone) {
        return are_others_ready(view, index);
    }
    let is_restart = cause == Cause::Unhealthy;
    let is_busy = |other: &Member<'_>| match status(view, other.task.replica_index()) {
        ReplicaStatus::Stopping => true,
        ReplicaStatus::Starting => {
            is_restart && view.now.since_ms(other.task.created_at) < RESTART_GAP_MS
        }
        _ => false,
    };
    !(is_restart && is_throttled || view.members.iter().any(is_busy))
}

/// Stops the next task that has to stop, or all tasks if the desired count is 0.
fn stop(
    view: &ServiceView<'_>,
    plan: &mut Plan,
    records: &mut [ReplicaRecord],
    is_throttled: bool,
) {
    let mut due = Vec::from_iter(
        view.members
            .iter()
            .filter_map(|it| Some((cause(view, records, it)?, it))),
    );
    // A replica that passes the route check is updated only after all replicas that do not.
    if due
        .iter()
        .any(|(cause, it)| *cause == Cause::Outdated && !it.task.is_routed)
    {
        due.retain(|(cause, it)| *cause != Cause::Outdated || !it.task.is_routed);
    }
    due.sort_by_key(|(cause, it)| {
        let oldest_first = (*cause == Cause::Unhealthy).then_some(it.task.created_at);
        (
            *cause,
            it.task.is_routed,
            oldest_first,
            Reverse(it.task.replica_index()),
        )
    });
    let awaits_pull = replica::awaits_pull(view, plan);
    let mut obstacle = None;
    for (cause, member) in due {
        let index = member.task.replica_index();
        let why = if member.is_protected {
            Some((Topic::Blocked, messages::protected(view)))
        } else if cause == Cause::Outdated && awaits_pull(member) {
            Some(messages::pulling(view, member.task))
        } else if records.is_empty() {
            plan.stop(view, member);
            continue;
        } else if may_stop(view, member.task, cause, is_throttled) {
            if let (Cause::Outdated, Some(lead)) = (cause, view.lead) {
                records[index as usize].deployment = lead.id;
            }
            plan.stop(view, member);
            return;
        } else {
            waiting_event(view, index).map(|text| (Topic::Blocked, text))
        };
        obstacle = obstacle.or(why);
        plan.look_at(Some(view.now.plus_ms(POLL_MS)));
    }
    if let Some((topic, message)) = obstacle {
        plan.emit_about(view, topic, message);
    }
}

/// The event for a stop that waits for another replica, unless that replica is merely restarting.
fn waiting_event(view: &ServiceView<'_>, index: u32) -> Option<String> {
    let (other, status) = view
        .state
        .other_unavailable(view.service, index, view.now)?;
    let text = format!("is waiting to stop replica {index}, because replica {other} is {status}.");
    (!matches!(status, ReplicaStatus::Starting | ReplicaStatus::Stopping))
        .then(|| messages::of(view, text))
}
