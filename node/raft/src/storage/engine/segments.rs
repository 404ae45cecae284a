//! A log engine that uses append-only segment files. Each commit appends one checksummed frame to the newest segment and calls
//! fdatasync. A new segment starts with a copy of the log's metadata, so older segments can be deleted once their records are
//! purged.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use quorate_bugs::{Bug, is_seeded};

use super::batch::CatalogueChange;
use super::frame::{self, Found, FramePosition};
use super::runs::{Runs, check_records, read_runs};
use super::{Batch, EngineError, Footprint, Head, LogEngine, Record, disk};
use crate::files::{File, Files, Open};

/// A segment is closed once it is this long: large enough that closing is rare, small enough that purging frees space soon.
const SEGMENT_BYTES: u64 = 16 << 20;
const SUFFIX: &str = "segment";

/// A log in segment files.
pub(super) struct Segments {
    files: Arc<dyn Files>,
    dir: PathBuf,
    /// Maps each range of record indexes to the frame that holds it.
    runs: RwLock<Runs<FramePosition>>,
    tail: Mutex<Tail>,
}

/// State that only the writer uses.
struct Tail {
    file: Box<dyn File>,
    /// Where the next frame goes.
    position: FramePosition,
    /// The oldest segment that is still there.
    oldest: u64,
    /// The metadata that a new segment starts with. Its record positions are not kept up to date.
    head: Head,
}

impl Segments {
    /// Opens or creates the segments and reads all of them.
    pub(super) fn open(files: Arc<dyn Files>, dir: &Path) -> Result<(Segments, Head), EngineError> {
        files
            .create_dir_all(dir)
            .map_err(EngineError::io("create", dir))?;
        disk::sync_files(&*files, dir).map_err(EngineError::io("sync", dir))?;
        let all = list_segments(&*files, dir)?;
        // A power cut can bring back a deleted segment. Segments before a gap in the numbering are such leftovers, and are not needed.
        let (leftovers, segments) = split_at_last_gap(&all);
        let Replay {
            mut head,
            runs,
            oldest,
            end,
        } = Replay::run(&*files, dir, segments)?;
        let tail = match end {
            // The newest segment has no complete frame: a crash interrupted its creation.
            Some(FramePosition { segment, offset: 0 }) => {
                start_segment(&*files, dir, segment, oldest, head.clone())?
            }
            Some(position) => Tail {
                file: cut_tail(&*files, dir, position)?,
                position,
                oldest,
                head: head.clone(),
            },
            None => start_segment(&*files, dir, 1, 1, head.clone())?,
        };
        let first = runs.first().map(|run| run.first);
        let engine = Segments {
            files,
            dir: dir.to_owned(),
            runs: RwLock::new(runs),
            tail: Mutex::new(tail),
        };
        head.locate(first, engine.last_record()?.as_ref().map(Record::id))?;
        if !leftovers.is_empty() && head.purged.is_none() {
            return Err(EngineError::damaged(format!(
                "segment {} is absent",
                oldest - 1
            )));
        }
        // Only now is it certain that the gap is not a lost segment, in which case the operator needs the files before it.
        for segment in leftovers {
            let path = segment_path(dir, *segment);
            engine
                .files
                .remove_file(&path)
                .map_err(EngineError::io("remove", &path))?;
        }
        Ok((engine, head))
    }

    fn last_record(&self) -> Result<Option<Record>, EngineError> {
        let Some(next) = self.runs.read().next() else {
            return Ok(None);
        };
        // A read returns at least one record, whatever its limit in bytes.
        Ok(self.read(next - 1, next - 1, 1)?.pop())
    }

    /// Removes the segments that hold no record any more, oldest first.
    fn drop_purged(&self, tail: &mut Tail) -> Result<(), EngineError> {
        let needed = self
            .runs
            .read()
            .first()
            .map_or(tail.position.segment, |run| run.place.segment);
        while tail.oldest < needed {
            let path = segment_path(&self.dir, tail.oldest);
            self.files
                .remove_file(&path)
                .map_err(EngineError::io("remove", &path))?;
            tail.oldest += 1;
        }
        Ok(())
    }
}

impl LogEngine for Segments {
    fn commit(&self, batch: &Batch) -> Result<(), EngineError> {
        let mut tail = self.tail.lock();
        if tail.position.offset >= SEGMENT_BYTES {
            *tail = start_segment(
                &*self.files,
                &self.dir,
                tail.position.segment + 1,
                tail.oldest,
                tail.head.clone(),
            )?;
        }
        check_records(self.runs.read().next_after(batch), batch)?;
        let frame = frame::encode(batch, tail.position);
        tail.file
            .write_all_at(&frame, tail.position.offset)
            .map_err(EngineError::io("append to", &self.dir))?;
        if !is_seeded(Bug::AckBeforeFlush) {
            tail.file
                .sync_data()
                .map_err(EngineError::io("sync", &self.dir))?;
        }
        let bytes = frame.len() as u64;
        tail.head.absorb(batch);
        self.runs.write().apply(batch, tail.position, bytes);
        tail.position.offset += bytes;
        if batch.purged.is_some() {
            self.drop_purged(&mut tail)?;
        }
        Ok(())
    }

