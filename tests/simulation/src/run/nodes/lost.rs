//! Restarts a node that was abandoned in a disaster recovery, as systemd would after a power cut.
//!
//! The invariants do not observe this node. They observe any harm that it does through agents: tasks that stop, or that run
//! without an assignment.

use super::Node;
use crate::world::Place;

impl Node {
    /// Whether this is an initial node. Any other lost node's id may be reused, if the surviving node never learned of it.
    pub(in crate::run) fn is_founder(&self) -> bool {
        self.shared.token.is_none()
    }

    pub(in crate::run) fn place(&self) -> Place {
        Place::Node(self.shared.id.0)
    }

    /// Runs the abandoned node until it exits or the faults end.
    pub(in crate::run) async fn return_from_the_old_cluster(self, cluster: super::Cluster) {
        let (incarnation, id) = (self.begin(), self.shared.id);
        let run = async {
            let consensus = match self.start(&incarnation).await {
                Ok(consensus) => consensus,
                Err(refusal) => return refusal.why,
            };
            let _services = self.serve(&incarnation, &consensus);
            consensus.stopped().await.to_string()
        };
        let why = cluster
            .faults_over()
            .run_until_cancelled(Box::pin(run))
            .await;
        let why = why.as_deref().unwrap_or("the faults are over");
        cluster
            .trace()
            .note(format_args!("the lost n{id} ends: {why}"));
        self.over(&incarnation);
    }
}
