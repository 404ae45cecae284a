//! A node's log store: one directory of segments for each log group, within a disk limit.
//!
//! Directories are named by the group's id, so no name that a user chose becomes a path. Appends are not synced: a second node has the block too,
//! and an fsync would compete with Raft's.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use quorate_proto::monitoring::{Block, Source};

use crate::block::check_block;
use crate::index::{Segment, SegmentFile, SourceIndex};
use crate::{compaction, frame};

/// A segment is sealed at this size, at a sixteenth of the disk limit, at this many blocks, or at this age.
const SEGMENT_BYTES: u64 = 8 << 20;
const SEGMENT_BLOCKS: usize = 16_384;
const SEGMENT_AGE_MS: i64 = 86_400_000;
/// With more sources than this a segment grows in proportion, so that compaction leaves many lines for each entry of the index.
const SEGMENT_SOURCES: usize = 64;
const SEGMENT_SCALE_MAX: usize = 16;
/// When the index is half full, segments with at least this many blocks are compacted early.
const CROWDED_BLOCKS: usize = 512;
/// Bounds the index at about 128 MiB.
const ENTRIES_MAX: usize = 2 << 20;
/// The store leaves a tenth of its file system free for the Raft log and snapshots, but no more than this.
const RESERVE_BYTES_MAX: u64 = 2 << 30;

/// The time of a source's oldest event that is still retained, or `None` if its group or stream was deleted.
pub type Retention<'a> = &'a dyn Fn(&Source) -> Option<i64>;

/// What the store holds, and what it has lost since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The store's size on disk.
    pub bytes: u64,
    /// Events that were deleted to stay within the limits.
    pub evicted_events: u64,
    /// Times that a block could not be read.
    pub damaged_blocks: u64,
}

/// A node's on-disk store of log blocks. All methods may be called concurrently.
pub struct Store {
    pub(crate) directory: PathBuf,
    limit_bytes: u64,
    /// The segments of each log group by group id, oldest first. This lock is never held during I/O.
    pub(crate) groups: RwLock<BTreeMap<u64, Vec<Segment>>>,
    /// Held while segments are added, removed or appended to.
    writer: Mutex<Writer>,
    damaged_blocks: AtomicU64,
    evicted_events: AtomicU64,
    evicted_at_ms: AtomicI64,
}

#[derive(Default)]
struct Writer {
    last_number: u64,
    /// Totals of all segments.
    bytes: u64,
    entries: usize,
}

impl Writer {
    fn count(&mut self, segment: &Segment) {
        self.bytes += segment.disk_bytes();
        self.entries += segment.entries();
    }

    fn discount(&mut self, segment: &Segment) {
        self.bytes -= segment.disk_bytes();
        self.entries -= segment.entries();
    }
}

pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

