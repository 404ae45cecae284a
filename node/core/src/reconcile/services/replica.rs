//! Keeps a REPLICA service or a task set at its desired count.
//!
//! Replacements start before any task is stopped, as far as `maximumPercent` and capacity allow. An old task is stopped once a
//! replacement is healthy. It is stopped earlier only to make room, and never if that would violate `minimumHealthyPercent`.

use super::plan::Plan;
use super::view::{Member, ServiceView, TaskRole};
use super::{balance, launch, messages, order, pulls, throttle};
use crate::documents::Scheduling;
use crate::ids::TaskId;
use crate::mint::IdGenerator;
use crate::state::{Deployment, Rollout, Task, Topic};
use crate::time::Millis;

/// How often a service checks whether an unhealthy task is still in doubt.
const DOUBT_POLL_MS: u64 = 15_000;
/// How often a task that stops last checks whether the other tasks have left its instance.
const DRAIN_POLL_MS: u64 = 3_000;

pub(super) fn plan_tasks(service_view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) {
    let staying = service_view.staying().count() as u64;
    let missing = service_view.missing();
    let started = start(service_view, plan, missing, mint);
    // Tasks do not count as lacking capacity if they merely exceed the step's size, or if no capacity would help.
    let is_short = !plan.has_more && !plan.is_unplaceable;
    let short = if is_short { missing - started } else { 0 };
    let surplus = staying.saturating_sub(service_view.desired);
    let mut healthy = service_view.healthy_count();
    let surplus = balance::advance_move(service_view, plan, surplus, &mut healthy);
    let too_many = order::first(service_view, service_view.staying(), surplus);
    stop(service_view, plan, too_many, &mut healthy);
    let kept = kept_by_drain(service_view, plan);
    replace(service_view, plan, short, &mut healthy, |task| {
        kept == Some(task.id)
    });
    stop_stranded(service_view, plan);
    if kept.is_none() {
        report_if_blocked(service_view, plan, short, surplus);
    }
    plan.look_at(service_view.next_health_change());
    balance::begin(service_view, plan, mint);
}

/// Stops the draining tasks that would wait in vain for a replacement.
fn stop_stranded(service_view: &ServiceView<'_>, plan: &mut Plan) {
    let state = service_view.state;
    for one in &service_view.members {
        if one.role == TaskRole::Draining
            && !plan.is_stopping(&one.task.id)
            && state.is_stranded(one.task)
            && state.awaited_before_drain_of(one.task).is_none()
        {
            plan.stop(service_view, one);
        }
    }
}

/// The service's task that keeps running on its draining instance, because it cannot move and other tasks have not left yet.
pub(super) fn kept_by_drain(service_view: &ServiceView<'_>, plan: &mut Plan) -> Option<TaskId> {
    let mut draining = service_view
        .members
        .iter()
        .filter(|one| one.role == TaskRole::Draining);
    let member = draining.find(|one| {
        service_view
            .state
            .awaited_before_drain_of(one.task)
            .is_some()
    })?;
    plan.look_at(Some(service_view.now.plus_ms(DRAIN_POLL_MS)));
    plan.emit_about(
        service_view,
        Topic::Blocked,
        messages::stops_last(service_view, member.task),
    );
    Some(member.task.id)
}

/// Starts as many of `missing` tasks as may be started and can be placed.
fn start(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    missing: u64,
    mint: &mut IdGenerator,
) -> u64 {
    let Some(deployment) = service_view.starter() else {
        return 0;
    };
    let running_max = service_view.running_max();
    let room = running_max.saturating_sub(service_view.counted());
    let wanted = missing.min(room);
    plan.unplaced.count = wanted;
    if wanted == 0 || is_throttled(service_view, plan, deployment) {
        return 0;
    }
    let count = usize::try_from(wanted).unwrap_or(usize::MAX);
    let room = plan.room().min(launch::step_max(service_view, deployment));
    if count > room {
        plan.has_more = true;
    }
    let placed = launch::place_anywhere(service_view, plan, deployment, (count, room), mint);
    if placed < count.min(room) {
        plan.has_more = false;
    }
    plan.unplaced.count -= placed as u64;
    placed as u64
}

/// Whether recent failures delay the next tasks. Emits an event if that persists.
pub(super) fn is_throttled(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
) -> bool {
    let desired = service_view.desired;
    messages::failed_to_start(service_view, plan, deployment);
    if throttle::is_impaired(deployment, desired) {
        plan.emit_about(
            service_view,
            Topic::StartImpaired,
            messages::impaired(service_view),
        );
    }
    let at = backoff_end(service_view, deployment);
    plan.look_at(at);
    at.is_some()
}

/// Stops as many of `members` as the minimum healthy count allows.
pub(super) fn stop(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    members: Vec<&Member<'_>>,
    healthy: &mut u64,
) {
    let min = service_view.healthy_min();
    for member in members {
        let is_allowed = !member.is_healthy || *healthy > min;
        if is_allowed && plan.stop(service_view, member) {
            *healthy -= u64::from(member.is_healthy);
        }
    }
}

