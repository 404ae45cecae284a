//! Acts on a run that is due: applies the overlap policy, starts its tasks, and stops them at their time limit. Pure.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_core::run_request::decide;
use quorate_core::state::{ServiceStatus, StopCode, TaskStatus};
use quorate_core::{Command, IdGenerator, explain};

use super::{Attempt, Change, calls};
use quorate_services::automation::runs::{self, Run, RunStatus, RunningTask};
use quorate_services::automation::target::{Invocation, OverlapPolicy, TargetKind};
use quorate_services::records::Record;
use quorate_services::{Context, Intent};
use quorate_services::{access, ecs};
use serde_json::Value;

const PAUSE_MAX_S: u64 = 15;
/// The number of retries after an access denial. They take about half a minute, which allows a role's new policy to be applied.
pub(super) const DENIALS_MAX: u64 = 5;

enum Refusal {
    /// The cluster lacks capacity. The run is retried until its deadline.
    NoRoom(String),
    /// The run's service is between two versions. The run is retried until its deadline.
    Deploying(String),
    Error(Exception),
}

impl From<Exception> for Refusal {
    fn from(error: Exception) -> Self {
        if error == Exception::no_container_instances() {
            Self::NoRoom("the cluster has no container instance".to_owned())
        } else {
            Self::Error(error)
        }
    }
}

pub(super) fn advance(cx: &Context<'_>, mut run: Record<Run>, step: &mut Change<'_>) {
    match run.data.invocation.clone() {
        None => {
            let reason = format!(
                "it reached its time limit of {} s",
                run.data.time_limit_ms.unwrap_or(0) / 1000
            );
            stop(cx, &mut run, RunStatus::TimedOut, reason, step);
        }
        Some(_) if run.data.attempts > 0 && cx.now >= run.data.deadline => {
            let reason = format!("its deadline passed: {}", run.data.reason);
            Run::finish(&mut run, cx.now, RunStatus::Failed, reason);
        }
        Some(invocation) if TargetKind::of(&invocation.target) == TargetKind::ApiDestination => {
            calls::begin(cx, &mut run, &invocation, step);
        }
        Some(invocation) if !invocation.is_task() => {
            super::requests::make(cx, &mut run, &invocation, step);
        }
        Some(invocation) => {
            if run.data.attempts > 0
                || resolve_overlap(cx, &mut run, invocation.policies().overlap, step)
            {
                start(cx, &mut run, &invocation, step);
            }
        }
    }
    step.changes.put(&run);
}

/// Applies the overlap policy to earlier unfinished runs. Returns whether this run may start.
fn resolve_overlap(
    cx: &Context<'_>,
    run: &mut Record<Run>,
    policy: OverlapPolicy,
    step: &mut Change<'_>,
) -> bool {
    if policy == OverlapPolicy::Allow {
        return true;
    }
    let (source, number) = runs::split_id(run.id());
    let unfinished = runs::rows_of(cx.state, source)
        .into_iter()
        .filter(|row| row.key < run.key && !runs::is_finished(row));
    let earlier: Vec<Record<Run>> = unfinished
        .filter_map(Record::<Run>::of)
        .filter(|other| other.data.target_id == run.data.target_id)
        .collect();
    let blocking = earlier.iter().find(|other| !is_lost(cx, &other.data));
    if let (Some(other), OverlapPolicy::Skip) = (blocking, policy) {
        Run::finish(
            run,
            cx.now,
            RunStatus::Skipped,
            format!("run {} had not ended", runs::split_id(other.id()).1),
        );
        return false;
    }
    for mut other in earlier
        .into_iter()
        .filter(|other| other.data.verdict != Some(RunStatus::Replaced))
    {
        let reason = format!("run {number} replaced it");
        if other.data.status == RunStatus::Pending {
            Run::finish(&mut other, cx.now, RunStatus::Replaced, reason);
        } else {
            stop(cx, &mut other, RunStatus::Replaced, reason, step);
        }
        step.changes.put(&other);
    }
    true
}

/// Whether all of the run's remaining tasks are on lost instances. Waiting for such a run could take forever.
fn is_lost(cx: &Context<'_>, run: &Run) -> bool {
    let tasks = run.tasks.iter().filter_map(|id| cx.state.task(id));
    let mut live = tasks
        .filter(|task| task.last != TaskStatus::Stopped)
        .peekable();
    live.peek().is_some()
        && live.all(|task| task.lost_at.is_some() && cx.state.sticky_volumes_of(task).is_empty())
}

fn start(cx: &Context<'_>, run: &mut Record<Run>, invocation: &Invocation, step: &mut Change<'_>) {
    run.data.attempts += 1;
    match place(cx, invocation, step.mint) {
        Ok(command) => {
            run.data.tasks = explain::started(&command).map(|task| task.id).collect();
            for task in &run.data.tasks {
                step.changes.put(&Record::new(
                    &task.to_string(),
                    RunningTask {
                        run: run.id().to_owned(),
                    },
                ));
            }
            (run.data.status, run.data.started_at, run.data.invocation) =
                (RunStatus::Running, Some(cx.now), None);
            let has_retries = run.data.restarts.unwrap_or(0) < invocation.policies().retries;
            run.data.on_failure = has_retries.then(|| invocation.clone());
            run.data.reason.clear();
            run.due_at = run
                .data
                .time_limit_ms
                .map(|limit_ms| cx.now.plus_ms(limit_ms));
            step.commands.push(command);
            step.attempts.push(Attempt::of(invocation, None));
        }
        Err(Refusal::NoRoom(why)) => Run::retry(
            run,
            cx.now,
            u64::MAX,
            PAUSE_MAX_S,
            format!("no room: {why}"),
        ),
        Err(Refusal::Deploying(why)) => Run::retry(run, cx.now, u64::MAX, PAUSE_MAX_S, why),
        Err(Refusal::Error(error)) => refuse(cx, run, invocation, &error, step),
    }
}

