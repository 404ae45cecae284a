//! Snapshots: the whole state in one checksummed file, so that the log before it can be compacted and a lagging node can catch up.
//!
//! A snapshot gets its name, which includes its position, by a rename after its bytes are fsynced. Each file has its own header and checksums. The
//! catalogue, stored beside the log, then records how far snapshots reach: a directory that holds less has lost data that the log no longer has. The
//! newest two are kept. If the newest is damaged, a start falls back to the other, provided that the log still reaches back to it.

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
pub(crate) use incoming::{Arrival, Incoming, checksum};
pub use policy::LogLimits;
pub(crate) use policy::LogUsage;

/// How many snapshots stay: the newest, and the one before it, for a start that finds the newest damaged.
const KEPT: usize = 2;
/// Names of complete snapshots end so.
const SUFFIX: &str = ".snapshot";
/// The prefix of files that are being written or received. They are removed at start, except a partial transfer that can resume.
const UNFINISHED: &str = "unfinished-";
/// The prefix given to the newest snapshot that was found damaged and was not needed. It is kept for diagnosis.
const DAMAGED: &str = "damaged-";

/// Reading or writing snapshots failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    /// The file system refused.
    #[error("cannot {doing} {path}; {}", super::log_store::mend(source.kind()))]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// To which file or directory.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// A snapshot cannot be read.
    #[error("read snapshot {path}")]
    Damaged {
        /// Which.
        path: PathBuf,
        /// The damage.
        source: FileError,
    },
    /// A snapshot is damaged, and what it held is nowhere else on this disk.
    #[error(
        "snapshot {path} is damaged, and neither an older one nor the log makes up for it: move the node's data directory aside and let this \
         machine join the cluster again with a NEW node id (`quorate node replace` at a healthy node prints how)"
    )]
    Irreparable {
        /// Which.
        path: PathBuf,
        /// The damage.
        source: Box<SnapshotError>,
    },
    /// The directory holds less than the catalogue knows.
    #[error("the newest snapshot ends at {}, but one up to {promised} was complete", .found.unwrap_or_default())]
    Lost {
        /// The last entry of the snapshot that was complete.
        promised: u64,
        /// The last entry of the newest that is there.
        found: Option<u64>,
    },
    /// The catalogue's entry cannot be read.
    #[error("read the snapshot catalogue")]
    Catalogue(#[from] prost::DecodeError),
}

/// The catalogue's entry for how far snapshots reach.
pub(crate) const CATALOGUED: &str = "snapshot";

/// A state with its log position and membership.
#[derive(Clone, Debug)]
pub(crate) struct AppliedState {
    /// The last entry in it.
    pub(crate) last: Option<LogId>,
    /// The membership at that entry.
    pub(crate) membership: StoredMembership,
}

/// A snapshot on this node's disk.
#[derive(Clone, Debug)]
pub(crate) struct Watermarks {
    /// Of which moment.
    pub(crate) moment: AppliedState,
    /// The file.
    pub(crate) file: SnapshotFile,
}

/// The snapshots of this node. Clones are the same snapshots.
#[derive(Clone)]
pub(crate) struct Snapshots {
    shared: Arc<Shared>,
}

struct Shared {
    disk: Disk,
    directory: PathBuf,
    cluster: String,
    newest: Mutex<Option<Watermarks>>,
    /// Counts the snapshots that other nodes began to send: only the last of them may write here.
    turn: Mutex<u64>,
}

