//! The guard file, outside the log's own files: this node's identity, its last vote, and how far its log reached. sled can lose everything and open
//! as if new; a node that then voted again could undo a majority's decision. So the store checks this file before it serves, and refuses to start if
//! the disk holds less.
//!
//! The file has two slots, each with a checksum and a sequence number, written alternately: a torn write leaves the other intact.

use std::io;
use std::path::{Path, PathBuf};

use prost::Message;
use quorate_proto::peer;

use super::engine::Head;
use super::log_store::StoreError;
use crate::files::{File, Files, Open};

/// The version of everything under the data directory that this build writes. A newer one is refused. With 2, sled's log lies in frames; with 3, the
/// newest of them lie in a journal.
const DISK_FORMAT: u32 = 3;
/// One page: large enough for all promises, small enough to be one write.
const SLOT_BYTES: usize = 4096;
const MARK: &[u8; 4] = b"QGRD";
const HEADER_BYTES: usize = 12;
const FILE: &str = "guard";

/// Everything this node must not forget, whatever happens to its log.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct GuardRecord {
    /// Which of the slots is the newer one.
    #[prost(uint64, tag = "1")]
    pub(crate) generation: u64,
    /// The version of everything under the data directory.
    #[prost(uint32, tag = "2")]
    pub(crate) disk_format: u32,
    /// The cluster this data belongs to.
    #[prost(string, tag = "3")]
    pub(crate) cluster_id: String,
    /// The node this data belongs to.
    #[prost(uint64, tag = "4")]
    pub(crate) node: u64,
    /// Drawn when the directory was created: an emptied disk under the same node id has another.
    #[prost(string, tag = "5")]
    pub(crate) store_id: String,
    /// Which engine keeps the log.
    #[prost(string, tag = "6")]
    pub(crate) engine: String,
    /// Whether the node has taken part in its cluster.
    #[prost(bool, tag = "7")]
    pub(crate) initialized: bool,
    /// The last vote: written here before it is written to the log.
    #[prost(message, optional, tag = "8")]
    pub(crate) vote: Option<peer::Vote>,
    /// The last vote that is known to be in the log as well.
    #[prost(message, optional, tag = "9")]
    pub(crate) confirmed_vote: Option<peer::Vote>,
    /// A position that the durable log has reached.
    #[prost(message, optional, tag = "10")]
    pub(crate) high_water: Option<peer::LogId>,
    /// The members that let this node in; those who founded their cluster have none.
    #[prost(message, repeated, tag = "11")]
    pub(crate) hosts: Vec<peer::Member>,
}

impl GuardRecord {
    /// Whether this node has voted or stored anything. Until then the settings decide which node the directory belongs to.
    pub(crate) fn is_initialized(&self) -> bool {
        self.initialized
            || self.vote.is_some()
            || self.confirmed_vote.is_some()
            || self.high_water.is_some()
            || !self.hosts.is_empty()
    }
}

/// The promises on disk. One owner writes them.
#[derive(Debug)]
pub(crate) struct Guard {
    path: PathBuf,
    file: Box<dyn File>,
    promises: GuardRecord,
    /// Which of the two slots was synced last. It is left alone until the other one is synced too.
    synced_slot: u64,
    /// Whether the promises are on disk for certain, not only with the system.
    is_synced: bool,
}

impl Guard {
    /// Opens the guard of a data directory; `None` if the directory has none.
    ///
    /// # Errors
    /// If the file cannot be read, is damaged in both slots, or was written by a newer version.
    pub(crate) fn open(files: &dyn Files, dir: &Path) -> Result<Option<Guard>, StoreError> {
        let Some((synced_slot, promises)) = read(files, dir)? else {
            return Ok(None);
        };
        let path = dir.join(FILE);
        let file = files.open(&path, Open::ReadWrite);
        let file = file.map_err(StoreError::guard(&path))?;
        // A record that was written without an fsync before a crash may be only in the page cache.
        file.sync_data().map_err(StoreError::guard(&path))?;
        let mut guard = Guard {
            path,
            file,
            promises,
            synced_slot,
            is_synced: true,
        };
        if guard.promises.disk_format < DISK_FORMAT {
            // Before anything is written in a form that older programs would take for a loss.
            guard.update(|promises| promises.disk_format = DISK_FORMAT)?;
        }
        Ok(Some(guard))
    }

    /// Reads the guard file of a data directory, even while another process has it open; `None` if there is none.
    ///
    /// # Errors
    /// As [`Guard::open`].
    pub(crate) fn peek(files: &dyn Files, dir: &Path) -> Result<Option<GuardRecord>, StoreError> {
        Ok(read(files, dir)?.map(|(_, promises)| promises))
    }

    /// Creates the guard of a new data directory, durable when this returns.
    ///
    /// # Errors
    /// If it cannot be written.
    pub(crate) fn create(
        files: &dyn Files,
        dir: &Path,
        promises: GuardRecord,
    ) -> Result<Guard, StoreError> {
        let promises = GuardRecord {
            generation: 0,
            disk_format: DISK_FORMAT,
            ..promises
        };
        let (path, draft) = (dir.join(FILE), dir.join("guard.new"));
        let write = || {
            let file = files.open(&draft, Open::Create)?;
            let slot = write_slot(&promises);
            file.write_all_at(&[slot.clone(), slot].concat(), 0)?;
            file.sync_data()?;
            files.rename(&draft, &path)?;
            files.sync_dir(dir)?;
            Ok(file)
        };
        let file = write().map_err(StoreError::guard(&path))?;
        Ok(Guard {
            path,
            file,
            promises,
            synced_slot: 0,
            is_synced: true,
        })
    }

