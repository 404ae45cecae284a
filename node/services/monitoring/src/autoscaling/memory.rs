//! What autoscaling remembers about a target between its decisions.

use std::collections::BTreeMap;

use quorate_core::Millis;
use serde::{Deserialize, Serialize};

/// A time that is further ahead than this came from a wrong clock.
const AHEAD_MAX_MS: u64 = 60_000;

/// The replicated state that autoscaling keeps for one target.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The desired count, and when it last changed.
    pub desired: Option<(u64, Millis)>,
    /// For each policy, when it last scaled and the desired count before it did. After several steps in one cooldown, the count
    /// is from before the first step.
    pub scaled: BTreeMap<String, (Millis, u64)>,
    /// When it was last recorded that the maximum prevents a scale-out.
    pub at_max: Option<Millis>,
}

impl Memory {
    /// Notes the desired count, however it was set. Returns whether it has changed.
    pub fn observe(&mut self, desired: u64, now: Millis) -> bool {
        let has_changed = self.desired.is_none_or(|(known, _)| known != desired);
        if has_changed {
            (self.desired, self.at_max) = (Some((desired, now)), None);
        }
        // Times from a clock that was ahead would stretch every cooldown.
        let times = self
            .scaled
            .values_mut()
            .map(|(at, _)| at)
            .chain(self.desired.as_mut().map(|(_, at)| at));
        times
            .filter(|at| at.since_ms(now) > AHEAD_MAX_MS)
            .for_each(|at| *at = now);
        has_changed
    }

    pub(super) fn forget(&mut self, policy: &str) {
        self.scaled.remove(policy);
    }

    /// The count before the policy's last scaling, if that was less than `cooldown_ms` ago.
    pub fn cooling(&self, policy: &str, cooldown_ms: u64, now: Millis) -> Option<u64> {
        self.scaled
            .get(policy)
            .filter(|(at, _)| now.since_ms(*at) < cooldown_ms)
            .map(|(_, before)| *before)
    }
}
