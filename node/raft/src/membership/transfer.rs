//! Leadership transfer: before a leader shuts down or leaves, and on an operator's request.

use quorate_core::ids::NodeId;

use crate::shared::Shared;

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
