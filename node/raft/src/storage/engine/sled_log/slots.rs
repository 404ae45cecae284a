//! Stores frames in numbered slots of sled's tree, laid out so that sled writes each frame only once.
//!
//! sled groups neighbouring keys into a leaf. Setting a value normally writes only that value. But sled rewrites the whole leaf
//! at every tenth change, and when the leaf exceeds 16 values and is split. The layout avoids both:
//!
//! - Slots are created in advance, so their leaves are split while empty. A frame is written only to a leaf that will not be split again.
//! - Each slot is followed by an empty spacer value. A leaf therefore holds at most five frames, which are written and removed
//!   within ten changes.

use bytes::{Bytes, BytesMut};

use super::in_sled;
use crate::storage::engine::frame::{self, FramePosition};
use crate::storage::engine::{Batch, EngineError};

/// The maximum size of a value, which fits most commits of a busy node. A leaf larger than a quarter of a segment becomes a blob
/// file. A leaf briefly has up to 20 values, when it absorbs a neighbour's last three, and 20 values of this size still fit.
const VALUE_BYTES: usize = 192 << 10;
/// The number of empty slots after the newest frame. They make that frame the 18th value from the end, and only the last 17
/// values can be in a leaf that will still be split.
const AHEAD: u64 = 8;
/// The number of slots removed per commit. A purge releases tens of thousands of slots, and a vote must not wait until all are removed.
const REMOVED_AT_ONCE: u64 = 1024;

/// The key prefix of slots. It sorts after all other keys, so that new slots never share a leaf with a large value.
const SLOT: u8 = b'S';
/// The key suffix of the value that holds a frame, or a piece of a frame.
const PIECE: u8 = 0;
/// The key suffix of a slot's empty spacer value.
const SPACER: u8 = 1;

/// Consecutive slots that hold one frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) first: u64,
    pieces: u64,
}

impl Span {
    fn end(self) -> u64 {
        self.first + self.pieces
    }
}

/// The range of existing slots. It has a single writer.
#[derive(Debug, Default)]
pub(super) struct Slots {
    /// The oldest slot.
    first: u64,
    /// The slots before this one are being removed.
    kept: u64,
    /// The slot for the next frame. This slot and all later slots are empty.
    next: u64,
    /// One past the last slot that has been created.
    end: u64,
}

impl Slots {
    /// Scans the tree. Calls `take` with the span, batch and length of each frame from slot `needed` on, in order.
    pub(super) fn open(
        db: &sled::Db,
        needed: u64,
        mut take: impl FnMut(Span, &Batch, u64) -> Result<(), EngineError>,
    ) -> Result<Slots, EngineError> {
        let mut slots = Slots::default();
        let (mut next, mut pieces, mut frame) = (None, 0, BytesMut::new());
        for item in db.scan_prefix([SLOT]) {
            let (key, value) = item.map_err(in_sled("scan the log"))?;
            let (slot, part) = parse(&key)?;
            if slots.end == 0 {
                slots.first = slot;
            }
            slots.end = slot + 1;
            if part == SPACER || slot < needed {
                continue;
            }
            if value.is_empty() {
                next = next.or(Some(slot));
                continue;
            }
            if next.is_some_and(|next| next != slot) {
                let what = format!("slot {slot} holds a frame, but one before it is empty");
                return Err(EngineError::damaged(what));
            }
            (next, pieces) = (Some(slot + 1), pieces + 1);
            frame.extend_from_slice(&value);
            if frame::length(&frame).is_some_and(|length| frame.len() < length) {
                continue;
            }
            let first = slot + 1 - pieces;
            let whole = frame.split().freeze();
            let batch = decode(&whole, first)?;
            take(Span { first, pieces }, &batch, whole.len() as u64)?;
            pieces = 0;
        }
        if pieces > 0 {
            return Err(EngineError::damaged("the last frame is cut short"));
        }
        slots.next = next.unwrap_or(slots.end);
        slots.release_before(needed);
        Ok(slots)
    }

    /// Where the next frame goes.
    pub(super) fn next(&self) -> u64 {
        self.next
    }

    /// Encodes a batch as a frame, and allocates the next slots for it.
    pub(super) fn assign(&mut self, batch: &Batch) -> (Span, Bytes) {
        let frame = frame::encode(batch, position(self.next));
        (self.take(frame.len()), frame.into())
    }

    /// Allocates the next slots for a frame of the given size.
    pub(super) fn take(&mut self, bytes: usize) -> Span {
        let span = Span {
            first: self.next,
            pieces: pieces(bytes),
        };
        self.next = span.end();
        span
    }

