//! When a service's task counts as healthy: by its containers' health checks, or by how long it has run. The scheduler and `apply` share this
//! definition.

use super::health_status::Health;
use super::task::{Confirmation, DesiredStatus, Task, TaskStatus};
use crate::time::Millis;

/// As in ECS, a task without a health check is healthy once it has been RUNNING for this long. Quorate also uses this time for a
/// task with a health check: after being HEALTHY this long, the task resets the consecutive failures, and its end no longer
/// counts as a failure.
pub const STEADY_MS: u64 = 40_000;

/// The attribute of an agent that confirms when a task has run for `healthy-after`. With other agents, the elapsed time alone decides.
pub const CONFIRMATION_CAPABILITY: &str = "quorate.capability.steady-reports";

/// The `healthy-after` setting that holds for the task.
#[must_use]
pub fn steady_ms(task: &Task) -> u64 {
    task.healthy_after_ms.unwrap_or(STEADY_MS)
}

/// Whether a container health check or a target group determines the task's health.
pub(crate) fn is_checked(task: &Task) -> bool {
    task.has_health_check() || task.required_healths().next().is_some()
}

/// When the task becomes healthy if nothing changes. `None` if time alone will not make it healthy.
#[must_use]
pub fn healthy_at(task: &Task) -> Option<Millis> {
    if is_checked(task) {
        healthy_since(task).filter(|_| runs(task))
    } else {
        steady_at(task)
    }
}

/// When the task will have been healthy long enough to reset the consecutive failures. `None` if time alone will not achieve that.
#[must_use]
pub fn steady_at(task: &Task) -> Option<Millis> {
    let healthy_since = healthy_since(task).filter(|_| runs(task))?;
    let due = healthy_since.plus_ms(steady_ms(task));
    match task.confirmation {
        None => Some(due),
        Some(Confirmation::Received(at)) => Some(due.max(at)),
        Some(Confirmation::Awaited) => None,
    }
}

/// Since when the task has had no failing check: its start, or when the last of its checks and targets became healthy.
fn healthy_since(task: &Task) -> Option<Millis> {
    let started_at = task
        .required_targets()
        .try_fold(task.started_at?, |latest, target| {
            Some(latest.max(target.healthy_since()?))
        })?;
    if !task.has_health_check() {
        return Some(started_at);
    }
    // Tasks stored by older releases lack `healthy_at`. Their start time is used, so a task that ran before a failure does not reset the count.
    let reported_at = task.healthy_at.unwrap_or(started_at);
    (task.health() == Health::Healthy).then_some(reported_at.max(started_at))
}

/// Whether the task counts towards the minimum healthy percent.
#[must_use]
pub fn is_healthy(task: &Task, now: Millis) -> bool {
    healthy_at(task).is_some_and(|at| at <= now)
}

/// When a task with failing health checks must be replaced: `grace_ms` after its start. `None` if its checks are not failing.
#[must_use]
pub fn unhealthy_at(task: &Task, grace_ms: u64) -> Option<Millis> {
    let fails =
        runs(task) && (task.health() == Health::Unhealthy || task.unhealthy_target().is_some());
    let started_at = task.started_at.filter(|_| fails)?;
    Some(started_at.plus_ms(grace_ms))
}

fn runs(task: &Task) -> bool {
    task.last == TaskStatus::Running
        && task.desired == DesiredStatus::Running
        && task.lost_at.is_none()
}

/// Whether the task has been healthy for long enough when it ends at `now`. The last result of its checks counts.
#[must_use]
pub(crate) fn was_steady(task: &Task, now: Millis) -> bool {
    let ended = task.execution_stopped_at.map_or(now, |at| at.min(now));
    healthy_since(task).is_some_and(|at| at.plus_ms(steady_ms(task)) <= ended)
}
