//! Transfers leadership away from a node with a slow disk or a skewed clock. This module collects the nodes' health, and
//! `quorate_core` decides.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorate_core::node_health::{NodeHealth, better_leader, health_issues};
use quorate_proto::peer;
use tokio::time::timeout;

use super::Member;
use crate::config::{self, TICK};
use crate::gauges::PeerGauge;
use crate::shared::Shared;
use crate::status::RaftStatus;

/// How many consecutive checks, one per second, must find a better leader. The delay allows a clock to be corrected or a node to return.
const CHECKS: u32 = 3;

/// The leader's health checks of the voters.
pub(crate) struct Checks {
    /// How many consecutive checks have found a better leader.
    found: u32,
    clocks: PeerGauge,
}

impl Default for Checks {
    fn default() -> Self {
        Self {
            found: 0,
            clocks: PeerGauge::new("quorate_peer_clock_seconds"),
        }
    }
}

impl Checks {
    /// On the leader, checks all voters and transfers leadership if another voter is healthier.
    pub(crate) async fn check(&mut self, shared: &Shared, status: &RaftStatus) {
        let is_slow = f64::from(u8::from(shared.vitals().has_slow_disk));
        metrics::gauge!("quorate_disk_is_slow").set(is_slow);
        if !status.leadership.is_me {
            self.found = 0;
            self.clocks.measure(&BTreeMap::new());
            return;
        }
        let all = ask(shared, status).await;
        let others = all.iter().filter(|one| one.node != status.node);
        let clocks = others.map(|one| (one.node, one.clock_ms as f64 / 1e3));
        self.clocks.measure(&clocks.collect());
        let voters = status.voters.len();
        let Some(next) = better_leader(status.node, &all, voters) else {
            self.found = 0;
            return;
        };
        self.found += 1;
        if self.found >= CHECKS {
            self.found = 0;
            let me = all.iter().find(|one| one.node == status.node);
            let why = me.map(|me| health_issues(me, &all, voters));
            tracing::warn!(
                to = next.0,
                ?why,
                "this node is unhealthy; transferring leadership"
            );
            metrics::counter!("quorate_leader_gave_way_total").increment(1);
            // If the transfer fails, later checks trigger it again.
            let _ = timeout(config::TRANSFER_WAIT, shared.hand_over(|node| node == next)).await;
        }
    }
}

impl Shared {
    /// Whether this node's fsyncs have taken longer than an election timeout for a while.
    pub(crate) fn has_slow_disk(&self) -> bool {
        self.log.is_slow(self.config.election.start)
    }

    /// The health of this node's disk and clock, as reported to peers.
    pub(crate) fn vitals(&self) -> peer::VitalsReply {
        peer::VitalsReply {
            has_slow_disk: self.has_slow_disk(),
            wall_ms: self.config.clock.wall().0,
        }
    }
}

/// The health of the voters, including this one, with clocks as offsets from this node's. A voter that does not answer, or is too old to know the
/// call, is left out.
async fn ask(shared: &Shared, status: &RaftStatus) -> Vec<NodeHealth> {
    let voters = status.members.iter();
    let voters = voters.filter(|member| status.voters.contains(&member.node));
    let asked = voters.map(async |member: &Member| {
        let reply = if member.node == status.node {
            shared.vitals()
        } else {
            let calls = &shared.submitter.calls;
            calls.vitals(member, TICK).await.ok()?
        };
        let ours = shared.config.clock.wall().0;
        Some(NodeHealth {
            node: member.node,
            has_slow_disk: reply.has_slow_disk,
            clock_ms: reply.wall_ms.cast_signed() - ours.cast_signed(),
            log_end: status
                .matched
                .get(&member.node)
                .copied()
                .unwrap_or_default(),
        })
    });
    join_all(asked).await.into_iter().flatten().collect()
}
