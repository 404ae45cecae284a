//! An agent's buffer for the output of one container: blocks wait here until two nodes have them.
//!
//! Each block carries the collector's checkpoint, so a block and the position after it are written together. The newest segment is never
//! deleted. The file `shipped` holds the first sequence number that nodes have not confirmed.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_proto::monitoring::Block;

use crate::block::{BlockBuilder, Line};
use crate::frame::{self, Extent};
use crate::{scan, store};

const SEGMENT_BYTES: u64 = 256 << 10;
const END_MARK_BYTES_MAX: u64 = 2 << 10;
const SHIPPED: &str = "shipped";

/// The blocks of one source, in order.
#[derive(Debug)]
pub struct Spool {
    directory: PathBuf,
    /// The segments, oldest first.
    segments: VecDeque<SpoolSegment>,
    shipped: u64,
    /// A segment's number, and an offset in it before which everything is shipped.
    skipped: Cell<(u64, u64)>,
    end_seq: u64,
}

#[derive(Debug)]
struct SpoolSegment {
    number: u64,
    bytes: u64,
    end_seq: u64,
}

impl Spool {
    /// Opens or creates a spool. Also returns its newest intact block, with the checkpoint.
    ///
    /// # Errors
    /// If the directory or a segment cannot be read.
    pub fn open(directory: &Path) -> io::Result<(Self, Option<Block>)> {
        store::create_directory(directory)?;
        let shipped = fs::read(directory.join(SHIPPED))
            .ok()
            .and_then(|bytes| bytes.try_into().ok())
            .map_or(0, u64::from_le_bytes);
        let mut spool = Self {
            directory: directory.to_owned(),
            segments: VecDeque::new(),
            shipped,
            skipped: Cell::default(),
            end_seq: 0,
        };
        let mut newest = None;
        for number in frame::segment_numbers(directory)? {
            let (file, mut frames) = (
                File::open(frame::segment_path(directory, number))?,
                Vec::new(),
            );
            frame::for_each_header(&file, 0, |extent, header| {
                frames.push((extent, header.end_seq));
            })?;
            let intact = frames.iter().rev().find_map(|(extent, end_seq)| {
                Some((frame::read(&file, *extent).ok()?, extent.end(), *end_seq))
            });
            let bytes = intact.as_ref().map_or(0, |(_, end, _)| *end);
            if let Some((block, _, end_seq)) = intact {
                (newest, spool.end_seq) = (Some(block), end_seq);
            }
            spool.segments.push_back(SpoolSegment {
                number,
                bytes,
                end_seq: spool.end_seq,
            });
        }
        // Truncate a torn write at the end. The collector reads that output again.
        if let Some(last) = spool.segments.back() {
            frame::open_for_writing(&frame::segment_path(directory, last.number))?
                .set_len(last.bytes)?;
        }
        Ok((spool, newest))
    }

    /// Adds the block that follows the newest one.
    ///
    /// # Errors
    /// If it cannot be written; nothing has changed then.
    pub fn append(&mut self, block: &Block) -> io::Result<()> {
        let place = match self.segments.back() {
            Some(last) if last.bytes < SEGMENT_BYTES => (last.number, last.bytes),
            _ => self.next_segment(),
        };
        self.append_to(place, block)
    }

    /// The position at the start of a new segment: its number, and offset 0.
    fn next_segment(&self) -> (u64, u64) {
        (self.segments.back().map_or(0, |last| last.number + 1), 0)
    }

    fn append_to(&mut self, (number, offset): (u64, u64), block: &Block) -> io::Result<()> {
        let extent = frame::write(
            &frame::open_for_writing(&frame::segment_path(&self.directory, number))?,
            offset,
            block,
        )?;
        self.end_seq = block.header.as_ref().map_or(0, |header| header.end_seq);
        self.segments.pop_back_if(|last| last.number == number);
        self.segments.push_back(SpoolSegment {
            number,
            bytes: extent.end(),
            end_seq: self.end_seq,
        });
        Ok(())
    }

    /// Whether nodes have confirmed every block.
    #[must_use]
    pub fn is_shipped(&self) -> bool {
        self.shipped >= self.end_seq
    }

