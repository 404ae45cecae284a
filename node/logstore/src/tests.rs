//! Tests of the store and the spool on real files.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use quorate_proto::monitoring::{Block, LogPage, LogQuery, Positions, Source, StreamQuery};

use super::*;

const KEEP: Retention<'static> = &|_| Some(0);
const DAY_MS: i64 = 86_400_000;

fn source(group_id: u64, id: u64) -> Source {
    Source {
        id,
        group_id,
        stream: format!("s{id}"),
        task: format!("t{id}"),
        ..Source::default()
    }
}

/// Three events share each millisecond.
fn block_with(source: Source, seqs: Range<u64>, message: impl Fn(u64) -> String) -> Block {
    let mut builder = BlockBuilder::default();
    seqs.for_each(|seq| {
        builder.push(Line {
            seq,
            time_ms: seq as i64 / 3,
            is_stderr: false,
            message: message(seq).as_bytes(),
        });
    });
    builder.finish(source, 1)
}

fn block(id: u64, seqs: Range<u64>) -> Block {
    block_with(source(1, id), seqs, |seq| format!("{id}:{seq}"))
}

/// Text that does not compress.
fn noise(seq: u64) -> String {
    (0..128)
        .map(|word| format!("{:08x}", crc32c::crc32c(format!("{seq} {word}").as_bytes())))
        .collect()
}

fn open(limit: u64) -> (tempfile::TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path(), limit).unwrap();
    (directory, store)
}

fn messages(page: &LogPage) -> Vec<&str> {
    page.events
        .iter()
        .map(|event| event.message.as_str())
        .collect()
}

fn all(store: &Store) -> LogPage {
    store.scan(&LogQuery::default(), KEEP, || false).unwrap()
}

fn segments(directory: &Path) -> Vec<PathBuf> {
    frame::segment_numbers(directory)
        .unwrap()
        .into_iter()
        .map(|number| frame::segment_path(directory, number))
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn paging_over_three_stores_yields_each_event_once_and_in_order(
        blocks in prop::collection::vec((1..4_u64, 1..9_u64, 0..3_usize), 1..25),
        limit in 1..20_u32, backward: bool, is_late: bool, compacts: bool, down in 0..4_usize,
    ) {
        let stores = [(); 3].map(|()| open(1 << 30));
        let (mut next, mut expected) = ([0; 4], Vec::new());
        for (id, count, skipped) in blocks {
            let seqs = next[id as usize]..next[id as usize] + count;
            next[id as usize] = seqs.end;
            expected.extend(seqs.clone().map(|seq| (seq, id)));
            for (_, (_, store)) in stores.iter().enumerate().filter(|(place, _)| *place != skipped) {
                store.append(&[block(id, seqs.clone()), block(id, seqs.clone())], 0).unwrap();
            }
        }
        if compacts {
            stores[0].1.maintain(KEEP, 2 * DAY_MS).unwrap();
        }
        expected.sort_unstable();
        if backward {
            expected.reverse();
        }
        let (mut query, mut found) = (LogQuery { limit, backward, ..LogQuery::default() }, Vec::new());
        loop {
            let up = stores.iter().enumerate().filter(|(place, _)| *place != down);
            let page = merge_pages(&query, up.map(|(_, (_, store))| store.scan(&query, KEEP, || is_late).unwrap()).collect());
            prop_assert!(page.events.len() <= limit as usize);
            found.extend(page.events.into_iter().map(|event| event.message));
            query.after = page.resume_after;
            if query.after.is_none() {
                break;
            }
        }
        prop_assert_eq!(found, expected.iter().map(|(seq, id)| format!("{id}:{seq}")).collect::<Vec<_>>());
    }

    #[test]
    fn a_damaged_byte_costs_one_block_and_is_reported(place: prop::sample::Index, flip in 1..=255_u8) {
        let (directory, store) = open(1 << 30);
        store.append(&[block(1, 0..10), block(1, 10..20), block(1, 20..30)], 0).unwrap();
        let path = &segments(&directory.path().join("0000000000000001"))[0];
        let mut bytes = fs::read(path).unwrap();
        *place.get_mut(&mut bytes) ^= flip;
        fs::write(path, bytes).unwrap();
        for store in [store, Store::open(directory.path(), 1 << 30).unwrap()] {
            let page = all(&store);
            prop_assert_eq!((page.events.len(), page.damaged_blocks, store.stats().damaged_blocks), (20, 1, 1));
        }
    }
}

#[test]
fn positions_find_a_late_event_with_an_old_time() {
    let (_directory, store) = open(1 << 30);
    store.append(&[block(1, 900..901)], 0).unwrap();
    let mut query = LogQuery {
        task_prefix: "t".into(),
        from: Some(Positions::default()),
        ..LogQuery::default()
    };
    query.from = store.scan(&query, KEEP, || false).unwrap().ends;
    let mut last = BlockBuilder::default();
    last.push_end(1, 0);
    store
        .append(&[block(2, 0..1), last.finish(source(1, 2), 0)], 0)
        .unwrap();
    let page = store.scan(&query, KEEP, || false).unwrap();
    assert_eq!((messages(&page), &page.ended[..]), (vec!["2:0"], &[2][..]));
}