/// Fails the run, or schedules a retry if the error is an access denial or throttling.
pub(super) fn refuse(
    cx: &Context<'_>,
    run: &mut Record<Run>,
    invocation: &Invocation,
    error: &Exception,
    step: &mut Change<'_>,
) {
    run.data.failures += 1;
    let retries_max = if error.kind() == Kind::AccessDenied {
        step.attempts
            .push(Attempt::of(invocation, Some(error.message())));
        invocation.retries_max().min(DENIALS_MAX)
    } else if error.kind() == Kind::Throttling {
        invocation.retries_max()
    } else {
        0
    };
    Run::retry(
        run,
        cx.now,
        retries_max,
        PAUSE_MAX_S,
        error.message().to_owned(),
    );
}

/// The input of RunTask. A run that follows a service uses the last deployment that the service has completed.
fn request(cx: &Context<'_>, invocation: &Invocation) -> Result<Input, Refusal> {
    let mut input = invocation.run_task()?;
    let Some(name) = invocation.policies().service else {
        return Ok(input);
    };
    let cluster =
        ecs::clusters::existing(cx, input.object().get("cluster").and_then(Value::as_str))?;
    let service = ecs::services::named(cx, cluster, &name)?;
    if service.status != ServiceStatus::Active {
        return Err(Exception::service_not_found().into());
    }
    // The old image must not run on data that a newer image has opened.
    let revision = service
        .completed
        .filter(|id| !service.has_newer_data || service.primary().is_some_and(|it| it.id == *id))
        .and_then(|id| cx.state.revision(id));
    let revision = revision.ok_or_else(|| {
        Refusal::Deploying(format!(
            "the service {name} has not completed its deployment"
        ))
    })?;
    input.put(
        "taskDefinition",
        cx.arn_scope.definition(&revision.spec.definition),
    );
    input.take("networkConfiguration");
    if let Some(network) = revision.document.object().remove("networkConfiguration") {
        input.put("networkConfiguration", network);
    }
    Ok(input)
}

/// Performs RunTask as the target's role. Places either all of the tasks or none.
fn place(
    cx: &Context<'_>,
    invocation: &Invocation,
    mint: &mut IdGenerator,
) -> Result<Command, Refusal> {
    let (caller, input, operation) = (
        invocation.assume_role(cx)?,
        request(cx, invocation)?,
        quorate_services::find("ecs", "RunTask")?,
    );
    let cx = Context {
        caller: &caller,
        model: operation.model(),
        operation: operation.name,
        request: mint.request(),
        ..*cx
    };
    // Resolve the definition before checking access. If it is missing, that is the more useful error, and no policy could match its revision.
    let intent = ecs::launch::run(&cx, input.clone())?;
    let mut needs = operation.needs(&cx, input.object());
    // Quorate's own schedule policies are stored as tags, and the role needs no permission for them.
    for need in &mut needs {
        need.is_allowed_by_default = need.action == "ecs:TagResource";
    }
    access::check_all(&cx, &needs, input.object())?;
    quorate_services::quotas::check(cx.state, &intent)?;
    let authorized = quorate_services::launch::authorize(&cx, operation, || Ok(input), intent)?;
    let Intent::Run { ask, .. } = authorized.into_intent() else {
        unreachable!("RunTask without a client token places tasks")
    };
    let decision = decide(cx.state, cx.request, &ask, mint);
    match decision.command {
        // Retry the whole run instead of queueing tasks, so that no task starts without the others.
        Some(Command::StartTasks { tasks, .. } | Command::QueueTasks { tasks, .. })
            if tasks.len() < ask.count =>
        {
            Err(Refusal::NoRoom(format!(
                "only {} of {} tasks fit",
                tasks.len(),
                ask.count
            )))
        }
        Some(command) => Ok(command),
        None => {
            let failures = ecs::missed(&decision.missed, &ask.cluster, cx.arn_scope);
            Err(Refusal::NoRoom(
                failures
                    .first()
                    .map_or("no instance takes tasks", |one| &one.reason)
                    .to_owned(),
            ))
        }
    }
}

/// Stops the run's tasks. The run ends with `verdict` once they have stopped.
fn stop(
    cx: &Context<'_>,
    run: &mut Record<Run>,
    verdict: RunStatus,
    reason: String,
    step: &mut Change<'_>,
) {
    let known = run
        .data
        .tasks
        .iter()
        .filter(|id| cx.state.cluster_of_task(id).is_some());
    step.commands.extend(known.map(|task| Command::StopTask {
        task: *task,
        code: StopCode::UserInitiated,
        reason: format!("Scheduled run stopped: {reason}"),
    }));
    (run.due_at, run.data.verdict, run.data.reason) = (None, Some(verdict), reason);
}
