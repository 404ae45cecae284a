//! Plans that run one application: a web service, and a database on a sticky volume. There are no other clients, so every task
//! stop has a known cause.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::{Fault, FaultKind, Plan, Target};
use crate::world::Place;
use crate::world::network::NetworkConditions;

const STREAM: u64 = 0x6170_706c_6963_6174;
/// One in this many seeds gets an application plan.
const ONE_IN: u32 = 6;
/// The services are created before the first fault.
const FIRST_FAULT_MS: u64 = 5_000;
const SAFETY_MS: u64 = 180_000;

/// The kind of faults that the application is exposed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Application {
    /// Only the control plane or its network fails. No client stops a task.
    Outages,
    /// Machines fail, and an operator releases the volume and chooses other copies.
    Volumes,
}

impl Plan {
    /// Returns the seed's application plan, or `None` if the seed is not selected for an application.
    #[must_use]
    pub fn draw_application(seed: u64) -> Option<Self> {
        let mut rng = SmallRng::seed_from_u64(seed ^ STREAM);
        let is_drawn = rng.random_ratio(1, ONE_IN);
        is_drawn.then(|| Self::of_application(seed, Application::of(seed)))
    }

    /// Generates a plan whose only workload is the application.
    #[must_use]
    pub fn of_application(seed: u64, application: Application) -> Self {
        let mut rng = SmallRng::seed_from_u64(!seed ^ STREAM);
        let mut plan = Self {
            clients: 0,
            hosts: rng.random_range(2..=4),
            safety_ms: SAFETY_MS,
            lost_after_ms: rng.random_range(12_000..=20_000),
            conditions: NetworkConditions::fair(),
            faults: Vec::new(),
            application: Some(application),
            ..Self::draw_usual(seed).with_services()
        };
        let mut at_ms = FIRST_FAULT_MS;
        while at_ms < SAFETY_MS {
            let what = match application {
                Application::Outages => outage(&mut rng, plan.hosts),
                Application::Volumes => machine_fault(&mut rng, plan.hosts),
            };
            let for_ms = rng.random_range(1_000..3 * plan.lost_after_ms);
            plan.faults.push(Fault {
                at_ms,
                for_ms,
                what,
            });
            at_ms += for_ms + rng.random_range(500..15_000);
        }
        plan
    }
}

impl Application {
    /// Selects `Outages` for even seeds and `Volumes` for odd seeds.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        if seed.is_multiple_of(2) {
            Self::Outages
        } else {
            Self::Volumes
        }
    }
}

fn outage(rng: &mut SmallRng, hosts: u32) -> FaultKind {
    match rng.random_range(0..6) {
        0 => FaultKind::Blackout,
        1 => FaultKind::Kill(Target::Leader),
        2 => FaultKind::Isolate(Target::Leader),
        _ => FaultKind::Split((0..hosts).map(Place::Host).collect()),
    }
}

pub(super) fn machine_fault(rng: &mut SmallRng, hosts: u32) -> FaultKind {
    let host = rng.random_range(0..hosts);
    match rng.random_range(0..8) {
        0 => outage(rng, hosts),
        1 => FaultKind::HostPower(host),
        2 => FaultKind::KillAgent(host),
        3 => FaultKind::RuntimeRefuses(host),
        4 => FaultKind::RuntimeSlow(host, 3_000),
        _ => FaultKind::Isolate(Target::Host(host)),
    }
}
