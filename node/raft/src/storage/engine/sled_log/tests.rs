//! Tests specific to the sled engine: it writes a record once, and it notices damage.
#![allow(clippy::unwrap_used)]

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
