//! Plans that test availability: faults that never end, and disks and links that are all slow.

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{Fault, FaultKind, Plan, Target};
use crate::world::network::NetworkConditions;

const STREAM_OF_PERMANENT_FAULTS: u64 = 0x7065_726d_616e_0000;
const STREAM_OF_SLOWNESS: u64 = 0x736c_6f77_6e65_7300;
/// One in this many seeds gets permanent faults.
const PERMANENT_ONE_IN: u32 = 4;
/// One in this many seeds gets slow hardware.
const SLOW_ONE_IN: u32 = 8;
/// The duration of a permanent fault, longer than any run. The fault is undone only for the final convergence checks.
pub(super) const FOREVER_MS: u64 = 86_400_000;
/// In a plan with permanent faults, all other faults end by this time, so that the rest of the run tests the permanent faults alone.
const TRANSIENT_UNTIL_MS: u64 = 20_000;
/// The slowest fsync and the longest round trip that the default settings must serve.
const SLOW_US: u64 = 150_000;

impl Plan {
    /// Adds permanent faults to a quarter of all plans, and slow disks or links to an eighth.
    pub(super) fn draw_availability(mut self) -> Self {
        if self.has_permanent_faults() {
            self = self.with_permanent_faults();
        }
        if self.is_slow() {
            self = self.with_slow_hardware();
        }
        self
    }

    fn has_permanent_faults(&self) -> bool {
        let drawn = self.chosen(STREAM_OF_PERMANENT_FAULTS, PERMANENT_ONE_IN);
        self.nodes > 1 && drawn.is_some()
    }

    fn is_slow(&self) -> bool {
        self.chosen(STREAM_OF_SLOWNESS, SLOW_ONE_IN).is_some()
    }

    /// Whether all disks or all links are slow.
    #[must_use]
    pub fn has_slow_hardware(&self) -> bool {
        self.sync_us.1 >= SLOW_US || 2 * self.conditions.delay_us.1 >= SLOW_US
    }

    /// Adds one or two faults that never end.
    #[must_use]
    pub fn with_permanent_faults(mut self) -> Self {
        self.faults.retain(|fault| fault.at_ms < TRANSIENT_UNTIL_MS);
        for fault in &mut self.faults {
            fault.for_ms = fault.for_ms.min(TRANSIENT_UNTIL_MS - fault.at_ms);
        }
        let mut rng = SmallRng::seed_from_u64(!self.seed ^ STREAM_OF_PERMANENT_FAULTS);
        let mut faults = Vec::new();
        for _ in 0..rng.random_range(1..=self.nodes.div_ceil(2).min(2)) {
            let at_ms = rng.random_range(1_500..TRANSIENT_UNTIL_MS + 5_000);
            let what = permanent_fault(&mut rng, self.nodes);
            if what == FaultKind::FirewallNextLeader {
                faults.push(Fault {
                    at_ms,
                    for_ms: 200,
                    what: FaultKind::Kill(Target::Leader),
                });
            }
            faults.push(Fault {
                at_ms,
                for_ms: FOREVER_MS,
                what,
            });
        }
        self.with_faults(faults)
    }

    /// Makes the disks, the links or both slow, and selects the default Raft timeouts.
    #[must_use]
    pub fn with_slow_hardware(mut self) -> Self {
        let mut rng = SmallRng::seed_from_u64(!self.seed ^ STREAM_OF_SLOWNESS);
        (self.heartbeat_ms, self.election_ms) = (100, (600, 1_200));
        let kinds = [(true, false), (false, true), (true, true)];
        let (has_slow_disks, has_slow_links) = *kinds.choose(&mut rng).expect("the list has items");
        if has_slow_disks {
            let fastest = [SLOW_US / 4, SLOW_US].choose(&mut rng);
            self.sync_us = (*fastest.expect("the list has items"), SLOW_US);
        }
        if has_slow_links {
            self.conditions = NetworkConditions {
                delay_us: (SLOW_US / 2 - 1_000, SLOW_US / 2),
                ..NetworkConditions::fair()
            };
        }
        self
    }
}

fn permanent_fault(rng: &mut SmallRng, nodes: u64) -> FaultKind {
    let other = Target::Node(rng.random_range(1..=nodes));
    let node = if rng.random_bool(0.7) {
        Target::Leader
    } else {
        Target::Node(rng.random_range(1..=nodes))
    };
    match rng.random_range(0..14) {
        0 => FaultKind::Cut(node, other),
        1 => FaultKind::Cut(other, node),
        2 => FaultKind::Mute(node),
        3 => FaultKind::Deafen(node),
        4 | 5 => FaultKind::ReachesOnly(node, other),
        6 => FaultKind::Firewall(node),
        7 => FaultKind::FirewallNextLeader,
        8 => FaultKind::SlowLinks(node, rng.random_range(20..=700)),
        9 => FaultKind::DiskSlow(node, rng.random_range(50..=1_500)),
        10 => FaultKind::DiskHangs(node),
        11 => FaultKind::DiskFull(node),
        12 => FaultKind::DropsLarge(node),
        _ => FaultKind::Kill(node),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_permanent_faults_reach_the_second_half_of_a_run() {
        for seed in 1..=200 {
            let plan = Plan::draw(seed).with_permanent_faults();
            let (permanent, transient): (Vec<_>, Vec<_>) =
                plan.faults.iter().partition(|it| it.for_ms == FOREVER_MS);
            assert!(!permanent.is_empty());
            for fault in transient {
                assert!(fault.at_ms + fault.for_ms < 26_000, "{seed}: {fault}");
            }
        }
    }
}
