//! Finds the blocks that no other node has, so that they can be copied again after a node was replaced.
//!
//! Nodes compact their segments at different times, so their blocks differ. They therefore compare ranges of sequence numbers.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_proto::monitoring::{Block, BlockSpan};

use crate::frame::{self, Extent};
use crate::index::{BlockEntry, SegmentFile};
use crate::store::{Retention, Store};

/// A file in the store's directory. It lists the members among which every block was last found to have two copies.
const CHECKED_FILE: &str = "replicated-among";

/// The retained blocks of one segment. The segment's file stays readable until this value is dropped.
pub struct SegmentBlocks {
    file: Arc<SegmentFile>,
    extents: Vec<Extent>,
    /// The source and the sequence number range of each block.
    pub spans: Vec<BlockSpan>,
}

impl SegmentBlocks {
    /// The segment's path, which is the cursor for [`Store::segment_after`].
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.file.path.clone()
    }

    /// The block of `spans[place]`.
    ///
    /// # Errors
    /// If it is damaged.
    pub fn read(&self, place: usize) -> io::Result<Block> {
        frame::read(&File::open(&self.file.path)?, self.extents[place])
    }
}

impl Store {
    /// The next segment after `path`, or the first segment for `None`. A compacted segment sorts after the segment that it replaces.
    #[must_use]
    pub fn segment_after(
        &self,
        path: Option<&Path>,
        retention: Retention<'_>,
    ) -> Option<SegmentBlocks> {
        let groups = self.groups.read();
        let later = groups
            .values()
            .flatten()
            .filter(|one| Some(&*one.file.path) > path);
        let segment = later.min_by_key(|one| &one.file.path)?;
        let blocks = segment.sources.iter().flat_map(|index| {
            let (source, oldest) = (&index.source, retention(&index.source));
            let retained = index
                .blocks
                .iter()
                .filter(move |it| oldest.is_some_and(|at| it.max_time_ms >= at));
            retained.map(move |block| {
                let span = BlockSpan {
                    group_id: source.group_id,
                    source: source.id,
                    generation: source.generation,
                    first_seq: block.first_seq,
                    end_seq: block.end_seq,
                    count: block.count,
                };
                (block.extent, span)
            })
        });
        let (extents, spans) = blocks.unzip();
        Some(SegmentBlocks {
            file: Arc::clone(&segment.file),
            extents,
            spans,
        })
    }

    /// For each span, whether this store is sure to have all its events.
    #[must_use]
    pub fn holds(&self, spans: &[BlockSpan]) -> Vec<bool> {
        let mut by_source = BTreeMap::new();
        let holds = |span: &BlockSpan| {
            let known = by_source.entry((span.group_id, span.source, span.generation));
            known
                .or_insert_with(|| Held::of(self.blocks_of(span)))
                .contains(span)
        };
        spans.iter().map(holds).collect()
    }

    fn blocks_of(&self, span: &BlockSpan) -> Vec<BlockEntry> {
        let (groups, key) = (self.groups.read(), (span.source, span.generation));
        let sources = groups
            .get(&span.group_id)
            .into_iter()
            .flatten()
            .flat_map(|segment| {
                let first = segment
                    .sources
                    .partition_point(|one| (one.source.id, one.source.generation) < key);
                let rest = segment.sources[first..].iter();
                rest.take_while(move |one| (one.source.id, one.source.generation) == key)
            });
        sources.flat_map(|index| &index.blocks).copied().collect()
    }

    /// What [`Self::note_replicated_among`] stored last.
    #[must_use]
    pub fn replicated_among(&self) -> Option<String> {
        std::fs::read_to_string(self.directory.join(CHECKED_FILE)).ok()
    }

    /// Records that every block has two copies among `members`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn note_replicated_among(&self, members: &str) -> io::Result<()> {
        std::fs::write(self.directory.join(CHECKED_FILE), members)
    }
}

/// The sequence numbers of one source that a store holds.
struct Held {
    /// The starts and ends of ranges in which no sequence number is missing.
    complete: BTreeMap<u64, u64>,
    /// Blocks with gaps, sorted. The missing events may exist on another node, so only an identical span counts as held.
    sparse: Vec<(u64, u64, u32)>,
}

impl Held {
    fn of(mut blocks: Vec<BlockEntry>) -> Self {
        blocks.sort_unstable_by_key(|block| (block.first_seq, block.end_seq, block.count));
        let (mut complete, mut sparse) = (BTreeMap::<u64, u64>::new(), Vec::new());
        for block in blocks {
            // The mark of a container's end takes a sequence number.
            let numbers = u64::from(block.count) + u64::from(block.is_last);
            if numbers < block.end_seq.saturating_sub(block.first_seq) {
                sparse.push((block.first_seq, block.end_seq, block.count));
                continue;
            }
            match complete.values_mut().next_back() {
                Some(end) if *end >= block.first_seq => *end = block.end_seq.max(*end),
                _ => _ = complete.insert(block.first_seq, block.end_seq),
            }
        }
        Self { complete, sparse }
    }

    fn contains(&self, span: &BlockSpan) -> bool {
        let range = self.complete.range(..=span.first_seq).next_back();
        range.is_some_and(|(_, end)| *end >= span.end_seq)
            || self
                .sparse
                .binary_search(&(span.first_seq, span.end_seq, span.count))
                .is_ok()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use quorate_proto::monitoring::Source;

    use super::*;
    use crate::{BlockBuilder, Line};

    fn store(directory: &Path, blocks: &[&[u64]]) -> Store {
        let store = Store::open(directory, 1 << 20).unwrap();
        for numbers in blocks {
            let mut builder = BlockBuilder::default();
            for seq in numbers.iter().copied() {
                builder.push(Line {
                    seq,
                    time_ms: 1,
                    is_stderr: false,
                    message: b"line",
                });
            }
            store
                .append(&[builder.finish(Source::default(), 1)], 1)
                .unwrap();
        }
        store
    }

    #[test]
    fn a_block_is_held_however_it_is_cut_but_not_in_a_gap() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let here = store(one.path(), &[&[0, 1, 2], &[5], &[7, 9], &[20]]);
        let there = store(other.path(), &[&[0], &[1, 2, 3], &[4, 6], &[7, 9]]);
        let segment = here.segment_after(None, &|_| Some(0)).unwrap();
        assert_eq!(there.holds(&segment.spans), [true, false, true, false]);
        there
            .append(&[segment.read(1).unwrap(), segment.read(3).unwrap()], 1)
            .unwrap();
        assert_eq!(there.holds(&segment.spans), [true; 4]);
        assert!(
            here.segment_after(Some(&segment.path()), &|_| Some(0))
                .is_none()
        );
    }
}