/// A snapshot that cannot be read, and why.
type Damage = (PathBuf, SnapshotError);
/// A snapshot that can be read, and what is in it.
type Sound = (Watermarks, State);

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
        let (found, damaged) = this.newest_sound(names)?;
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
    fn newest_sound(
        &self,
        mut names: Vec<String>,
    ) -> Result<(Option<Sound>, Option<Damage>), SnapshotError> {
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

    /// Makes sure that all is there that was in a snapshot once, as the catalogue knows: in the newest, or behind it in the log.
    fn expect(&self, log: &LogStore) -> Result<(), SnapshotError> {
        let Some(entry) = log.catalogue_get(CATALOGUED) else {
            return Ok(());
        };
        let promised = to_log_id(peer::LogId::decode(entry)?);
        let found = self.newest().and_then(|kept| kept.moment.last);
        if found >= Some(promised) || (log.purged() <= found && log.holds(promised)) {
            return Ok(());
        }
        let found = found.map(|id| id.index());
        Err(SnapshotError::Lost {
            promised: promised.index(),
            found,
        })
    }

    /// Takes a damaged snapshot out of the way, which can be done without.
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
        let last = self.newest()?.moment.last?;
        Some(from_log_id(last).encode_to_vec().into())
    }

    /// The newest snapshot.
    pub(crate) fn newest(&self) -> Option<Watermarks> {
        self.shared.newest.lock().clone()
    }

    /// Writes `state` as the snapshot of `moment`. Takes seconds for a large one; not for an async task.
    pub(crate) fn write(
        &self,
        state: &State,
        moment: AppliedState,
    ) -> Result<Watermarks, SnapshotError> {
        let path = self.unfinished("own", &moment);
        let header = Header {
            cluster: self.shared.cluster.clone(),
            moment: moment.clone(),
        };
        let pace = self.disk().threads.pace();
        file::write(self.files(), &path, &header, state, pace).map_err(|source| {
            SnapshotError::Io {
                doing: "write",
                path: path.clone(),
                source,
            }
        })?;
        self.adopt(&path, moment)
    }

    /// Checks a snapshot that another node sent as the one that ends with `last`.
    pub(crate) async fn check(
        &self,
        received: &Path,
        last: Option<LogId>,
    ) -> Result<(), SnapshotError> {
        let (this, path) = (self.clone(), received.to_owned());
        let checked = self.shared.disk.spawn_blocking(move || {
            let header = file::check(this.files(), &path)?;
            let is_ours = header.cluster == this.shared.cluster && header.moment.last == last;
            if is_ours {
                Ok(())
            } else {
                Err(FileError::OtherSnapshot {
                    cluster: header.cluster,
                    last: header.moment.last,
                })
            }
        });
        let checked = checked.await.map_err(FileError::Io).flatten();
        checked.map_err(|source| SnapshotError::Damaged {
            path: received.to_owned(),
            source,
        })
    }

    /// Takes in a snapshot that another node sent: checks it, reads it, and makes it one of ours.
    pub(crate) fn take_in(&self, received: &Path) -> Result<(Watermarks, State), SnapshotError> {
        let (kept, state) = self.read(received)?;
        if received.parent() == Some(&*self.shared.directory) && !is_unfinished(received) {
            return Ok((kept, state));
        }
        Ok((self.adopt(received, kept.moment)?, state))
    }

    /// The disk they are on.
    pub(crate) fn disk(&self) -> &Disk {
        &self.shared.disk
    }

    fn files(&self) -> &dyn Files {
        &*self.shared.disk.files
    }

    fn unfinished(&self, kind: &str, moment: &AppliedState) -> PathBuf {
        self.shared
            .directory
            .join(format!("{UNFINISHED}{kind}-{}", name(moment.last)))
    }

    fn read(&self, path: &Path) -> Result<(Watermarks, State), SnapshotError> {
        let damaged = |source| SnapshotError::Damaged {
            path: path.to_owned(),
            source,
        };
        let (header, state, length) = file::read(self.files(), path).map_err(damaged)?;
        if header.cluster != self.shared.cluster {
            return Err(damaged(FileError::OtherSnapshot {
                cluster: header.cluster,
                last: header.moment.last,
            }));
        }
        Ok((
            Watermarks {
                moment: header.moment,
                file: SnapshotFile {
                    path: path.to_owned(),
                    length,
                },
            },
            state,
        ))
    }

    /// Gives a complete, synced file its name, and lets the oldest go.
    fn adopt(&self, written: &Path, moment: AppliedState) -> Result<Watermarks, SnapshotError> {
        let directory = &self.shared.directory;
        let path = directory.join(name(moment.last));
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
        let kept = Watermarks {
            moment,
            file: SnapshotFile {
                path: path.clone(),
                length,
            },
        };
        let mut newest = self.shared.newest.lock();
        if newest
            .as_ref()
            .is_none_or(|known| known.moment.last <= kept.moment.last)
        {
            *newest = Some(kept.clone());
        }
        drop(newest);
        self.forget_old();
        Ok(kept)
    }

    /// Removes all but the newest, and partial transfers of older ones. A failed removal costs space, not safety.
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

/// The name of the snapshot that ends with `last`; names sort as positions do.
fn name(last: Option<LogId>) -> String {
    let (index, term) = last.map_or((0, 0), |id| (id.index(), id.committed_leader_id().term));
    format!("{index:020}-{term:020}{SUFFIX}")
}

/// Creates the directory, for good: what a snapshot holds is no longer in the log.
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

/// Where the snapshots are, below the node's directory.
pub(crate) const SNAPSHOTS: &str = "snapshots";
