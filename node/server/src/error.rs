//! The errors that stop a node, and their exit codes.

use std::path::PathBuf;

use quorate_raft::{StartError, StopReason, StoreError};
use quorate_services::keychain::KeyFileError;

use crate::bootstrap::joining::JoinError;
use crate::bootstrap::listeners::BeginError;
use crate::config::ConfigError;
use crate::telemetry::TelemetryError;

/// Why a node did not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A listening socket or the data directory could not be opened.
    #[error(transparent)]
    Begin(#[from] BeginError),
    /// The key file is missing or unusable.
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    /// The settings found or join a cluster, but the data directory is already initialized.
    #[error(
        "data-dir: {} already belongs to node {node} of cluster {cluster_id}. To continue as that node, start without --init and --join; to start a new node, choose another directory",
        directory.display()
    )]
    AlreadyInitialized {
        /// The data directory.
        directory: PathBuf,
        /// The node that the directory belongs to.
        node: u64,
        /// The cluster that the directory belongs to.
        cluster_id: String,
    },
    /// The data directory is empty, and no setting founds or joins a cluster. Founding one by default would turn a member that lost its disk into a new cluster.
    #[error(
        "data-dir: {} holds no node, and no setting creates one. Found a cluster with `quorate init`, or join one with `quorate join` (the flags --init, --nodes and --join work too). If this machine was a member before, its disk is gone: `quorate node replace` at another node prints how to rejoin",
        directory.display()
    )]
    NotConfigured {
        /// The data directory.
        directory: PathBuf,
    },
    /// This machine was not admitted.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// Metrics could not be set up.
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    /// Raft could not start, usually because of the disk or the data on it.
    #[error("could not start consensus")]
    Consensus(#[from] StartError),
    /// Raft stopped while the node ran. For example, the disk failed, or another node found that it lacks acknowledged data.
    #[error("{0}")]
    Stopped(StopReason),
}

impl ServerError {
    /// The process's exit code for this error. It follows `sysexits.h` where a code fits, and is 98 for a port that is in use.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Config(_)
            | Self::KeyFile(_)
            | Self::AlreadyInitialized { .. }
            | Self::NotConfigured { .. } => 64,
            Self::Join(JoinError::Store(_) | JoinError::Security(_)) => 73,
            Self::Join(JoinError::Unreachable(_)) => 7,
            Self::Join(_) | Self::Stopped(StopReason::OtherRealm(_)) => 64,
            Self::Begin(BeginError::PortTaken { .. }) => 98,
            // The network may not be up yet, and systemd tries again after any other code than 64 and 74.
            Self::Begin(BeginError::Listen { source, .. })
                if source.kind() == std::io::ErrorKind::AddrNotAvailable
                    && std::env::var_os("NOTIFY_SOCKET").is_some() =>
            {
                75
            }
            Self::Begin(BeginError::Listen { .. })
            | Self::Consensus(StartError::Unreachable { .. }) => 64,
            Self::Consensus(error) if error.is_disk_full() => 73,
            Self::Begin(BeginError::DataDirectory { .. }) => 73,
            Self::Consensus(StartError::Store(
                StoreError::Unusable { .. } | StoreError::InUse { .. },
            )) => 73,
            Self::Consensus(
                StartError::Store(_) | StartError::SnapshotLost { .. } | StartError::Snapshot(_),
            ) => 74,
            Self::Consensus(StartError::StateTooNew { .. } | StartError::WrongState(_)) => 74,
            Self::Stopped(
                StopReason::Refused(_)
                | StopReason::Copy(_)
                | StopReason::Overruled(_)
                | StopReason::Removed(_)
                | StopReason::Outdated(_)
                | StopReason::WrongState(_),
            ) => 74,
            Self::Telemetry(_) | Self::Consensus(_) | Self::Stopped(_) => 1,
        }
    }
}
