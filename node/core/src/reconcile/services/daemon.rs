//! Schedules DAEMON services, which run one task on each eligible ACTIVE instance. On a draining instance, daemon tasks stop last.

use std::collections::BTreeSet;

use super::plan::Plan;
use super::view::{Member, ServiceView, TaskRole};
use super::{launch, order, replica};
use crate::command::Transition;
use crate::documents::Scheduling;
use crate::ids::InstanceId;
use crate::mint::IdGenerator;
use crate::placement::RuleError;
use crate::state::{Deployment, Instance, InstanceStatus, Rollout, Task};

/// How often a daemon checks whether the replica tasks have left a draining instance.
const LAST_AGAIN_MS: u64 = 5_000;
/// A deployment completes without an instance that has been disconnected for this long. A change of node takes less.
const ABSENT_AFTER_MS: u64 = 15_000;
/// Replaces [`ABSENT_AFTER_MS`] if most instances are disconnected. That may be only a short outage of the nodes' uplink, and the
/// circuit breaker does not protect the instances that return after the deployment has completed.
const MOST_ABSENT_AFTER_MS: u64 = 300_000;
/// How often a deployment in progress checks for disconnected instances. A disconnect does not make a service due.
const ABSENT_POLL_MS: u64 = 10_000;

pub(super) fn plan_tasks(service_view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) {
    let Some(primary) = service_view.lead else {
        return;
    };
    let eligible = match eligible(service_view, primary) {
        Ok(eligible) => eligible,
        // Without readable rules the eligible instances are unknown, so the tasks stay where they are.
        Err(why) => return launch::unreadable(service_view, plan, &why),
    };
    let served: BTreeSet<InstanceId> = service_view
        .staying()
        .map(|one| one.task.instance)
        .collect();
    let missing = eligible.difference(&served).count() as u64;
    let started = start(service_view, plan, &eligible, &served, mint);
    let short = if plan.has_more { 0 } else { missing - started };
    let absent = BTreeSet::from_iter(
        eligible
            .iter()
            .filter(|id| !service_view.is_connected(**id)),
    );
    let mut healthy = healthy_count(service_view, plan, &eligible);
    leave(service_view, plan, &eligible, &mut healthy);
    replica::replace(
        service_view,
        plan,
        short,
        &mut healthy,
        // No other instance can replace a daemon's task that is lost or out of reach.
        |task| {
            goes_last(service_view)(task)
                || absent.contains(&task.instance)
                || task.lost_at.is_some() && eligible.contains(&task.instance)
        },
    );
    plan.look_at(service_view.next_health_change());
    let waits = !absent.is_empty() || service_view.leaving().next().is_some();
    if waits && primary.rollout == Rollout::InProgress {
        plan.look_at(Some(service_view.now.plus_ms(ABSENT_POLL_MS)));
    }
    if service_view
        .members
        .iter()
        .any(|one| goes_last(service_view)(one.task))
    {
        plan.look_at(Some(service_view.now.plus_ms(LAST_AGAIN_MS)));
    } else {
        replica::report_if_blocked(service_view, plan, short, 0);
    }
}

/// The number of tasks that count as healthy against the service's minimum. A daemon's minimum is that of the connected instances, so
/// the part of the minimum that falls to disconnected instances counts as met. An instance that was last seen without a healthy task
/// counts as connected while agents are reconnecting.
fn healthy_count(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    eligible: &BTreeSet<InstanceId>,
) -> u64 {
    let now = service_view.now;
    let instances = || {
        eligible
            .iter()
            .filter_map(|id| service_view.state.instance(id))
    };
    let healthy = service_view.members.iter().filter(|one| one.is_healthy);
    let on = Vec::from_iter(healthy.map(|one| one.task.instance));
    let served = BTreeSet::from_iter(&on);
    let last_change = instances().map(|one| one.connection_changed_at).max();
    let settled_at = last_change
        .map(|at| at.plus_ms(ABSENT_AFTER_MS))
        .filter(|at| *at > now);
    let (reconnecting, absent): (Vec<_>, Vec<_>) =
        instances().filter(|one| !one.connected).partition(|one| {
            settled_at.is_some()
                && !served.contains(&one.id)
                && now.since_ms(one.connection_changed_at) < MOST_ABSENT_AFTER_MS
        });
    if !reconnecting.is_empty() && service_view.leaving().next().is_some() {
        plan.look_at(settled_at);
    }
    let is_present = |id: &&InstanceId| service_view.is_connected(**id) || !eligible.contains(id);
    let spec = &service_view.service.spec;
    let of_connected =
        spec.healthy_min_of(service_view.desired.saturating_sub(absent.len() as u64));
    on.iter().filter(is_present).count() as u64
        + service_view.healthy_min().saturating_sub(of_connected)
}

/// Sets the desired count to the number of eligible instances. The minimum and maximum depend on that count, so a step that
/// changes it decides nothing else.
pub(super) fn count(service_view: &ServiceView<'_>, plan: &mut Plan) {
    let Some(primary) = service_view.lead else {
        return;
    };
    let Ok(eligible) = eligible(service_view, primary) else {
        return;
    };
    let wanted = eligible.len() as u64;
    if wanted != service_view.service.spec.desired_count {
        plan.turns.push(Transition::Want(wanted));
        plan.needs_replanning = true;
    }
}

