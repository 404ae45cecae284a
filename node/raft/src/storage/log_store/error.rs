//! Errors that make a node's data directory unusable. Each message includes the remedy.

use std::io;
use std::path::{Path, PathBuf};

use crate::storage::engine::EngineError;
use crate::storage::guard::Loss;

/// A problem with the data directory.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// It cannot be created or written.
    #[error("the data directory {} cannot be used; {}", dir.display(), mend(source.kind()))]
    Unusable {
        /// The data directory.
        dir: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Another process has it open.
    #[error("the data directory {} is in use by another process; each node needs a directory of its own", dir.display())]
    InUse {
        /// The data directory.
        dir: PathBuf,
    },
    /// A newer version of Quorate has written it.
    #[error(
        "the data directory has format {found}, this version knows formats up to {known}; start a newer version"
    )]
    TooNew {
        /// The format it has.
        found: u32,
        /// The newest format this build reads.
        known: u32,
    },
    /// It belongs to another node, cluster or engine.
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
    /// There is a log, but the file that says what was promised is gone.
    #[error(
        "the data directory {} holds a log but no guard file, so this node's votes and acknowledgements cannot be verified; {}",
        dir.display(), advice(dir)
    )]
    GuardMissing {
        /// The data directory.
        dir: PathBuf,
    },
    /// The file that says what was promised is unreadable.
    #[error("the guard file {} is damaged; {}", path.display(), advice(path.parent().unwrap_or(path)))]
    GuardDamaged {
        /// The guard file.
        path: PathBuf,
    },
    /// The guard file could not be read or written.
    #[error("the guard file {} cannot be read or written; {}", path.display(), mend(source.kind()))]
    Guard {
        /// The guard file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The disk holds less than this node has promised to its cluster.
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
    #[error("the log in {} cannot be opened; {}", dir.display(), way_on(source, dir))]
    Unreadable {
        /// The data directory.
        dir: PathBuf,
        /// The engine's error.
        source: EngineError,
    },
    /// A write failed. The disk's content is unknown until the node is restarted.
    #[error("a write to the log failed, so the node stops; {}", mend(source.kind()))]
    Write {
        /// The engine's error.
        source: EngineError,
    },
    /// The thread that writes the log could not be started.
    #[error("start the log's writer thread")]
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

/// What to do where the system did not do as asked. Nothing is lost by that: what was not written was not promised.
pub(crate) fn mend(kind: io::ErrorKind) -> &'static str {
    use io::ErrorKind::{PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    match kind {
        StorageFull | QuotaExceeded => {
            "the disk is full: free some space, then start the node again"
        }
        PermissionDenied | ReadOnlyFilesystem => {
            "make it writable for the user that the node runs as, then start the node again"
        }
        // After a failed sync the kernel may go on showing what never reached the disk.
        _ => {
            "check the kernel's log for errors of this disk, then reboot the machine; restarting the node is not enough"
        }
    }
}

/// What to do about a log that does not open: only one that is damaged makes a disk unfit.
fn way_on(source: &EngineError, dir: &Path) -> String {
    match source.kind() {
        io::ErrorKind::InvalidData => advice(dir),
        kind => mend(kind).to_owned(),
    }
}

/// The one safe way on: a node that may have forgotten a vote must never vote under its old id again.
fn advice(dir: &Path) -> String {
    format!(
        "move {} aside and let this machine join the cluster again with a NEW node id (`quorate node replace` at a healthy node prints how)",
        dir.display()
    )
}
