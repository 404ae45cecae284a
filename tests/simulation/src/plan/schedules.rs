//! Plans that test scheduled tasks. They have no clients. Every few seconds the leader is killed, is cut off, or has its clock changed.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::{Fault, FaultKind, Plan, Target};
use crate::world::network::NetworkConditions;

const STREAM: u64 = 0x7363_6865_6475_6c65;
/// The time of the first occurrence. No fault starts earlier, so that every schedule gets created.
pub const SCHEDULES_BEGIN_MS: u64 = 30_000;
/// A `snapshot_every` that no run reaches.
pub const NO_SNAPSHOTS: u64 = 1_000_000;
/// An event rule starts a task for each stopped task whose `startedBy` has one of these prefixes.
pub const WATCHED_BY_RULE: [&str; 3] = [
    "chronos-schedule/s2",
    "chronos-schedule/s3",
    "chronos-schedule/s4",
];

/// A set of schedules that each fire once a minute, at evenly spread offsets.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Schedules {
    /// The number of schedules.
    pub count: u64,
    /// The number of times that each schedule fires.
    pub minutes: u64,
}

impl Plan {
    /// Generates a plan whose only workload is these schedules.
    #[must_use]
    pub fn of_schedules(seed: u64, schedules: Schedules) -> Self {
        let (mut rng, end_ms) = (
            SmallRng::seed_from_u64(seed ^ STREAM),
            SCHEDULES_BEGIN_MS + schedules.minutes * 60_000,
        );
        let (mut faults, mut at_ms) = (Vec::new(), SCHEDULES_BEGIN_MS);
        // Faults never overlap: if a majority of the clocks is wrong, a clock jump is indistinguishable from an outage.
        while at_ms < end_ms {
            let jump_ms = *[-3_600_000, -70_000, -3_000, 3_000, 70_000, 3_600_000]
                .choose(&mut rng)
                .expect("the list has items");
            let (what, for_ms) = match rng.random_range(0..8) {
                0 | 1 => (FaultKind::Kill(Target::Leader), 3_000),
                2 => (FaultKind::Power(Target::Leader), 3_000),
                3 => (FaultKind::Deafen(Target::Leader), 3_000),
                4 => (FaultKind::Blackout, 8_000),
                _ => (FaultKind::ClockJump(Target::Leader, jump_ms), 15_000),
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
            conditions: NetworkConditions::fair(),
            faults,
            schedules,
            ..usual
        }
    }
}