    /// The current record.
    pub(crate) fn promises(&self) -> &GuardRecord {
        &self.promises
    }

    /// Changes the promises; durable when this returns.
    ///
    /// # Errors
    /// If the slot cannot be written or synced. The node must stop then.
    pub(crate) fn update(
        &mut self,
        change: impl FnOnce(&mut GuardRecord),
    ) -> Result<(), StoreError> {
        self.note(change)?;
        self.file
            .sync_data()
            .map_err(StoreError::guard(&self.path))?;
        self.synced_slot = self.spare_slot();
        self.is_synced = true;
        Ok(())
    }

    /// Changes the promises without waiting for the disk: a process that dies leaves them behind, a power cut may not, and then
    /// those that were synced last hold.
    ///
    /// # Errors
    /// If the slot cannot be written. The node must stop then.
    pub(crate) fn note(&mut self, change: impl FnOnce(&mut GuardRecord)) -> Result<(), StoreError> {
        change(&mut self.promises);
        self.promises.generation += 1;
        self.is_synced = false;
        let at = self.spare_slot() * SLOT_BYTES as u64;
        self.file
            .write_all_at(&write_slot(&self.promises), at)
            .map_err(StoreError::guard(&self.path))
    }

    /// Whether the promises are on disk for certain.
    pub(crate) fn is_synced(&self) -> bool {
        self.is_synced
    }

    fn spare_slot(&self) -> u64 {
        1 - self.synced_slot
    }

    /// Whether the log that was found keeps what is promised here.
    ///
    /// A crash between the two writes of a vote leaves the log one vote behind: that is no loss, the guard has it. A log behind
    /// the confirmed vote is an older copy, or empty.
    ///
    /// # Errors
    /// What is lost.
    pub(crate) fn check(&self, head: &Head) -> Result<(), Loss> {
        let promises = &self.promises;
        let has_promised = promises.initialized
            || promises.confirmed_vote.is_some()
            || promises.high_water.is_some();
        if has_promised && head.is_empty() {
            return Err(Loss::Everything);
        }
        if let Some(confirmed) = promises.confirmed_vote {
            let age = |vote: peer::Vote| (vote.term, vote.committed);
            match head.vote {
                Some(found) if age(found) >= age(confirmed) => {}
                found => {
                    return Err(Loss::Vote {
                        promised: confirmed.term,
                        found: found.map_or(0, |vote| vote.term),
                    });
                }
            }
        }
        if let Some(promised) = promises.high_water {
            let end = head.end();
            if end.is_none_or(|end| end.index < promised.index || end.term < promised.term) {
                return Err(Loss::Tail {
                    promised: promised.index,
                    found: end.map(|end| end.index),
                });
            }
        }
        Ok(())
    }
}

/// How a log falls short of what its node promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The log is empty.
    #[error("the log is empty, but this node has already voted or stored entries")]
    Everything,
    /// The vote is older than the promised one.
    #[error("the log's last vote is of term {found}, but this node voted in term {promised}")]
    Vote {
        /// The term of the promised vote.
        promised: u64,
        /// The term of the vote that is there; 0 if there is none.
        found: u64,
    },
    /// The log ends too early.
    #[error("the log ends at {}, but this node stored entries up to {promised}", .found.unwrap_or_default())]
    Tail {
        /// The index that the log had reached.
        promised: u64,
        /// The index at which it ends.
        found: Option<u64>,
    },
}

/// The newest slot that is whole, and its number.
fn read(files: &dyn Files, dir: &Path) -> Result<Option<(u64, GuardRecord)>, StoreError> {
    let path = dir.join(FILE);
    let bytes = match files.read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(StoreError::guard(&path))?,
    };
    let slots = (0..).zip(bytes.chunks(SLOT_BYTES));
    let newest = slots
        .filter_map(|(number, slot)| Some((number, read_slot(slot)?)))
        .max_by_key(|(_, promises)| promises.generation);
    let (number, promises) = newest.ok_or(StoreError::GuardDamaged { path })?;
    if promises.disk_format > DISK_FORMAT {
        return Err(StoreError::TooNew {
            found: promises.disk_format,
            known: DISK_FORMAT,
        });
    }
    Ok(Some((number, promises)))
}

fn write_slot(promises: &GuardRecord) -> Vec<u8> {
    let body = promises.encode_to_vec();
    assert!(
        HEADER_BYTES + body.len() <= SLOT_BYTES,
        "ids and positions fit a slot many times over"
    );
    let length = u32::try_from(body.len()).expect("it fits a slot");
    let mut slot = [
        &MARK[..],
        &length.to_be_bytes(),
        &crc32c::crc32c(&body).to_be_bytes(),
        &body,
    ]
    .concat();
    slot.resize(SLOT_BYTES, 0);
    slot
}

fn read_slot(slot: &[u8]) -> Option<GuardRecord> {
    let header = slot
        .get(..HEADER_BYTES)
        .filter(|header| &header[..4] == MARK)?;
    let length = u32::from_be_bytes(header[4..8].try_into().ok()?) as usize;
    let body = slot.get(HEADER_BYTES..HEADER_BYTES + length)?;
    if header[8..] != crc32c::crc32c(body).to_be_bytes() {
        return None;
    }
    GuardRecord::decode(body).ok()
}
