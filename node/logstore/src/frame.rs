//! The format of a segment file: a sequence of frames, each with one block.
//!
//! ```text
//! magic | CRC of the header part | header size | payload size | CRC of the payload | BlockHeader | payload
//!                                 \------------------------ header part ------------------------/
//! ```
//!
//! Numbers are 32 bits, little-endian. After damage, reading resumes at the next magic whose header part has a valid CRC.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use crc32c::crc32c;
use prost::Message as _;
use quorate_proto::monitoring::{Block, BlockHeader};

/// The start of every frame. The last byte is the format version.
const MAGIC: &[u8; 4] = b"\xf7QL1";
const PREFIX_BYTES: usize = 20;
/// The size limit for a header or a payload. A header can be large, because an agent's checkpoint holds up to three unfinished events.
const PART_BYTES_MAX: usize = 4 << 20;
/// The size of the first read of a frame, which covers the prefix and a typical header.
const HEADER_GUESS_BYTES: usize = 512;
const SEARCH_BYTES: usize = 64 << 10;
const EXTENSION: &str = "seg";

/// Where a frame is in its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) offset: u64,
    pub(crate) bytes: u32,
}

impl Extent {
    pub(crate) fn end(self) -> u64 {
        self.offset + u64::from(self.bytes)
    }
}

pub(crate) fn segment_path(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number:020}.{EXTENSION}"))
}

/// The numbers of the segments in a directory, in order.
pub(crate) fn segment_numbers(directory: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let name = entry?.file_name();
        numbers.extend(name.to_str().and_then(|name| {
            name.strip_suffix(EXTENSION)?
                .strip_suffix('.')?
                .parse::<u64>()
                .ok()
        }));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

pub(crate) fn open_for_writing(path: &Path) -> io::Result<File> {
    File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(path)
}

/// Writes a frame at `offset`, the end of the file's last frame. A failed write leaves the file as it was.
pub(crate) fn write(file: &File, offset: u64, block: &Block) -> io::Result<Extent> {
    let header = block
        .header
        .as_ref()
        .map(BlockHeader::encode_to_vec)
        .unwrap_or_default();
    let numbers = [
        0,
        header.len() as u32,
        block.payload.len() as u32,
        crc32c(&block.payload),
    ]
    .map(u32::to_le_bytes);
    let mut frame = [MAGIC, numbers.as_flattened(), &header, &block.payload].concat();
    let crc = crc32c(&frame[8..PREFIX_BYTES + header.len()]);
    frame[4..8].copy_from_slice(&crc.to_le_bytes());
    file.write_all_at(&frame, offset)
        .inspect_err(|_| drop(file.set_len(offset)))?;
    Ok(Extent {
        offset,
        bytes: frame.len() as u32,
    })
}

/// Reads a frame's block and verifies its checksums.
pub(crate) fn read(file: &File, extent: Extent) -> io::Result<Block> {
    let mut frame = vec![0; extent.bytes as usize];
    file.read_exact_at(&mut frame, extent.offset)?;
    let frame = Bytes::from(frame);
    let block = Prefix::parse(&frame).and_then(|prefix| {
        let (header, payload) = (prefix.header(&frame)?, frame.slice(prefix.header_end..));
        (crc32c(&payload) == prefix.payload_crc).then_some(Block {
            header: Some(header),
            payload,
        })
    });
    block.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "wrong checksum"))
}

/// Visits the header of every frame from `offset` on. Returns the number of damaged regions that were skipped.
pub(crate) fn for_each_header(
    file: &File,
    mut offset: u64,
    mut visit: impl FnMut(Extent, BlockHeader),
) -> io::Result<u32> {
    let (length, mut damaged, mut is_searching) = (file.metadata()?.len(), 0, false);
    while offset < length {
        if let Some((extent, header)) = header_at(file, offset, length)? {
            visit(extent, header);
            (offset, is_searching) = (extent.end(), false);
        } else {
            damaged += u32::from(!is_searching);
            (offset, is_searching) = (next_magic(file, offset + 1, length)?, true);
        }
    }
    Ok(damaged)
}

fn header_at(file: &File, offset: u64, length: u64) -> io::Result<Option<(Extent, BlockHeader)>> {
    let mut start = read_up_to(file, offset, HEADER_GUESS_BYTES, length)?;
    let Some(prefix) = Prefix::parse(&start) else {
        return Ok(None);
    };
    if prefix.header_end > start.len() {
        start = read_up_to(file, offset, prefix.header_end, length)?;
    }
    let extent = Extent {
        offset,
        bytes: prefix.frame_bytes,
    };
    Ok(prefix
        .header(&start)
        .filter(|_| extent.end() <= length)
        .map(|header| (extent, header)))
}

/// The offset of the next magic, or `length`.
fn next_magic(file: &File, mut offset: u64, length: u64) -> io::Result<u64> {
    while offset < length {
        if let Some(found) = memchr::memmem::find(
            &read_up_to(file, offset, SEARCH_BYTES + MAGIC.len(), length)?,
            MAGIC,
        ) {
            return Ok(offset + found as u64);
        }
        offset += SEARCH_BYTES as u64;
    }
    Ok(length)
}

fn read_up_to(file: &File, offset: u64, bytes: usize, length: u64) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; (length - offset).min(bytes as u64) as usize];
    file.read_exact_at(&mut buffer, offset).map(|()| buffer)
}

struct Prefix {
    header_crc: u32,
    header_end: usize,
    frame_bytes: u32,
    payload_crc: u32,
}

impl Prefix {
    fn parse(frame: &[u8]) -> Option<Self> {
        let (numbers, _) = frame.get(..PREFIX_BYTES)?.strip_prefix(MAGIC)?.as_chunks();
        let [header_crc, header, payload, payload_crc] =
            std::array::from_fn(|place| u32::from_le_bytes(numbers[place]));
        (header.max(payload) as usize <= PART_BYTES_MAX).then(|| Self {
            header_crc,
            header_end: PREFIX_BYTES + header as usize,
            frame_bytes: PREFIX_BYTES as u32 + header + payload,
            payload_crc,
        })
    }

    fn header(&self, frame: &[u8]) -> Option<BlockHeader> {
        frame
            .get(8..self.header_end)
            .filter(|part| crc32c(part) == self.header_crc)?;
        BlockHeader::decode(&frame[PREFIX_BYTES..self.header_end]).ok()
    }
}