    /// Writes a frame to its slots atomically.
    pub(super) fn write(
        &mut self,
        db: &sled::Db,
        span: Span,
        frame: &[u8],
    ) -> Result<(), EngineError> {
        self.make_until(db, span.end() + AHEAD)?;
        if span.pieces == 1 {
            // A single insert is already atomic. A sled batch would cost an extra write and wake sled's threads again.
            db.insert(key(span.first, PIECE), frame)
                .map_err(in_sled("write a frame"))?;
        } else {
            let mut change = sled::Batch::default();
            for (slot, piece) in (span.first..).zip(frame.chunks(VALUE_BYTES)) {
                change.insert(&key(slot, PIECE), piece);
            }
            db.apply_batch(change).map_err(in_sled("write a frame"))?;
        }
        Ok(())
    }

    /// Creates the missing empty slots before `end`. Creating them in order fills the leaves evenly.
    fn make_until(&mut self, db: &sled::Db, end: u64) -> Result<(), EngineError> {
        while self.end < end {
            for part in [PIECE, SPACER] {
                db.insert(key(self.end, part), sled::IVec::default())
                    .map_err(in_sled("make a slot"))?;
            }
            self.end += 1;
        }
        Ok(())
    }

    /// Releases the slots before `needed` for removal, once they make up a third of all used slots.
    ///
    /// sled copies what is left of a segment when half of it is unused. Removing a few slots every second would make it copy half of every
    /// segment, which doubles its writes. When many go at once, a segment is often empty before sled looks.
    pub(super) fn release_before(&mut self, needed: u64) {
        if needed.saturating_sub(self.first) * 3 >= self.next - self.first {
            self.kept = needed;
        }
    }

    pub(super) fn is_removing(&self) -> bool {
        self.first < self.kept
    }

    /// Removes some of the released slots, if there are any. Their values are cleared first, so that sled does not copy them when it merges
    /// nearly empty leaves.
    pub(super) fn remove_some(&mut self, db: &sled::Db) -> Result<(), EngineError> {
        let end = self.kept.min(self.first + REMOVED_AT_ONCE);
        if end <= self.first {
            return Ok(());
        }
        for part in [PIECE, SPACER] {
            let mut change = sled::Batch::default();
            for slot in self.first..end {
                change.remove(&key(slot, part));
            }
            db.apply_batch(change).map_err(in_sled("remove slots"))?;
        }
        self.first = end;
        Ok(())
    }
}

/// Decodes the frame in these slots.
pub(super) fn read(db: &sled::Db, span: Span) -> Result<Batch, EngineError> {
    let mut frame = BytesMut::new();
    for slot in span.first..span.end() {
        let piece = db.get(key(slot, PIECE)).map_err(in_sled("read a frame"))?;
        frame.extend_from_slice(&piece.unwrap_or_default());
    }
    decode(&frame.freeze(), span.first)
}

/// The number of slots needed for a frame of the given size.
pub(super) fn pieces(bytes: usize) -> u64 {
    bytes.div_ceil(VALUE_BYTES) as u64
}

/// Decodes the frame at the start of `bytes`, if it was written for slot `first`. Returns its batch and length.
pub(super) fn find(bytes: &Bytes, first: u64) -> Option<(Batch, u64)> {
    frame::decode(bytes, position(first))
}

/// Decodes a frame that was written for this slot.
pub(super) fn decode(frame: &Bytes, first: u64) -> Result<Batch, EngineError> {
    let decoded = find(frame, first);
    let whole = decoded.filter(|(_, bytes)| *bytes == frame.len() as u64);
    let (batch, _) =
        whole.ok_or_else(|| EngineError::damaged(format!("the frame in slot {first}")))?;
    Ok(batch)
}

/// The position that a frame's checksum covers, which ties the frame to its first slot.
fn position(first: u64) -> FramePosition {
    FramePosition {
        segment: first,
        offset: 0,
    }
}

fn key(slot: u64, part: u8) -> [u8; 10] {
    let mut key = [SLOT; 10];
    key[1..9].copy_from_slice(&slot.to_be_bytes());
    key[9] = part;
    key
}

fn parse(key: &[u8]) -> Result<(u64, u8), EngineError> {
    match key[1..].split_first_chunk::<8>() {
        Some((slot, [part])) => Ok((u64::from_be_bytes(*slot), *part)),
        _ => Err(EngineError::damaged("a slot has a malformed key")),
    }
}
