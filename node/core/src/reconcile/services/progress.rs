//! Decides when a deployment completes, fails, rolls back or is retired, and when a deleted service becomes INACTIVE.

use super::plan::Plan;
use super::view::{Member, ServiceView, TaskRole};
use super::{daemon, messages, pauses, traffic};
use crate::command::Transition;
use crate::documents::Stage;
use crate::ids::DeploymentId;
use crate::monitoring::DeploymentAlarms;
use crate::state::health::{healthy_at, steady_at};
use crate::state::{Deployment, FinalExit, Pause, PauseStatus, Rollout, RolloutStatus, Topic};
use crate::time::Millis;

/// Each new task restarts the bake time for alarms. The wait ends regardless once the oldest task has been healthy for this many
/// bake times.
const BAKES_MAX: u64 = 3;
/// rolloutStateReason of a deployment that the circuit breaker ended.
const TRIPPED: &str = "ECS deployment circuit breaker: task failed to start.";
/// The rolloutStateReason of a deployment that a caller stopped.
const STOPPED: &str = "Stopped by StopServiceDeployment.";

/// Stops all tasks of a deleted service, and then makes the service INACTIVE.
pub(super) fn end(service_view: &ServiceView<'_>, plan: &mut Plan) {
    if service_view.members.is_empty() {
        plan.turns.push(Transition::End);
        return;
    }
    let live = |member: &&Member<'_>| member.role != TaskRole::Ending;
    for member in service_view.members.iter().filter(live) {
        plan.stop(service_view, member);
    }
}

/// Plans the deployments' state transitions. This runs before any task is started or stopped.
pub(super) fn transitions(service_view: &ServiceView<'_>, plan: &mut Plan) {
    let Some(primary) = service_view.service.primary() else {
        return;
    };
    if let Some(why) = ends_early(service_view, primary) {
        plan.needs_replanning = true;
        roll_back(service_view, plan, primary, why);
        return;
    }
    if pauses::is_paused(
        service_view,
        plan,
        primary,
        pauses::before(service_view.service, primary),
    ) {
        return;
    }
    recover(service_view, plan);
    let blue = primary.traffic.map(|traffic| traffic.blue);
    for old in service_view
        .service
        .deployments
        .iter()
        .skip(1)
        .filter(|one| Some(one.id) != blue)
    {
        if !is_in_use(service_view, old.id) {
            plan.turns.push(Transition::Retire(old.id));
        }
    }
    if blue.is_some() {
        return traffic::advance(service_view, plan, primary);
    }
    let is_steady = service_view.is_steady();
    let absent = daemon::left_behind(service_view, primary);
    if !service_view.is_settled() && absent.is_empty() && !succeeds_early(service_view, primary) {
        return;
    }
    if pauses::is_paused(service_view, plan, primary, &[Stage::PostScaleUp]) {
        return;
    }
    if primary.rollout == Rollout::InProgress {
        if bakes(service_view, plan, primary) {
            return;
        }
        if !absent.is_empty() {
            plan.emit(messages::absent(service_view, primary.id, &absent));
        }
        plan.turns.push(Transition::Complete(primary.id));
        plan.emit(messages::completed(service_view, primary.id));
    }
    if primary.rollout == Rollout::Failed || !is_steady {
        return;
    }
    plan.is_steady = true;
    if !service_view.service.is_rebalancing() {
        plan.emit_about(
            service_view,
            Topic::SteadyState,
            messages::steady(service_view),
        );
    }
}

/// Whether the deployment has a task, or a replica that would restart with it.
fn is_in_use(service_view: &ServiceView<'_>, id: DeploymentId) -> bool {
    let mut replicas = service_view.service.replicas.iter();
    service_view.members.iter().any(|member| member.is_of(id))
        || service_view.is_stateful() && replicas.any(|it| it.deployment == id)
}

/// Whether the deployment meets its early success criteria. One task must be healthy even at 0%, or a revision that cannot start
/// would become the rollback target.
fn succeeds_early(service_view: &ServiceView<'_>, primary: &Deployment) -> bool {
    let Some(criteria) = service_view
        .service
        .spec
        .early_success
        .filter(|_| primary.rollout == Rollout::InProgress)
    else {
        return false;
    };
    let healthy = service_view
        .staying()
        .filter(|member| member.is_healthy && member.is_of(primary.id))
        .count() as u64;
    healthy > 0
        && healthy * 100 >= service_view.desired * criteria.healthy_percent
        && (!criteria.waits_for_old_tasks
            || service_view
                .members
                .iter()
                .all(|member| member.is_of(primary.id)))
}

