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

/// How long to wait for the base version. Nodes that start together record themselves much sooner.
const BASE_VERSION_WAIT: Duration = Duration::from_secs(5);
const BASE_VERSION_POLL: Duration = Duration::from_millis(20);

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
            StateVersion::default(),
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
    /// Waits a few seconds at most for the state to reach [`StateVersion::BASE`], below which writes are rejected. A new cluster, or
    /// one of an older release, gets there once its members have recorded which version they support.
    pub async fn await_base_version(&self, deadline: Instant) {
        let waiting = async {
            while !self.state().has_base_version() {
                raise(&self.shared).await;
                tokio::time::sleep(BASE_VERSION_POLL).await;
            }
        };
        let deadline = deadline.min(Instant::now() + BASE_VERSION_WAIT);
        let _ = tokio::time::timeout_at(deadline, waiting).await;
    }
}