/// Stops the tasks that need replacing. Tasks that are not running yet stop immediately. The rest stop as their replacements
/// become healthy, or to make room for `short` tasks that could not be started. Tasks that match `stays` are kept for now.
pub(super) fn replace(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    short: u64,
    healthy: &mut u64,
    stays: impl Fn(&Task) -> bool,
) {
    let is_spared = |one: &Member<'_>| service_view.is_spared(one);
    if service_view
        .leaving()
        .any(|one| is_spared(one) && !one.is_lost())
    {
        plan.look_at(Some(service_view.now.plus_ms(DOUBT_POLL_MS)));
    }
    let leaving = || {
        service_view
            .leaving()
            .filter(|one| !stays(one.task) && !is_spared(one))
    };
    let may_run = |one: &&Member<'_>| one.is_running() || one.is_lost();
    let waiting = leaving().filter(|one| !may_run(one) && one.role != TaskRole::Unhealthy);
    stop(
        service_view,
        plan,
        order::first(service_view, waiting, u64::MAX),
        healthy,
    );
    let running = || leaving().filter(may_run);
    let healthy_staying = service_view.staying().filter(|one| one.is_healthy).count() as u64;
    let still_needed = service_view.desired.saturating_sub(healthy_staying);
    let spare = (running().count() as u64).saturating_sub(still_needed);
    let awaits_pull = awaits_pull(service_view, plan);
    // Only its own instance can replace a daemon's task.
    let is_daemon = service_view.service.spec.scheduling == Scheduling::Daemon;
    let replaceable = running().filter(|one| !(is_daemon && awaits_pull(one)));
    stop(
        service_view,
        plan,
        order::first(service_view, replaceable, spare),
        healthy,
    );
    make_room(service_view, plan, running(), short, healthy, &awaits_pull);
}

/// Stops tasks of `leaving` before they are replaced, to make room for `short` tasks that could not be started. A task stays if it
/// is in doubt or matches `awaits_pull`.
fn make_room<'m, 'a: 'm>(
    service_view: &ServiceView<'a>,
    plan: &mut Plan,
    leaving: impl Iterator<Item = &'m Member<'a>>,
    short: u64,
    healthy: &mut u64,
    awaits_pull: &impl Fn(&Member<'_>) -> bool,
) {
    let Some(starter) = service_view.starter() else {
        return;
    };
    // During a backoff no replacement can start, so making room would only reduce the number of running tasks.
    let backoff_end = backoff_end(service_view, starter);
    if short > 0 {
        plan.look_at(backoff_end);
    }
    if backoff_end.is_some() {
        return;
    }

    let already_freed = service_view.ending_count() + plan.stop.len() as u64;
    let (doubtful, certain): (Vec<_>, Vec<_>) =
        leaving.partition(|one| service_view.is_in_doubt(one));
    if short > 0 && doubtful.iter().any(|one| !one.is_lost()) {
        plan.look_at(Some(service_view.now.plus_ms(DOUBT_POLL_MS)));
    }
    let stoppable = certain
        .into_iter()
        .filter(|one| !plan.is_stopping(&one.task.id) && !awaits_pull(one));
    let candidates = order::first(service_view, stoppable, short.saturating_sub(already_freed));

    let mut unhealthy_left = unhealthy_allowance(service_view, plan, *healthy);
    let mut chosen = Vec::new();
    for member in candidates {
        if member.role == TaskRole::Unhealthy {
            if unhealthy_left == 0 {
                continue;
            }
            unhealthy_left -= 1;
        }
        chosen.push(member);
    }
    stop(service_view, plan, chosen, healthy);
}

