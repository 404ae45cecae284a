//! Copies a directory into a restic repository and back. Every call blocks.
//!
//! `rustic_core` reads and writes the format. The walks of the directory are our own: a task can replace any file with a link at any moment, no
//! error may be skipped, and a move has to write only what has changed.

mod backend;
mod blobs;
mod encryption;
mod lock;
mod metadata;
mod prune;
mod repository;
mod restore;
mod source;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

pub use self::backend::Draft;
pub use self::encryption::read_snapshot;
pub use self::lock::Lock;
pub use self::repository::{Pass, Repository};

/// Databases change pages in place, so chunks have a fixed size. Smaller ones would make the index and the trees too large for memory.
const CHUNK_BYTES: usize = 128 << 10;
/// The directory that holds a volume's files in a snapshot.
const ROOT: &str = "volume";
/// Levels of directories in a volume.
const DEPTH_MAX: usize = 200;

/// The files of one repository. A path is `config`, a directory and a hash, or `damaged/DIRECTORY-HASH`.
///
/// An absent file gives `NotFound`, and a change that the destination does not allow gives `PermissionDenied`.
pub trait Storage: Send + Sync + 'static {
    /// The sizes of `config`, or of the files in a directory, by path.
    fn list(&self, path: &str) -> io::Result<BTreeMap<String, u64>>;
    /// The range may end beyond the file.
    fn read(&self, path: &str, range: Range<u64>) -> io::Result<Bytes>;
    /// Returns once the file is durable.
    fn write(&self, path: &str, data: Bytes) -> io::Result<()>;
    /// It may be absent.
    fn remove(&self, path: &str) -> io::Result<()>;
    /// Returns whether the file's content differs from its hash. Such a file is moved to `damaged`, where that is allowed.
    fn set_aside(&self, path: &str) -> io::Result<bool>;

    /// Whether files in a directory can be deleted. It asks to delete a file that does not exist.
    fn may_remove(&self, directory: &str) -> io::Result<bool> {
        match self.remove(&format!("{directory}/{:064}", 0)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
            other => other.map(|()| true),
        }
    }
}

/// Shared by some work and whoever waits for it.
#[derive(Default)]
pub struct Progress {
    bytes: AtomicU64,
    failure: OnceLock<String>,
}

impl Progress {
    /// Of files, so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Makes the work fail soon. The first reason stays.
    pub fn abort(&self, why: impl ToString) {
        let _ = self.failure.set(why.to_string());
    }

    /// Fails once the work is aborted.
    pub fn check(&self) -> io::Result<()> {
        self.failure
            .get()
            .map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
    }

    fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

fn failed(error: impl AsRef<rustic_core::RusticError>) -> io::Error {
    io::Error::other(error.as_ref().display_log())
}

fn id_of(bytes: &[u8]) -> rustic_core::Id {
    rustic_core::Id::new(Sha256::digest(bytes).into())
}
