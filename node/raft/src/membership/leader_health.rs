//! Leadership transfer on a slow disk or clock skew. This gathers the nodes' health; the core decides.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorate_core::node_health::{NodeHealth, better_leader, health_issues};
use quorate_proto::peer;
use tokio::time::timeout;

use super::Member;
use crate::config::{self, TICK};
use crate::gauges::OfPeers;
use crate::shared::Shared;
use crate::status::Status;

/// Looks in a row, one a second, that have to find another node better: a clock that is set right, or a node that comes back, gets the time for it.
const CHECKS: u32 = 3;

/// The leader's health checks of the voters.
pub(crate) struct Checks {
    /// How many looks in a row found a better leader.
    found: u32,
    clocks: OfPeers,
}

impl Default for Checks {
    fn default() -> Self {
        Self {
            found: 0,
            clocks: OfPeers::new("quorate_peer_clock_seconds"),
        }
    }
}

impl Checks {
    /// Looks at all voters, if this node leads, and hands over where another should.
    pub(crate) async fn check(&mut self, shared: &Shared, status: &Status) {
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
            // Where it comes to nothing, the next looks find the same.
            let _ = timeout(config::TRANSFER_WAIT, shared.hand_over(Some(next))).await;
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
async fn ask(shared: &Shared, status: &Status) -> Vec<NodeHealth> {
    let voters = status.members.iter();
    let voters = voters.filter(|member| status.voters.contains(&member.node));
    let asked = voters.map(async |member: &Member| {
        let said = if member.node == status.node {
            shared.vitals()
        } else {
            let calls = &shared.submitter.calls;
            calls.vitals(member, TICK).await.ok()?
        };
        let ours = shared.config.clock.wall().0;
        Some(NodeHealth {
            node: member.node,
            has_slow_disk: said.has_slow_disk,
            clock_ms: said.wall_ms.cast_signed() - ours.cast_signed(),
            log_end: status
                .matched
                .get(&member.node)
                .copied()
                .unwrap_or_default(),
        })
    });
    join_all(asked).await.into_iter().flatten().collect()
}
