//! A DAEMON service: one task on each ACTIVE instance that it is meant for; the last to leave an instance that is drained.

use std::collections::BTreeSet;

use super::plan::Plan;
use super::view::{ServiceView, TaskRole};
use super::{launch, order, replica};
use crate::command::Transition;
use crate::documents::Scheduling;
use crate::ids::InstanceId;
use crate::mint::IdGenerator;
use crate::placement::RuleError;
use crate::state::{Deployment, InstanceStatus, Task};

/// How often a daemon looks whether it is the last on an instance that is drained.
const LAST_AGAIN_MS: u64 = 5_000;

pub(super) fn moves(service_view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) {
    let Some(primary) = service_view.lead else {
        return;
    };
    let meant = match meant(service_view, primary) {
        Ok(meant) => meant,
        // Where it is meant to be is not known: it stays where it is.
        Err(why) => return launch::unreadable(service_view, plan, &why),
    };
    let served: BTreeSet<InstanceId> = service_view
        .staying()
        .map(|one| one.task.instance)
        .collect();
    let missing = meant.difference(&served).count() as u64;
    let started = start(service_view, plan, &meant, &served, mint);
    let short = if plan.has_more { 0 } else { missing - started };
    let mut healthy = service_view.healthy_count();
    leave(service_view, plan, &meant, &mut healthy);
    replica::replace(
        service_view,
        plan,
        short,
        &mut healthy,
        // No other instance can replace a lost task of a daemon.
        |task| {
            goes_last(service_view)(task)
                || task.lost_at.is_some() && meant.contains(&task.instance)
        },
    );
    plan.look_at(service_view.next_turn());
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

/// The bounds follow the number of instances: where it has changed, nothing else is decided with the old one.
pub(super) fn count(service_view: &ServiceView<'_>, plan: &mut Plan) {
    let Some(primary) = service_view.lead else {
        return;
    };
    let Ok(meant) = meant(service_view, primary) else {
        return;
    };
    let wanted = meant.len() as u64;
    if wanted != service_view.service.spec.desired_count {
        plan.turns.push(Transition::Want(wanted));
        plan.is_turning_back = true;
    }
}

/// Instances that take tasks, have what the definition requires and satisfy the constraints.
fn meant(
    service_view: &ServiceView<'_>,
    deployment: &Deployment,
) -> Result<BTreeSet<InstanceId>, RuleError> {
    let is_meant_for = launch::is_meant_for(service_view, deployment)?;
    let live = service_view
        .state
        .instances_in(&service_view.service.key.cluster);
    let meant = live
        .filter(|instance| instance.status == InstanceStatus::Active)
        .filter(|instance| is_meant_for(instance));
    Ok(meant.map(|instance| instance.id).collect())
}

/// Starts where no task is; beside one that is to be replaced only as far as the maximum allows.
fn start(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    meant: &BTreeSet<InstanceId>,
    served: &BTreeSet<InstanceId>,
    mint: &mut IdGenerator,
) -> u64 {
    let Some(deployment) = service_view.starter() else {
        return 0;
    };
    let max = service_view.service.spec.running_max();
    let room = max.saturating_sub(service_view.members.len() as u64);
    let ending = service_view.members.iter();
    let ending = ending.filter(|one| one.standing == TaskRole::Ending || one.is_lost());
    let ending: BTreeSet<InstanceId> = ending.map(|one| one.task.instance).collect();
    let mut bare: Vec<InstanceId> = meant.difference(served).copied().collect();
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
    // An instance that has no room takes nothing of what the maximum leaves to others.
    let placed = launch::place_each(service_view, plan, deployment, (&bare, most), mint);
    plan.has_more |= placed == most && placed < room.min(bare.len());
    placed as u64
}

/// Stops tasks where the daemon is not meant to be, and all but the eldest where there are several.
fn leave(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    meant: &BTreeSet<InstanceId>,
    healthy: &mut u64,
) {
    let lost = service_view.leaving().filter(|one| one.is_lost());
    let unwanted = lost.filter(|one| !meant.contains(&one.task.instance));
    replica::stop(service_view, plan, unwanted.collect(), healthy);
    let mut seen = BTreeSet::new();
    let mut by_age: Vec<_> = service_view.staying().collect();
    by_age.sort_by_key(|one| (one.task.created_at, one.task.id));
    by_age.retain(|one| !meant.contains(&one.task.instance) || !seen.insert(one.task.instance));
    let count = by_age.len() as u64;
    replica::stop(
        service_view,
        plan,
        order::first(service_view, by_age.into_iter(), count),
        healthy,
    );
}

/// Tasks on instances that are drained whose time has not come: others that services will move are still there.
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
