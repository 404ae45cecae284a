//! A node that was given up in a recovery starts again, as an enabled unit does after a power cut.
//!
//! Promises do not see it. They see what it would do to agents: tasks that stop, or that run without an assignment.

use super::Node;
use crate::world::Place;

impl Node {
    /// The id of any other lost node may be given out again, if the survivor had not heard of it.
    pub(in crate::run) fn is_founder(&self) -> bool {
        self.shared.token.is_none()
    }

    pub(in crate::run) fn place(&self) -> Place {
        Place::Node(self.shared.id.0)
    }

    /// Runs it until it stops by itself or the faults are over.
    pub(in crate::run) async fn return_from_the_old_cluster(self, cluster: super::Cluster) {
        let (life, id) = (self.begin(), self.shared.id);
        let run = async {
            let consensus = match self.start(&life).await {
                Ok(consensus) => consensus,
                Err(refusal) => return refusal.why,
            };
            let _services = self.serve(&life, &consensus);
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
        self.over(&life);
    }
}
