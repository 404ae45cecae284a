//! A log engine that uses sled 0.34.7. Power-cut tests show that it needs these precautions to be durable:
//!
//! - Segments are 16 MiB and values are at most 192 KiB, so that no page becomes a "blob" file, which sled never syncs.
//! - sled's `flush` is not durable on Linux, so the engine also fsyncs sled's file.
//! - There is one tree, and one frame per group commit, so that votes and entries cannot be reordered or torn apart.
//! - sled's half-written snapshots are removed before opening. sled leaves them after a crash and then fails on them.
//!
//! Two more measures keep it fast. Every write to sled wakes its whole thread pool, so commits first go to a separate file and
//! reach sled in bulk (`journal`). The key layout prevents sled from rewriting values (`slots`).
//!
//! sled cannot detect that it has lost all of its data. The guard file detects that (`guard`).

mod journal;
mod metadata;
mod slots;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use journal::Journal;
use parking_lot::{Mutex, RwLock};
use slots::{Slots, Span};

use super::runs::{Run, Runs, check_records, read_runs};
use super::{Batch, EngineError, Footprint, Head, LogEngine, Record, disk};
use crate::files::Fs;

/// sled's segment size, set to its maximum. A page larger than a quarter of a segment becomes a blob file.
const SEGMENT_BYTES: usize = 16 << 20;
/// sled's cache is small because the log store caches recent entries. Only reads of old entries benefit from it; sled's file
/// cleanup does not.
const CACHE_BYTES: u64 = 4 << 20;
/// sled reclaims segments mostly in its flusher thread; this is the interval that passed the power-cut runs.
const FLUSH_EVERY_MS: u64 = 500;
/// How often to try opening a database that this process has just closed. With `LOCK_PAUSE`, this allows ten seconds, which only
/// a stalled machine needs.
const LOCK_TRIES: u32 = 200;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// A log in a sled database of its own.
pub(super) struct SledLog {
    dir: PathBuf,
    db: sled::Db,
    /// A second handle to sled's data file, used for fsync.
    file: File,
    runs: RwLock<Runs<Span>>,
    /// Frames that are in the journal but not yet in sled, by first slot.
    ahead: RwLock<BTreeMap<u64, (Span, Bytes)>>,
    tail: Mutex<Tail>,
}

/// State that only the writer uses.
struct Tail {
    slots: Slots,
    journal: Journal,
    /// The log's metadata. Its record positions are not kept up to date.
    head: Head,
}

impl SledLog {
    /// Opens or creates the database and reads all of it.
    pub(super) fn open(dir: &Path) -> Result<(SledLog, Head), EngineError> {
        fs::create_dir_all(dir).map_err(EngineError::io("create", dir))?;
        remove_half_snapshots(dir)?;
        let db = open_db(dir)?;
        let path = dir.join("db");
        let file = File::open(&path).map_err(EngineError::io("open", &path))?;
        db.flush().map_err(in_sled("flush"))?;
        disk::sync_files(&Fs, dir).map_err(EngineError::io("sync", dir))?;

        let mut runs = Runs::default();
        let (mut head, needed) = metadata::read(&db)?;
        let mut take = |span, batch: &Batch, bytes| {
            check_records(runs.next_kept(batch), batch)?;
            head.absorb(batch);
            runs.apply(batch, span, bytes);
            Ok(())
        };
        let mut slots = Slots::open(&db, needed, &mut take)?;
        let key = match metadata::journal_key(&db)? {
            Some(key) => key,
            None if journal::is_used(dir)? => {
                let what = format!("{} does not match the journal", path.display());
                return Err(EngineError::damaged(what));
            }
            None => metadata::make_journal_key(&db)?,
        };
        let journal = Journal::open(dir, key, slots.next(), |frame, batch| {
            let span = slots.take(frame.len());
            slots.write(&db, span, &frame)?;
            take(span, batch, frame.len() as u64)
        })?;
        let (first, next) = (runs.first().map(|run| run.first), runs.next());
        let engine = SledLog {
            dir: dir.to_owned(),
            db,
            file,
            runs: RwLock::new(runs),
            ahead: RwLock::default(),
            tail: Mutex::new(Tail {
                slots,
                journal,
                head: head.clone(),
            }),
        };
        engine.sync()?;
        let last = next
            .map(|next| engine.read(next - 1, next - 1, 1))
            .transpose()?;
        head.locate(
            first,
            last.and_then(|records| records.first().map(Record::id)),
        )?;
        Ok((engine, head))
    }

    /// Loads the records of a run, excluding any that were truncated after the run was written.
    fn load(&self, run: Run<Span>) -> Result<Vec<Record>, EngineError> {
        let mut records = self.load_frame(run.place)?.records;
        records.retain(|record| (run.first..=run.last).contains(&record.index));
        Ok(records)
    }

