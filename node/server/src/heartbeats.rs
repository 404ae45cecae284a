//! How often agents send heartbeats. They are most of an idle node's work, so a larger fleet sends fewer.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::Liveness;
use quorate_core::state::{InstanceStatus, State};

/// The interval in a small fleet.
pub(crate) const SHORTEST: Duration = Duration::from_secs(1);
/// The interval on a metered line. It is longer than the interval of any fleet.
pub(crate) const METERED: Duration = Duration::from_secs(10);
/// Pairs of a fleet size, and the interval in seconds for fleets above that size.
const STEPS: [(usize, u64); 3] = [(2500, 6), (500, 3), (250, 2)];
/// The longest interval for which the liveness timeouts are designed.
const USUAL_LONGEST: Duration = Duration::from_secs(3);

/// Whether a healthy agent can seem silent for this long. Earlier releases accept such a `lost-after`, so it is not refused.
pub(crate) fn is_too_short(lost_after_ms: u64) -> bool {
    lost_after_ms < 5_000
}

/// The interval of an agent that connects now.
pub(crate) fn interval(state: &State) -> Duration {
    let registered = state
        .instances()
        .filter(|one| one.status != InstanceStatus::Inactive)
        .take(STEPS[0].0 + 1)
        .count();
    STEPS
        .iter()
        .find(|(above, _)| registered > *above)
        .map_or(SHORTEST, |(_, seconds)| Duration::from_secs(*seconds))
}

/// The interval that was given to the most recent agent. Agents that connected when the fleet was smaller slow down to it.
pub(crate) struct FleetInterval {
    lost_after_ms: u64,
    latest_ms: AtomicU64,
}

impl FleetInterval {
    pub(crate) fn new(lost_after_ms: u64) -> Self {
        Self {
            lost_after_ms,
            latest_ms: AtomicU64::new(0),
        }
    }

    /// Recomputes the interval from the fleet's size. It is called when an agent connects.
    pub(crate) fn update(&self, state: &State) -> Duration {
        let latest = limited(interval(state), self.lost_after_ms);
        self.latest_ms
            .store(latest.as_millis() as u64, Ordering::Relaxed);
        latest
    }

    pub(crate) fn latest(&self) -> Duration {
        Duration::from_millis(self.latest_ms.load(Ordering::Relaxed))
    }
}

/// Caps the interval according to `lost-after`. A session keeps its interval when the fleet shrinks, so a long interval must be
/// safe without [`allow_for_interval`].
fn limited(interval: Duration, lost_after_ms: u64) -> Duration {
    let lost_after = Duration::from_millis(lost_after_ms);
    interval.min((lost_after / 10).max((lost_after / 4).clamp(SHORTEST, USUAL_LONGEST)))
}

/// How long both ends of a session wait for a heartbeat.
pub(crate) fn silence(interval: Duration) -> Duration {
    interval + 2 * interval.min(USUAL_LONGEST)
}

/// Subtracts a large fleet's extra heartbeat interval from each agent's silence. A heartbeat may then be as late as in a small fleet.
pub(crate) fn allow_for_interval(mut heard: Liveness, state: &State) -> Liveness {
    let extra_ms = interval(state).saturating_sub(USUAL_LONGEST).as_millis() as u64;
    if extra_ms > 0 {
        heard
            .silent_ms
            .values_mut()
            .for_each(|ms| *ms = ms.saturating_sub(extra_ms));
    }
    heard
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_lost_after_limits_the_interval() {
        for (interval_s, lost_after_ms, expected_s) in [
            (6, 60_000, 6),
            (6, 40_000, 4),
            (6, 20_000, 3),
            (3, 8_000, 2),
            (2, 2_000, 1),
            (1, 5_000, 1),
        ] {
            assert_eq!(
                limited(Duration::from_secs(interval_s), lost_after_ms).as_secs(),
                expected_s
            );
        }
    }
}
