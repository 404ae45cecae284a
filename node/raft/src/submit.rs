//! Submits proposals from any node: locally or through the leader, and retried with the same request ids until the caller's deadline.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Item;
use quorate_core::version::{self, StateVersion};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::leadership::{Leadership, other_leader};
use crate::proposals::{ENTRY_BYTES, Origin, ProposeError, Proposed, Proposer, fits};
use crate::transport::Calls;
use crate::transport::forwarder::{ProposalForwarder, forward_to_leader};

/// The pause before a retry, unless the leader changes. It is about the duration of a commit, which adds little delay and avoids
/// flooding the leader.
const TRY_PAUSE: Duration = Duration::from_millis(50);

/// Routes proposals to the local proposer or to the leader.
#[derive(Clone)]
pub(crate) struct Submitter {
    pub(crate) proposer: Proposer,
    pub(crate) calls: Calls,
    pub(crate) proposal_forwarder: ProposalForwarder,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl Submitter {
    /// Proposes here or through the leader, until there is an answer or the deadline comes.
    pub(crate) async fn submit(
        &self,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let mut leadership = self.leadership.clone();
        let mut is_unknown = false;
        let needs = version::needed(&items);
        let items: Vec<Bytes> = items.iter().map(Item::encode).collect();
        let bytes = items.iter().map(Bytes::len).sum();
        fits(bytes)?;
        loop {
            let now = leadership.borrow_and_update().clone();
            // A proposal that fills an entry is sent alone. A failed proposal is also retried alone, because another proposal in
            // its batch may have caused the failure.
            let goes_alone = is_unknown || bytes >= ENTRY_BYTES;
            let tried = tokio::select! {
                tried = self.attempt(&now, &items, needs, deadline, goes_alone) => tried,
                // The leader has changed, and the old one may never answer.
                () = other_leader(&mut leadership, &now) => Err(ProposeError::Timeout),
            };
            match tried {
                Err(ProposeError::Timeout) => is_unknown = true,
                Err(ProposeError::NotLeader { .. }) => {}
                settled => return settled,
            }
            let pause = async {
                tokio::select! {
                    () = sleep(TRY_PAUSE) => {}
                    () = other_leader(&mut leadership, &now) => {}
                }
            };
            if timeout_at(deadline, pause).await.is_err() {
                let leader = now.leader;
                return Err(if is_unknown {
                    ProposeError::Timeout
                } else {
                    ProposeError::NotLeader { leader }
                });
            }
        }
    }

    async fn attempt(
        &self,
        leadership: &Leadership,
        items: &[Bytes],
        needs: StateVersion,
        deadline: Instant,
        goes_alone: bool,
    ) -> Result<Proposed, ProposeError> {
        let items = items.to_vec();
        match &leadership.leader {
            _ if leadership.is_me => {
                let proposer = &self.proposer;
                proposer
                    .propose(Origin::Cluster, items, needs, deadline)
                    .await
            }
            Some(leader) if goes_alone => {
                forward_to_leader(&self.calls, leader, items, deadline).await
            }
            Some(_) => self.proposal_forwarder.take(items, deadline).await,
            None => Err(ProposeError::NotLeader { leader: None }),
        }
    }
}
