//! The leader raises the state version once every member supports the next one.

use std::time::Duration;

use quorate_core::ids::RequestId;
use quorate_core::version::{self, StateVersion};
use quorate_core::{Command, Item};
use tokio::time::Instant;

use crate::config::TICK;
use crate::node::Consensus;
use crate::proposals::Side;
use crate::shared::Shared;

/// Founders that start together record themselves well within this.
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
        // Doing it twice is doing it once, and core does not remember it.
        request: RequestId::from_u128(to.0.into()),
        command: Command::RaiseVersion(raise),
        by: None,
    };
    let proposed = shared
        .propose(
            Side::Cluster,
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
    /// A new cluster begins at the first version and raises it once every founder has said what it knows. Waits for that, up to a few seconds,
    /// unless an older program is a member: otherwise the first writes to a new cluster would be refused.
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
