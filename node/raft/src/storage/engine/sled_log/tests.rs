//! Tests specific to the sled engine: it writes a record once, and it opens a disk in the older chunk format.
#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use prost::Message;
use quorate_proto::peer;
use tempfile::TempDir;

use super::*;
use crate::storage::engine::frame::{self, FramePosition};

fn record(term: u64, index: u64, bytes: usize) -> Record {
    let data = (0..bytes).map(|at| (at / 7) as u8 ^ index as u8);
    Record {
        term,
        leader: 0,
        index,
        data: data.collect::<Vec<u8>>().into(),
    }
}

fn appending(records: impl IntoIterator<Item = Record>) -> Batch {
    let mut batch = Batch::default();
    batch.append(records);
    batch
}

fn purging(index: u64) -> Batch {
    let mut batch = Batch::default();
    batch.purge(peer::LogId {
        term: 1,
        node: 0,
        index,
    });
    batch
}

/// How many values with this prefix are not empty.
fn full_values(log: &SledLog, prefix: u8) -> usize {
    let values = log.db.scan_prefix([prefix]).values();
    values
        .filter(|value| !value.as_ref().unwrap().is_empty())
        .count()
}

#[test]
fn a_record_is_written_once_and_removed_without_a_copy() {
    // Everything fits the first segment, so the file's length equals the total bytes written.
    const RECORDS: u64 = 150;
    const BYTES: usize = 64_000;
    let dir = TempDir::new().unwrap();
    let (log, _) = SledLog::open(dir.path()).unwrap();
    for index in 1..=RECORDS {
        log.commit(&appending([record(1, index, BYTES)])).unwrap();
    }
    let limit = RECORDS * BYTES as u64 * 11 / 10 + journal::BYTES as u64;
    let written = log.footprint().unwrap().bytes;
    assert!(written < limit, "{written} bytes written, at most {limit}");

    log.commit(&purging(RECORDS - 5)).unwrap();
    // Five of the old records, and the purge itself.
    assert_eq!(full_values(&log, b'S'), 6);
    let written = log.footprint().unwrap().bytes;
    assert!(written < limit, "{written} bytes written, at most {limit}");
}

#[test]
fn purged_frames_are_removed_together_once_they_are_a_third_of_the_log() {
    let dir = TempDir::new().unwrap();
    let (log, _) = SledLog::open(dir.path()).unwrap();
    for index in 1..=3_300 {
        log.commit(&appending([record(1, index, 10)])).unwrap();
    }
    log.commit(&purging(1_000)).unwrap();
    assert_eq!(full_values(&log, b'S'), 3_301);
    drop(log);

    let (log, head) = SledLog::open(dir.path()).unwrap();
    assert_eq!(head.first, Some(1_001));
    log.commit(&purging(1_200)).unwrap();
    assert_eq!(full_values(&log, b'S'), 3_302 - 1_024);
    log.commit(&voting(1)).unwrap();
    assert_eq!(full_values(&log, b'S'), 3_303 - 1_200);
    // The next commit goes to the journal again.
    log.commit(&voting(2)).unwrap();
    assert_eq!(full_values(&log, b'S'), 3_303 - 1_200);
    drop(log);

    let (_, head) = SledLog::open(dir.path()).unwrap();
    assert_eq!((head.first, head.last.unwrap().index), (Some(1_201), 3_300));
    assert_eq!(head.vote.unwrap().term, 2);
}

fn voting(term: u64) -> Batch {
    let vote = Some(peer::Vote {
        term,
        node: 1,
        committed: false,
    });
    Batch {
        vote,
        ..Batch::default()
    }
}

/// Creates a log with five votes that are only in the journal.
fn five_votes(dir: &Path) {
    let (log, _) = SledLog::open(dir).unwrap();
    for term in 1..=5 {
        log.commit(&voting(term)).unwrap();
    }
    assert_eq!(full_values(&log, b'S'), 0);
}

fn last_term(dir: &Path) -> Result<u64, EngineError> {
    SledLog::open(dir).map(|(_, head)| head.vote.unwrap().term)
}

#[test]
fn what_only_the_journal_has_goes_to_sled_with_the_next_start() {
    let dir = TempDir::new().unwrap();
    five_votes(dir.path());
    let (log, head) = SledLog::open(dir.path()).unwrap();
    assert_eq!(head.vote.unwrap().term, 5);
    assert_eq!(full_values(&log, b'S'), 5);
    // This commit overwrites the start of the journal.
    log.commit(&voting(6)).unwrap();
    drop(log);
    assert_eq!(last_term(dir.path()).unwrap(), 6);
    assert_eq!(last_term(dir.path()).unwrap(), 6);
}

#[test]
fn a_torn_end_of_the_journal_was_never_promised_and_a_broken_middle_is_damage() {
    let spoilt = |vote: usize| {
        let dir = TempDir::new().unwrap();
        five_votes(dir.path());
        let path = dir.path().join("journal");
        let mut journal = fs::read(&path).unwrap();
        let begins = journal.windows(4).enumerate();
        let begins = begins.filter(|(_, bytes)| bytes == b"QLF1");
        let begin = begins.map(|(at, _)| at).nth(vote).unwrap();
        journal[begin + 13] ^= 1;
        fs::write(&path, journal).unwrap();
        last_term(dir.path())
    };
    assert_eq!(spoilt(4).unwrap(), 4);
    for vote in 0..4 {
        let opened = spoilt(vote);
        assert!(
            matches!(opened, Err(EngineError::Damaged { .. })),
            "{opened:?}"
        );
    }
}