/// The alarms that a deployment watches. A rollback watches none.
fn watched<'a>(service_view: &ServiceView<'a>) -> Option<&'a DeploymentAlarms> {
    let service = service_view.service;
    service
        .spec
        .alarms
        .as_ref()
        .filter(|_| service.rolling_back.is_none())
}

/// Whether a rolling deployment whose tasks are all healthy still waits for its alarms.
fn bakes(service_view: &ServiceView<'_>, plan: &mut Plan, primary: &Deployment) -> bool {
    let (Some(alarms), table) = (watched(service_view), service_view.state.table()) else {
        return false;
    };
    // A traffic shift has had its own bake time.
    if service_view.service.completed == Some(primary.id) {
        return false;
    }
    let healthy = service_view
        .members
        .iter()
        .filter(|member| member.is_of(primary.id))
        .filter_map(|member| healthy_at(member.task));
    let times: Vec<_> = healthy.map(|at| at.max(primary.created_at)).collect();
    let after = |at: Option<&Millis>, ms| at.unwrap_or(&primary.created_at).plus_ms(ms);
    let bake_ms = alarms.bake_ms(table);
    let until =
        after(times.iter().max(), bake_ms).min(after(times.iter().min(), BAKES_MAX * bake_ms));
    if until > service_view.now {
        plan.look_at(Some(until));
        return true;
    }
    alarms
        .missing(table)
        .for_each(|name| plan.emit(messages::alarm_missing(service_view, primary.id, name)));
    false
}

/// The rolloutStateReason of a deployment that was not continued at a lifecycle hook.
const HELD: &str = "A lifecycle hook was not continued.";

/// Why a deployment ends before it is complete.
enum EarlyEnd {
    /// The circuit breaker tripped.
    Tripped,
    /// The limit on restarts is reached.
    Exited(FinalExit),
    /// A caller requested a stop or a rollback.
    Requested {
        is_rollback: bool,
    },
    /// A hook refused to continue, or timed out.
    Held,
    /// The task of a hook failed, or did not end in time.
    HookFailed,
    Unroutable,
    /// The alarm of this name has fired.
    Alarm(String),
    /// The alarm of this name does not exist, so nothing would check the deployment.
    AlarmMissing(String),
}

fn ends_early(service_view: &ServiceView<'_>, primary: &Deployment) -> Option<EarlyEnd> {
    if primary.rollout != Rollout::InProgress {
        return None;
    }
    let record = service_view.state.service_deployment(primary.id);
    let status = record.map(|record| record.status);
    // A traffic shift that is past its bake time has nothing to go back to.
    if status == Some(RolloutStatus::InProgress)
        && service_view.service.completed == Some(primary.id)
    {
        return None;
    }
    let is_rollback = status == Some(RolloutStatus::RollbackRequested);
    let is_held = |one: &Pause| matches!(one.status, PauseStatus::Failed | PauseStatus::TimedOut);
    let mut pauses = record.into_iter().flat_map(|record| &record.pauses);
    if is_rollback && let Some(pause) = pauses.rfind(|one| is_held(one)) {
        return Some(if pause.runs.is_some() {
            EarlyEnd::HookFailed
        } else {
            EarlyEnd::Held
        });
    }
    if is_rollback || status == Some(RolloutStatus::StopRequested) {
        return Some(EarlyEnd::Requested { is_rollback });
    }
    // Without old tasks to keep, the other replicas go on.
    let has_old_tasks = service_view.members.iter().any(|it| !it.is_of(primary.id));
    if let Some(exit) = primary.restarts.final_exit
        && (has_old_tasks || service_view.desired == 0)
    {
        return Some(EarlyEnd::Exited(exit));
    }
    if primary.traffic.is_some() && !traffic::is_routable(service_view.state, primary) {
        return Some(EarlyEnd::Unroutable);
    }
    if let Some(name) = watched(service_view)
        .and_then(|alarms| alarms.fired_since(service_view.state.table(), primary.created_at))
    {
        return Some(EarlyEnd::Alarm(name.to_owned()));
    }
    // A service's first deployment goes ahead, because its alarms are often created after the service.
    let missing =
        watched(service_view).and_then(|alarms| alarms.missing(service_view.state.table()).next());
    if let Some(name) = missing.filter(|_| service_view.service.completed.is_some()) {
        return Some(EarlyEnd::AlarmMissing(name.clone()));
    }
    let spec = &service_view.service.spec;
    let limit = spec.breaker.threshold.failures(spec.desired_count);
    (spec.breaker.enabled && service_view.service.failures(primary) >= limit)
        .then_some(EarlyEnd::Tripped)
}

