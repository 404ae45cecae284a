//! Derives the status of a service, and the attention items for services. The most severe problem determines the status.

use quorate_core::state::health::is_healthy;
use quorate_core::state::{
    Deployment, DesiredStatus, Health, Pause, PauseStatus, Rollout, Service, ServiceStatus, Task,
    TaskStatus, Topic,
};
use quorate_resources::profile::NEWER_DATA_ADVICE;
use quorate_resources::reason::StoppedReason;
use quorate_services_base::context::Context;

use super::{Condition, Item, Severity, SubjectKind, span};

/// A deployment or a task start that takes longer than this is reported as stuck.
const STUCK_AFTER_MS: u64 = 30 * 60 * 1000;
/// If a service has no running task, a slow start is reported much sooner.
const DOWN_AFTER_MS: u64 = 60 * 1000;
/// A service is in a crash loop if the failures within the window reach this number and exceed its desired count.
const CRASHES_MIN: u64 = 3;
const CRASH_WINDOW_MS: u64 = 10 * 60 * 1000;
/// A crash loop is over when no task has failed for this multiple of the failed tasks' longest run time.
const RECOVERY_FACTOR: u64 = 3;
/// How long a deployment that failed and was rolled back stays on the list, unless another follows.
const ROLLBACK_SHOWN_MS: u64 = 60 * 60 * 1000;

pub(super) fn items<'a>(cx: &'a Context<'_>) -> impl Iterator<Item = Item> + 'a {
    cx.state.services().filter_map(|service| {
        let condition = Some(condition(cx, service)).filter(|it| it.needs_attention)?;
        let condition = condition.at_least(shortage(cx, service));
        Some(
            Item::new(SubjectKind::Service, service.key.name.as_str(), condition)
                .in_cluster(&service.key.cluster),
        )
    })
}

/// The severity that follows from comparing the service's healthy tasks with its desired count.
fn shortage(cx: &Context<'_>, service: &Service) -> Severity {
    let tasks = cx.state.live_tasks_of(&service.key);
    match tasks.filter(|task| is_healthy(task, cx.now)).count() as u64 {
        healthy if healthy >= service.spec.desired_count => Severity::Warning,
        0 => Severity::Critical,
        _ => Severity::Error,
    }
}

pub(crate) fn condition(cx: &Context<'_>, service: &Service) -> Condition {
    let of_tasks = task_condition(cx, service);
    match super::replicas::condition(cx, service) {
        Some(found) if of_tasks.needs_attention => Condition {
            detail: format!("{} {}", found.detail, of_tasks.detail),
            ..found
        },
        found => found.unwrap_or(of_tasks),
    }
}

fn task_condition(cx: &Context<'_>, service: &Service) -> Condition {
    let primary = match (service.status, service.primary()) {
        (ServiceStatus::Draining, _) => return Condition::fine("Draining"),
        (ServiceStatus::Inactive, _) => return Condition::fine("Deleted"),
        (ServiceStatus::Active, primary) => primary,
    };
    let (running, pending) = cx.state.task_counts_of(&service.key);
    let (running, pending) = (running as u64, pending as u64);
    // Each task set is a deployment with a count of its own.
    let sets = service.deployments.iter();
    let sets = sets.filter_map(|one| Some((one, service.wanted_of(one.set.as_ref()?))));
    let mut wanted: Vec<(&Deployment, u64)> = sets.collect();
    if wanted.is_empty() {
        wanted.extend(primary.map(|one| (one, service.spec.desired_count)));
    }
    let counts = wanted.iter().map(|(_, count)| *count);
    let desired = counts
        .reduce(u64::saturating_add)
        .unwrap_or(service.spec.desired_count);
    let counts = format!("{running} of {desired} running.");
    let is_deploying =
        primary.is_some_and(|one| one.rollout == Rollout::InProgress && one.set.is_none());
    if let Some(failure) = wanted
        .iter()
        .find_map(|(one, count)| failure(cx, service, one, *count))
        .or_else(|| pull_failure(cx, service))
    {
        return Condition {
            detail: format!("{counts} {}", failure.detail),
            ..failure
        };
    }
    if let Some(obstacle) = obstacle(service).filter(|_| is_deploying || running < desired) {
        let advice = cx
            .state
            .instances_in(&service.key.cluster)
            .filter(|it| !it.connected && obstacle.contains(&format!("{}), which holds", it.id)))
            .find_map(|it| super::instances::recovery_advice(cx, it))
            .unwrap_or_default();
        return Condition::problem("Blocked", format!("{counts} {obstacle}{advice}"));
    }
    if let Some(halt) = halt(cx, service, primary.filter(|_| is_deploying), pending) {
        return halt;
    }
    if running == 0
        && desired > 0
        && let Some(start) = slow_start(cx, service, DOWN_AFTER_MS)
    {
        return Condition::warning("Degraded", format!("{counts} {start}"));
    }
    // A new service has nothing to serve until its first deployment completes.
    let is_down = desired > 0
        && service.completed.is_some()
        && !cx.state.live_tasks_of(&service.key).any(is_serving);
    match primary {
        _ if is_down => Condition::warning("Degraded", format!("{counts} No task is healthy.")),
        _ if is_deploying => Condition::fine("Deploying"),
        Some(_) if running + pending < desired => Condition::warning("Degraded", counts),
        _ if running != desired => Condition::fine("Scaling"),
        _ if desired == 0 => Condition::fine("Idle"),
        _ => Condition::fine("Healthy"),
    }
}