/// The disconnected instances that a daemon's deployment has not reached, if every other instance runs a healthy new task.
/// Empty while the deployment has to wait, and for a service that is no daemon.
pub(super) fn left_behind<'a>(
    service_view: &ServiceView<'a>,
    primary: &Deployment,
) -> Vec<&'a Instance> {
    if service_view.service.spec.scheduling != Scheduling::Daemon
        || primary.rollout != Rollout::InProgress
    {
        return Vec::new();
    }
    let is_done =
        |one: &Member<'_>| one.is_of(primary.id) && one.role == TaskRole::Staying && one.is_healthy;
    let done = BTreeSet::from_iter(
        service_view
            .members
            .iter()
            .filter(|one| is_done(one))
            .map(|one| one.task.instance),
    );
    let eligible = eligible(service_view, primary).unwrap_or_default();
    let rest = Vec::from_iter(
        eligible
            .difference(&done)
            .filter_map(|id| service_view.state.instance(id)),
    );
    let absent_after_ms = if rest.len() > done.len() {
        MOST_ABSENT_AFTER_MS
    } else {
        ABSENT_AFTER_MS
    };
    let is_absent = |one: &&Instance| {
        !one.connected && service_view.now.since_ms(one.connection_changed_at) >= absent_after_ms
    };
    let is_settled =
        |one: &Member<'_>| is_done(one) || !service_view.is_connected(one.task.instance);
    if !done.is_empty() && rest.iter().all(is_absent) && service_view.members.iter().all(is_settled)
    {
        rest
    } else {
        Vec::new()
    }
}

/// Instances that take tasks, have what the definition requires and satisfy the constraints.
fn eligible(
    service_view: &ServiceView<'_>,
    deployment: &Deployment,
) -> Result<BTreeSet<InstanceId>, RuleError> {
    let is_eligible = launch::is_eligible(service_view.state, service_view.service, deployment)?;
    let live = service_view
        .state
        .instances_in(&service_view.service.key.cluster);
    // A revision that cannot run there must not take a running daemon away from its instance.
    let obstacle = launch::obstacle(service_view.state, deployment.id);
    let runs_it = |instance: &Instance| {
        service_view
            .members
            .iter()
            .any(|one| one.task.instance == instance.id)
    };
    let eligible = live
        .filter(|instance| instance.status == InstanceStatus::Active && is_eligible(instance))
        .filter(|instance| obstacle(instance).is_none() || runs_it(instance));
    Ok(eligible.map(|instance| instance.id).collect())
}

/// Starts tasks on eligible instances that lack a current task. A replacement starts next to an old task only if the maximum allows it.
fn start(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    eligible: &BTreeSet<InstanceId>,
    served: &BTreeSet<InstanceId>,
    mint: &mut IdGenerator,
) -> u64 {
    let Some(deployment) = service_view.starter() else {
        return 0;
    };
    let max = service_view.service.spec.running_max();
    let room = max.saturating_sub(service_view.members.len() as u64);
    let ending = service_view.members.iter();
    let ending = ending.filter(|one| one.role == TaskRole::Ending || one.is_lost());
    let ending: BTreeSet<InstanceId> = ending.map(|one| one.task.instance).collect();
    let mut bare: Vec<InstanceId> = eligible.difference(served).copied().collect();
    bare.retain(|id| !ending.contains(id));
    if bare.is_empty() || room == 0 || replica::is_throttled(service_view, plan, deployment) {
        return 0;
    }
    let occupied: BTreeSet<InstanceId> = service_view
        .members
        .iter()
        .map(|one| one.task.instance)
        .collect();
    bare.sort_by_key(|id| (occupied.contains(id), *id));
    let room = usize::try_from(room).unwrap_or(usize::MAX);
    let most = room
        .min(plan.room())
        .min(launch::step_max(service_view, deployment));
    // An instance without capacity does not use up the allowance under the maximum.
    let placed = launch::place_each(service_view, plan, deployment, (&bare, most), mint);
    plan.has_more |= placed == most && placed < room.min(bare.len());
    placed as u64
}

/// Stops tasks on ineligible instances, and all but the oldest task on an instance that has several.
fn leave(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    eligible: &BTreeSet<InstanceId>,
    healthy: &mut u64,
) {
    let lost = service_view.leaving().filter(|one| one.is_lost());
    let unwanted = lost.filter(|one| !eligible.contains(&one.task.instance));
    replica::stop(service_view, plan, unwanted.collect(), healthy);
    let mut seen = BTreeSet::new();
    let mut by_age: Vec<_> = service_view.staying().collect();
    by_age.sort_by_key(|one| (one.task.created_at, one.task.id));
    by_age.retain(|one| !eligible.contains(&one.task.instance) || !seen.insert(one.task.instance));
    let count = by_age.len() as u64;
    replica::stop(
        service_view,
        plan,
        order::first(service_view, by_age.into_iter(), count),
        healthy,
    );
}

/// Returns a predicate for daemon tasks that must stay on a draining instance, because replica tasks still run there.
fn goes_last<'s>(service_view: &'s ServiceView<'_>) -> impl Fn(&Task) -> bool + use<'s> {
    |task| {
        let instance = service_view.state.instance(&task.instance);
        let is_drained = instance.is_some_and(|one| one.status == InstanceStatus::Draining);
        let mut others = service_view.state.live_tasks_on(&task.instance);
        is_drained
            && task.lost_at.is_none()
            && others.any(|other| {
                let service = other
                    .service_key()
                    .and_then(|key| service_view.state.service(&key));
                service.is_some_and(|one| one.spec.scheduling == Scheduling::Replica)
            })
    }
}
