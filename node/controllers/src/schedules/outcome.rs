//! Records the outcome of a scheduled run when its tasks stop. This module does no I/O.

use quorate_core::State;
use quorate_core::ids::TaskId;
use quorate_core::state::{Container, StopCode, Task};
use quorate_core::table::Row;

use quorate_services::Context;
use quorate_services::automation::runs::{Run, RunStatus, RunningTask};
use quorate_services::records::{Changes, Record, Resource};

/// The [`RunningTask`] rows whose task has stopped or is no longer in the state.
pub(super) fn ended(state: &State) -> impl Iterator<Item = &Row> {
    let is_live = |id: TaskId| state.task(&id).is_some_and(Task::holds_resources);
    state
        .table()
        .resources(RunningTask::KIND, "")
        .filter(move |row| {
            !row.key.id.parse().is_ok_and(is_live) && row.read::<RunningTask>().is_some()
        })
}

pub(super) fn record(cx: &Context<'_>, ended: &Record<RunningTask>, changes: &mut Changes) {
    changes.delete(ended);
    let Some(mut run) = Record::<Run>::get(cx.state, &ended.data.run) else {
        return;
    };
    let task = ended.id().parse().ok().and_then(|id| cx.state.task(&id));
    let (code, reason) = task.map_or(
        (
            None,
            "the task was forgotten before its outcome was recorded".to_owned(),
        ),
        outcome,
    );
    run.data.stopped += 1;
    if run.data.exit_code.is_none_or(|known| known == 0) {
        run.data.exit_code = code;
    }
    if code != Some(0) && run.data.verdict.is_none() {
        run.data.verdict = Some(RunStatus::Failed);
        run.data.explain(reason);
    }
    if run.data.stopped >= run.data.tasks.len() {
        let (status, reason) = (
            run.data.verdict.unwrap_or(RunStatus::Succeeded),
            run.data.reason.clone(),
        );
        // A task that a person has stopped stays stopped.
        let was_stopped = task.is_some_and(|it| it.stop_code == Some(StopCode::UserInitiated));
        match run.data.on_failure.take() {
            Some(invocation) if status == RunStatus::Failed && !was_stopped => {
                Run::restart(&mut run, cx.now, invocation);
            }
            _ => Run::finish(&mut run, cx.now, status, reason),
        }
    }
    changes.put(&run);
}

/// The exit code of the essential container that ended the task, and the reason. A container that was stopped because another
/// exited has the lowest priority.
fn outcome(task: &Task) -> (Option<i32>, String) {
    let was_stopped = |one: &Container| {
        task.stop_code == Some(StopCode::EssentialContainerExited)
            && matches!(one.exit_code, Some(137 | 143))
            && one.reason.is_empty()
    };
    let essential = task.containers.iter().filter(|one| one.essential);
    let deciding = essential.min_by_key(|one| (was_stopped(one), one.exit_code == Some(0)));
    let detail = deciding
        .filter(|one| !one.reason.is_empty())
        .map(|one| format!(" ({}: {})", one.name, one.reason));
    (
        deciding.and_then(|one| one.exit_code),
        task.stopped_reason.clone() + &detail.unwrap_or_default(),
    )
}