/// Whether the task runs and passes its checks. Unlike [`is_healthy`], this does not wait for `healthy-after`.
fn is_serving(task: &Task) -> bool {
    task.last == TaskStatus::Running
        && task.desired == DesiredStatus::Running
        && task.lost_at.is_none()
        && (!task.has_health_check() || task.health() == Health::Healthy)
        && task
            .required_healths()
            .all(|(_, target)| target.status == Health::Healthy)
}

fn pull_failure(cx: &Context<'_>, service: &Service) -> Option<Condition> {
    let why = cx.state.pull_failure(&service.key, service.primary()?.id)?;
    Some(Condition::problem("Failing", why))
}

/// When each task that has recently failed began and ended, in the order of their ends.
fn recent_run_times(
    cx: &Context<'_>,
    service: &Service,
    deployment: &Deployment,
) -> Vec<(quorate_core::Millis, quorate_core::Millis)> {
    let failed = cx.state.failed_tasks_of(&service.key, deployment.id);
    let all = failed.filter_map(|task| task.started_at.zip(task.stopping_at));
    let mut recent =
        Vec::from_iter(all.filter(|(_, ended)| cx.now.since_ms(*ended) < CRASH_WINDOW_MS));
    recent.sort_unstable_by_key(|(_, ended)| *ended);
    recent
}

/// A failed deployment, or tasks that keep failing.
fn failure(
    cx: &Context<'_>,
    service: &Service,
    deployment: &Deployment,
    desired: u64,
) -> Option<Condition> {
    let key = &service.key;
    let with_cause = |status, what: &str| {
        let cause = cx
            .state
            .last_failed_task(key, deployment.id)
            .map(describe_failure)
            .or_else(|| Some(format!(" {}", cx.state.pull_failure(key, deployment.id)?)));
        Some(Condition::problem(
            status,
            format!("{what}{}", cause.unwrap_or_default()),
        ))
    };
    if let Some(exit) = deployment.restarts.final_exit.filter(|_| desired > 0) {
        let next = "Run `quorate restart` or `quorate up` to start it again.";
        return Some(Condition::problem("Exited", format!("The {exit}. {next}")));
    }
    if deployment.rollout == Rollout::Failed {
        let advice = service.has_newer_data.then_some(NEWER_DATA_ADVICE);
        return with_cause(
            "Deployment failed",
            advice.unwrap_or(&deployment.rollout_reason),
        );
    }

    let is_short = || {
        let is_of_it = |task: &&Task| {
            task.service
                .as_ref()
                .is_some_and(|it| it.deployment == deployment.id)
        };
        let tasks = cx.state.live_tasks_of(key).filter(is_of_it);
        (tasks.filter(|task| is_healthy(task, cx.now)).count() as u64) < desired
    };
    // If the last replacement has run until its instance was lost, the earlier failures no longer explain the shortage.
    let newest = cx
        .state
        .live_tasks_of(key)
        .max_by_key(|task| task.created_at);
    let is_lost = desired == 1
        && newest.is_some_and(|task| task.lost_at.is_some() && task.started_at.is_some());
    if deployment.failed_in_row > 0 && is_short() && !is_lost {
        let (count, definition) = (deployment.failed_in_row, &deployment.definition);
        return with_cause(
            "Failing",
            &format!("Tasks of {definition} that failed in a row: {count}."),
        );
    }
    if service.losses < CRASHES_MIN || desired == 0 {
        return None;
    }
    // Look for tasks that failed after running longer than `healthy-after`. `failed_in_row` does not count them.
    let run_times = recent_run_times(cx, service, deployment);
    let count = run_times.len() as u64;
    if count < CRASHES_MIN.max(desired + 1) {
        return None;
    }
    // Skip the first failures, because those tasks may have run for weeks.
    let longest = run_times[desired as usize..]
        .iter()
        .map(|(began, ended)| ended.since_ms(*began))
        .max()?;
    if cx.now.since_ms(run_times.last()?.1) > RECOVERY_FACTOR * longest && !is_short() {
        return None;
    }
    with_cause(
        "Failing",
        &format!(
            "{count} tasks have failed within {}.",
            span(CRASH_WINDOW_MS)
        ),
    )
    .map(|it| Condition::warning(it.status, it.detail))
}

