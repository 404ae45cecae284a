//! Proposes a purge when deleted task definition revisions are due for removal.

use crate::command::Command;
use crate::state::State;
use crate::time::Millis;

pub(super) fn due_commands(state: &State, now: Millis) -> Option<Command> {
    let mut due = state.deletions_due(now);
    due.next().map(|_| Command::PurgeDefinitions)
}
