//! A write-ahead journal for frames that are not yet in sled. It is a fixed-size file that is overwritten repeatedly. A commit
//! costs one write and one fsync, without growing a file or waking sled's threads. When the journal is full, all of its frames
//! move to sled.
//!
//! Each frame follows the number of its slot. Slot numbers only rise, so a frame whose number does not follow the previous one is left over from an
//! earlier pass through the file. Leftovers contain data that clients wrote, so the numbers are keyed with a secret that only sled has: a client
//! cannot write bytes that parse as a frame.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::slots;
use crate::files::{File, Files, Fs, Open};
use crate::storage::engine::{Batch, EngineError, frame};

const NAME: &str = "journal";
/// The journal's size. It is small because a commit has to wait while a full journal moves to sled.
pub(super) const BYTES: usize = 256 << 10;
const SLOT_BYTES: usize = 8;

/// The journal file and the current write offset.
pub(super) struct Journal {
    path: PathBuf,
    file: Box<dyn File>,
    key: u64,
    end: usize,
}

/// Whether anything was ever written to the journal in `dir`.
pub(super) fn is_used(dir: &Path) -> Result<bool, EngineError> {
    let path = dir.join(NAME);
    match Fs.read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        read => {
            let written = read.map_err(EngineError::io("read", &path))?;
            Ok(written.iter().any(|byte| *byte != 0))
        }
    }
}

impl Journal {
    /// Opens or creates the journal. sled has the frames before slot `next`; all later frames are passed to `take` in order. They
    /// must be durable in sled before anything is appended to the journal.
    pub(super) fn open(
        dir: &Path,
        key: u64,
        next: u64,
        mut take: impl FnMut(Bytes, &Batch) -> Result<(), EngineError>,
    ) -> Result<Journal, EngineError> {
        let path = dir.join(NAME);
        let file = open_file(&path).map_err(EngineError::io("open", &path))?;
        let written = Bytes::from(Fs.read(&path).map_err(EngineError::io("read", &path))?);
        let (mut at, mut expected) = (0, None);
        while let Some(entry) = Entry::at(&written, key, at)
            && expected.is_none_or(|expected| expected == entry.slot)
        {
            let due = expected.unwrap_or(next).max(next);
            if entry.slot > due {
                break;
            }
            if entry.slot == due {
                take(entry.frame.clone(), &entry.batch)?;
            }
            at += SLOT_BYTES + entry.frame.len();
            expected = Some(entry.slot + slots::pieces(entry.frame.len()));
        }
        // Each frame was durable before the next was written. So a broken frame followed by a valid frame is corruption, not a torn write.
        let due = expected.unwrap_or(next).max(next);
        if Entry::any_after(&written, key, at, due) {
            let what = format!("{} at byte {at}", path.display());
            return Err(EngineError::damaged(what));
        }
        Ok(Journal {
            path,
            file,
            key,
            end: 0,
        })
    }

    /// Whether a frame of this size still fits.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.end + SLOT_BYTES + bytes <= BYTES
    }

    /// Writes the frame for `slot`, and returns once it would survive a power cut.
    pub(super) fn append(&mut self, slot: u64, frame: &[u8]) -> Result<(), EngineError> {
        let entry = [&(slot ^ self.key).to_be_bytes()[..], frame].concat();
        let written = self.file.write_all_at(&entry, self.end as u64);
        written
            .and_then(|()| self.file.sync_data())
            .map_err(EngineError::io("append to", &self.path))?;
        self.end += entry.len();
        Ok(())
    }

    /// Restarts at the beginning of the file. All frames must already be durable in sled.
    pub(super) fn start_over(&mut self) {
        self.end = 0;
    }
}

/// Opens the file and fills it to its full length, so that later writes change neither its size nor its block allocation.
fn open_file(path: &Path) -> io::Result<Box<dyn File>> {
    let how = match Fs.metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Open::Create,
        found => found.map(|_| Open::ReadWrite)?,
    };
    let file = Fs.open(path, how)?;
    let found = usize::try_from(file.len()?).unwrap_or(BYTES);
    if found < BYTES {
        file.write_all_at(&vec![0; BYTES - found], found as u64)?;
        file.sync_data()?;
        Fs.sync_dir(path.parent().unwrap_or(path))?;
    }
    Ok(file)
}

/// A journal entry: a slot number and its frame.
struct Entry {
    slot: u64,
    frame: Bytes,
    batch: Batch,
}

impl Entry {
    fn at(file: &Bytes, key: u64, at: usize) -> Option<Entry> {
        let slot = file.get(at..at + SLOT_BYTES)?;
        let slot = u64::from_be_bytes(slot.try_into().ok()?) ^ key;
        let rest = file.slice(at + SLOT_BYTES..);
        let (batch, bytes) = slots::find(&rest, slot)?;
        let frame = rest.slice(..usize::try_from(bytes).ok()?);
        Some(Entry { slot, frame, batch })
    }

    /// Whether an entry for `slot` or a later slot starts at or after the offset `from`.
    fn any_after(file: &Bytes, key: u64, from: usize, slot: u64) -> bool {
        frame::marks(file, from + SLOT_BYTES)
            .filter_map(|at| Entry::at(file, key, at - SLOT_BYTES))
            .any(|entry| entry.slot >= slot)
    }
}
