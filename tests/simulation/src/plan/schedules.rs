//! Worlds of schedules: no clients, and a leader that is killed, cut off or has its clock jump every few seconds.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use super::{Fault, Plan, Target, What};
use crate::world::network::Weather;

const STREAM: u64 = 0x7363_6865_6475_6c65;
/// From the start of a run to the first occurrence. No fault is earlier, so that every schedule gets created.
pub const SCHEDULES_BEGIN_MS: u64 = 30_000;
/// A `snapshot_every` that no run reaches.
pub const NO_SNAPSHOTS: u64 = 1_000_000;
/// An event rule starts a task for each stopped task whose `startedBy` has one of these prefixes.
pub const WATCHED_BY_RULE: [&str; 3] = [
    "chronos-schedule/s2",
    "chronos-schedule/s3",
    "chronos-schedule/s4",
];

/// Schedules that fire once a minute, spread evenly over it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Schedules {
    /// How many.
    pub count: u64,
    /// How often each fires.
    pub minutes: u64,
}

impl Plan {
    /// A world of this seed with only these schedules.
    #[must_use]
    pub fn of_schedules(seed: u64, schedules: Schedules) -> Self {
        let (mut rng, end_ms) = (
            SmallRng::seed_from_u64(seed ^ STREAM),
            SCHEDULES_BEGIN_MS + schedules.minutes * 60_000,
        );
        let (mut faults, mut at_ms) = (Vec::new(), SCHEDULES_BEGIN_MS);
        // One at a time: if a majority of the clocks is wrong, nothing can tell a jump from an outage.
        while at_ms < end_ms {
            let jump_ms = *[-3_600_000, -70_000, -3_000, 3_000, 70_000, 3_600_000]
                .choose(&mut rng)
                .expect("it is not empty");
            let (what, for_ms) = match rng.random_range(0..8) {
                0 | 1 => (What::Kill(Target::Leader), 3_000),
                2 => (What::Power(Target::Leader), 3_000),
                3 => (What::Deafen(Target::Leader), 3_000),
                4 => (What::Blackout, 8_000),
                _ => (What::ClockJump(Target::Leader, jump_ms), 15_000),
            };
            let for_ms = rng.random_range(500..for_ms);
            faults.push(Fault {
                at_ms,
                for_ms,
                what,
            });
            at_ms += for_ms + rng.random_range(2_000..6_000);
        }
        let usual = Self::draw_usual(seed).without_services();
        Self {
            // A node that starts from a snapshot lacks the earlier events, so rules may miss some.
            snapshot_every: if seed.is_multiple_of(2) {
                NO_SNAPSHOTS
            } else {
                usual.snapshot_every
            },
            clients: 0,
            safety_ms: end_ms + 15_000,
            weather: Weather::fair(),
            faults,
            schedules,
            ..usual
        }
    }
}
