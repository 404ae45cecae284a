//! The log in sled 0.34.7, by the rules that make it survive power cuts (measured, not assumed):
//!
//! - 16 MiB segments and values of at most 192 KiB, so that no page ever becomes a "blob" file, which sled never syncs;
//! - `flush` alone is not durable on Linux: after it we sync sled's file ourselves;
//! - one tree, and one frame for each group commit, so that vote and entries cannot be reordered or torn apart;
//! - the half-written snapshots a crash leaves are removed before opening, which sled itself forgets and then fails on.
//!
//! And by those that keep it cheap: sled has every write done by a pool of threads, all of which it wakes, so it gets many commits at once, and a file of our own
//! keeps them until then (`journal`); and no value is written twice (`slots`).
//!
//! sled does not notice that it lost everything; the guard file does (`guard`).

mod chunks;
mod journal;
mod notes;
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

/// Above a quarter of this a page goes to a blob file; 16 MiB is the most sled takes.
const SEGMENT_BYTES: usize = 16 << 20;
/// Recent entries are cached above the engine; sled's own cache serves old ones, and its cleaning of the file, which has no use for it.
const CACHE_BYTES: u64 = 4 << 20;
/// sled reclaims segments mostly in its flusher thread; this is the interval that passed the power-cut runs.
const FLUSH_EVERY_MS: u64 = 500;
/// How often, and how far apart, a database is tried that this process has only just closed: ten seconds in all, which only a
/// stalled machine needs.
const LOCK_TRIES: u32 = 200;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// A log in a sled database of its own.
pub(super) struct SledLog {
    dir: PathBuf,
    db: sled::Db,
    /// sled's one file, opened once more to be synced.
    file: File,
    runs: RwLock<Runs<Place>>,
    /// By their first slots: frames that only the journal has.
    ahead: RwLock<BTreeMap<u64, (Span, Bytes)>>,
    tail: Mutex<Tail>,
}

/// Where a run lies.
#[derive(Clone, Copy, Debug)]
enum Place {
    /// In a frame.
    Frame(Span),
    /// In a chunk of so many pieces, from before there were frames.
    Chunk(u16),
}

/// What only the writer needs.
struct Tail {
    slots: Slots,
    journal: Journal,
    /// All that was said but where the records lie.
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

        let mut runs = chunks::scan(&db)?;
        let (mut head, needed) = notes::read(&db)?;
        let mut take = |span, batch: &Batch, bytes| {
            check_records(runs.next_kept(batch), batch)?;
            head.absorb(batch);
            runs.apply(batch, Place::Frame(span), bytes);
            Ok(())
        };
        let mut slots = Slots::open(&db, needed, &mut take)?;
        let key = match notes::journal_key(&db)? {
            Some(key) => key,
            None if journal::is_used(dir)? => {
                let what = format!("{} does not match the journal", path.display());
                return Err(EngineError::damaged(what));
            }
            None => notes::make_journal_key(&db)?,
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

    /// The records of a run. It may have been cut short since it was written.
    fn load(&self, run: Run<Place>) -> Result<Vec<Record>, EngineError> {
        let mut records = match run.place {
            Place::Frame(span) => self.load_frame(span)?.records,
            Place::Chunk(pieces) => chunks::read(&self.db, run.first, pieces)?,
        };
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

    /// Gives sled what only the journal has.
    fn hand_over(&self, slots: &mut Slots) -> Result<(), EngineError> {
        for (span, frame) in self.ahead.read().values() {
            slots.write(&self.db, *span, frame)?;
        }
        self.ahead.write().clear();
        Ok(())
    }

    /// Makes durable what sled was given.
    fn sync(&self) -> Result<(), EngineError> {
        self.db.flush().map_err(in_sled("flush"))?;
        self.file
            .sync_data()
            .map_err(EngineError::io("sync", &self.dir))
    }

    /// After a purge: notes from which frame on the log is needed, and all that those before it said besides records. A crash may come between any two steps.
    fn give_up(&self, tail: &mut Tail) -> Result<(), EngineError> {
        let first = self.runs.read().first();
        let needed = match first.map(|run| (run.first, run.place)) {
            // As long as there are chunks all frames are needed: they may say where chunks were cut.
            Some((first, Place::Chunk(_))) => return chunks::remove_before(&self.db, first),
            Some((_, Place::Frame(span))) => span.first,
            None => tail.slots.next(),
        };
        chunks::remove_before(&self.db, u64::MAX)?;
        notes::write(&self.db, &tail.head, needed)?;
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
        self.runs.write().apply(batch, Place::Frame(span), bytes);
        if batch.purged.is_none() && !tail.slots.is_removing() && tail.journal.has_room(frame.len())
        {
            return tail.journal.append(span.first, &frame);
        }
        self.hand_over(&mut tail.slots)?;
        if batch.purged.is_some() {
            self.give_up(tail)?;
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
            disk::weigh(&Fs, &self.dir).map_err(EngineError::io("measure", &self.dir))?;
        let (blob_bytes, blob_files) =
            disk::weigh(&Fs, &blobs).map_err(EngineError::io("measure", &blobs))?;
        Ok(Footprint {
            bytes: bytes + blob_bytes,
            blob_files,
        })
    }
}

/// Opens the database. The data directory's lock keeps other processes out, so a lock of sled's can only be an earlier handle of
/// this process, which sled's own threads let go a little after it was dropped: that is worth waiting for.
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

/// Removes what a crash during sled's own start leaves behind; the next start would take it for damage.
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