    /// The spool's size on disk.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// The next blocks to ship, up to about `budget` bytes. If lines are missing, a notice with their count is inserted.
    ///
    /// # Errors
    /// If a segment cannot be opened for now.
    pub fn unshipped(&self, budget: usize) -> io::Result<Vec<Block>> {
        let (mut blocks, mut bytes, mut next_seq) = (Vec::new(), 0, self.shipped);
        for segment in self
            .segments
            .iter()
            .filter(|segment| segment.end_seq > self.shipped)
        {
            let (file, extents) = match self.frames_after(segment.number, next_seq) {
                Err(error) if scan::is_transient(&error) => return Err(error),
                Err(_) => continue,
                Ok(found) => found,
            };
            for extent in extents {
                let Ok(mut block) = frame::read(&file, extent) else {
                    continue;
                };
                let header = block.header.get_or_insert_default();
                header.checkpoint = Bytes::new();
                if header.first_seq > next_seq {
                    let message = format!(
                        "[quorate] {} lines were dropped: the agent's log buffer was full or damaged",
                        header.first_seq - next_seq
                    );
                    let mut notice = BlockBuilder::default();
                    notice.push(Line {
                        seq: header.first_seq - 1,
                        time_ms: header.min_time_ms,
                        is_stderr: true,
                        message: message.as_bytes(),
                    });
                    blocks.push(notice.finish(header.source.clone().unwrap_or_default(), 0));
                }
                (next_seq, bytes) = (header.end_seq, bytes + extent.bytes as usize);
                blocks.push(block);
                if bytes >= budget {
                    return Ok(blocks);
                }
            }
        }
        Ok(blocks)
    }

    fn frames_after(&self, number: u64, seq: u64) -> io::Result<(File, Vec<Extent>)> {
        let (file, mut extents) = (
            File::open(frame::segment_path(&self.directory, number))?,
            Vec::new(),
        );
        let offset = Some(self.skipped.get())
            .filter(|(of, _)| *of == number)
            .map_or(0, |(_, offset)| offset);
        frame::for_each_header(&file, offset, |extent, header| {
            if header.end_seq <= self.shipped {
                self.skipped.set((number, extent.end()));
            }
            extents.extend((header.end_seq > seq).then_some(extent));
        })?;
        Ok((file, extents))
    }

    /// Records that nodes have everything before `end_seq`, and deletes the segments that hold nothing else.
    pub fn confirm(&mut self, end_seq: u64) {
        self.shipped = self.shipped.max(end_seq);
        let recorded = frame::open_for_writing(&self.directory.join(SHIPPED))
            .and_then(|file| file.write_all_at(&self.shipped.to_le_bytes(), 0));
        // Delete only if the position was recorded. Otherwise a restart would report the deleted segments as dropped lines.
        while recorded.is_ok()
            && self
                .segments
                .front()
                .is_some_and(|first| first.end_seq <= self.shipped)
            && self.drop_oldest()
        {}
    }

    /// Deletes the oldest segment, unless it is the only one.
    pub fn drop_oldest(&mut self) -> bool {
        let oldest = (self.segments.len() > 1)
            .then(|| self.segments.pop_front())
            .flatten();
        oldest
            .map(|oldest| fs::remove_file(frame::segment_path(&self.directory, oldest.number)))
            .is_some()
    }

    /// Replaces the output of a container that has ended with an end mark, so that all of it is reported as dropped.
    /// False if that frees nothing or cannot be done.
    pub fn drop_all_lines(&mut self) -> bool {
        let newest = Self::open(&self.directory)
            .ok()
            .and_then(|(_, newest)| newest?.header);
        let Some(header) = newest.filter(|_| self.bytes() > END_MARK_BYTES_MAX) else {
            return false;
        };
        let mut mark = BlockBuilder::default();
        mark.push_end(
            header.end_seq - u64::from(header.is_last),
            header.max_time_ms,
        );
        let is_appended = self
            .append_to(
                self.next_segment(),
                &mark.finish(header.source.unwrap_or_default(), 0),
            )
            .is_ok();
        while is_appended && self.drop_oldest() {}
        is_appended
    }

    /// Deletes the directory.
    ///
    /// # Errors
    /// As `remove_dir_all`.
    pub fn remove(&mut self) -> io::Result<()> {
        self.segments.clear();
        fs::remove_dir_all(&self.directory)
    }
}
