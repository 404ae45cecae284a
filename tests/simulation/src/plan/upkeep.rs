//! Worlds in which the leader's controllers scale a service and its machines, or roll the instances, while leaders fail.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use super::{Fault, Plan, Target, What};
use crate::world::network::Weather;

const STREAM: u64 = 0x7570_6b65_6570_0000;
/// Everything is created before the first fault.
const FIRST_FAULT_MS: u64 = 8_000;

/// What the controllers have to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Upkeep {
    /// Alarms scale a service out and in, a provider creates and destroys its machines, and a certificate's orders fail.
    Scaling,
    /// One roll after another, of five instances. Alerts go to a webhook that often fails.
    Rolls,
    /// Images are pushed, deleted and collected, and an older backup is restored.
    Images,
    /// A database's volume is moved again and again, while machines fail too.
    Moves,
    /// Beside those moves, machines join, and backups from earlier moments are restored.
    Restores,
    /// Beside moves and restores, machines are cloned, rolled back, and rebooted without a leader.
    Clones,
}

impl Upkeep {
    /// Whether the world has a database whose volume is moved.
    #[must_use]
    pub fn has_moves(self) -> bool {
        matches!(self, Self::Moves | Self::Restores | Self::Clones)
    }

    /// The kinds take turns.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        [Self::Scaling, Self::Rolls, Self::Moves, Self::Images][(seed % 4) as usize]
    }
}

impl Plan {
    /// A world of this seed without clients. Machines fail only while volumes move.
    #[must_use]
    pub fn of_upkeep(seed: u64, upkeep: Upkeep) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ STREAM);
        let (hosts, safety_ms) = match upkeep {
            Upkeep::Scaling => (1, 420_000),
            Upkeep::Rolls => (5, 360_000),
            Upkeep::Images => (1, 240_000),
            Upkeep::Clones => (3, 180_000),
            Upkeep::Moves | Upkeep::Restores => (3, 240_000),
        };
        let (mut faults, mut at_ms) = (Vec::new(), FIRST_FAULT_MS);
        while at_ms < safety_ms {
            let what = match rng.random_range(0..6) {
                _ if upkeep == Upkeep::Clones => What::Kill(Target::Leader),
                0 | 1 if upkeep == Upkeep::Images => {
                    let node = Target::Node(rng.random_range(1..=3));
                    let faults = [
                        What::Isolate(node),
                        What::SlowLinks(node, 300),
                        What::PowerAfter(node, rng.random_range(1..40)),
                        What::DiskSlow(node, 300),
                    ];
                    faults.choose(&mut rng).expect("it is not empty").clone()
                }
                0..=2 if upkeep.has_moves() => super::application::machine_fault(&mut rng, hosts),
                0 | 1 => What::Kill(Target::Leader),
                2 => What::Power(Target::Leader),
                3 => What::Isolate(Target::Leader),
                4 => What::Blackout,
                _ => What::ClockJump(
                    Target::Leader,
                    *[-3_600_000, -70_000, 3_000, 30_000]
                        .choose(&mut rng)
                        .expect("it is not empty"),
                ),
            };
            let longest_ms = match upkeep {
                // Nothing is promised of a clone or an old disk that finds no leader.
                Upkeep::Clones => 2_000,
                Upkeep::Moves | Upkeep::Restores => 50_000,
                Upkeep::Scaling | Upkeep::Rolls | Upkeep::Images => 12_000,
            };
            let for_ms = rng.random_range(500..longest_ms);
            faults.push(Fault {
                at_ms,
                for_ms,
                what,
            });
            // A new leader waits ten seconds before it scales or rolls.
            at_ms += for_ms + rng.random_range(8_000..40_000);
        }
        Self {
            clients: 0,
            hosts,
            safety_ms,
            weather: Weather::fair(),
            faults,
            upkeep: Some(upkeep),
            ..Self::draw_usual(seed).with_services()
        }
    }
}