#[test]
fn what_a_caller_has_written_is_never_taken_for_the_journals_own() {
    let dir = TempDir::new().unwrap();
    let (log, _) = SledLog::open(dir.path()).unwrap();
    let slot = 1000_u64;
    let position = FramePosition {
        segment: slot,
        offset: 0,
    };
    let forged = [
        &slot.to_be_bytes()[..],
        &frame::encode(&voting(9), position),
    ]
    .concat();
    let mut sly = record(1, 1, 500);
    sly.data = [&sly.data[..], &forged].concat().into();
    log.commit(&appending([sly])).unwrap();
    drop(log);
    let (log, _) = SledLog::open(dir.path()).unwrap();
    // This commit overwrites the start of the record, and leaves the forged frame after it.
    log.commit(&voting(1)).unwrap();
    drop(log);
    assert_eq!(last_term(dir.path()).unwrap(), 1);
}

#[test]
fn a_journal_without_its_sled_is_damage() {
    let dir = TempDir::new().unwrap();
    five_votes(dir.path());
    assert_eq!(last_term(dir.path()).unwrap(), 5);
    let (log, _) = SledLog::open(dir.path()).unwrap();
    log.commit(&voting(6)).unwrap();
    drop(log);
    let journal = fs::read(dir.path().join("journal")).unwrap();
    let other = TempDir::new().unwrap();
    fs::write(other.path().join("journal"), journal).unwrap();
    let opened = last_term(other.path());
    assert!(
        matches!(opened, Err(EngineError::Damaged { .. })),
        "{opened:?}"
    );
}

#[test]
fn a_frame_that_is_gone_is_noticed() {
    let dir = TempDir::new().unwrap();
    five_votes(dir.path());
    let (log, _) = SledLog::open(dir.path()).unwrap();
    let third = [&b"S"[..], &2_u64.to_be_bytes(), &[0]].concat();
    let frame = log.db.insert(third, sled::IVec::default()).unwrap();
    assert!(!frame.unwrap().is_empty());
    drop(log);
    let opened = SledLog::open(dir.path()).err();
    assert!(
        matches!(opened, Some(EngineError::Damaged { .. })),
        "{opened:?}"
    );
}

/// Encodes a metadata value as earlier versions did: format byte, checksum, body.
fn old_note(message: &impl Message) -> Vec<u8> {
    let body = message.encode_to_vec();
    [&[1_u8][..], &crc32c::crc32c(&body).to_be_bytes(), &body].concat()
}

fn old_record(record: &Record) -> Vec<u8> {
    let position = [record.term, record.leader, record.index].map(u64::to_be_bytes);
    let body = [&position.concat()[..], &record.data].concat();
    let length = u32::try_from(body.len()).unwrap().to_be_bytes();
    let crc = crc32c::crc32c(&body).to_be_bytes();
    [&[1_u8][..], &length, &crc, &body].concat()
}

/// Writes a disk as earlier versions did.
fn old_disk(dir: &Path, chunks: &[&[Record]], vote: &peer::Vote, purged: &peer::LogId) {
    let db = open_db(dir).unwrap();
    for chunk in chunks {
        let bytes: Vec<u8> = chunk.iter().flat_map(old_record).collect();
        for (piece, value) in (0_u16..).zip(bytes.chunks(64 << 10)) {
            let first = chunk[0].index.to_be_bytes();
            let key = [&b"L"[..], &first, &piece.to_be_bytes()].concat();
            db.insert(key, value).unwrap();
        }
    }
    db.insert("M|vote", old_note(vote)).unwrap();
    db.insert("M|purged", old_note(purged)).unwrap();
    db.insert("Cany", old_note(vote)).unwrap();
    db.flush().unwrap();
}

#[test]
fn a_disk_from_before_there_were_frames_goes_on() {
    let dir = TempDir::new().unwrap();
    let vote = peer::Vote {
        term: 1,
        node: 2,
        committed: true,
    };
    let purged = peer::LogId {
        term: 1,
        node: 0,
        index: 4,
    };
    // One record is large enough to be stored in three pieces.
    let size = |index| if index == 31 { 150_000 } else { 100 };
    let mut records: Vec<Record> = (1..=40)
        .map(|index| record(1, index, size(index)))
        .collect();
    let chunks = [
        &records[..20],
        &records[20..30],
        &records[30..31],
        &records[31..],
    ];
    old_disk(dir.path(), &chunks, &vote, &purged);

    let (mut log, head) = SledLog::open(dir.path()).unwrap();
    assert_eq!((head.vote, head.purged), (Some(vote), Some(purged)));
    assert_eq!((head.first, head.last.unwrap().index), (Some(5), 40));
    let named = Bytes::from(vote.encode_to_vec());
    assert_eq!(head.catalogue.get("any"), Some(&named));
    assert_eq!(log.read(5, 40, usize::MAX).unwrap(), records[4..]);

    // A new leader truncates the log in the middle of a chunk.
    let mut batch = Batch::default();
    batch.truncate(25);
    batch.append((25..=60).map(|index| record(2, index, 50)));
    log.commit(&batch).unwrap();
    records.truncate(24);
    records.extend((25..=60).map(|index| record(2, index, 50)));

    for (upto, chunks_left) in [(10, 6), (22, 5), (50, 0)] {
        log.commit(&purging(upto)).unwrap();
        assert_eq!(full_values(&log, b'L'), chunks_left, "purged up to {upto}");
        drop(log);
        let (again, head) = SledLog::open(dir.path()).unwrap();
        assert_eq!((head.vote, head.first), (Some(vote), Some(upto + 1)));
        assert_eq!(head.catalogue.get("any"), Some(&named));
        let left = again.read(upto + 1, 60, usize::MAX).unwrap();
        assert_eq!(left, records[usize::try_from(upto).unwrap()..]);
        log = again;
    }
}
