//! The storage engine interface, which commits batches durably and reads records back.
//!
//! There are two engines: sled (`sled_log`) and plain segment files (`segments`). Engines are synchronous and have a single
//! writer thread. They know nothing about Raft except terms and indexes.

mod batch;
mod disk;
mod frame;
mod runs;
mod segments;
mod sled_log;
#[cfg(test)]
mod tests;

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::peer;

use crate::files::Files;

pub(crate) use batch::{Batch, Record};

/// The largest command that may be proposed. It keeps one entry from stalling a group commit and fits a peer message.
pub(crate) const COMMAND_BYTES_MAX: usize = 1 << 20;
/// The largest record that an engine takes: a command and its envelope. Proposers check the command's size, so a larger record is a bug and stops the
/// node.
const RECORD_BYTES_MAX: usize = COMMAND_BYTES_MAX + 4096;

/// Keeps the log, the vote and the small catalogue on disk. One thread calls `commit`; any thread may `read`.
pub(crate) trait LogEngine: Send + Sync + 'static {
    /// Writes the batch atomically, and returns once it is durable.
    ///
    /// # Errors
    /// Every error is fatal: the disk's content is unknown, so the engine must not be written again.
    fn commit(&self, batch: &Batch) -> Result<(), EngineError>;

    /// Reads consecutive records from `first` to `last`, stopping early once their size reaches `bytes`. Returns at least one record.
    ///
    /// # Errors
    /// If a record in the range is absent or damaged.
    fn read(&self, first: u64, last: u64, bytes: usize) -> Result<Vec<Record>, EngineError>;

    /// The first index of the longest log suffix that fits in `bytes` on disk. If nothing fits, returns the index after the last record.
    fn within(&self, bytes: u64) -> u64;

    /// The engine's disk usage, for the metrics.
    ///
    /// # Errors
    /// If the directory cannot be read.
    fn footprint(&self) -> Result<Footprint, EngineError>;
}

/// The log's metadata, as found when the engine was opened.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Head {
    /// The last vote written.
    pub(crate) vote: Option<peer::Vote>,
    /// The last commit position written; entries beyond it may be committed as well.
    pub(crate) committed: Option<peer::LogId>,
    /// The last entry that was purged because a snapshot covers it.
    pub(crate) purged: Option<peer::LogId>,
    /// The index of the first unpurged record, if any.
    pub(crate) first: Option<u64>,
    /// The id of the last record, if any.
    pub(crate) last: Option<peer::LogId>,
    /// Small named values, such as which snapshot is current.
    pub(crate) catalogue: BTreeMap<String, Bytes>,
}

impl Head {
    /// Where the log ends: at its last record, or where it was purged.
    pub(crate) fn end(&self) -> Option<peer::LogId> {
        self.last.or(self.purged)
    }

    /// Whether nothing was ever written.
    pub(crate) fn is_empty(&self) -> bool {
        *self == Head::default()
    }

    /// Sets the range of records that the engine found, excluding purged records.
    fn locate(&mut self, first: Option<u64>, last: Option<peer::LogId>) -> Result<(), EngineError> {
        let begin = self.purged.map_or(0, |purged| purged.index + 1);
        self.last = last.filter(|last| last.index >= begin);
        self.first = self.last.and(first).map(|first| first.max(begin));
        // Only a log that was never purged may begin anywhere.
        match self.first {
            Some(first) if self.purged.is_some() && first > begin => Err(EngineError::damaged(
                format!("records {begin} to {} are absent", first - 1),
            )),
            _ => Ok(()),
        }
    }

    /// Applies the batch's metadata. The engine tracks the records itself.
    fn absorb(&mut self, batch: &Batch) {
        self.vote = batch.vote.or(self.vote);
        self.committed = batch.committed.or(self.committed);
        self.purged = batch.purged.or(self.purged);
        for change in &batch.catalogue {
            match &change.value {
                Some(value) => self.catalogue.insert(change.name.clone(), value.clone()),
                None => self.catalogue.remove(&change.name),
            };
        }
    }
}

/// Disk space and files of an engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// Bytes of all its files.
    pub(crate) bytes: u64,
    /// Files that sled keeps outside its log and never syncs. Must stay 0.
    pub(crate) blob_files: u64,
}

