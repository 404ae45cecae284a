//! Plans that exercise the leader's controllers (scaling, instance rolls, image collection, volume moves and projects) while leaders fail.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::{Fault, FaultKind, Plan, Target};
use crate::world::network::NetworkConditions;

const STREAM: u64 = 0x7570_6b65_6570_0000;
const STREAM_OF_PROJECTS: u64 = 0x7072_6f6a_6563_7473;
/// One in this many ordinary plans is replaced by a plan with a project.
const PROJECT_ONE_IN: u32 = 10;
/// Everything is created before the first fault.
const FIRST_FAULT_MS: u64 = 8_000;

/// The work that a plan gives to the controllers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scenario {
    /// Alarms scale a service out and in, a provider creates and destroys its machines, and a certificate's orders fail.
    Scaling,
    /// Five instances are rolled repeatedly. Alerts go to a webhook that often fails.
    Rolls,
    /// Images are pushed, deleted and collected, and an older backup is restored.
    Images,
    /// A database's volume is moved again and again, while machines fail too.
    Moves,
    /// Like `Moves`, but machines also join, and earlier backups are restored.
    Restores,
    /// In addition to moves and restores, machines are cloned, rolled back, and rebooted without a leader.
    Clones,
    /// A project is edited, rolled back and taken down.
    Projects,
    /// A stateful service is deployed, drained, moved and scaled, while machines fail and replicas are replaced.
    Stateful,
}

impl Scenario {
    /// Whether the world has a database whose volume is moved.
    #[must_use]
    pub fn has_moves(self) -> bool {
        matches!(
            self,
            Self::Moves | Self::Restores | Self::Clones | Self::Stateful
        )
    }

    /// Selects the scenario for `--controllers`. Consecutive seeds rotate through four scenarios.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        [Self::Scaling, Self::Rolls, Self::Moves, Self::Images][(seed % 4) as usize]
    }
}

impl Plan {
    /// Returns the seed's plan with a project, or `None` if the seed is not selected for a project.
    #[must_use]
    pub fn draw_project(seed: u64) -> Option<Self> {
        let mut rng = SmallRng::seed_from_u64(seed ^ STREAM_OF_PROJECTS);
        rng.random_ratio(1, PROJECT_ONE_IN)
            .then(|| Self::of_project(seed))
    }

    /// Generates a plan with a project. It has the scenario's faults, and the seed's ordinary faults spread over the longer run.
    #[must_use]
    pub fn of_project(seed: u64) -> Self {
        let plan = Self::of_scenario(seed, Scenario::Projects);
        let mut usual = Self::draw_usual(seed);
        // I21 does not hold for a cloned machine, and the scenario has its own clock jumps.
        usual
            .faults
            .retain(|it| !matches!(it.what, FaultKind::CloneAgent(_) | FaultKind::ClockJump(..)));
        for fault in &mut usual.faults {
            fault.at_ms = fault.at_ms * plan.safety_ms / usual.safety_ms;
        }
        plan.with_faults(usual.faults)
    }

    /// Generates a plan for the scenario, without clients. Machines fail only in scenarios that move volumes.
    #[must_use]
    pub fn of_scenario(seed: u64, scenario: Scenario) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ STREAM);
        let (hosts, safety_ms) = match scenario {
            Scenario::Scaling => (1, 420_000),
            Scenario::Rolls => (5, 360_000),
            Scenario::Stateful => (5, 600_000),
            Scenario::Images => (1, 240_000),
            Scenario::Clones | Scenario::Projects => (3, 180_000),
            Scenario::Moves | Scenario::Restores => (3, 240_000),
        };
        let (mut faults, mut at_ms) = (Vec::new(), FIRST_FAULT_MS);
        while at_ms < safety_ms {
            let what = match rng.random_range(0..6) {
                _ if scenario == Scenario::Clones => FaultKind::Kill(Target::Leader),
                0 | 1 if scenario == Scenario::Images => {
                    let node = Target::Node(rng.random_range(1..=3));
                    let faults = [
                        FaultKind::Isolate(node),
                        FaultKind::SlowLinks(node, 300),
                        FaultKind::PowerAfter(node, rng.random_range(1..40)),
                        FaultKind::DiskSlow(node, 300),
                    ];
                    faults.choose(&mut rng).expect("the list has items").clone()
                }
                0..=2 if scenario.has_moves() => super::application::machine_fault(&mut rng, hosts),
                0 | 1 => FaultKind::Kill(Target::Leader),
                2 => FaultKind::Power(Target::Leader),
                3 => FaultKind::Isolate(Target::Leader),
                4 => FaultKind::Blackout,
                _ => FaultKind::ClockJump(
                    Target::Leader,
                    *[-3_600_000, -70_000, 3_000, 30_000]
                        .choose(&mut rng)
                        .expect("the list has items"),
                ),
            };
            let longest_ms = match scenario {
                // Outages are short, because there are no guarantees for a clone or a rolled-back disk that finds no leader.
                Scenario::Clones => 2_000,
                Scenario::Moves | Scenario::Restores | Scenario::Stateful => 50_000,
                Scenario::Scaling | Scenario::Rolls | Scenario::Images | Scenario::Projects => {
                    12_000
                }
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
            conditions: NetworkConditions::fair(),
            faults,
            scenario: Some(scenario),
            ..Self::draw_usual(seed).with_services()
        }
    }
}
