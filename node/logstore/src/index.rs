//! The in-memory index of one segment file: its sources, and the place and time range of each block.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_proto::monitoring::{BlockHeader, Source};

use crate::block::BLOCK_BYTES;
use crate::frame::{self, Extent};

/// A source takes about as much memory as this many blocks.
const ENTRIES_PER_SOURCE: usize = 8;
/// The allocation unit of the file system.
const DISK_BLOCK_BYTES: u64 = 4096;

/// A segment's file. Once it is obsolete, it is deleted when the last query has finished with it.
pub(crate) struct SegmentFile {
    pub(crate) path: PathBuf,
    is_obsolete: AtomicBool,
    /// Whether damage in this file has been logged, so that it is logged only once.
    pub(crate) is_reported: AtomicBool,
}

impl SegmentFile {
    pub(crate) fn discard(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }
}

impl Drop for SegmentFile {
    fn drop(&mut self) {
        if *self.is_obsolete.get_mut() {
            // If the removal fails, the file is found again at the next start.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct BlockEntry {
    pub(crate) extent: Extent,
    pub(crate) first_seq: u64,
    pub(crate) end_seq: u64,
    pub(crate) min_time_ms: i64,
    pub(crate) max_time_ms: i64,
    pub(crate) count: u32,
    pub(crate) is_last: bool,
}

/// The blocks of one source in one segment.
#[derive(Clone)]
pub(crate) struct SourceIndex {
    pub(crate) source: Arc<Source>,
    pub(crate) blocks: Vec<BlockEntry>,
    pub(crate) min_time_ms: i64,
    pub(crate) max_time_ms: i64,
    pub(crate) ingested_ms: i64,
    pub(crate) end_seq: u64,
}

#[derive(Clone)]
pub(crate) struct Segment {
    pub(crate) file: Arc<SegmentFile>,
    /// The segment's sources, sorted by [`order`].
    pub(crate) sources: Vec<SourceIndex>,
    pub(crate) bytes: u64,
    pub(crate) blocks: usize,
    raw_bytes: u64,
    pub(crate) max_time_ms: i64,
    /// The creation time of a segment that is still being appended to; `None` once it is sealed.
    pub(crate) active_since_ms: Option<i64>,
    /// The number of regions of the file in which no frame could be read.
    pub(crate) damaged: u32,
    /// Compaction was tried since the node started.
    pub(crate) is_compacted: bool,
}

/// The sort key of a source. The id is not enough, because a source keeps its id when its stream is deleted or its task is forgotten.
fn order(source: &Source) -> (u64, u64, &str, &str) {
    (source.id, source.generation, &source.stream, &source.task)
}

impl Segment {
    pub(crate) fn new(path: PathBuf, active_since_ms: Option<i64>) -> Self {
        Self {
            file: Arc::new(SegmentFile {
                path,
                is_obsolete: false.into(),
                is_reported: false.into(),
            }),
            sources: Vec::new(),
            bytes: 0,
            blocks: 0,
            raw_bytes: 0,
            max_time_ms: i64::MIN,
            active_since_ms,
            damaged: 0,
            is_compacted: false,
        }
    }

    /// Indexes an existing file.
    pub(crate) fn load(path: PathBuf) -> io::Result<Self> {
        let (file, mut segment) = (File::open(&path)?, Self::new(path, None));
        segment.damaged =
            frame::for_each_header(&file, 0, |extent, header| segment.add(extent, &header))?;
        segment.bytes = file.metadata()?.len();
        Ok(segment)
    }

    fn position(&self, source: &Source) -> Result<usize, usize> {
        self.sources
            .binary_search_by(|one| order(&one.source).cmp(&order(source)))
    }

    pub(crate) fn add(&mut self, extent: Extent, header: &BlockHeader) {
        let Some(source) = &header.source else { return };
        let place = self.position(source).unwrap_or_else(|place| {
            let source = Arc::new(source.clone());
            self.sources.insert(
                place,
                SourceIndex {
                    source,
                    blocks: Vec::new(),
                    min_time_ms: i64::MAX,
                    max_time_ms: i64::MIN,
                    ingested_ms: 0,
                    end_seq: 0,
                },
            );
            place
        });
        let &BlockHeader {
            first_seq,
            end_seq,
            min_time_ms,
            max_time_ms,
            count,
            is_last,
            ..
        } = header;
        let index = &mut self.sources[place];
        index.blocks.push(BlockEntry {
            extent,
            first_seq,
            end_seq,
            min_time_ms,
            max_time_ms,
            count,
            is_last,
        });
        index.min_time_ms = index.min_time_ms.min(min_time_ms);
        index.max_time_ms = index.max_time_ms.max(max_time_ms);
        index.ingested_ms = index.ingested_ms.max(header.ingested_ms);
        index.end_seq = index.end_seq.max(end_seq);
        (self.bytes, self.max_time_ms) = (extent.end(), self.max_time_ms.max(max_time_ms));
        self.blocks += 1;
        self.raw_bytes += u64::from(header.raw_bytes);
    }

    /// Whether the segment already has this block. This makes a retried append idempotent.
    pub(crate) fn contains(&self, source: &Source, header: &BlockHeader) -> bool {
        let index = self
            .position(source)
            .ok()
            .map(|place| &self.sources[place])
            .filter(|index| header.end_seq <= index.end_seq);
        let is_same = |one: &BlockEntry| {
            (one.first_seq, one.end_seq, one.min_time_ms)
                == (header.first_seq, header.end_seq, header.min_time_ms)
        };
        index.is_some_and(|index| index.blocks.iter().rev().any(is_same))
    }

    pub(crate) fn disk_bytes(&self) -> u64 {
        self.bytes.next_multiple_of(DISK_BLOCK_BYTES)
    }

    /// The size of the index, in units of about 64 bytes.
    pub(crate) fn entries(&self) -> usize {
        self.blocks + (1 + self.sources.len()) * ENTRIES_PER_SOURCE
    }

    pub(crate) fn events(&self) -> u64 {
        self.sources
            .iter()
            .flat_map(|one| &one.blocks)
            .map(|block| u64::from(block.count))
            .sum()
    }

    /// Whether merging its small blocks would at least halve their number.
    pub(crate) fn is_fragmented(&self) -> bool {
        self.blocks > 2 * (self.sources.len() + self.raw_bytes as usize / BLOCK_BYTES)
    }
}