impl Store {
    /// Creates the directory if needed, and reads the header of every block.
    ///
    /// # Errors
    /// If the directory cannot be listed. A segment that cannot be read is logged and skipped.
    pub fn open(directory: &Path, limit_bytes: u64) -> io::Result<Self> {
        create_directory(directory)?;
        let store = Self {
            directory: directory.to_owned(),
            limit_bytes,
            groups: RwLock::default(),
            writer: Mutex::default(),
            damaged_blocks: 0.into(),
            evicted_events: 0.into(),
            evicted_at_ms: 0.into(),
        };
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if let Some(group) = entry
                .file_name()
                .to_str()
                .and_then(|name| u64::from_str_radix(name, 16).ok())
            {
                store.load_group(group, &entry.path())?;
            }
        }
        Ok(store)
    }

    fn load_group(&self, group: u64, directory: &Path) -> io::Result<()> {
        let mut writer = self.writer.lock();
        for number in frame::segment_numbers(directory)? {
            writer.last_number = writer.last_number.max(number);
            let path = frame::segment_path(directory, number);
            match Segment::load(path.clone()) {
                Ok(segment) => {
                    self.report_damage(&segment.file, segment.damaged);
                    writer.count(&segment);
                    self.groups.write().entry(group).or_default().push(segment);
                }
                Err(error) => {
                    self.damaged_blocks.fetch_add(1, Ordering::Relaxed);
                    tracing::warn!(path = %path.display(), %error, "a log segment cannot be read");
                }
            }
        }
        Ok(())
    }

    pub(crate) fn report_damage(&self, file: &SegmentFile, blocks: u32) {
        self.damaged_blocks
            .fetch_add(blocks.into(), Ordering::Relaxed);
        if blocks > 0 && !file.is_reported.swap(true, Ordering::Relaxed) {
            tracing::warn!(path = %file.path.display(), "a log segment has a damaged block; its other blocks stay readable");
        }
    }

    fn group_directory(&self, group: u64) -> PathBuf {
        self.directory.join(format!("{group:016x}"))
    }

    /// Stores blocks, and deletes old segments as the limits require. Idempotent.
    ///
    /// # Errors
    /// If a block is malformed or the disk has no room. Earlier blocks of the call may be stored.
    pub fn append(&self, blocks: &[Block], now_ms: i64) -> io::Result<()> {
        let mut writer = self.writer.lock();
        self.make_room(
            &mut writer,
            blocks.iter().map(|block| block.payload.len() as u64).sum(),
            now_ms,
        )?;
        blocks
            .iter()
            .try_for_each(|block| self.append_one(&mut writer, block, now_ms))
    }

    fn append_one(&self, writer: &mut Writer, block: &Block, now_ms: i64) -> io::Result<()> {
        let (header, source) = check_block(block)?;
        let active = {
            let groups = self.groups.read();
            let last = groups
                .get(&source.group_id)
                .and_then(|segments| segments.last());
            if last.is_some_and(|segment| {
                segment.active_since_ms.is_some() && segment.contains(source, header)
            }) {
                return Ok(());
            }
            last.filter(|segment| self.is_open(segment, now_ms))
                .map(|segment| (Arc::clone(&segment.file), segment.bytes))
        };
        let (file, offset) = match active {
            Some(active) => active,
            None => (self.begin_segment(writer, source.group_id, now_ms)?, 0),
        };
        let written =
            frame::open_for_writing(&file.path).and_then(|file| frame::write(&file, offset, block));
        let mut groups = self.groups.write();
        let segment = groups
            .get_mut(&source.group_id)
            .and_then(|segments| segments.last_mut())
            .expect("only the writer removes segments");
        // Seal the segment after a failed write, in case its file or directory was deleted.
        let extent = written.inspect_err(|_| segment.active_since_ms = None)?;
        writer.discount(segment);
        segment.add(extent, header);
        writer.count(segment);
        Ok(())
    }

    fn is_open(&self, segment: &Segment, now_ms: i64) -> bool {
        let scale = segment
            .sources
            .len()
            .div_ceil(SEGMENT_SOURCES)
            .clamp(1, SEGMENT_SCALE_MAX);
        segment
            .active_since_ms
            .is_some_and(|since| now_ms - since < SEGMENT_AGE_MS)
            && segment.bytes < (SEGMENT_BYTES * scale as u64).min(self.limit_bytes / 16)
            && segment.blocks < SEGMENT_BLOCKS * scale
    }

    fn begin_segment(
        &self,
        writer: &mut Writer,
        group: u64,
        now_ms: i64,
    ) -> io::Result<Arc<SegmentFile>> {
        let directory = self.group_directory(group);
        create_directory(&directory)?;
        writer.last_number += 1;
        let segment = Segment::new(
            frame::segment_path(&directory, writer.last_number),
            Some(now_ms),
        );
        writer.count(&segment);
        let (file, mut groups) = (Arc::clone(&segment.file), self.groups.write());
        let segments = groups.entry(group).or_default();
        segments
            .last_mut()
            .into_iter()
            .for_each(|last| last.active_since_ms = None);
        segments.push(segment);
        Ok(file)
    }

    /// Deletes the oldest segments of the largest group, so that one noisy service does not cost the others their history.
    fn make_room(&self, writer: &mut Writer, needed: u64, now_ms: i64) -> io::Result<()> {
        let no_room =
            || io::Error::new(io::ErrorKind::StorageFull, "the disk has no room for logs");
        let disk = rustix::fs::statvfs(&self.directory)?;
        let reserve = (disk.f_blocks * disk.f_frsize / 10).min(RESERVE_BYTES_MAX);
        let fitting = (writer.bytes + disk.f_bavail * disk.f_frsize).saturating_sub(reserve);
        // Up to half of the disk, the logs are not why it is full. New blocks then wait at their agents.
        let allowed = fitting
            .max(disk.f_blocks * disk.f_frsize / 2)
            .min(self.limit_bytes);
        while writer.bytes + needed > allowed || writer.entries > ENTRIES_MAX {
            let by_entries = writer.entries > ENTRIES_MAX;
            let size = |segment: &Segment| {
                if by_entries {
                    segment.entries() as u64
                } else {
                    segment.disk_bytes()
                }
            };
            let victim = {
                let groups = self.groups.read();
                let largest = groups
                    .iter()
                    .max_by_key(|(_, segments)| segments.iter().map(size).sum::<u64>());
                largest
                    .and_then(|(group, segments)| {
                        Some((*group, segments.iter().min_by_key(|one| one.max_time_ms)?))
                    })
                    .map(|(group, one)| (group, Arc::clone(&one.file), one.events()))
            };
            let (group, file, events) = victim.ok_or_else(no_room)?;
            self.evicted_events.fetch_add(events, Ordering::Relaxed);
            self.evicted_at_ms.store(now_ms, Ordering::Relaxed);
            self.replace(writer, group, file, None);
        }
        if needed > 0 && writer.bytes + needed > fitting {
            return Err(no_room());
        }
        Ok(())
    }

    /// Replaces the segment `old` with `new`, or only removes it. If `old` is already gone, `new` is discarded.
    fn replace(
        &self,
        writer: &mut Writer,
        group: u64,
        old: Arc<SegmentFile>,
        new: Option<Segment>,
    ) {
        let mut groups = self.groups.write();
        let found = groups.get_mut(&group).and_then(|segments| {
            Some((
                segments
                    .iter()
                    .position(|one| Arc::ptr_eq(&one.file, &old))?,
                segments,
            ))
        });
        let Some((place, segments)) = found else {
            return new.iter().for_each(|new| new.file.discard());
        };
        writer.discount(&segments[place]);
        new.iter().for_each(|new| writer.count(new));
        segments.splice(place..=place, new);
        let is_empty = segments.is_empty();
        if is_empty {
            groups.remove(&group);
        }
        drop(groups);
        old.discard();
        drop(old);
        if is_empty {
            // It fails while a query still reads the last file.
            let _ = fs::remove_dir(self.group_directory(group));
        }
    }

    /// Removes expired events and those of deleted groups and streams, and compacts sealed segments.
    ///
    /// # Errors
    /// The first compaction that failed; the segment stays as it was.
    pub fn maintain(&self, retention: Retention<'_>, now_ms: i64) -> io::Result<()> {
        let is_retained = |index: &SourceIndex| {
            retention(&index.source).is_some_and(|oldest| index.max_time_ms >= oldest)
        };
        let ids: Vec<u64> = self.groups.read().keys().copied().collect();
        let mut result = Ok(());
        for group in ids {
            for old in self.seal_and_select(group, retention, now_ms) {
                let new = old
                    .sources
                    .iter()
                    .any(is_retained)
                    .then(|| self.compact(group, &old, &is_retained));
                match new.transpose() {
                    Ok(new) => self.replace(&mut self.writer.lock(), group, old.file, new),
                    Err(error) => result = result.and(Err(error)),
                }
            }
        }
        result.and(self.make_room(&mut self.writer.lock(), 0, now_ms))
    }

    /// Seals the segments that need deletion or compaction, and returns copies of their indexes.
    fn seal_and_select(&self, group: u64, retention: Retention<'_>, now_ms: i64) -> Vec<Segment> {
        let writer = self.writer.lock();
        let is_crowded = writer.entries > ENTRIES_MAX / 2;
        let mut groups = self.groups.write();
        let due = groups
            .get_mut(&group)
            .into_iter()
            .flatten()
            .filter_map(|segment| {
                let oldest: Vec<Option<i64>> = segment
                    .sources
                    .iter()
                    .map(|index| retention(&index.source))
                    .collect();
                let is_expired = oldest
                    .iter()
                    .flatten()
                    .all(|oldest| segment.max_time_ms < *oldest);
                let is_fragmented = (!self.is_open(segment, now_ms)
                    || is_crowded && segment.blocks >= CROWDED_BLOCKS)
                    && !segment.is_compacted
                    && segment.is_fragmented();
                (is_expired || is_fragmented || oldest.contains(&None)).then(|| {
                    (segment.active_since_ms, segment.is_compacted) = (None, true);
                    segment.clone()
                })
            });
        due.collect()
    }

    fn compact(
        &self,
        group: u64,
        old: &Segment,
        keeps: &dyn Fn(&SourceIndex) -> bool,
    ) -> io::Result<Segment> {
        let number = {
            let mut writer = self.writer.lock();
            writer.last_number += 1;
            writer.last_number
        };
        let directory = self.group_directory(group);
        let new = compaction::rewrite(old, frame::segment_path(&directory, number), keeps)?;
        fs::File::open(directory)
            .and_then(|directory| directory.sync_all())
            .inspect_err(|_| new.file.discard())?;
        self.report_damage(&old.file, new.damaged);
        Ok(new)
    }

    /// When events were last deleted within their retention, or 0 if none were since the store was opened.
    #[must_use]
    pub fn evicted_at_ms(&self) -> i64 {
        self.evicted_at_ms.load(Ordering::Relaxed)
    }

    /// The bytes of each group, by its id.
    #[must_use]
    pub fn group_bytes(&self) -> BTreeMap<u64, u64> {
        self.groups
            .read()
            .iter()
            .map(|(group, segments)| (*group, segments.iter().map(|one| one.bytes).sum()))
            .collect()
    }

    /// The store's current size and loss counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            bytes: self
                .groups
                .read()
                .values()
                .flatten()
                .map(Segment::disk_bytes)
                .sum(),
            evicted_events: self.evicted_events.load(Ordering::Relaxed),
            damaged_blocks: self.damaged_blocks.load(Ordering::Relaxed),
        }
    }
}
