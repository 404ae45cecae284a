//! I20: no healthy task is stopped because of an outage of the control plane.

use quorate_judge::history::{ContainerNow, What};

use super::{Context, Invariant, Seen};

/// Reports every container exit. It applies only to plans in which machines never fail, containers never exit, and no client stops a task.
pub(super) struct Outages {
    pub(super) applies: bool,
}

impl Invariant for Outages {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        if let Seen::Event(event) = seen
            && let What::Container {
                host,
                task,
                now: ContainerNow::Ended { .. },
                ..
            } = &event.what
            && self.applies
        {
            context.broken(
                None,
                format!(
                    "task {task} was stopped on h{host}, although only the control plane had failed"
                ),
            );
        }
    }
}
