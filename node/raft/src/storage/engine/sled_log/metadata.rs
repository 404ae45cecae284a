//! The log's metadata (vote, positions, the catalogue), each under its own key. Frames record it first, and it is copied here before they are
//! deleted. Reading these keys and then the remaining frames in order therefore yields the latest values.

use bytes::Bytes;
use prost::Message;

use super::in_sled;
use crate::entropy;
use crate::storage::engine::{EngineError, Head};

/// The length of a value's prefix: a format byte and a CRC32C.
const PREFIX_BYTES: usize = 5;
const FORMAT: u8 = 1;

const CATALOGUE: u8 = b'C';
const VOTE: &[u8] = b"M|vote";
const COMMITTED: &[u8] = b"M|committed";
const PURGED: &[u8] = b"M|purged";
const NEEDED: &[u8] = b"M|needed";
const JOURNAL: &[u8] = b"M|journal";

/// Returns the stored metadata, and the slot of the first frame that must be replayed.
pub(super) fn read(db: &sled::Db) -> Result<(Head, u64), EngineError> {
    let mut head = Head {
        vote: read_message(db, VOTE)?,
        ..Head::default()
    };
    head.committed = read_message(db, COMMITTED)?;
    head.purged = read_message(db, PURGED)?;
    for item in db.scan_prefix([CATALOGUE]) {
        let (key, value) = item.map_err(in_sled("scan the catalogue"))?;
        let name = String::from_utf8(key[1..].to_vec())
            .map_err(|_| EngineError::damaged("a name in the catalogue is not text"))?;
        head.catalogue
            .insert(name, Bytes::copy_from_slice(unseal(&value)?));
    }
    let needed = read_message(db, NEEDED)?;
    Ok((head, needed.unwrap_or_default()))
}

/// Stores the metadata, and `needed`, the slot of the first frame that must be replayed.
pub(super) fn write(db: &sled::Db, head: &Head, needed: u64) -> Result<(), EngineError> {
    let mut change = sled::Batch::default();
    for key in db.scan_prefix([CATALOGUE]).keys() {
        change.remove(key.map_err(in_sled("scan the catalogue"))?);
    }
    for (name, value) in &head.catalogue {
        change.insert([&[CATALOGUE], name.as_bytes()].concat(), seal(value));
    }
    let notes = [
        (VOTE, head.vote.map(|vote| vote.encode_to_vec())),
        (COMMITTED, head.committed.map(|id| id.encode_to_vec())),
        (PURGED, head.purged.map(|id| id.encode_to_vec())),
        (NEEDED, Some(needed.encode_to_vec())),
    ];
    for (key, note) in notes {
        if let Some(note) = note {
            change.insert(key, seal(&note));
        }
    }
    db.apply_batch(change).map_err(in_sled("write metadata"))
}

/// The secret that masks the journal's slot numbers, if it has been generated.
pub(super) fn journal_key(db: &sled::Db) -> Result<Option<u64>, EngineError> {
    read_message(db, JOURNAL)
}

/// Generates and stores the secret for a new journal. It must be durable before the journal is written.
pub(super) fn make_journal_key(db: &sled::Db) -> Result<u64, EngineError> {
    let key = u64::from_be_bytes(entropy::bytes());
    db.insert(JOURNAL, seal(&key.encode_to_vec()))
        .map_err(in_sled("write metadata"))?;
    Ok(key)
}

fn read_message<M: Message + Default>(db: &sled::Db, key: &[u8]) -> Result<Option<M>, EngineError> {
    let Some(value) = db.get(key).map_err(in_sled("read metadata"))? else {
        return Ok(None);
    };
    let message = M::decode(unseal(&value)?);
    message.map(Some).map_err(|error| {
        EngineError::damaged(format!("a metadata value cannot be decoded: {error}"))
    })
}

fn seal(body: &[u8]) -> Vec<u8> {
    [&[FORMAT], &crc32c::crc32c(body).to_be_bytes()[..], body].concat()
}

fn unseal(value: &[u8]) -> Result<&[u8], EngineError> {
    let (prefix, body) = value
        .split_at_checked(PREFIX_BYTES)
        .ok_or_else(|| EngineError::damaged("a metadata value is truncated"))?;
    if prefix[0] != FORMAT || prefix[1..] != crc32c::crc32c(body).to_be_bytes() {
        return Err(EngineError::damaged("a metadata value fails its checksum"));
    }
    Ok(body)
}
