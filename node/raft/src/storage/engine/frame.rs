//! The on-disk frame of a batch, in a segment file or in sled: magic bytes, length, CRC32C, then the encoded batch. The checksum
//! also covers the frame's position, so that user data that looks like a frame is never mistaken for a frame.

use bytes::Bytes;
use prost::Message;

use super::Batch;

/// The magic bytes at the start of every frame. The last character is the format version.
const MARK: &[u8; 4] = b"QLF1";
const HEADER_BYTES: usize = 12;

/// A frame's position: a segment file and an offset, or a slot in sled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FramePosition {
    pub(super) segment: u64,
    pub(super) offset: u64,
}

/// The result of reading at a position.
#[derive(Debug, PartialEq)]
pub(super) enum Found {
    /// A valid frame, and the offset of the next frame.
    Frame { batch: Batch, next: u64 },
    /// The file ends here.
    End,
    /// The bytes are not a valid frame for this position.
    Broken,
}

/// Encodes a batch as a frame that is valid only at `position`.
pub(super) fn encode(batch: &Batch, position: FramePosition) -> Vec<u8> {
    let mut frame = Vec::with_capacity(HEADER_BYTES + batch.encoded_len());
    frame.extend_from_slice(MARK);
    frame.extend_from_slice(
        &u32::try_from(batch.encoded_len())
            .expect("a group commit is capped far below 4 GiB")
            .to_be_bytes(),
    );
    frame.extend_from_slice(&[0; 4]);
    batch.encode(&mut frame).expect("a Vec grows");
    let crc = checksum(position, &frame[HEADER_BYTES..]);
    frame[8..HEADER_BYTES].copy_from_slice(&crc.to_be_bytes());
    frame
}

/// Reads the frame at `position`. `file` is the whole content of the file.
pub(super) fn find(file: &Bytes, position: FramePosition) -> Found {
    let rest = file.slice(
        usize::try_from(position.offset).map_or(file.len(), |offset| offset.min(file.len()))..,
    );
    if rest.is_empty() {
        return Found::End;
    }
    decode(&rest, position).map_or(Found::Broken, |(batch, bytes)| Found::Frame {
        batch,
        next: position.offset + bytes,
    })
}

/// Decodes the frame at the start of `bytes`, and returns it with its length. Returns `None` unless it is valid for `position`.
pub(super) fn decode(bytes: &Bytes, position: FramePosition) -> Option<(Batch, u64)> {
    let end = length(bytes).filter(|end| *end <= bytes.len())?;
    let body = bytes.slice(HEADER_BYTES..end);
    if checksum(position, &body).to_be_bytes() != bytes[8..HEADER_BYTES] {
        return None;
    }
    Some((Batch::decode(body).ok()?, end as u64))
}

/// Reads a frame's total length from its header. `bytes` need not contain the body. Returns `None` if there is no header.
pub(super) fn length(bytes: &[u8]) -> Option<usize> {
    let (mark, rest) = bytes.get(..HEADER_BYTES)?.split_first_chunk::<4>()?;
    let body_bytes = u32::from_be_bytes(*rest.first_chunk::<4>()?);
    (mark == MARK).then_some(HEADER_BYTES + body_bytes as usize)
}

/// Whether a valid frame starts after `position`. Each frame is durable before the next is written. So a broken frame that is
/// followed by a valid frame is corruption, not a torn write.
pub(super) fn any_after(file: &Bytes, position: FramePosition) -> bool {
    let from =
        usize::try_from(position.offset).map_or(file.len(), |offset| offset.saturating_add(1));
    marks(file, from).any(|at| {
        let offset = at as u64;
        matches!(
            find(file, FramePosition { offset, ..position }),
            Found::Frame { .. }
        )
    })
}

/// The offsets of all magic bytes at or after `from`, where a frame may start.
pub(super) fn marks(file: &[u8], from: usize) -> impl Iterator<Item = usize> {
    let rest = file.get(from..).unwrap_or_default();
    let windows = rest.windows(MARK.len()).enumerate();
    windows.filter_map(move |(at, window)| (window == MARK).then_some(from + at))
}

fn checksum(position: FramePosition, body: &[u8]) -> u32 {
    let place = crc32c::crc32c_append(
        crc32c::crc32c(&position.segment.to_be_bytes()),
        &position.offset.to_be_bytes(),
    );
    crc32c::crc32c_append(place, body)
}