/// A sentence on how a task failed, with a space before it.
pub(crate) fn describe_failure(task: &Task) -> String {
    let mut essential = task.containers.iter().filter(|one| one.essential);
    let exit = essential.find_map(|one| {
        Some(format!(
            " ({}: {}exit code {})",
            one.name,
            if StoppedReason::OutOfMemory.is_in(&one.reason) {
                "out of memory, "
            } else {
                ""
            },
            one.exit_code?
        ))
    });
    let (id, instance, reason) = (task.id, task.instance, &task.stopped_reason);
    format!(
        " Task {id} on {instance}: {reason}{}",
        exit.unwrap_or_default()
    )
}

/// The newest service event that explains why the service is blocked.
fn obstacle(service: &Service) -> Option<&str> {
    let mut events = service.said.iter();
    let newest = events.rfind(|one| {
        matches!(
            one.topic,
            Topic::Placement | Topic::StartImpaired | Topic::Blocked
        )
    });
    newest.map(|one| one.message.as_str())
}

/// A deployment that waits, takes too long or was rolled back, or a task that does not start.
fn halt(
    cx: &Context<'_>,
    service: &Service,
    deploying: Option<&Deployment>,
    pending: u64,
) -> Option<Condition> {
    let newest = cx.state.deployments_of(&service.key).next();
    if newest.is_some_and(|one| {
        !one.status.is_final() && one.waits_at().is_some_and(|pause| pause.runs.is_none())
    }) {
        return Some(Condition::warning(
            "Paused",
            "The deployment waits for someone to continue it.",
        ));
    }
    let has_failed = |pause: &Pause| match pause.status {
        PauseStatus::Failed => pause.runs.is_some(),
        PauseStatus::TimedOut => pause.rolls_back,
        PauseStatus::Awaiting | PauseStatus::Succeeded => false,
    };
    let rolled_back = newest
        .filter(|one| one.rollback.is_some() && (one.tripped || one.pauses.iter().any(has_failed)));
    if let Some(failed) =
        rolled_back.filter(|one| cx.now.since_ms(one.updated_at) < ROLLBACK_SHOWN_MS)
    {
        let cause = cx
            .state
            .last_failed_task(&service.key, failed.id)
            .map(describe_failure);
        return Some(Condition::problem(
            "Rolled back",
            failed.reason.clone() + &cause.unwrap_or_default(),
        ));
    }
    let overdue = |since| {
        Some(cx.now.since_ms(since))
            .filter(|ms| *ms > STUCK_AFTER_MS)
            .map(span)
    };
    // A traffic shift is never reported as stuck, because its duration is configured.
    if let Some(age) = deploying
        .filter(|one| one.traffic.is_none())
        .and_then(|one| overdue(one.created_at))
    {
        return Some(Condition::problem(
            "Stuck",
            format!("The deployment began {age} ago."),
        ));
    }
    if pending == 0 {
        return None;
    }
    slow_start(cx, service, STUCK_AFTER_MS).map(|detail| Condition::problem("Stuck", detail))
}

/// Describes a task of the service that has been starting for longer than `limit_ms`.
fn slow_start(cx: &Context<'_>, service: &Service, limit_ms: u64) -> Option<String> {
    let task = cx.state.live_tasks_of(&service.key).find(|task| {
        task.last < TaskStatus::Running
            && task.lost_at.is_none()
            && cx.now.since_ms(task.created_at) > limit_ms
    })?;
    Some(format!(
        "Task {} on {} has been starting for {}. Check that the machine can pull the task's images.",
        task.id,
        task.instance,
        span(cx.now.since_ms(task.created_at))
    ))
}
