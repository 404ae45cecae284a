//! I20: no healthy task is stopped because of an outage of the control plane.

use quorate_judge::history::{ContainerNow, What};

use super::{Promise, Scene, Seen};

/// Holds in worlds whose machines never fail, whose containers run for ever, and in which nobody asks for a stop.
pub(super) struct Outages {
    pub(super) applies: bool,
}

impl Promise for Outages {
    fn see(&mut self, seen: &Seen<'_>, scene: &mut Scene<'_>) {
        if let Seen::Event(event) = seen
            && let What::Container {
                host,
                task,
                now: ContainerNow::Ended { .. },
                ..
            } = &event.what
            && self.applies
        {
            scene.broken(
                None,
                format!(
                    "task {task} was stopped on h{host}, and only the control plane had failed"
                ),
            );
        }
    }
}
