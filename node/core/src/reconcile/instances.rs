//! Silent instances: first they count as disconnected, later their tasks are given up. So are the tasks of an instance whose runtime stays down.

use super::{Liveness, Policy};
use crate::command::Command;
use crate::state::{Instance, InstanceStatus, State};
use crate::time::Millis;

pub(super) fn owed(state: &State, heard: &Liveness, policy: &Policy, now: Millis) -> Vec<Command> {
    if !heard.knows_silence_of(policy.silent_after_ms) {
        return Vec::new();
    }
    let live = state
        .instances()
        .filter(|instance| instance.status != InstanceStatus::Inactive);
    live.filter_map(|instance| {
        owed_to(state, instance, heard, policy).or_else(|| eviction(state, instance, policy, now))
    })
    .collect()
}

fn owed_to(
    state: &State,
    instance: &Instance,
    heard: &Liveness,
    policy: &Policy,
) -> Option<Command> {
    let silence_ms = heard.silence_ms(&instance.id);
    let (id, session) = (instance.id, instance.session);
    let has_tasks = || state.live_tasks_on(&id).next().is_some();
    if silence_ms >= policy.lost_after_ms && has_tasks() {
        return Some(Command::LoseInstance {
            instance: id,
            session,
        });
    }
    let is_silent = instance.connected && silence_ms >= policy.silent_after_ms;
    is_silent.then_some(Command::Disconnect {
        instance: id,
        session,
    })
}

/// Only a connected agent can say that the runtime is still down. One that is silent loses its tasks by the rule for silence.
fn eviction(state: &State, instance: &Instance, policy: &Policy, now: Millis) -> Option<Command> {
    let since = instance.runtime_outage.as_ref()?.since;
    let is_due = instance.connected && now.since_ms(since) >= policy.lost_after_ms;
    (is_due && state.live_tasks_on(&instance.id).next().is_some()).then_some(Command::EvictTasks {
        instance: instance.id,
        since,
    })
}
