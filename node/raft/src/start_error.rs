//! Why a node cannot start.

use std::error::Error;
use std::io;

use quorate_core::StateVersion;

use crate::storage::engine::EngineError;
use crate::storage::log_store::StoreError;
use crate::storage::snapshot::SnapshotError;

/// Why consensus does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings do not name this node among the members.
    #[error("node {0} is not among the members of the cluster")]
    NotAMember(quorate_core::ids::NodeId),
    /// The settings would move a member to an address that no other machine reaches.
    #[error(
        "the cluster knows this node at {recorded}, and its settings would move it to {new}, which no other machine can reach. \
     Set peer = \"0.0.0.0:6571\" and api = \"0.0.0.0:6570\", with the ports that the node had. If the new address is intended, name it in the setting `advertise`"
    )]
    Unreachable {
        /// The address in the membership.
        recorded: String,
        /// The address that the settings give.
        new: String,
    },
    /// The settings cannot work together.
    #[error("the consensus settings are inconsistent")]
    Settings(#[source] Box<dyn Error + Send + Sync>),
    /// The log cannot be opened, or has lost data that this node acknowledged.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The newest snapshot cannot be read.
    #[error("cannot open the snapshots")]
    Snapshot(#[source] Box<dyn Error + Send + Sync>),
    /// The newest snapshot ends before the index in the catalogue, or before the index up to which the log was purged.
    #[error(
        "entries up to {promised} were in a snapshot, but the newest one on this disk ends at {}: the disk is missing entries that this node \
         acknowledged. Bring the snapshots back, or let this machine join the cluster again with a NEW \
         node id (`quorate node replace` at a healthy node prints how)",
        .found.unwrap_or_default()
    )]
    SnapshotLost {
        /// The last entry that a snapshot held.
        promised: u64,
        /// The last entry of the newest snapshot on disk.
        found: Option<u64>,
    },
    /// The stored state version is too new for this program.
    #[error(
        "the cluster's state has version {found}, and this program knows it up to version {known}: start this node with the program that the \
         other nodes run"
    )]
    StateTooNew {
        /// The stored state version.
        found: StateVersion,
        /// The newest state version that this program supports.
        known: StateVersion,
    },
    /// The stored state has diverged from the majority's.
    #[error(
        "{0}: move the data directory aside and let this machine join the cluster again with a NEW node id (`quorate node replace` at a healthy node prints how)"
    )]
    WrongState(String),
    /// openraft failed to start from the stored data.
    #[error("cannot start Raft")]
    Raft(#[source] Box<dyn Error + Send + Sync>),
    /// Raft's threads cannot be created.
    #[error("cannot start the Raft threads")]
    Threads(#[source] io::Error),
}

impl StartError {
    /// Whether the node will start once its disk has room.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        let mut causes = std::iter::successors(self.source(), |&it| it.source());
        causes.any(|it| {
            let kind = it
                .downcast_ref()
                .map(io::Error::kind)
                .or(it.downcast_ref().map(EngineError::kind));
            matches!(
                kind,
                Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            )
        })
    }
}

impl From<SnapshotError> for StartError {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Lost { promised, found } => StartError::SnapshotLost { promised, found },
            other => StartError::Snapshot(other.into()),
        }
    }
}
