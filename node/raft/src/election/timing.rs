//! Timeouts derived from the `heartbeat` and `election` settings, and the disk and network latency that they tolerate.

use std::ops::Range;
use std::time::Duration;

/// The `heartbeat` and `election` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// How often the leader sends a heartbeat.
    pub heartbeat: Duration,
    /// How long a follower waits for a heartbeat before it starts an election.
    pub election: Range<Duration>,
}

impl Timing {
    /// How long a follower refuses other candidates after it has heard its leader, and how long a leader accepts writes after a majority has
    /// heard it. It is also the deadline of a vote and of a heartbeat.
    #[must_use]
    pub fn lease(&self) -> Duration {
        self.election.start.max(self.election.end / 2)
    }

    /// The shortest lease that gives a stable leader with the given fsync and round-trip times.
    ///
    /// A vote or an append takes one round trip and up to two fsyncs: the fsync in progress, and its own. Only one heartbeat is
    /// in flight at a time, so the newest acknowledged heartbeat can be two round trips old.
    #[must_use]
    pub fn lease_needed(&self, fsync: Duration, round_trip: Duration) -> Duration {
        self.heartbeat + round_trip + round_trip.max(2 * fsync)
    }

    /// How long a leader goes on without a majority. A new leader's first acknowledgement follows several fsyncs on both sides.
    pub(super) fn step_down_after(&self) -> Duration {
        2 * self.election.end
    }

    /// Within this time the members of a running cluster send a heartbeat or a pre-vote to each voter.
    pub(crate) fn members_call_within(&self) -> Duration {
        self.election.end + 3 * self.heartbeat
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_enough_for_fsyncs_and_round_trips_of_150_ms() {
        let ms = Duration::from_millis;
        let timing = Timing {
            heartbeat: ms(100),
            election: ms(600)..ms(1200),
        };
        let is_enough = |fsync, trip| timing.lease_needed(ms(fsync), ms(trip)) <= timing.lease();
        assert!(is_enough(150, 150) && is_enough(250, 0) && is_enough(0, 250));
        assert!(!is_enough(200, 150) && !is_enough(260, 0) && !is_enough(0, 260));
    }
}
