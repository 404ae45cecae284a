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

/// The version of the data directory's format. A newer version is rejected. Version 2 stores sled's log in frames, and version 3
/// adds the journal.
const DISK_FORMAT: u32 = 3;
/// A slot is one page: large enough for the record, and small enough for a single write.
const SLOT_BYTES: usize = 4096;
const MARK: &[u8; 4] = b"QGRD";
const HEADER_BYTES: usize = 12;
const FILE: &str = "guard";

/// Everything this node must not forget, whatever happens to its log.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct GuardRecord {
    /// A sequence number that identifies the newer slot.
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
    /// A random id generated when the directory was created. A wiped disk gets a new store id, even with the same node id.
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
    /// The members that admitted this node. Empty for a founder.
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

/// The open guard file. It has a single writer.
#[derive(Debug)]
pub(crate) struct Guard {
    path: PathBuf,
    file: Box<dyn File>,
    record: GuardRecord,
    /// Which of the two slots was synced last. It is left alone until the other one is synced too.
    synced_slot: u64,
    /// Whether the current record has been fsynced.
    is_synced: bool,
}

impl Guard {
    /// Opens the guard of a data directory; `None` if the directory has none.
    ///
    /// # Errors
    /// If the file cannot be read, is damaged in both slots, or was written by a newer version.
    pub(crate) fn open(files: &dyn Files, dir: &Path) -> Result<Option<Guard>, StoreError> {
        let Some((synced_slot, record)) = read(files, dir)? else {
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
            record,
            synced_slot,
            is_synced: true,
        };
        if guard.record.disk_format < DISK_FORMAT {
            // Raise the version before writing anything in the new format, which older programs would mistake for data loss.
            guard.update(|record| record.disk_format = DISK_FORMAT)?;
        }
        Ok(Some(guard))
    }

    /// Reads the guard file of a data directory, even while another process has it open; `None` if there is none.
    ///
    /// # Errors
    /// As [`Guard::open`].
    pub(crate) fn peek(files: &dyn Files, dir: &Path) -> Result<Option<GuardRecord>, StoreError> {
        Ok(read(files, dir)?.map(|(_, record)| record))
    }

    /// Creates the guard of a new data directory, durable when this returns.
    ///
    /// # Errors
    /// If it cannot be written.
    pub(crate) fn create(
        files: &dyn Files,
        dir: &Path,
        record: GuardRecord,
    ) -> Result<Guard, StoreError> {
        let record = GuardRecord {
            generation: 0,
            disk_format: DISK_FORMAT,
            ..record
        };
        let (path, draft) = (dir.join(FILE), dir.join("guard.new"));
        let write = || {
            let file = files.open(&draft, Open::Create)?;
            let slot = write_slot(&record);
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
            record,
            synced_slot: 0,
            is_synced: true,
        })
    }

    /// The current record.
    pub(crate) fn record(&self) -> &GuardRecord {
        &self.record
    }

    /// Changes the record, and fsyncs it.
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

    /// Changes the record without an fsync. The change survives a process crash. After a power cut, the last synced record may apply instead.
    ///
    /// # Errors
    /// If the slot cannot be written. The node must stop then.
    pub(crate) fn note(&mut self, change: impl FnOnce(&mut GuardRecord)) -> Result<(), StoreError> {
        change(&mut self.record);
        self.record.generation += 1;
        self.is_synced = false;
        let at = self.spare_slot() * SLOT_BYTES as u64;
        self.file
            .write_all_at(&write_slot(&self.record), at)
            .map_err(StoreError::guard(&self.path))
    }

    /// Whether the current record has been fsynced.
    pub(crate) fn is_synced(&self) -> bool {
        self.is_synced
    }

    fn spare_slot(&self) -> u64 {
        1 - self.synced_slot
    }

    /// Checks that the log still has the vote and entries that this record lists.
    ///
    /// A crash between the two writes of a vote leaves the log one vote behind. That is not a loss, because the guard has the
    /// vote. A log that is behind the confirmed vote is an older copy, or is empty.
    ///
    /// # Errors
    /// A [`Loss`] that describes the missing data.
    pub(crate) fn check(&self, head: &Head) -> Result<(), Loss> {
        let record = &self.record;
        let has_promised =
            record.initialized || record.confirmed_vote.is_some() || record.high_water.is_some();
        if has_promised && head.is_empty() {
            return Err(Loss::Everything);
        }
        if let Some(confirmed) = record.confirmed_vote {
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
        if let Some(promised) = record.high_water {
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

/// Data that a node acknowledged but no longer has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// The log is empty.
    #[error("the log is empty, but this node has already voted or stored entries")]
    Everything,
    /// The stored vote is older than a vote that the node cast.
    #[error("the log's last vote is of term {found}, but this node voted in term {promised}")]
    Vote {
        /// The term of the vote that the node cast.
        promised: u64,
        /// The term of the stored vote; 0 if there is none.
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

/// Returns the number and the record of the newest valid slot.
fn read(files: &dyn Files, dir: &Path) -> Result<Option<(u64, GuardRecord)>, StoreError> {
    let path = dir.join(FILE);
    let bytes = match files.read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(StoreError::guard(&path))?,
    };
    let slots = (0..).zip(bytes.chunks(SLOT_BYTES));
    let newest = slots
        .filter_map(|(number, slot)| Some((number, read_slot(slot)?)))
        .max_by_key(|(_, record)| record.generation);
    let (number, record) = newest.ok_or(StoreError::GuardDamaged { path })?;
    if record.disk_format > DISK_FORMAT {
        return Err(StoreError::TooNew {
            found: record.disk_format,
            known: DISK_FORMAT,
        });
    }
    Ok(Some((number, record)))
}

fn write_slot(record: &GuardRecord) -> Vec<u8> {
    let body = record.encode_to_vec();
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