    fn read(&self, first: u64, last: u64, bytes: usize) -> Result<Vec<Record>, EngineError> {
        read_runs(&self.runs, (first, last), bytes, |run| {
            let path = segment_path(&self.dir, run.place.segment);
            let mut frame = vec![
                0;
                usize::try_from(run.bytes)
                    .expect("a frame was in memory when it was written")
            ];
            self.files
                .open(&path, Open::Read)
                .and_then(|file| file.read_exact_at(&mut frame, run.place.offset))
                .map_err(EngineError::io("read", &path))?;
            let decoded = frame::decode(&Bytes::from(frame), run.place);
            let (batch, _) = decoded
                .ok_or_else(|| EngineError::damaged(format!("frame of record {}", run.first)))?;
            let records = batch.records.into_iter();
            Ok(records
                .filter(|record| (run.first..=run.last).contains(&record.index))
                .collect())
        })
    }

    fn within(&self, bytes: u64) -> u64 {
        self.runs.read().within(bytes)
    }

    fn footprint(&self) -> Result<Footprint, EngineError> {
        let (bytes, _) =
            disk::usage(&*self.files, &self.dir).map_err(EngineError::io("measure", &self.dir))?;
        Ok(Footprint {
            bytes,
            blob_files: 0,
        })
    }
}

/// The metadata and index, rebuilt by replaying all segments in order.
struct Replay {
    head: Head,
    runs: Runs<FramePosition>,
    oldest: u64,
    /// The position after the last valid frame; `None` if there is no segment.
    end: Option<FramePosition>,
}

/// Splits ascending segment numbers into those before the last gap, and the consecutive numbers after it.
fn split_at_last_gap(segments: &[u64]) -> (&[u64], &[u64]) {
    let gap = segments
        .array_windows()
        .rposition(|[before, after]| before + 1 != *after);
    segments.split_at(gap.map_or(0, |before| before + 1))
}

impl Replay {
    fn run(files: &dyn Files, dir: &Path, segments: &[u64]) -> Result<Replay, EngineError> {
        let oldest = segments.first().copied().unwrap_or(1);
        let mut replay = Replay {
            head: Head::default(),
            runs: Runs::default(),
            oldest,
            end: None,
        };
        for segment in segments {
            replay.segment(files, dir, *segment, Some(segment) == segments.last())?;
        }
        Ok(replay)
    }

    fn segment(
        &mut self,
        files: &dyn Files,
        dir: &Path,
        segment: u64,
        is_newest: bool,
    ) -> Result<(), EngineError> {
        let path = segment_path(dir, segment);
        let file = Bytes::from(files.read(&path).map_err(EngineError::io("read", &path))?);
        let mut position = FramePosition { segment, offset: 0 };
        loop {
            match frame::find(&file, position) {
                Found::Frame { batch, next } => {
                    check_records(self.runs.next_kept(&batch), &batch)?;
                    self.head.absorb(&batch);
                    self.runs.apply(&batch, position, next - position.offset);
                    position.offset = next;
                }
                Found::Broken if !is_newest || frame::any_after(&file, position) => {
                    return Err(EngineError::damaged(format!(
                        "{} at byte {}",
                        path.display(),
                        position.offset
                    )));
                }
                // The end, or a frame that a crash tore before it was acknowledged.
                Found::End | Found::Broken => break,
            }
        }
        self.end = Some(position);
        Ok(())
    }
}

/// Creates a segment whose first frame contains the log's current metadata.
fn start_segment(
    files: &dyn Files,
    dir: &Path,
    segment: u64,
    oldest: u64,
    head: Head,
) -> Result<Tail, EngineError> {
    let path = segment_path(dir, segment);
    let position = FramePosition { segment, offset: 0 };
    let frame = frame::encode(&checkpoint(&head), position);
    let create = || {
        let file = files.open(&path, Open::Create)?;
        file.write_all_at(&frame, 0)?;
        file.sync_data()?;
        files.sync_dir(dir)?;
        Ok(file)
    };
    let file = create().map_err(EngineError::io("create", &path))?;
    Ok(Tail {
        file,
        position: FramePosition {
            segment,
            offset: frame.len() as u64,
        },
        oldest,
        head,
    })
}

fn checkpoint(head: &Head) -> Batch {
    let catalogue = head.catalogue.iter();
    Batch {
        vote: head.vote,
        committed: head.committed,
        purged: head.purged,
        catalogue: catalogue
            .map(|(name, value)| CatalogueChange {
                name: name.clone(),
                value: Some(value.clone()),
            })
            .collect(),
        ..Batch::default()
    }
}

/// Opens the newest segment for appending, without a torn frame after its last complete one.
///
/// It is rewritten as it was read. An fsync that failed in an earlier process leaves the data in the page cache, where it can be read but no later
/// fsync writes it: only data that is written again is sure to reach the disk. Older segments were closed after a successful fsync.
fn cut_tail(
    files: &dyn Files,
    dir: &Path,
    end: FramePosition,
) -> Result<Box<dyn File>, EngineError> {
    let path = segment_path(dir, end.segment);
    let cut = || {
        let file = files.open(&path, Open::ReadWrite)?;
        file.set_len(end.offset)?;
        let whole = files.read(&path)?;
        file.write_all_at(&whole, 0)?;
        file.sync_data()?;
        Ok(file)
    };
    cut().map_err(EngineError::io("open", &path))
}

fn segment_path(dir: &Path, segment: u64) -> PathBuf {
    dir.join(format!("{segment:016x}.{SUFFIX}"))
}

/// The numbers of the segments that are there, in order.
fn list_segments(files: &dyn Files, dir: &Path) -> Result<Vec<u64>, EngineError> {
    let names = files.list(dir).map_err(EngineError::io("list", dir))?;
    let stems = names
        .iter()
        .filter_map(|name| name.strip_suffix(SUFFIX)?.strip_suffix('.'));
    let mut segments: Vec<u64> = stems
        .filter_map(|stem| u64::from_str_radix(stem, 16).ok())
        .collect();
    segments.sort_unstable();
    Ok(segments)
}
