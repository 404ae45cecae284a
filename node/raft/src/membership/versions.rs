//! Versions of the state on this node: a disk or a log that has gone on to what this program does not know is refused, and a leader takes the
//! cluster to the next version when all its members know it.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::RequestId;
use quorate_core::version::{self, StateVersion};
use quorate_core::{Command, Item};
use tokio::time::Instant;

use crate::node::Shared;
use crate::proposals::Side;
use crate::start::StartError;
use crate::storage::log_store::LogStore;
use crate::tick::PULSE;

/// The catalogue's entry for the version that the state on this disk has come to.
pub(crate) const CATALOGUED: &str = "state-version";

/// Founders that start together record themselves well within this.
const FIRST_VERSION_WAIT: Duration = Duration::from_secs(2);
const FIRST_VERSION_POLL: Duration = Duration::from_millis(20);

/// The log holds what this program does not know. To leave it out would make this node differ from the others for good.
#[derive(Debug, thiserror::Error)]
#[error(
    "entry {index} of the log is of a newer program ({what}): start this node with the program that the other nodes run"
)]
pub(crate) struct Unknown {
    /// The entry.
    pub(crate) index: u64,
    /// What is not known.
    pub(crate) what: String,
}

/// Refuses a disk whose state has come to a version that this program does not know.
pub(crate) fn check(log: &LogStore, known: StateVersion) -> Result<(), StartError> {
    let Some(bytes) = log.catalogue_get(CATALOGUED) else {
        return Ok(());
    };
    let number = bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u32::from(*byte));
    let found = StateVersion(number);
    if found <= known {
        return Ok(());
    }
    Err(StartError::StateTooNew { found, known })
}

/// Notes on disk, for [`check`] at the next start, that the state's version has risen, if it has.
pub(crate) async fn note(log: &LogStore, from: StateVersion, to: StateVersion) -> io::Result<()> {
    if to <= from {
        return Ok(());
    }
    log.catalogue_put(CATALOGUED, Some(entry(to))).await
}

/// The catalogue's entry for a version.
pub(crate) fn entry(version: StateVersion) -> Bytes {
    Bytes::copy_from_slice(&version.0.to_be_bytes())
}

/// On the leader: takes the step to the next version where it is due. What fails is due again a moment later.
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
            Instant::now() + PULSE,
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

impl crate::node::Consensus {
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
