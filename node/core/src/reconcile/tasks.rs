//! Ends tasks whose stop is overdue, and deletes STOPPED tasks whose retention period has passed.

use super::Policy;
use crate::command::Command;
use crate::ids::TaskId;
use crate::state::State;
use crate::time::Millis;

/// The most tasks in one command. This keeps entries far below the log's size limit (64 KiB per chunk).
const TASKS_PER_COMMAND: usize = 500;

pub(super) fn due_commands(state: &State, policy: &Policy, now: Millis) -> Vec<Command> {
    let overdue = state
        .overdue_stops(now.minus_ms(policy.stop_grace_ms))
        .take(TASKS_PER_COMMAND)
        .collect();
    let outlived = state
        .stopped_before(now.minus_ms(policy.stopped_kept_ms))
        .take(TASKS_PER_COMMAND)
        .collect();
    let some = |tasks: Vec<TaskId>| Some(tasks).filter(|tasks| !tasks.is_empty());
    let expire = some(overdue).map(|tasks| Command::ExpireStops { tasks });
    let forget = some(outlived).map(|tasks| Command::Forget { tasks });
    expire.into_iter().chain(forget).collect()
}
