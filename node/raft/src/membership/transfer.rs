//! Leadership changes hands on purpose: a leader that ends or leaves hands over first, and people may say who is to lead.

use std::time::Duration;

use quorate_core::ids::NodeId;
use tokio::time::{Instant, timeout_at};

use crate::node::{Consensus, Shared};

/// A leader that shuts down hands over first; the others would notice its absence by themselves, only later.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);

impl Consensus {
    /// Has `to` lead, if this node does. Once it returns true, another node leads.
    pub async fn hand_over(&self, to: NodeId, deadline: Instant) -> bool {
        let handed = timeout_at(deadline, self.shared.hand_over(Some(to))).await;
        handed.unwrap_or(false)
    }
}

impl Shared {
    /// Gives leadership to the voter that is named, or else to the one whose log is longest, and waits until another node has it. False where
    /// there is nobody, or this node does not lead.
    pub(crate) async fn hand_over(&self, to: Option<NodeId>) -> bool {
        let (me, status) = (self.me.node, self.status());
        let others = status.matched.iter();
        let others = others.filter(|(node, _)| **node != me && status.voters.contains(node));
        let longest = || others.max_by_key(|(_, index)| **index);
        let Some(next) = to.or_else(|| longest().map(|(node, _)| *node)) else {
            return false;
        };
        if self.raft.trigger().transfer_leader(next.0).await.is_err() {
            return false;
        }
        let mut leadership = self.leadership.clone();
        leadership.wait_for(|now| !now.is_me).await.is_ok()
    }
}
