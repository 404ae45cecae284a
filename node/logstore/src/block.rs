//! Builds and reads blocks. A block holds compressed log events of one source, such as a container.

use std::io;

use bytes::Bytes;
use prost::Message as _;
use quorate_proto::monitoring::{Block, BlockHeader, PackedEvents, Source};

/// The size before compression at which a block is closed. Larger blocks compress little better, and a query decompresses whole blocks.
pub const BLOCK_BYTES: usize = 256 << 10;
/// The longest message, as with Docker's `awslogs` driver.
pub const EVENT_BYTES_MAX: usize = (256 << 10) - 26;
/// The limit on a block's decompressed size. It fits one `PutLogEvents` batch.
pub(crate) const RAW_BYTES_MAX: usize = 3 << 20;
const SOURCE_BYTES_MAX: usize = 4096;
const ZSTD_LEVEL: i32 = 1;

/// An event inside a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// The sequence number, which increases within a source.
    pub seq: u64,
    /// Unix milliseconds.
    pub time_ms: i64,
    /// Whether the container wrote it to standard error.
    pub is_stderr: bool,
    /// The message. It is UTF-8 unless the block is forged.
    pub message: &'a [u8],
}

/// Collects events in the order of their sequence numbers.
#[derive(Debug, Default)]
pub struct BlockBuilder {
    header: BlockHeader,
    events: PackedEvents,
    text: Vec<u8>,
    /// The sequence number and the time of the last event.
    previous: (u64, i64),
}

impl BlockBuilder {
    /// Adds an event.
    pub fn push(&mut self, line: Line<'_>) {
        self.cover(line.seq, line.time_ms);
        self.header.count += 1;
        self.events
            .seq_steps
            .push(line.seq.wrapping_sub(self.previous.0));
        self.events
            .time_steps
            .push(line.time_ms.wrapping_sub(self.previous.1));
        self.events
            .sizes
            .push((line.message.len() as u32) << 1 | u32::from(line.is_stderr));
        self.text.extend_from_slice(line.message);
        self.text.push(b'\n');
        (self.previous, self.header.is_last) = ((line.seq, line.time_ms), false);
    }

    /// Marks the end of a container's output. The marker uses a sequence number, but is not an event.
    pub fn push_end(&mut self, seq: u64, time_ms: i64) {
        self.cover(seq, time_ms);
        self.header.is_last = true;
    }

    fn cover(&mut self, seq: u64, time_ms: i64) {
        let is_first = self.is_empty();
        let header = &mut self.header;
        if is_first {
            (header.first_seq, header.min_time_ms, header.max_time_ms) = (seq, time_ms, time_ms);
        }
        header.end_seq = seq.saturating_add(1);
        header.min_time_ms = header.min_time_ms.min(time_ms);
        header.max_time_ms = header.max_time_ms.max(time_ms);
    }

    /// Whether it has neither an event nor an end mark.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.header.end_seq == 0
    }

    /// Whether it has reached [`BLOCK_BYTES`].
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.text.len() + 3 * self.events.sizes.len() >= BLOCK_BYTES
    }

    /// Compresses the events.
    #[must_use]
    pub fn finish(self, source: Source, ingested_ms: i64) -> Block {
        let raw = PackedEvents {
            text: self.text.into(),
            ..self.events
        }
        .encode_to_vec();
        let mut payload =
            zstd::bulk::compress(&raw, ZSTD_LEVEL).expect("zstd compresses any input");
        payload.shrink_to_fit();
        Block {
            header: Some(BlockHeader {
                source: Some(source),
                ingested_ms,
                raw_bytes: raw.len() as u32,
                ..self.header
            }),
            payload: payload.into(),
        }
    }
}

/// Refuses a block from the network that a segment file could not hold.
///
/// # Errors
/// If it has no source, or a part of it is too large.
pub fn check_block(block: &Block) -> io::Result<(&BlockHeader, &Source)> {
    let parts = block
        .header
        .as_ref()
        .and_then(|header| Some((header, header.source.as_ref()?)));
    let fits = |(header, source): &(&BlockHeader, &Source)| {
        source.encoded_len() <= SOURCE_BYTES_MAX
            && header.checkpoint.is_empty()
            && block.payload.len().max(header.raw_bytes as usize) <= RAW_BYTES_MAX
    };
    parts.filter(fits).ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            "a log block has no source or is too large",
        )
    })
}

/// Decompresses blocks, reusing zstd's memory.
#[derive(Default)]
pub(crate) struct Unpacker(zstd::bulk::Decompressor<'static>);

impl Unpacker {
    pub(crate) fn unpack(&mut self, block: &Block) -> io::Result<Bytes> {
        let size = block
            .header
            .as_ref()
            .map_or(0, |header| header.raw_bytes as usize);
        Ok(self
            .0
            .decompress(&block.payload, size.min(RAW_BYTES_MAX))?
            .into())
    }
}

/// Visits the events of a block.
///
/// # Errors
/// If it is malformed.
pub fn visit_lines(block: &Block, visit: impl FnMut(Line<'_>)) -> io::Result<()> {
    for_each_line(Unpacker::default().unpack(block)?, visit)
}

/// Visits the events of a decompressed block. A malformed block fails before any event is visited.
pub(crate) fn for_each_line(raw: Bytes, mut visit: impl FnMut(Line<'_>)) -> io::Result<()> {
    let events = PackedEvents::decode(raw)?;
    if events
        .sizes
        .iter()
        .map(|size| (*size >> 1) as usize + 1)
        .sum::<usize>()
        != events.text.len()
    {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the sizes of a block's events do not add up",
        ));
    }
    let (mut seq, mut time_ms, mut rest) = (0_u64, 0_i64, &events.text[..]);
    for ((seq_step, time_step), size) in events
        .seq_steps
        .iter()
        .zip(&events.time_steps)
        .zip(&events.sizes)
    {
        (seq, time_ms) = (
            seq.wrapping_add(*seq_step),
            time_ms.wrapping_add(*time_step),
        );
        let (message, after) = rest.split_at((*size >> 1) as usize);
        rest = &after[1..];
        visit(Line {
            seq,
            time_ms,
            is_stderr: size & 1 == 1,
            message,
        });
    }
    Ok(())
}
