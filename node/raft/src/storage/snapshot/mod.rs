//! Snapshots: the whole state in one checksummed file, so that the log before it can be compacted and a lagging node can catch up.
//!
//! A snapshot is fsynced and then renamed to a name that includes its log position. The catalogue, which is stored with the log,
//! then records that position, so that a missing snapshot is detected. The newest two snapshots are kept. If the newest is
//! damaged, startup falls back to the older snapshot, provided that the log still reaches back to it.

mod file;
mod first;
mod incoming;
mod policy;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_core::State;
use quorate_proto::peer;

use super::disk::Disk;
use super::log_store::LogStore;
use crate::convert::{from_log_id, to_log_id};
use crate::files::Files;
use crate::types::{LogId, SnapshotFile, StoredMembership};

pub(crate) use file::{
    BlockReader, BlockWriter, FileError, Header, read_array, read_header_bytes, write_checked,
};
pub(crate) use first::write_first;
pub(crate) use incoming::{Incoming, IncomingTransfer, checksum};
pub use policy::LogLimits;
pub(crate) use policy::LogUsage;

/// How many snapshots stay: the newest, and the one before it, for a start that finds the newest damaged.
const KEPT: usize = 2;
/// The file name suffix of snapshots.
const SUFFIX: &str = ".snapshot";
/// The prefix of files that are being written or received. They are removed at start, except a partial transfer that can resume.
const UNFINISHED: &str = "unfinished-";
/// The prefix given to the newest snapshot that was found damaged and was not needed. It is kept for diagnosis.
const DAMAGED: &str = "damaged-";

/// Reading or writing snapshots failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    /// A file operation failed.
    #[error("cannot {doing} {path}; {}", super::log_store::io_remedy(source.kind()))]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A snapshot cannot be read.
    #[error("cannot read snapshot {path}")]
    Damaged {
        /// The snapshot file.
        path: PathBuf,
        /// The damage.
        source: FileError,
    },
    /// A snapshot is damaged, and its content cannot be rebuilt from this disk.
    #[error(
        "snapshot {path} is damaged, and cannot be rebuilt from an older snapshot and the log: move the node's data directory aside and let this \
         machine join the cluster again with a NEW node id (`quorate node replace` at a healthy node prints how)"
    )]
    Irreparable {
        /// The snapshot file.
        path: PathBuf,
        /// The damage.
        source: Box<SnapshotError>,
    },
    /// The snapshot that the catalogue records is missing.
    #[error("the newest snapshot ends at {}, but one up to {promised} was complete", .found.unwrap_or_default())]
    Lost {
        /// The last entry of the snapshot that was complete.
        promised: u64,
        /// The last entry of the newest snapshot on disk.
        found: Option<u64>,
    },
    /// The catalogue's entry cannot be read.
    #[error("cannot read the snapshot catalogue")]
    Catalogue(#[from] prost::DecodeError),
}

/// The catalogue key for the newest snapshot's log position.
pub(crate) const CATALOGUE_KEY: &str = "snapshot";

/// The log position and membership of a state.
#[derive(Clone, Debug)]
pub(crate) struct AppliedState {
    /// The last applied entry.
    pub(crate) last: Option<LogId>,
    /// The membership at that entry.
    pub(crate) membership: StoredMembership,
}

/// A snapshot on this node's disk.
#[derive(Clone, Debug)]
pub(crate) struct StoredSnapshot {
    /// The snapshot's log position and membership.
    pub(crate) applied_state: AppliedState,
    /// The file.
    pub(crate) file: SnapshotFile,
}

/// This node's snapshot store. Clones share it.
#[derive(Clone)]
pub(crate) struct Snapshots {
    shared: Arc<Shared>,
}

struct Shared {
    disk: Disk,
    directory: PathBuf,
    cluster: String,
    newest: Mutex<Option<StoredSnapshot>>,
    /// The number of the latest incoming transfer. Earlier transfers may no longer write.
    turn: Mutex<u64>,
}

/// A snapshot that cannot be read, and why.
type Damage = (PathBuf, SnapshotError);
/// A readable snapshot and its state.
type Intact = (StoredSnapshot, State);

impl Snapshots {
    /// Opens the directory, and reads the newest intact snapshot if there is one. `log` must cover any newer one.
    pub(crate) fn open(
        disk: Disk,
        directory: &Path,
        cluster: &str,
        log: &LogStore,
    ) -> Result<(Self, Option<State>), SnapshotError> {
        let at = |doing| {
            move |source| SnapshotError::Io {
                doing,
                path: directory.to_owned(),
                source,
            }
        };
        let files = &*disk.files;
        create(files, directory).map_err(at("create"))?;
        remove_unfinished(files, directory).map_err(at("clean"))?;
        let names = names(files, directory).map_err(at("list"))?;
        let shared = Shared {
            disk,
            directory: directory.to_owned(),
            cluster: cluster.to_owned(),
            newest: Mutex::new(None),
            turn: Mutex::new(0),
        };
        let this = Self {
            shared: Arc::new(shared),
        };
        let (found, damaged) = this.newest_intact(names)?;
        let (newest, state) = found.unzip();
        *this.shared.newest.lock() = newest;
        match (this.expect(log), damaged) {
            (Ok(()), damaged) => this.set_aside(damaged).map_err(at("clean"))?,
            (Err(lost), None) => return Err(lost),
            (Err(_), Some((path, damage))) => {
                let source = Box::new(damage);
                return Err(SnapshotError::Irreparable { path, source });
            }
        }
        Ok((this, state))
    }