/// Rolls back to the last completed deployment if a rollback is wanted and possible. Otherwise only marks the deployment as failed.
fn roll_back(service_view: &ServiceView<'_>, plan: &mut Plan, primary: &Deployment, why: EarlyEnd) {
    let service = service_view.service;
    let alarm_reason;
    let (reason, wants_rollback) = match why {
        EarlyEnd::Alarm(ref name) => {
            alarm_reason = DeploymentAlarms::failure_reason(name);
            (
                alarm_reason.as_str(),
                watched(service_view).is_some_and(|alarms| alarms.rollback),
            )
        }
        EarlyEnd::AlarmMissing(_) => ("An alarm of the deployment does not exist.", true),
        EarlyEnd::Exited(_) => (
            "A task failed, and its restart policy allows no further start.",
            false,
        ),
        EarlyEnd::Tripped => (TRIPPED, service.spec.breaker.rollback),
        EarlyEnd::Requested { is_rollback } => (STOPPED, is_rollback),
        EarlyEnd::Held => (HELD, true),
        EarlyEnd::HookFailed => ("The task of a lifecycle hook failed.", true),
        EarlyEnd::Unroutable => (
            "A target group or listener rule of the traffic shift is gone, or the rule does not forward.",
            true,
        ),
    };
    plan.emit(match why {
        EarlyEnd::Alarm(ref name) => messages::alarm_fired(service_view, primary.id, name),
        EarlyEnd::AlarmMissing(ref name) => messages::alarm_missing(service_view, primary.id, name),
        EarlyEnd::Exited(exit) => messages::exited(service_view, primary.id, exit),
        EarlyEnd::Tripped => messages::tripped(service_view, primary.id),
        EarlyEnd::Requested { .. } => messages::stopped_by_caller(service_view, primary.id),
        EarlyEnd::Held => messages::held(service_view, primary.id),
        EarlyEnd::HookFailed => messages::hook_failed(service_view, primary.id),
        EarlyEnd::Unroutable => messages::unroutable(service_view, primary.id),
    });
    // A traffic shift cannot stay halfway.
    let wants_rollback = wants_rollback || primary.traffic.is_some();
    let is_coming_back = service.rolling_back.is_some();
    let back = service
        .completed
        .filter(|to| wants_rollback && !is_coming_back && *to != primary.id);
    let is_unsafe = service.has_newer_data
        && primary.traffic.is_none()
        && !matches!(why, EarlyEnd::Requested { .. });
    if is_unsafe && back.is_some() {
        plan.emit(messages::kept_on_newer_data(service_view));
    }
    match back {
        Some(to) if !is_unsafe => {
            plan.turns.push(Transition::RollBack {
                from: primary.id,
                to,
                reason: reason.to_owned(),
                back_reason: back_reason(&why, to),
            });
            plan.emit(messages::rolling_back(service_view, to));
        }
        Some(_) | None => plan.turns.push(Transition::Fail {
            deployment: primary.id,
            reason: reason.to_owned(),
            tripped: matches!(why, EarlyEnd::Tripped),
        }),
    }
}

fn back_reason(why: &EarlyEnd, to: DeploymentId) -> String {
    match why {
        EarlyEnd::Tripped => {
            format!("ECS deployment circuit breaker: rolling back to deploymentId {to}.")
        }
        EarlyEnd::Requested { .. }
        | EarlyEnd::Exited(_)
        | EarlyEnd::Held
        | EarlyEnd::HookFailed
        | EarlyEnd::Unroutable
        | EarlyEnd::AlarmMissing(_)
        | EarlyEnd::Alarm(_) => {
            format!("Rolling back to deploymentId {to}.")
        }
    }
}

/// Resets a deployment's consecutive failures once a task has become steadily healthy after the last failure.
pub(super) fn recover(service_view: &ServiceView<'_>, plan: &mut Plan) {
    for deployment in &service_view.service.deployments {
        let Some(failed_at) = deployment
            .failed_at
            .filter(|_| deployment.failed_in_row > 0)
        else {
            continue;
        };
        let members = service_view
            .members
            .iter()
            .filter(|one| one.is_of(deployment.id));
        let steady = members.filter_map(|one| steady_at(one.task));
        let first = steady.filter(|at| *at > failed_at).min();
        if first.is_some_and(|at| at <= service_view.now) {
            plan.turns.push(Transition::Recover(deployment.id));
            plan.recovers = true;
        } else {
            plan.look_at(first);
        }
    }
}