    fn load_frame(&self, span: Span) -> Result<Batch, EngineError> {
        let ahead = self.ahead.read().get(&span.first).cloned();
        match ahead {
            Some((_, frame)) => slots::decode(&frame, span.first),
            None => slots::read(&self.db, span),
        }
    }

    /// Copies the journal's pending frames into sled.
    fn drain_journal(&self, slots: &mut Slots) -> Result<(), EngineError> {
        for (span, frame) in self.ahead.read().values() {
            slots.write(&self.db, *span, frame)?;
        }
        self.ahead.write().clear();
        Ok(())
    }

    /// Makes all writes to sled durable.
    fn sync(&self) -> Result<(), EngineError> {
        self.db.flush().map_err(in_sled("flush"))?;
        self.file
            .sync_data()
            .map_err(EngineError::io("sync", &self.dir))
    }

    /// Frees space after a purge. Saves the metadata and the first slot that is still needed, then releases earlier frames. A
    /// crash between any two steps is safe.
    fn release_purged(&self, tail: &mut Tail) -> Result<(), EngineError> {
        let first = self.runs.read().first();
        let needed = first.map_or(tail.slots.next(), |run| run.place.first);
        metadata::write(&self.db, &tail.head, needed)?;
        tail.slots.release_before(needed);
        Ok(())
    }
}

impl LogEngine for SledLog {
    /// A failed write leaves the index ahead of the disk, which does no harm: nothing is read or written after it.
    fn commit(&self, batch: &Batch) -> Result<(), EngineError> {
        let mut tail = self.tail.lock();
        let tail = &mut *tail;
        check_records(self.runs.read().next_after(batch), batch)?;
        let (span, frame) = tail.slots.assign(batch);
        self.ahead.write().insert(span.first, (span, frame.clone()));
        tail.head.absorb(batch);
        let bytes = frame.len() as u64;
        self.runs.write().apply(batch, span, bytes);
        if batch.purged.is_none() && !tail.slots.is_removing() && tail.journal.has_room(frame.len())
        {
            return tail.journal.append(span.first, &frame);
        }
        self.drain_journal(&mut tail.slots)?;
        if batch.purged.is_some() {
            self.release_purged(tail)?;
        }
        tail.slots.remove_some(&self.db)?;
        self.sync()?;
        tail.journal.start_over();
        Ok(())
    }

    fn read(&self, first: u64, last: u64, bytes: usize) -> Result<Vec<Record>, EngineError> {
        read_runs(&self.runs, (first, last), bytes, |run| self.load(run))
    }

    fn within(&self, bytes: u64) -> u64 {
        self.runs.read().within(bytes)
    }

    fn footprint(&self) -> Result<Footprint, EngineError> {
        let blobs = self.dir.join("blobs");
        let (bytes, _) =
            disk::usage(&Fs, &self.dir).map_err(EngineError::io("measure", &self.dir))?;
        let (blob_bytes, blob_files) =
            disk::usage(&Fs, &blobs).map_err(EngineError::io("measure", &blobs))?;
        Ok(Footprint {
            bytes: bytes + blob_bytes,
            blob_files,
        })
    }
}

/// Opens the database, waiting for sled's lock. The data directory's lock excludes other processes, so only an earlier handle in
/// this process can hold sled's lock. sled's threads release it shortly after that handle is dropped.
#[expect(
    clippy::disallowed_methods,
    reason = "opening a store blocks its thread anyway, and is not simulated"
)]
fn open_db(dir: &Path) -> Result<sled::Db, EngineError> {
    let config = sled::Config::new()
        .path(dir)
        .segment_size(SEGMENT_BYTES)
        .flush_every_ms(Some(FLUSH_EVERY_MS))
        .mode(sled::Mode::HighThroughput)
        .cache_capacity(CACHE_BYTES);
    for _ in 1..LOCK_TRIES {
        match config.open() {
            Err(sled::Error::Io(error)) if error.to_string().contains("could not acquire lock") => {
                thread::sleep(LOCK_PAUSE);
            }
            opened => return opened.map_err(in_sled("open")),
        }
    }
    config.open().map_err(in_sled("open"))
}

/// Removes the partial snapshots left by a crash while sled was starting. sled would treat them as corruption.
fn remove_half_snapshots(dir: &Path) -> Result<(), EngineError> {
    let entries = fs::read_dir(dir).map_err(EngineError::io("list", dir))?;
    for entry in entries {
        let path = entry.map_err(EngineError::io("list", dir))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            fs::remove_file(&path).map_err(EngineError::io("remove", &path))?;
        }
    }
    Ok(())
}

fn in_sled(doing: &'static str) -> impl FnOnce(sled::Error) -> EngineError {
    move |source| EngineError::Sled { doing, source }
}