/// A storage engine failure. It is never retried: see [`LogEngine::commit`].
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A file operation failed.
    #[error("cannot {doing} {}", path.display())]
    Io {
        /// The operation that failed.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// sled failed.
    #[error("cannot {doing} in sled")]
    Sled {
        /// The operation that failed.
        doing: &'static str,
        /// sled's error.
        source: sled::Error,
    },
    /// The disk does not hold what was written to it.
    #[error("the log is damaged: {what}")]
    Damaged {
        /// The damage, and its place.
        what: String,
    },
    /// A requested record does not exist.
    #[error("record {index} is not in the log")]
    Missing {
        /// Its index.
        index: u64,
    },
    /// A record is larger than an engine takes.
    #[error("record {index} of {bytes} bytes exceeds the limit of {RECORD_BYTES_MAX}")]
    TooLarge {
        /// Its index.
        index: u64,
        /// Its size.
        bytes: usize,
    },
    /// A record would leave a hole.
    #[error("record {index} does not follow the log, which ends before {next}")]
    Gap {
        /// Its index.
        index: u64,
        /// The expected index.
        next: u64,
    },
    /// The library under the engine panicked.
    #[error("the log engine panicked: {message}")]
    Panicked {
        /// The panic message.
        message: String,
    },
}

impl EngineError {
    /// For `map_err` on file operations.
    fn io(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> EngineError {
        move |source| EngineError::Io {
            doing,
            path: path.to_owned(),
            source,
        }
    }

    /// The kind of the I/O error, if that is the cause. Otherwise `InvalidData`, which only damage or a bug can cause.
    pub(crate) fn kind(&self) -> io::ErrorKind {
        match self {
            EngineError::Io { source, .. }
            | EngineError::Sled {
                source: sled::Error::Io(source),
                ..
            } => source.kind(),
            EngineError::Sled { .. }
            | EngineError::Damaged { .. }
            | EngineError::Missing { .. }
            | EngineError::TooLarge { .. }
            | EngineError::Gap { .. }
            | EngineError::Panicked { .. } => io::ErrorKind::InvalidData,
        }
    }

    fn damaged(what: impl Into<String>) -> EngineError {
        EngineError::Damaged { what: what.into() }
    }
}

/// Which engine keeps a node's log. Chosen once for a data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EngineKind {
    /// sled 0.34, with the precautions described in `sled_log`.
    #[default]
    Sled,
    /// Quorate's own append-only segment files.
    Segments,
}

impl EngineKind {
    /// Its name in the settings and in the guard file.
    pub fn name(self) -> &'static str {
        match self {
            EngineKind::Sled => "sled",
            EngineKind::Segments => "segments",
        }
    }

    /// Opens the log in `dir`, verifies all of it, and returns its metadata. A panic on corrupt data is returned as an error. The
    /// sled engine ignores `files`.
    ///
    /// # Errors
    /// If the log cannot be read or is damaged.
    pub(crate) fn open(
        self,
        files: &Arc<dyn Files>,
        dir: &Path,
    ) -> Result<(Box<dyn LogEngine>, Head), EngineError> {
        guarded(|| {
            Ok(match self {
                EngineKind::Sled => {
                    let (engine, head) = sled_log::SledLog::open(dir)?;
                    (Box::new(engine) as Box<dyn LogEngine>, head)
                }
                EngineKind::Segments => {
                    let (engine, head) = segments::Segments::open(Arc::clone(files), dir)?;
                    (Box::new(engine) as Box<dyn LogEngine>, head)
                }
            })
        })
    }
}

/// An unknown engine name.
#[derive(Debug, thiserror::Error)]
#[error("no log engine is called {0:?}; there are \"sled\" and \"segments\"")]
pub struct UnknownEngine(String);

impl FromStr for EngineKind {
    type Err = UnknownEngine;

    fn from_str(word: &str) -> Result<Self, UnknownEngine> {
        [EngineKind::Sled, EngineKind::Segments]
            .into_iter()
            .find(|kind| kind.name() == word)
            .ok_or_else(|| UnknownEngine(word.to_owned()))
    }
}

/// Runs `work`, turning a panic into an error. After a panic, the engine must not be used again.
pub(crate) fn guarded<T>(work: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        Err(EngineError::Panicked {
            message: message_of(&*panic),
        })
    })
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "without a message".to_owned())
}

impl std::fmt::Display for EngineKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl serde::Serialize for EngineKind {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for EngineKind {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}
