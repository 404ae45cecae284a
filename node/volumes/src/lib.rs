//! Backs up a volume's directory to a restic repository, and restores it. Every call blocks.
//!
//! `rustic_core` opens, reads and prunes repositories. This crate walks directories and writes new packs itself, for three reasons:
//! a task can replace any file with a symlink at any moment, no error may be skipped, and a move must hash and write only what has
//! changed.
//!
//! Start reading at [`Repository`].
//!
//! # Terms
//! - *Blob*, *pack*, *tree* and *snapshot* are restic's terms. A blob is a file chunk or a tree (a directory listing), and a pack
//!   is a file of blobs.
//! - A [`Pass`] is one incremental copy of the directory. Its snapshot is a [`Draft`] until it is published as a backup.
//! - To *load* is to restore a snapshot into a directory.
//! - A damaged file is *set aside* by moving it to `damaged/`.
//! - *Findings* are the damage and other results that an operation reports to the control plane.

mod archive;
mod backend;
mod blobs;
mod encryption;
mod fingerprints;
mod lock;
mod metadata;
mod packs;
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
use ring::digest::{SHA256, digest};

pub use self::backend::Draft;
pub use self::encryption::{encrypt, read_snapshot};
pub use self::lock::Lock;
pub use self::repository::{Pass, Repository};

/// Databases change pages in place, so chunks have a fixed size. Smaller ones would make the index and the trees too large for memory.
const CHUNK_BYTES: usize = 128 << 10;
/// restic's encoding of an empty directory. `rustic_core` would confuse a chunk of these bytes with that tree, and lose one of them.
const EMPTY_TREE: &[u8] = b"{\"nodes\":[]}\n";
/// The two chunks that are stored in place of a file's last chunk, if that chunk equals [`EMPTY_TREE`].
const EMPTY_TREE_HALVES: [&[u8]; 2] = [b"{\"nodes\"", b":[]}\n"];
/// The pack size. It is small because the agent and the node each hold several packs in memory.
const PACK_BYTES: usize = 16 << 20;
/// The directory that holds a volume's files in a snapshot.
const ROOT: &str = "volume";
/// The maximum directory depth in a volume.
const DEPTH_MAX: usize = 200;

/// A SHA-256 hash.
type Hash = [u8; 32];

/// The files of one repository. A path is `config`, a directory and a hash, or `damaged/DIRECTORY-HASH`.
///
/// An absent file gives `NotFound`, and a change that the destination does not allow gives `PermissionDenied`.
pub trait Storage: Send + Sync + 'static {
    /// The sizes of `config`, or of the files in a directory, by path.
    fn list(&self, path: &str) -> io::Result<BTreeMap<String, u64>>;
    /// Reads a range of a file. The range may extend past the end of the file.
    fn read(&self, path: &str, range: Range<u64>) -> io::Result<Bytes>;
    /// Writes a file, and returns once it is durable.
    fn write(&self, path: &str, data: Bytes) -> io::Result<()>;
    /// Removes a file. Succeeds if the file does not exist.
    fn remove(&self, path: &str) -> io::Result<()>;
    /// Returns whether the file's content differs from its hash. Such a file is moved to `damaged`, where that is allowed.
    fn set_aside(&self, path: &str) -> io::Result<bool>;

    /// Whether files in `directory` can be deleted. Tests this by deleting a file that does not exist.
    fn may_remove(&self, directory: &str) -> io::Result<bool> {
        match self.remove(&format!("{directory}/{:064}", 0)) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(false),
            other => other.map(|()| true),
        }
    }
}

/// An operation's byte count and abort flag, shared with its caller.
#[derive(Default)]
pub struct Progress {
    bytes: AtomicU64,
    failure: OnceLock<String>,
}

impl Progress {
    /// The bytes of file content processed so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Makes the operation fail at its next check. Only the first reason is kept.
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

fn sha256(bytes: &[u8]) -> Hash {
    Hash::try_from(digest(&SHA256, bytes).as_ref()).expect("a SHA-256 hash has 32 bytes")
}

fn id_of(bytes: &[u8]) -> rustic_core::Id {
    rustic_core::Id::new(sha256(bytes))
}
