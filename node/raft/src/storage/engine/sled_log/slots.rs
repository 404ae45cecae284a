//! Where frames lie in sled's tree: in numbered slots, made so that sled writes a frame once and never copies it.
//!
//! sled keeps the values of neighbouring keys together in a leaf. A value that is set goes to sled's log by itself; but at every tenth change of a leaf, and
//! when a leaf has come to more than 16 values and is split, sled writes all of the leaf again. So slots are made ahead, while they are empty and cost nothing
//! to split, and a frame goes to a leaf that no split will reach any more. Beside each slot lies a value that stays empty: that leaves five frames to a leaf at
//! most, and they are set and removed within ten changes.

use bytes::{Bytes, BytesMut};

use super::in_sled;
use crate::storage::engine::frame::{self, Spot};
use crate::storage::engine::{Batch, EngineError};

/// Above a quarter of a segment a leaf becomes a blob file. It has 20 values at most, and that only for a moment, when it takes in the last three of a
/// neighbour: at this size each they would still fit. Most commits of a busy node fit one value.
const VALUE_BYTES: usize = 192 << 10;
/// Slots behind the newest frame. They make it the 18th value from the end, and only the last 17 can lie in a leaf that is still to be split.
const AHEAD: u64 = 8;
/// Slots that are removed at a time. A purge gives up tens of thousands of them, and the next vote is not to wait for that.
const REMOVED_AT_ONCE: u64 = 1024;

/// Begins the keys of slots. They come behind all other keys, so that new slots share no leaf with anything that is large.
const SLOT: u8 = b'S';
/// Ends the key of the value that is a frame, or a piece of one.
const PIECE: u8 = 0;
/// Ends the key of the value beside it, which stays empty.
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

/// Which slots there are. One owner writes to them.
#[derive(Debug, Default)]
pub(super) struct Slots {
    /// The oldest.
    first: u64,
    /// The slots before this one are being removed.
    kept: u64,
    /// Where the next frame goes. All before it hold frames, or did; all from here on are empty.
    next: u64,
    /// Behind the last.
    end: u64,
}

impl Slots {
    /// Finds the slots of a tree, and hands over the frames from slot `needed` on, in order: where each lies, what it says, and how long it is.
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

    /// The frame of a batch, and its slots: those behind all others.
    pub(super) fn assign(&mut self, batch: &Batch) -> (Span, Bytes) {
        let frame = frame::encode(batch, spot(self.next));
        (self.take(frame.len()), frame.into())
    }

    /// The slots of the next frame, which has so many bytes.
    pub(super) fn take(&mut self, bytes: usize) -> Span {
        let span = Span {
            first: self.next,
            pieces: pieces(bytes),
        };
        self.next = span.end();
        span
    }

    /// Writes a frame to its slots, all of it or nothing.
    pub(super) fn write(
        &mut self,
        db: &sled::Db,
        span: Span,
        frame: &[u8],
    ) -> Result<(), EngineError> {
        self.make_until(db, span.end() + AHEAD)?;
        if span.pieces == 1 {
            // One change is whole or not there; a batch of sled's would be one more write, and wake its threads once more.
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

    /// Makes empty slots until there are all before `end`, in order: that is what fills leaves evenly.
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

    /// Starts to remove the slots before `needed` once they are a third of all.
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

/// How many slots a frame of so many bytes takes.
pub(super) fn pieces(bytes: usize) -> u64 {
    bytes.div_ceil(VALUE_BYTES) as u64
}

/// The batch whose frame begins `bytes`, if it was written for this slot, and how long that is.
pub(super) fn find(bytes: &Bytes, first: u64) -> Option<(Batch, u64)> {
    frame::decode(bytes, spot(first))
}

/// Decodes a frame that was written for this slot.
pub(super) fn decode(frame: &Bytes, first: u64) -> Result<Batch, EngineError> {
    let decoded = find(frame, first);
    let whole = decoded.filter(|(_, bytes)| *bytes == frame.len() as u64);
    let (batch, _) =
        whole.ok_or_else(|| EngineError::damaged(format!("the frame in slot {first}")))?;
    Ok(batch)
}

/// A frame is written for its first slot, and for no other.
fn spot(first: u64) -> Spot {
    Spot {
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
