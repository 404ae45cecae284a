//! Leadership transfer: before a leader shuts down or leaves, and on an operator's request.

use openraft::async_runtime::WatchReceiver as _;
use quorate_core::ids::NodeId;

use crate::shared::Shared;

impl Shared {
    /// Transfers leadership to the candidate with the longest log and the latest response, and waits until another node leads.
    /// False if no other voter is a candidate, or this node does not lead.
    pub(crate) async fn hand_over(&self, is_candidate: impl Fn(NodeId) -> bool) -> bool {
        let (me, status) = (self.me.node, self.status());
        let others = status.matched.iter();
        let others = others.filter(|(node, _)| {
            **node != me && status.voters.contains(node) && is_candidate(**node)
        });
        // Break ties by the latest response: in an idle cluster, a dead voter's log is as long as any other.
        let answered = self.raft.metrics().borrow_watched().heartbeat.clone();
        let answered = |node: &NodeId| answered.as_ref()?.get(&node.0)?.map(|at| *at);
        let Some((next, _)) = others.max_by_key(|(node, index)| (**index, answered(node))) else {
            return false;
        };
        if self.raft.trigger().transfer_leader(next.0).await.is_err() {
            return false;
        }
        let mut leadership = self.leadership.clone();
        leadership.wait_for(|now| !now.is_me).await.is_ok()
    }
}
