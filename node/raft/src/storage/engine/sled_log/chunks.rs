//! The older record format: chunks, each under the index of its first record, and split into several values if it is large. It is no longer written.
//! It is read until those records are purged, so that a node keeps its existing disk.

use bytes::{Buf, Bytes, BytesMut};

use super::{Place, in_sled};
use crate::storage::engine::runs::{Run, Runs};
use crate::storage::engine::{EngineError, RECORD_BYTES_MAX, Record};

const CHUNK: u8 = b'L';

/// The record format version. Any other version is an error.
const FORMAT: u8 = 1;
/// Format, length, CRC.
const PREFIX_BYTES: usize = 1 + 4 + 4;
/// Term, leader, index.
const POSITION_BYTES: usize = 3 * 8;

/// Reads and verifies every chunk, and returns the index of their records.
pub(super) fn scan(db: &sled::Db) -> Result<Runs<Place>, EngineError> {
    let mut runs = Runs::default();
    let mut chunk: Option<(u64, u16, BytesMut)> = None;
    for item in db.scan_prefix([CHUNK]) {
        let (key, value) = item.map_err(in_sled("scan the log"))?;
        let (first, piece) = parse(&key)?;
        match &mut chunk {
            Some((open, pieces, bytes)) if *open == first && *pieces == piece => {
                *pieces += 1;
                bytes.extend_from_slice(&value);
            }
            _ if piece != 0 => {
                let what = format!("a piece of chunk {first} is absent");
                return Err(EngineError::damaged(what));
            }
            _ => {
                if let Some(done) = chunk.replace((first, 1, BytesMut::from(&value[..]))) {
                    close(done, &mut runs)?;
                }
            }
        }
    }
    if let Some(done) = chunk {
        close(done, &mut runs)?;
    }
    Ok(runs)
}

fn close(
    (first, pieces, bytes): (u64, u16, BytesMut),
    runs: &mut Runs<Place>,
) -> Result<(), EngineError> {
    let length = bytes.len() as u64;
    let records = decode_all(bytes.freeze())?;
    let consecutive = records
        .iter()
        .zip(first..)
        .all(|(record, index)| record.index == index);
    let last = records
        .last()
        .ok_or_else(|| EngineError::damaged(format!("chunk {first} is empty")))?;
    if !consecutive || runs.next().is_some_and(|next| next != first) {
        let what = format!("records around {first} are not consecutive");
        return Err(EngineError::damaged(what));
    }
    runs.push(Run {
        first,
        last: last.index,
        bytes: length,
        place: Place::Chunk(pieces),
    });
    Ok(())
}

/// The records of the chunk that begins with `first`.
pub(super) fn read(db: &sled::Db, first: u64, pieces: u16) -> Result<Vec<Record>, EngineError> {
    let mut chunk = BytesMut::new();
    for piece in 0..pieces {
        let value = db.get(key(first, piece)).map_err(in_sled("read a chunk"))?;
        chunk.extend_from_slice(&value.ok_or(EngineError::Missing { index: first })?);
    }
    decode_all(chunk.freeze())
}

/// Removes the chunks that begin before `first`.
pub(super) fn remove_before(db: &sled::Db, first: u64) -> Result<(), EngineError> {
    let keys = db.range(key(0, 0)..key(first, 0)).keys();
    let keys: Result<Vec<sled::IVec>, sled::Error> = keys.collect();
    let keys = keys.map_err(in_sled("look for old chunks"))?;
    if keys.is_empty() {
        return Ok(());
    }
    let mut change = sled::Batch::default();
    keys.into_iter().for_each(|key| change.remove(key));
    db.apply_batch(change).map_err(in_sled("remove old chunks"))
}

fn key(first: u64, piece: u16) -> [u8; 11] {
    let mut key = [CHUNK; 11];
    key[1..9].copy_from_slice(&first.to_be_bytes());
    key[9..].copy_from_slice(&piece.to_be_bytes());
    key
}

fn parse(key: &[u8]) -> Result<(u64, u16), EngineError> {
    match key[1..].split_first_chunk::<8>() {
        Some((first, [high, low])) => Ok((
            u64::from_be_bytes(*first),
            u16::from_be_bytes([*high, *low]),
        )),
        _ => Err(EngineError::damaged("a chunk has a malformed key")),
    }
}

/// All records of a chunk, in order. Their data shares the chunk's bytes.
fn decode_all(mut chunk: Bytes) -> Result<Vec<Record>, EngineError> {
    let mut records = Vec::new();
    while !chunk.is_empty() {
        records.push(decode(&mut chunk)?);
    }
    Ok(records)
}

fn decode(chunk: &mut Bytes) -> Result<Record, EngineError> {
    if chunk.len() < PREFIX_BYTES {
        return Err(EngineError::damaged("a record is cut short"));
    }
    let (format, body_bytes, crc) = (chunk.get_u8(), chunk.get_u32() as usize, chunk.get_u32());
    if format != FORMAT {
        return Err(EngineError::damaged(format!(
            "a record has the unknown format {format}"
        )));
    }
    let is_plausible = (POSITION_BYTES..=POSITION_BYTES + RECORD_BYTES_MAX).contains(&body_bytes);
    if !is_plausible || body_bytes > chunk.len() {
        return Err(EngineError::damaged(format!(
            "a record claims {body_bytes} bytes of {}",
            chunk.len()
        )));
    }
    let mut body = chunk.split_to(body_bytes);
    if crc32c::crc32c(&body) != crc {
        return Err(EngineError::damaged("a record fails its checksum"));
    }
    let (term, leader, index) = (body.get_u64(), body.get_u64(), body.get_u64());
    Ok(Record {
        term,
        leader,
        index,
        data: body,
    })
}
