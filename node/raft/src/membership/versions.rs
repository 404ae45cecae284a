//! The leader raises the state version once every member supports the next one.

use std::time::Duration;

use quorate_core::ids::RequestId;
use quorate_core::version::{self, StateVersion};
use quorate_core::{Command, Item};
use tokio::time::Instant;

use crate::config::TICK;
use crate::node::Consensus;
use crate::proposals::Origin;
use crate::shared::Shared;

/// How long to wait for the first version raise. Founders that start together record themselves much sooner.
const FIRST_VERSION_WAIT: Duration = Duration::from_secs(2);
const FIRST_VERSION_POLL: Duration = Duration::from_millis(20);

/// On the leader: raises the state version if that is due. A failure is retried at the next tick.
pub(crate) async fn raise(shared: &Shared) {
    let state = shared.view.state();
    if state.version() >= shared.config.knows || !shared.leadership.borrow().is_me {
        return;
    }
    let members = shared.status().members.into_iter();
    let members: Vec<_> = members.map(|member| member.node).collect();
    let Some(raise) = version::raise(&state, &members) else {
        return;
    };
    let to = raise.to;
    let item = Item {
        // The command is idempotent, and core does not store its request id.
        request: RequestId::from_u128(to.0.into()),
        command: Command::RaiseVersion(raise),
        by: None,
    };
    let proposed = shared
        .propose(
            Origin::Cluster,
            vec![item.encode()],
            StateVersion::FIRST,
            Instant::now() + TICK,
        )
        .await;
    let outcome = proposed.map(|proposed| proposed.outcomes.into_iter().next());
    match outcome {
        Ok(Some(Ok(_))) => tracing::info!(version = to.0, "the cluster's state has a new version"),
        outcome => tracing::info!(
            version = to.0,
            ?outcome,
            "the state's version is not raised yet"
        ),
    }
}

impl Consensus {
    /// Waits a few seconds at most for a new cluster to raise its state version, so that its first writes are not rejected. A
    /// cluster starts at the first version, and raises it once every founder has recorded which version it supports. Does not
    /// wait if a member supports only the first version.
    pub async fn await_first_version(&self, deadline: Instant) {
        let is_settled = || {
            let state = self.state();
            state.version() > StateVersion::FIRST
                || state
                    .present_nodes()
                    .any(|node| node.state_version == StateVersion::FIRST)
        };
        let waiting = async {
            while !is_settled() {
                raise(&self.shared).await;
                tokio::time::sleep(FIRST_VERSION_POLL).await;
            }
        };
        // A founder that has not started yet keeps the version where it is.
        let _ = tokio::time::timeout_at(deadline.min(Instant::now() + FIRST_VERSION_WAIT), waiting)
            .await;
    }
}