    /// The newest readable snapshot, and the newest damaged one if that is newer. An intact file that cannot be decoded was written by another
    /// version, which is not damage.
    fn newest_intact(
        &self,
        mut names: Vec<String>,
    ) -> Result<(Option<Intact>, Option<Damage>), SnapshotError> {
        let mut newest_damaged = None;
        while let Some(name) = names.pop() {
            let path = self.shared.directory.join(name);
            match self.read(&path) {
                Ok(sound) => return Ok((Some(sound), newest_damaged)),
                Err(damage) if file::is_damaged(self.files(), &path) => {
                    newest_damaged.get_or_insert((path, damage));
                }
                Err(error) => return Err(error),
            }
        }
        Ok((None, newest_damaged))
    }

    /// Checks that the newest snapshot, together with the log after it, reaches the position recorded in the catalogue.
    fn expect(&self, log: &LogStore) -> Result<(), SnapshotError> {
        let Some(entry) = log.catalogue_get(CATALOGUE_KEY) else {
            return Ok(());
        };
        let promised = to_log_id(peer::LogId::decode(entry)?);
        let found = self.newest().and_then(|kept| kept.applied_state.last);
        if found >= Some(promised) || (log.purged() <= found && log.holds(promised)) {
            return Ok(());
        }
        let found = found.map(|id| id.index());
        Err(SnapshotError::Lost {
            promised: promised.index(),
            found,
        })
    }

