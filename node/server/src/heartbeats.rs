//! How often agents send heartbeats. They are most of an idle node's work, so a larger fleet sends fewer.

use std::time::Duration;

use quorate_core::state::{InstanceStatus, State};

/// The interval in a small fleet.
pub(crate) const SHORTEST: Duration = Duration::from_secs(1);
/// Each such number of instances adds [`SHORTEST`] to the interval of the next one.
const AGENTS_PER_STEP: usize = 250;
/// Three intervals stay below the ten seconds after which the leader marks an agent as disconnected.
const STEPS_MAX: usize = 2;

/// The interval of an agent that connects now.
pub(crate) fn interval(state: &State) -> Duration {
    let registered = state
        .instances()
        .filter(|one| one.status != InstanceStatus::Inactive)
        .take(STEPS_MAX * AGENTS_PER_STEP + 1)
        .count();
    SHORTEST * (1 + registered.saturating_sub(1) / AGENTS_PER_STEP) as u32
}