/// Returns a predicate for the outdated tasks that must not be stopped yet, because their instance lacks the new images.
pub(super) fn awaits_pull<'a>(
    service_view: &ServiceView<'a>,
    plan: &Plan,
) -> impl Fn(&Member<'_>) -> bool + use<'a> {
    let has_outdated = service_view
        .leaving()
        .any(|one| one.role == TaskRole::Outdated);
    let awaited = has_outdated
        .then(|| pulls::awaited(service_view.state, service_view.service, plan.wants_room))
        .flatten();
    move |one| {
        one.role == TaskRole::Outdated
            && awaited.as_ref().is_some_and(|(_, awaits)| awaits(one.task))
    }
}

/// How many unhealthy tasks may be stopped before their replacements exist. If all tasks fail their checks at once, the cause may
/// be external and they may still serve. They therefore count towards the minimum here. As in ECS, one task at a time may always
/// be stopped.
fn unhealthy_allowance(service_view: &ServiceView<'_>, plan: &Plan, healthy: u64) -> u64 {
    let unhealthy = service_view
        .members
        .iter()
        .filter(|one| one.role == TaskRole::Unhealthy && !plan.is_stopping(&one.task.id));
    let serving = healthy + unhealthy.count() as u64;
    let is_one_under_way = service_view.ending_count() > 0
        || !plan.stop.is_empty()
        || !plan.start.is_empty()
        || service_view.staying().any(|one| !one.is_healthy);
    let spare = serving.saturating_sub(service_view.healthy_min());
    spare.max(u64::from(!is_one_under_way))
}

/// The end of the deployment's launch backoff, if a backoff is in effect.
fn backoff_end(service_view: &ServiceView<'_>, deployment: &Deployment) -> Option<Millis> {
    throttle::may_start_at(service_view.state, deployment, service_view.desired)
        .filter(|at| *at > service_view.now)
}

/// Emits an event if tasks need to start or stop but none can, or if missing tasks will not be started.
pub(super) fn report_if_blocked(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    short: u64,
    surplus: u64,
) {
    let leaving = service_view.leaving().count() as u64;
    let in_the_way = service_view
        .members
        .iter()
        .filter(|one| one.is_leaving() || surplus > 0);
    let until = in_the_way
        .filter(|one| one.is_protected)
        .filter_map(|one| one.task.protected_until)
        .min();
    plan.look_at(until);
    if let Some(failed) = service_view.given_up() {
        plan.emit_about(
            service_view,
            Topic::Blocked,
            messages::given_up(service_view, failed),
        );
        return;
    }
    let mut members = service_view.members.iter();
    let in_doubt = members.find(|one| service_view.is_in_doubt(one));
    if let Some(message) = in_doubt.and_then(|one| absence_event(service_view, one, short)) {
        return plan.emit_about(service_view, Topic::Blocked, message);
    }
    let awaits_check = service_view.staying().any(|one| {
        one.task.started_at.is_some()
            && one
                .task
                .required_healths()
                .any(|(_, target)| target.status == crate::state::Health::Unknown)
    });
    if awaits_check && service_view.state.ingress_instances().next().is_none() {
        return plan.emit_about(
            service_view,
            Topic::Blocked,
            messages::unchecked(service_view),
        );
    }
    let is_daemon = service_view.service.spec.scheduling == Scheduling::Daemon;
    let is_absent = |one: &Member<'_>| is_daemon && !service_view.is_connected(one.task.instance);
    let awaits_pull = awaits_pull(service_view, plan);
    if let Some(one) = service_view
        .leaving()
        .find(|one| awaits_pull(one) && !is_absent(one))
    {
        let (topic, message) = messages::pulling(service_view, one.task);
        // A failed placement may outlast the pull, so its event stays the newest.
        if topic != Topic::Pulling || !plan.wants_room {
            plan.emit_about(service_view, topic, message);
        }
        return;
    }
    if leaving > 0 && service_view.leaving().all(is_absent) {
        return report_if_all_absent(service_view, plan);
    }
    let has_work = short + leaving + surplus > 0;
    let has_other_cause = plan.wants_room || plan.is_unplaceable || in_doubt.is_some();
    if !has_work || has_other_cause || !is_stalled(service_view, plan) {
        return;
    }
    let message = if until.is_some() {
        messages::protected(service_view)
    } else {
        messages::blocked(service_view)
    };
    plan.emit_about(service_view, Topic::Blocked, message);
}

/// Whether no task starts, stops or has yet to become healthy, although the service may start tasks or is draining its deployment.
fn is_stalled(service_view: &ServiceView<'_>, plan: &Plan) -> bool {
    let has_task_under_way = !plan.start.is_empty()
        || !plan.stop.is_empty()
        || service_view.ending_count() > 0
        || service_view.staying().any(|one| !one.is_healthy);
    if has_task_under_way {
        return false;
    }
    let starter = service_view.starter();
    let may_start = starter.is_some_and(|one| backoff_end(service_view, one).is_none());
    let is_draining = service_view.current().is_some_and(Deployment::is_draining);
    may_start || is_draining
}

/// The event for a service that waits for an unreachable instance, because of a sticky volume or for lack of room.
fn absence_event(
    service_view: &ServiceView<'_>,
    in_doubt: &Member<'_>,
    short: u64,
) -> Option<String> {
    if service_view.has_sticky_volume() {
        return Some(messages::waits_for_instance(service_view, in_doubt.task));
    }
    let is_full = short > 0 && service_view.counted() >= service_view.running_max();
    let suspected = service_view.leaving().find(|one| one.task.is_suspected())?;
    is_full.then(|| messages::waits_for_lost_after(service_view, suspected.task))
}

/// Emits an event if a daemon's deployment has no connected instance on which it could succeed.
fn report_if_all_absent(service_view: &ServiceView<'_>, plan: &mut Plan) {
    let is_deploying = service_view
        .starter()
        .is_some_and(|it| it.rollout == Rollout::InProgress);
    if is_deploying && plan.start.is_empty() && service_view.members.iter().all(Member::is_leaving)
    {
        plan.emit_about(
            service_view,
            Topic::Blocked,
            messages::all_absent(service_view),
        );
    }
}