    /// Renames a damaged snapshot that is not needed, so that later starts ignore it.
    fn set_aside(&self, damaged: Option<Damage>) -> io::Result<()> {
        let Some((path, damage)) = damaged else {
            return Ok(());
        };
        let error = &damage as &dyn std::error::Error;
        tracing::error!(path = %path.display(), error, "a snapshot is damaged, and was recovered from an older one and the log. Check this disk");
        let (files, directory) = (self.files(), &self.shared.directory);
        for name in files.list(directory)? {
            if name.starts_with(DAMAGED) {
                files.remove_file(&directory.join(name))?;
            }
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        files.rename(&path, &directory.join(format!("{DAMAGED}{name}")))
    }

    /// The catalogue's entry for the newest snapshot; none before there is one.
    pub(crate) fn entry(&self) -> Option<Bytes> {
        let last = self.newest()?.applied_state.last?;
        Some(from_log_id(last).encode_to_vec().into())
    }

    /// The newest snapshot.
    pub(crate) fn newest(&self) -> Option<StoredSnapshot> {
        self.shared.newest.lock().clone()
    }

    /// Writes `state` as a snapshot. This blocks for seconds if the state is large, so do not call it from an async task.
    pub(crate) fn write(
        &self,
        state: &State,
        applied_state: AppliedState,
    ) -> Result<StoredSnapshot, SnapshotError> {
        let path = self.unfinished("own", &applied_state);
        let header = Header {
            cluster: self.shared.cluster.clone(),
            applied_state: applied_state.clone(),
        };
        let throttle = self.disk().threads.throttle();
        file::write(self.files(), &path, &header, state, throttle).map_err(|source| {
            SnapshotError::Io {
                doing: "write",
                path: path.clone(),
                source,
            }
        })?;
        self.adopt(&path, applied_state)
    }

    /// Verifies that a received snapshot is intact, belongs to this cluster and ends with `last`.
    pub(crate) async fn check(
        &self,
        received: &Path,
        last: Option<LogId>,
    ) -> Result<(), SnapshotError> {
        let (this, path) = (self.clone(), received.to_owned());
        let checked = self.shared.disk.spawn_blocking(move || {
            let header = file::check(this.files(), &path)?;
            let is_ours =
                header.cluster == this.shared.cluster && header.applied_state.last == last;
            if is_ours {
                Ok(())
            } else {
                Err(FileError::OtherSnapshot {
                    cluster: header.cluster,
                    last: header.applied_state.last,
                })
            }
        });
        let checked = checked.await.map_err(FileError::Io).flatten();
        checked.map_err(|source| SnapshotError::Damaged {
            path: received.to_owned(),
            source,
        })
    }

    /// Verifies and reads a received snapshot, and adds it to this store.
    pub(crate) fn import(&self, received: &Path) -> Result<(StoredSnapshot, State), SnapshotError> {
        let (kept, state) = self.read(received)?;
        if received.parent() == Some(&*self.shared.directory) && !is_unfinished(received) {
            return Ok((kept, state));
        }
        Ok((self.adopt(received, kept.applied_state)?, state))
    }

    /// The disk that stores the snapshots.
    pub(crate) fn disk(&self) -> &Disk {
        &self.shared.disk
    }

    fn files(&self) -> &dyn Files {
        &*self.shared.disk.files
    }

    fn unfinished(&self, kind: &str, applied_state: &AppliedState) -> PathBuf {
        self.shared
            .directory
            .join(format!("{UNFINISHED}{kind}-{}", name(applied_state.last)))
    }

    fn read(&self, path: &Path) -> Result<(StoredSnapshot, State), SnapshotError> {
        let damaged = |source| SnapshotError::Damaged {
            path: path.to_owned(),
            source,
        };
        let (header, state, length) = file::read(self.files(), path).map_err(damaged)?;
        if header.cluster != self.shared.cluster {
            return Err(damaged(FileError::OtherSnapshot {
                cluster: header.cluster,
                last: header.applied_state.last,
            }));
        }
        Ok((
            StoredSnapshot {
                applied_state: header.applied_state,
                file: SnapshotFile {
                    path: path.to_owned(),
                    length,
                },
            },
            state,
        ))
    }

    /// Renames a complete, fsynced file to its final name, and deletes old snapshots.
    fn adopt(
        &self,
        written: &Path,
        applied_state: AppliedState,
    ) -> Result<StoredSnapshot, SnapshotError> {
        let directory = &self.shared.directory;
        let path = directory.join(name(applied_state.last));
        let at = |doing| {
            let path = path.clone();
            move |source| SnapshotError::Io {
                doing,
                path,
                source,
            }
        };
        let files = self.files();
        let length = files.metadata(written).map_err(at("measure"))?.len;
        files.rename(written, &path).map_err(at("name"))?;
        files
            .sync_dir(directory)
            .map_err(at("sync the directory of"))?;
        let kept = StoredSnapshot {
            applied_state,
            file: SnapshotFile {
                path: path.clone(),
                length,
            },
        };
        let mut newest = self.shared.newest.lock();
        if newest
            .as_ref()
            .is_none_or(|known| known.applied_state.last <= kept.applied_state.last)
        {
            *newest = Some(kept.clone());
        }
        drop(newest);
        self.forget_old();
        Ok(kept)
    }

    /// Deletes all but the newest `KEPT` snapshots, and outdated partial files. A failure only wastes space.
    fn forget_old(&self) {
        let Ok(names) = names(self.files(), &self.shared.directory) else {
            return;
        };
        let newest = names.last().map(String::as_str);
        if let Err(error) = self.forget_partials(|arriving| Some(arriving) > newest) {
            tracing::warn!(%error, "an incomplete old snapshot could not be removed");
        }
        let surplus = names.len().saturating_sub(KEPT);
        for name in &names[..surplus] {
            if let Err(error) = self.files().remove_file(&self.shared.directory.join(name)) {
                tracing::warn!(%name, %error, "an old snapshot could not be removed");
            }
        }
    }
}

/// The file name of the snapshot that ends with `last`. Names sort in log order.
fn name(last: Option<LogId>) -> String {
    let (index, term) = last.map_or((0, 0), |id| (id.index(), id.committed_leader_id().term));
    format!("{index:020}-{term:020}{SUFFIX}")
}

/// Creates the directory durably. Snapshots are the only copy of purged entries.
fn create(files: &dyn Files, directory: &Path) -> io::Result<()> {
    files.create_dir_all(directory)?;
    directory
        .parent()
        .map_or(Ok(()), |parent| files.sync_dir(parent))
}

/// Names of complete snapshots, oldest first.
fn names(files: &dyn Files, directory: &Path) -> io::Result<Vec<String>> {
    let mut names = files.list(directory)?;
    names.retain(|name| {
        name.ends_with(SUFFIX) && name.starts_with(|first: char| first.is_ascii_digit())
    });
    Ok(names)
}

fn is_unfinished(path: &Path) -> bool {
    path.file_name()
        .and_then(|name| name.to_str())
        .is_some_and(|name| name.starts_with(UNFINISHED))
}

fn remove_unfinished(files: &dyn Files, directory: &Path) -> io::Result<()> {
    let names = files.list(directory)?.into_iter();
    let is_over =
        |name: &String| name.starts_with(UNFINISHED) && incoming::arrived_of(name).is_none();
    for name in names.filter(is_over) {
        files.remove_file(&directory.join(name))?;
    }
    Ok(())
}

/// The subdirectory of the data directory that contains the snapshots.
pub(crate) const SNAPSHOTS: &str = "snapshots";
