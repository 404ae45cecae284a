//! I17: no task is told to stop while a live proxy may still send it new requests.

use quorate_core::State;
use quorate_core::state::{InstanceStatus, Task};

use super::{Context, Invariant, Seen};

pub(super) struct Drained;

impl Invariant for Drained {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Seen::Step(step) = seen else { return };
        let is_told_now = |task: &&Task| {
            task.must_stop()
                && task.holds_resources()
                && step
                    .before
                    .task(&task.id)
                    .is_some_and(|before| !before.must_stop())
        };
        let is_in_time = |task: &&Task| {
            task.drain
                .is_none_or(|drain| drain.deadline > step.after.now())
        };
        for task in step
            .touched
            .tasks
            .iter()
            .filter_map(|id| step.after.task(id))
            .filter(is_told_now)
            .filter(is_in_time)
        {
            let mut senders = context
                .truth
                .routes
                .iter()
                .filter(|(_, routes)| routes.1.contains(&task.id.to_string()));
            // A step may span several entries, and an instance may be lost and come back within it.
            let is_live = |id: &str| {
                live_session(&step.before, id).is_some()
                    && live_session(&step.before, id) == live_session(&step.after, id)
            };
            if let Some((host, _)) = senders.find(|(_, routes)| is_live(&routes.0)) {
                context.broken(None, format!("task {} is told to stop, and the proxy of h{host} still has it as a target", task.id));
            }
        }
    }
}

/// `None` if the instance is deregistered, or the leader has given its proxy up.
fn live_session(state: &State, instance: &str) -> Option<quorate_core::ids::SessionId> {
    let instance = state.instance(&instance.parse().ok()?)?;
    (instance.status != InstanceStatus::Inactive
        && !instance.proxy.as_ref().is_some_and(|proxy| proxy.is_lost))
    .then_some(instance.session)
}
