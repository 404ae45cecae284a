//! What a leader owes the state now. Pure: called often, by whoever leads, on the state as it is; proposing twice is harmless.

mod definitions;
mod instances;
mod proxies;
pub(crate) mod services;
mod tasks;
mod waiting;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_bugs::{Bug, is_seeded};

pub use self::instances::MassSilence;
use crate::command::Command;
use crate::ids::InstanceId;
use crate::mint::Mint;
use crate::state::State;
use crate::time::Millis;

/// Settings of the duties; the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// A connected agent that is silent for longer counts as disconnected.
    pub silent_after_ms: u64,
    /// The tasks of an instance that is silent for longer are lost, and services replace them.
    pub lost_after_ms: u64,
    /// How much longer than its stop timeout a task may take before it is ended without its agent.
    pub stop_grace_ms: u64,
    /// How long STOPPED tasks stay visible. ECS: at least an hour.
    pub stopped_kept_ms: u64,
    /// How many tasks, of all services together, begin to be moved within a minute to be spread better; 0: none ever.
    pub moves_per_minute: u64,
    /// How long a service's task without a health check must run to count as healthy.
    pub healthy_after_ms: u64,
    /// How instances join the task network.
    #[serde(default)]
    pub network: crate::network::NetworkSettings,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            silent_after_ms: 10_000,
            lost_after_ms: 60_000,
            stop_grace_ms: 120_000,
            stopped_kept_ms: 3_600_000,
            moves_per_minute: 10,
            healthy_after_ms: crate::state::health::STEADY_MS,
            network: crate::network::NetworkSettings::default(),
        }
    }
}

/// What only a leader knows, and may lose: how long each agent has been silent, by the leader's monotonic clock.
///
/// Wall clocks have no say in whether an instance is lost, and an election never makes a healthy one lost: nobody has been silent
/// for longer than the leader is in office.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Liveness {
    /// How long this leader is in office.
    pub office_ms: u64,
    /// How long ago each instance gave a sign of life in this term of office.
    pub silent_ms: BTreeMap<InstanceId, u64>,
}

impl Liveness {
    /// Whether anybody can have been silent for so long, as far as this leader can know.
    pub(crate) fn knows_silence_of(&self, ms: u64) -> bool {
        is_seeded(Bug::LostTooEarly) || self.office_ms >= ms
    }

    /// How long the instance has been silent, as far as this leader can know.
    #[must_use]
    pub fn silence_ms(&self, instance: &InstanceId) -> u64 {
        if is_seeded(Bug::LostTooEarly) {
            return self.silent_ms.get(instance).copied().unwrap_or(u64::MAX);
        }
        self.silent_ms
            .get(instance)
            .map_or(self.office_ms, |silent| (*silent).min(self.office_ms))
    }
}

/// All that a leader owes the state now, in the order in which it is to be done: what comes later counts on what comes before.
///
/// Costs what is due, not what exists: deadlines and services that are to be looked at are found by their time, and a look at a service costs its own
/// tasks. Silence alone is asked of every instance; a caller who did not come for that gives an empty `heard`.
#[must_use]
pub fn reconcile(
    state: &State,
    heard: &Liveness,
    policy: &Policy,
    now: Millis,
    mint: &mut Mint,
) -> Vec<Command> {
    let now = now.max(state.now());
    let mut owed = instances::owed(state, heard, policy, now);
    owed.extend(tasks::owed(state, policy, now));
    owed.extend(proxies::owed(state, heard, policy, now));
    owed.extend(definitions::owed(state, now));
    waiting::owe(state, now, mint, &mut owed);
    services::owe(state, policy, now, mint, &mut owed);
    owed
}

// Names of the first release.
#[doc(hidden)]
pub use self::{Liveness as Heard, reconcile as duties};
