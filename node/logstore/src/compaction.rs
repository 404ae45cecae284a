//! Compaction: rewrites a sealed segment, merging its many small blocks into a few large blocks.
//!
//! A quiet container yields a block for every line or two. Those compress badly, and each takes an entry in the index.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use quorate_proto::monitoring::Source;

use crate::block::{self, BlockBuilder, Unpacker};
use crate::frame;
use crate::index::{Segment, SourceIndex};

/// Writes the events of the sources that `keeps` accepts to a new file, and syncs it. Damaged blocks are left out and counted.
pub(crate) fn rewrite(
    old: &Segment,
    path: PathBuf,
    keeps: impl Fn(&SourceIndex) -> bool,
) -> io::Result<Segment> {
    let input = File::open(&old.file.path)?;
    let mut writer = Writer {
        output: frame::open_for_writing(&path)?,
        segment: Segment::new(path, None),
        unpacker: Unpacker::default(),
    };
    let copied = old
        .sources
        .iter()
        .filter(|index| keeps(index))
        .try_for_each(|index| writer.copy(&input, index));
    copied
        .and_then(|()| writer.output.sync_data())
        .inspect_err(|_| writer.segment.file.discard())?;
    writer.segment.is_compacted = true;
    Ok(writer.segment)
}

struct Writer {
    output: File,
    segment: Segment,
    unpacker: Unpacker,
}

impl Writer {
    fn copy(&mut self, input: &File, index: &SourceIndex) -> io::Result<()> {
        let mut entries = index.blocks.clone();
        entries.sort_by_key(|entry| entry.first_seq);
        let (mut builder, mut ingested_ms, mut next_seq) = (BlockBuilder::default(), 0, 0);
        for entry in entries {
            // A large block is not merged into an unfinished one, so that no block exceeds the size that readers accept.
            let block = frame::read(input, entry.extent);
            let header = block.as_ref().ok().and_then(|block| block.header.as_ref());
            let (raw_bytes, block_ingested_ms) = header.map_or((0, 0), |header| {
                (header.raw_bytes as usize, header.ingested_ms)
            });
            if builder.is_full() || raw_bytes > block::BLOCK_BYTES || entry.first_seq < next_seq {
                self.write(std::mem::take(&mut builder), &index.source, ingested_ms)?;
            }
            match block
                .and_then(|block| self.unpacker.unpack(&block))
                .and_then(|raw| block::for_each_line(raw, |line| builder.push(line)))
            {
                Ok(()) if entry.is_last => {
                    builder.push_end(entry.end_seq.saturating_sub(1), entry.max_time_ms);
                }
                Ok(()) => {}
                Err(_) => self.segment.damaged += 1,
            }
            (ingested_ms, next_seq) = (ingested_ms.max(block_ingested_ms), entry.end_seq);
        }
        self.write(builder, &index.source, ingested_ms)
    }

    fn write(
        &mut self,
        builder: BlockBuilder,
        source: &Source,
        ingested_ms: i64,
    ) -> io::Result<()> {
        if !builder.is_empty() {
            let block = builder.finish(source.clone(), ingested_ms);
            let extent = frame::write(&self.output, self.segment.bytes, &block)?;
            self.segment.add(extent, &block.header.unwrap_or_default());
        }
        Ok(())
    }
}