#[test]
fn the_disk_limit_takes_from_the_largest_group() {
    let (_directory, store) = open(1 << 20);
    store.append(&[block(1, 0..3)], 0).unwrap();
    for first in (0..4000).step_by(40) {
        store
            .append(&[block_with(source(2, 2), first..first + 40, noise)], 0)
            .unwrap();
        assert!(store.stats().bytes <= (1 << 20) + 8192);
    }
    let of_group = |group_id, backward| {
        store
            .scan(
                &LogQuery {
                    group_id,
                    backward,
                    ..LogQuery::default()
                },
                KEEP,
                || false,
            )
            .unwrap()
    };
    assert_eq!(messages(&of_group(1, false)), ["1:0", "1:1", "1:2"]);
    assert_eq!(of_group(2, true).events[0].message, noise(3999));
    assert_eq!(
        of_group(2, false).events[0].key.unwrap().seq,
        store.stats().evicted_events
    );
}

#[test]
fn maintenance_merges_small_blocks_and_deletes_what_is_not_retained() {
    let (directory, store) = open(1 << 30);
    (0..300).for_each(|seq| {
        store
            .append(&[block(1, seq..seq + 1), block(2, seq..seq + 1)], 0)
            .unwrap();
    });
    let (before, bytes) = (all(&store), store.stats().bytes);
    store.maintain(KEEP, 2 * DAY_MS).unwrap();
    assert!(store.stats().bytes * 4 < bytes);
    assert_eq!(
        all(&Store::open(directory.path(), 1 << 30).unwrap()),
        before
    );

    let recent = store
        .scan(&LogQuery::default(), &|_| Some(99), || false)
        .unwrap();
    assert_eq!(
        messages(&recent),
        ["1:297", "2:297", "1:298", "2:298", "1:299", "2:299"]
    );
    store
        .maintain(&|source| (source.id == 2).then_some(0), 0)
        .unwrap();
    let streams = store.streams(
        &StreamQuery {
            group_id: 1,
            prefix: String::new(),
        },
        KEEP,
    );
    assert_eq!(
        streams
            .iter()
            .map(|one| (one.name.as_str(), one.last_ms))
            .collect::<Vec<_>>(),
        [("s2", 99)]
    );
    store.maintain(&|_| Some(100), 0).unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn a_forged_block_is_refused_or_reported() {
    let (_directory, store) = open(1 << 30);
    assert!(store.append(&[Block::default()], 0).is_err());
    let bomb = zstd::bulk::compress(&vec![0; 64 << 20], 1).unwrap();
    store
        .append(
            &[Block {
                payload: bomb.into(),
                ..block(1, 0..1)
            }],
            0,
        )
        .unwrap();
    assert_eq!(
        (all(&store).events.len(), all(&store).damaged_blocks),
        (0, 1)
    );
}

#[test]
fn a_spool_resumes_after_a_torn_write_and_counts_dropped_lines() {
    let directory = tempfile::tempdir().unwrap();
    let (mut spool, _) = Spool::open(directory.path()).unwrap();
    for first in (0..2400).step_by(600) {
        spool
            .append(&block_with(source(1, 1), first..first + 600, noise))
            .unwrap();
    }
    spool.confirm(600);
    let files = segments(directory.path());
    assert_eq!(files.len(), 3);
    fs::File::options()
        .write(true)
        .open(&files[2])
        .unwrap()
        .set_len(1000)
        .unwrap();

    let (mut spool, newest) = Spool::open(directory.path()).unwrap();
    assert_eq!(newest.unwrap().header.unwrap().end_seq, 1800);
    spool.append(&block(1, 1800..1801)).unwrap();
    assert!(spool.drop_oldest() && spool.drop_oldest() && !spool.drop_oldest());
    let (_directory, store) = open(1 << 30);
    store.append(&spool.unshipped(1 << 20).unwrap(), 0).unwrap();
    assert_eq!(
        messages(&all(&store)),
        [
            "[quorate] 1200 lines were dropped: the agent's log buffer was full or damaged",
            "1:1800"
        ]
    );
    spool.confirm(1801);
    assert!(Spool::open(directory.path()).unwrap().0.is_shipped());
}

#[test]
fn a_spool_that_drops_all_its_lines_says_how_many() {
    let directory = tempfile::tempdir().unwrap();
    let (mut spool, _) = Spool::open(directory.path()).unwrap();
    spool.append(&block(1, 0..10)).unwrap();
    spool.confirm(10);
    spool
        .append(&block_with(source(1, 1), 10..110, noise))
        .unwrap();
    assert!(spool.drop_all_lines() && !spool.drop_all_lines());
    let (_directory, store) = open(1 << 30);
    store.append(&spool.unshipped(1 << 20).unwrap(), 0).unwrap();
    assert_eq!(
        messages(&all(&store)),
        ["[quorate] 100 lines were dropped: the agent's log buffer was full or damaged"]
    );
}
