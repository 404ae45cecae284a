//! The commands that the leader should propose now. Pure: it is called often on the current state, and proposing its result twice is harmless.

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
pub use self::services::pulls::{can_pull_first, due_pulls};
use crate::command::Command;
use crate::ids::InstanceId;
use crate::mint::IdGenerator;
use crate::state::State;
use crate::time::Millis;

/// The settings of reconciliation; the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// A connected agent that is silent for longer counts as disconnected.
    pub silent_after_ms: u64,
    /// The tasks of an instance that is silent for longer are lost, and services replace them.
    pub lost_after_ms: u64,
    /// The stateless tasks of an instance that is silent for longer, also to other machines, are suspected. Without a value,
    /// no task is replaced before `lost_after_ms`.
    #[serde(default)]
    pub suspect_after_ms: Option<u64>,
    /// How much longer than its stop timeout a task may take before it is ended without its agent.
    pub stop_grace_ms: u64,
    /// How long STOPPED tasks stay visible. ECS: at least an hour.
    pub stopped_kept_ms: u64,
    /// The most rebalancing moves that may begin per minute, across all services. 0 disables rebalancing.
    pub moves_per_minute: u64,
    /// How long a service's task without a health check must run to count as healthy.
    pub healthy_after_ms: u64,
    /// How long a standalone task may wait for capacity before it is stopped.
    #[serde(default = "queue_timeout_ms")]
    pub queue_timeout_ms: u64,
    /// How long a standalone task may be lost before it is given up. Without a value, it waits for its machine or for an operator.
    #[serde(default)]
    pub give_up_after_ms: Option<u64>,
    /// How instances join the task network.
    #[serde(default)]
    pub network: crate::network::NetworkSettings,
}

const fn queue_timeout_ms() -> u64 {
    6 * 3_600_000
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            silent_after_ms: 10_000,
            lost_after_ms: 60_000,
            suspect_after_ms: Some(5_000),
            stop_grace_ms: 120_000,
            stopped_kept_ms: 3_600_000,
            moves_per_minute: 10,
            healthy_after_ms: crate::state::health::STEADY_MS,
            queue_timeout_ms: queue_timeout_ms(),
            give_up_after_ms: None,
            network: crate::network::NetworkSettings::default(),
        }
    }
}

/// How long each agent has been silent, by the leader's monotonic clock. This data is not replicated, and is lost with leadership.
///
/// Wall clocks never decide whether an instance is lost. Silence is capped at the time since this node became leader, so an
/// election cannot make a healthy instance look lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Liveness {
    /// How long this leader has led.
    pub office_ms: u64,
    /// The time since each instance last contacted this leader in the current term.
    pub silent_ms: BTreeMap<InstanceId, u64>,
}

impl Liveness {
    /// Whether this leader has led long enough to observe such a silence.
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

/// All commands that are due now, in order: later ones assume the earlier ones.
///
/// Its cost depends on what is due, not on what exists: deadlines and due services are indexed by time, and a service's pass costs its own tasks.
/// Only the check for silence visits every instance; a caller skips it by passing an empty liveness.
#[must_use]
pub fn reconcile(
    state: &State,
    liveness: &Liveness,
    policy: &Policy,
    now: Millis,
    mint: &mut IdGenerator,
) -> Vec<Command> {
    let now = now.max(state.now());
    let mut due_commands = instances::due_commands(state, liveness, policy, now);
    due_commands.extend(tasks::due_commands(state, policy, now));
    due_commands.extend(proxies::due_commands(state, liveness, policy, now));
    due_commands.extend(definitions::due_commands(state, now));
    // Services come before queued tasks, which could otherwise take the room of a task that is being replaced.
    services::append_due(state, policy, now, mint, &mut due_commands);
    waiting::append_due(state, policy, now, mint, &mut due_commands);
    // These commands come last, so that no step depends on a command that a returning agent can cancel.
    due_commands.extend(instances::suspicions(state, liveness, policy, now));
    due_commands
}
