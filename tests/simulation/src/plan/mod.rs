//! The plan of a run: the size of the world, the clients' workload, and the schedule of faults.
//!
//! A plan is generated from a seed before the run begins. It is plain data, so it can be saved as JSON, loaded and shrunk.

mod application;
mod availability;
mod bug_scenarios;
mod controllers;
mod draw;
mod fault;
mod schedules;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::workload::Mix;
use crate::world::network::NetworkConditions;

pub use application::Application;
pub use controllers::Scenario;
pub use fault::{Damage, Fault, FaultKind, OperatorAction, Target};
pub use schedules::{NO_SNAPSHOTS, SCHEDULES_BEGIN_MS, Schedules, WATCHED_BY_RULE};

/// The complete input of a run. Equal plans produce identical runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Plan {
    /// The seed that generated this plan. It also seeds all random choices during the run.
    pub seed: u64,
    /// How many nodes: 1, 3 or 5.
    pub nodes: u64,
    /// How many machines with agents.
    pub hosts: u32,
    /// How many clients.
    pub clients: u32,
    /// How long faults happen, in simulated milliseconds.
    pub safety_ms: u64,
    /// How long the cluster may take to converge after the faults end.
    pub liveness_ms: u64,
    /// The number of log entries between snapshots. It is small, so that snapshots and compaction happen often.
    pub snapshot_every: u64,
    /// The number of entries before a snapshot that compaction retains.
    pub entries_kept: u64,
    /// The interval between Raft heartbeats.
    pub heartbeat_ms: u64,
    /// The minimum and maximum election timeout.
    pub election_ms: (u64, u64),
    /// An instance that is silent for longer than this loses its tasks.
    pub lost_after_ms: u64,
    /// How long ended tasks stay visible.
    pub stopped_kept_ms: u64,
    /// How long ended containers stay on their machines.
    pub cleanup_wait_ms: u64,
    /// The minimum and maximum duration of an fsync, in microseconds.
    pub sync_us: (u64, u64),
    /// The network's delays and loss rates while no fault is active.
    #[serde(rename = "weather")]
    pub conditions: NetworkConditions,
    /// The clients' workload.
    pub mix: Mix,
    /// The schedules that are created at the start.
    #[serde(default)]
    pub schedules: Schedules,
    /// Set if an application is created at the start.
    #[serde(default)]
    pub application: Option<Application>,
    /// Set if the controllers are given work at the start.
    #[serde(default, rename = "upkeep")]
    pub scenario: Option<Scenario>,
    /// The faults, sorted by start time.
    pub faults: Vec<Fault>,
}

impl Plan {
    /// Whether services suspect the tasks of a silent instance early. The agents then report every neighbour as silent. That is the
    /// worst case, in which a suspected task may be healthy.
    #[must_use]
    pub fn suspects_tasks(&self) -> bool {
        self.application.is_none()
            && self.scenario.is_none()
            && self.mix.services.is_some()
            && self.seed % 2 == 1
    }

    /// The duration of the fault phase.
    #[must_use]
    pub fn safety(&self) -> Duration {
        Duration::from_millis(self.safety_ms)
    }

    /// The number of node ids to allow for nodes that join later. An invitation whose response is lost also uses up an id.
    #[must_use]
    pub fn newcomers(&self) -> u64 {
        let comes = |what: &FaultKind| {
            let FaultKind::Operate(action) = what else {
                return false;
            };
            matches!(
                action,
                OperatorAction::Join | OperatorAction::Replace(_) | OperatorAction::Spoil(..)
            )
        };
        let coming = self.faults.iter().filter(|fault| comes(&fault.what));
        2 * coming.count() as u64
    }

    /// How long the cluster may take to converge after the faults end.
    #[must_use]
    pub fn liveness(&self) -> Duration {
        Duration::from_millis(self.liveness_ms)
    }
}
