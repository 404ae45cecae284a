//! UpdateTaskProtection and GetTaskProtection. A service does not stop a protected task for scaling, deployments or draining.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_list};
use quorate_core::state::{Cluster, DesiredStatus, Task};
use quorate_core::{Command, Reply, State};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize};

use super::render::{self, Failure};
use super::{clusters, tasks};

/// ECS's limit on the number of tasks in one UpdateTaskProtection.
const UPDATED_MAX: usize = 10;
/// ECS's limit on the number of tasks in one GetTaskProtection.
const DESCRIBED_MAX: usize = 100;
/// ECS's default duration of protection.
const MINUTES: i64 = 120;
/// ECS's maximum duration of protection: two days.
const MINUTES_MAX: i64 = 2880;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Update {
    cluster: Option<String>,
    tasks: Vec<String>,
    protection_enabled: bool,
    expires_in_minutes: Option<i64>,
}

/// Handles UpdateTaskProtection. Each call restarts the protection period.
pub fn update(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let update: Update = input.read()?;
    check_list("Tasks", &update.tasks, UPDATED_MAX)?;
    let duration_ms = duration_ms(update.expires_in_minutes)?;
    let cluster = clusters::existing(cx, update.cluster.as_deref())?;
    let (mut found, mut failures) = members(cx, cluster, &update.tasks)?;
    if update.protection_enabled {
        found = protectable(cx, found, &mut failures);
    }
    if found.is_empty() {
        let reply = Reply::Tasks(Vec::new());
        return Ok(Intent::Already(Outcome { reply, failures }));
    }
    let command = Command::ProtectTasks {
        tasks: found.iter().map(|task| task.id).collect(),
        for_ms: update.protection_enabled.then_some(duration_ms),
    };
    Ok(Intent::ChangeSome { command, failures })
}

const NOT_VALID: (&str, &str) = (
    "TASK_NOT_VALID",
    "The task is not running, or does not belong to a service.",
);
const BLOCKED: (&str, &str) = (
    "DEPLOYMENT_BLOCKED",
    "The service would have more protected tasks than its desired count.",
);

fn duration_ms(minutes: Option<i64>) -> Result<u64, Exception> {
    match minutes.unwrap_or(MINUTES) {
        minutes @ 1..=MINUTES_MAX => Ok(minutes.unsigned_abs() * 60_000),
        _ => Err(Exception::invalid_parameter(format!(
            "expiresInMinutes must be between 1 and {MINUTES_MAX}."
        ))),
    }
}

/// UpdateTaskProtection for a live task that asks through its agent: the command, or the reason and detail of the failure.
pub fn protect_task(
    state: &State,
    task: &Task,
    is_enabled: bool,
    minutes: Option<i64>,
) -> Result<Result<Command, (&'static str, &'static str)>, Exception> {
    let duration_ms = duration_ms(minutes)?;
    Ok(if task.service.is_none() {
        Err(NOT_VALID)
    } else if is_enabled && is_blocked(state, task, &[]) {
        Err(BLOCKED)
    } else {
        Ok(Command::ProtectTasks {
            tasks: vec![task.id],
            for_ms: is_enabled.then_some(duration_ms),
        })
    })
}

/// Returns the named tasks that are live and belong to a service, and a failure for every other task.
fn members<'a>(
    cx: &Context<'a>,
    cluster: &Cluster,
    named: &[String],
) -> Result<(Vec<&'a Task>, Vec<Failure>), Exception> {
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for text in named {
        let id = tasks::find(cx, cluster, text)?;
        let task = id.and_then(|id| cx.state.task(&id));
        let can_be = |task: &&Task| task.service.is_some() && task.holds_resources();
        match (id, task.filter(can_be)) {
            (Some(_), Some(task)) => found.push(task),
            (Some(id), None) => failures.push(Failure {
                arn: cx.arn_scope.task(&cluster.name, id),
                reason: NOT_VALID.0.into(),
                detail: Some(NOT_VALID.1.into()),
            }),
            (None, _) => {
                failures.push(Failure::missing_in(
                    cx.arn_scope,
                    &cluster.name,
                    "task",
                    text,
                ));
            }
        }
    }
    Ok((found, failures))
}

/// Returns the tasks in `found` that may be protected, and adds the rest to `failures`.
fn protectable<'a>(
    cx: &Context<'a>,
    found: Vec<&'a Task>,
    failures: &mut Vec<Failure>,
) -> Vec<&'a Task> {
    let mut allowed = Vec::new();
    for task in found {
        if is_blocked(cx.state, task, &allowed) {
            failures.push(Failure {
                arn: cx.arn_scope.task(&task.cluster, task.id),
                reason: BLOCKED.0.into(),
                detail: Some(BLOCKED.1.into()),
            });
        } else {
            allowed.push(task);
        }
    }
    allowed
}

/// Whether the service's other protected tasks, including `allowed`, already reach its desired count. ECS then rejects
/// protection, because the service could neither scale in nor deploy.
fn is_blocked(state: &State, task: &Task, allowed: &[&Task]) -> bool {
    let key = task.service_key();
    let Some(service) = key.and_then(|key| state.service(&key)) else {
        return false;
    };
    let now = state.now();
    let is_allowed = |one: &Task| allowed.iter().any(|other| other.id == one.id);
    let others = state.live_tasks_of(&service.key).filter(|one| {
        one.id != task.id
            && one.desired == DesiredStatus::Running
            && (one.is_protected(now) || is_allowed(one))
    });
    others.count() as u64 >= service.spec.desired_count
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Protection {
    task_arn: String,
    protection_enabled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_date: Option<f64>,
}

impl Protection {
    fn of(cx: &Context<'_>, task: &Task) -> Self {
        let until = task
            .protected_until
            .filter(|_| task.is_protected(cx.state.now()));
        Self {
            task_arn: cx.arn_scope.task(&task.cluster, task.id),
            protection_enabled: until.is_some(),
            expiration_date: render::seconds(until),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Protected {
    protected_tasks: Vec<Protection>,
    failures: Vec<Failure>,
}

/// Renders the response of UpdateTaskProtection.
pub fn updated(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Tasks(ids) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let known = ids.iter().filter_map(|id| cx.state.task(id));
    Ok(render::body(&Protected {
        protected_tasks: known.map(|task| Protection::of(cx, task)).collect(),
        failures: outcome.failures.clone(),
    }))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Describe {
    cluster: Option<String>,
    tasks: Vec<String>,
}

/// Handles GetTaskProtection. If the request names no task, it returns all protected tasks.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let describe: Describe = input.read()?;
    let cluster = clusters::existing(cx, describe.cluster.as_deref())?;
    let now = cx.state.now();
    let (found, failures) = if describe.tasks.is_empty() {
        let all = cx.state.tasks_in(&cluster.name);
        let protected = all.filter(|task| task.holds_resources() && task.is_protected(now));
        (protected.take(DESCRIBED_MAX).collect(), Vec::new())
    } else {
        check_list("Tasks", &describe.tasks, DESCRIBED_MAX)?;
        members(cx, cluster, &describe.tasks)?
    };
    Ok(render::body(&Protected {
        protected_tasks: found.iter().map(|task| Protection::of(cx, task)).collect(),
        failures,
    }))
}
