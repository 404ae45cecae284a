//! Errors that make a node's data directory unusable. Each message includes the remedy.

use std::io;
use std::path::{Path, PathBuf};

use crate::storage::engine::EngineError;
use crate::storage::guard::Loss;

/// A problem with the data directory.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The directory cannot be created or written.
    #[error("the data directory {} cannot be used; {}", dir.display(), io_remedy(source.kind()))]
    Unusable {
        /// The data directory.
        dir: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Another process has locked the directory.
    #[error("the data directory {} is in use by another process; each node needs a directory of its own", dir.display())]
    InUse {
        /// The data directory.
        dir: PathBuf,
    },
    /// A newer version of Quorate has written the directory.
    #[error(
        "the data directory has format {found}, this version knows formats up to {known}; start a newer version"
    )]
    TooNew {
        /// The directory's format version.
        found: u32,
        /// The newest format this build reads.
        known: u32,
    },
    /// The directory belongs to another node, cluster or engine.
    #[error("the data directory {} belongs to {what} {found}, but the settings have {wanted}; correct them, or choose another directory", dir.display())]
    Foreign {
        /// The data directory.
        dir: PathBuf,
        /// Which setting differs.
        what: &'static str,
        /// The directory's value.
        found: String,
        /// The value in the settings.
        wanted: String,
    },
    /// The log exists, but the guard file is missing.
    #[error(
        "the data directory {} holds a log but no guard file, so this node's votes and acknowledgements cannot be verified; {}",
        dir.display(), advice(dir)
    )]
    GuardMissing {
        /// The data directory.
        dir: PathBuf,
    },
    /// The guard file is corrupt.
    #[error("the guard file {} is damaged; {}", path.display(), advice(path.parent().unwrap_or(path)))]
    GuardDamaged {
        /// The guard file.
        path: PathBuf,
    },
    /// The guard file could not be read or written.
    #[error("the guard file {} cannot be read or written; {}", path.display(), io_remedy(source.kind()))]
    Guard {
        /// The guard file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The disk has lost data that this node acknowledged.
    #[error(
        "the Raft log is missing a vote or entries that this node acknowledged; {}",
        advice(dir)
    )]
    Lost {
        /// The data directory.
        dir: PathBuf,
        /// The missing data.
        source: Loss,
    },
    /// The log cannot be read or is damaged.
    #[error("the log in {} cannot be opened; {}", dir.display(), open_remedy(source, dir))]
    Unreadable {
        /// The data directory.
        dir: PathBuf,
        /// The engine's error.
        source: EngineError,
    },
    /// A write failed. The disk's content is unknown until the node is restarted.
    #[error("a write to the log failed, so the node stops; {}", io_remedy(source.kind()))]
    Write {
        /// The engine's error.
        source: EngineError,
    },
    /// The thread that writes the log could not be started.
    #[error("cannot start the log's writer thread")]
    Thread {
        /// The I/O error.
        source: io::Error,
    },
    /// The store was stopped.
    #[error("the log store has been stopped")]
    Stopped,
}

impl StoreError {
    /// For `map_err` on the guard file.
    pub(crate) fn guard(path: &Path) -> impl FnOnce(io::Error) -> StoreError {
        move |source| StoreError::Guard {
            path: path.to_owned(),
            source,
        }
    }

    /// For `map_err` on the data directory.
    pub(super) fn unusable(dir: &Path) -> impl FnOnce(io::Error) -> StoreError {
        move |source| StoreError::Unusable {
            dir: dir.to_owned(),
            source,
        }
    }
}

/// The remedy for an I/O error. No acknowledged data is lost, because a failed write is never acknowledged.
pub(crate) fn io_remedy(kind: io::ErrorKind) -> &'static str {
    use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    match kind {
        StorageFull | QuotaExceeded => {
            "the disk is full: free some space, then start the node again"
        }
        PermissionDenied | ReadOnlyFilesystem => {
            "make it writable for the user that the node runs as, then start the node again"
        }
        // After a failed fsync, the page cache may keep serving data that never reached the disk.
        _ => {
            "check the kernel's log for errors of this disk, then reboot the machine; restarting the node is not enough"
        }
    }
}

/// The remedy for a log that cannot be opened. Only corruption requires replacing the node.
fn open_remedy(source: &EngineError, dir: &Path) -> String {
    match source.kind() {
        io::ErrorKind::InvalidData => advice(dir),
        kind => io_remedy(kind).to_owned(),
    }
}

/// The remedy for lost data. A node that may have forgotten a vote must never vote under its old id again.
fn advice(dir: &Path) -> String {
    format!(
        "move {} aside and let this machine join the cluster again with a NEW node id (`quorate node replace` at a healthy node prints how)",
        dir.display()
    )
}
