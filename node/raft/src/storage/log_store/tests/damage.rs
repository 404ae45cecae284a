//! Damage that no crash causes: flipped bits and truncated files, in the log, the snapshots and the guard file. The data must be recovered whole,
//! from the rest of the disk if necessary, or the start must be refused.
//!
//! `QUORATE_STORAGE_DAMAGES` sets how often each engine is damaged in each way.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::worker::{machine, snapshot_up_to};
use super::{
    ENGINES, EngineKind, SEED, append, config, copy_dir, disk, entry, env_number, open, reopen,
};
use crate::types::{Entry, LogId, Vote};

/// The default number of trials for each engine and kind of damage.
const DAMAGES: u64 = 15;
const ENTRIES: u64 = 120;
/// The last indexes of the two snapshots. The log is purged up to `PURGED` when it has `BEFORE_PURGE` entries, so it still
/// reaches back to the older snapshot.
const SNAPSHOTS: [u64; 2] = [30, 70];
const PURGED: u64 = 20;
const BEFORE_PURGE: u64 = 84;

fn entries(indexes: Range<u64>) -> Vec<Entry> {
    indexes
        .map(|index| entry(2, index, usize::try_from(index * 37 % 4_000).unwrap()))
        .collect()
}

/// Creates a cleanly stopped node, whose guard file records the end of the log. The purge moves the journal into sled, so later
/// entries are only in the journal.
async fn sound_node(dir: &Path, engine: EngineKind) {
    let mut store = open(&config(dir, engine)).unwrap();
    store.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
    for group in entries(0..BEFORE_PURGE).chunks(7) {
        append(&mut store, group.to_vec()).await.unwrap();
    }
    let mut machine = machine(dir, disk(), &store).unwrap();
    for last in SNAPSHOTS {
        let last = LogId::new_term_index(2, last);
        snapshot_up_to(&mut machine, last).await.unwrap();
    }
    store.purge(LogId::new_term_index(2, PURGED)).await.unwrap();
    for group in entries(BEFORE_PURGE..ENTRIES).chunks(7) {
        append(&mut store, group.to_vec()).await.unwrap();
    }
    store.mark_initialized().await.unwrap();
    store.stop().await.unwrap();
}

/// Picks a random data file, most often a log file.
fn any_file(dir: &Path, rng: &mut StdRng) -> PathBuf {
    let snapshot = |last: u64| {
        let name = format!("snapshots/{last:020}-{:020}.snapshot", 2);
        dir.join(name)
    };
    match rng.random_range(0..8) {
        0 => dir.join("guard"),
        1 => snapshot(SNAPSHOTS[0]),
        2 => snapshot(SNAPSHOTS[1]),
        3 => files_in(&dir.join("log")).choose(rng).unwrap().clone(),
        _ => log_files(dir).choose(rng).unwrap().clone(),
    }
}

/// The files that hold entries, which are the large ones.
fn log_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = files_in(&dir.join("log"));
    files.retain(|path| path.metadata().unwrap().len() > 4_096);
    files
}

/// Lists the files in sorted order, so that a seed is reproducible.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = paths.filter(|path| path.is_file()).collect();
    files.sort_unstable();
    files
}

fn flip_a_bit(file: &Path, rng: &mut StdRng) -> String {
    let written = written_bytes(file);
    let at = rng.random_range(0..written);
    let file = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(file)
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    byte[0] ^= 1 << rng.random_range(0..8);
    file.write_all_at(&byte, at).unwrap();
    format!("a bit flipped at byte {at} of {written}")
}

fn cut_short(file: &Path, rng: &mut StdRng) -> String {
    let written = written_bytes(file);
    let length = rng.random_range(0..written);
    fs::OpenOptions::new()
        .write(true)
        .open(file)
        .unwrap()
        .set_len(length)
        .unwrap();
    format!("cut to {length} of {written} bytes")
}

/// The length without the zeros with which an engine may have filled the file.
fn written_bytes(file: &Path) -> u64 {
    let bytes = fs::read(file).unwrap();
    bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(1, |last| last as u64 + 1)
}

/// Returns whether the node refuses to start. If it starts, asserts that no data was lost.
async fn is_refused(dir: &Path, engine: EngineKind, damage: &str) -> bool {
    let Ok(mut store) = reopen(dir, engine) else {
        return true;
    };
    let Ok(machine) = machine(dir, disk(), &store) else {
        store.stop().await.unwrap();
        return true;
    };
    let at = format!("{}: {damage}", engine.name());
    assert_eq!(
        store.read_vote().await.unwrap(),
        Some(Vote::new_committed(2, 1)),
        "{at}"
    );
    // If the purge was lost, the log has extra old entries, which is harmless.
    let found = store.try_get_log_entries(..).await.unwrap();
    let first = found.first().map_or(0, |entry| entry.log_id.index);
    assert_eq!(found, entries(first.min(PURGED + 1)..ENTRIES), "{at}");
    let snapshot = machine.last().map_or(0, |last| last.index);
    assert!(SNAPSHOTS.contains(&snapshot), "{at}: {snapshot}");
    store.stop().await.unwrap();
    false
}

#[tokio::test]
async fn damage_is_refused_or_harmless() {
    let (damages, seed) = (
        env_number("QUORATE_STORAGE_DAMAGES", DAMAGES),
        env_number(SEED, 1),
    );
    let mut rng = StdRng::seed_from_u64(seed);
    for engine in ENGINES {
        let home = tempfile::tempdir().unwrap();
        let sound = home.path().join("sound");
        sound_node(&sound, engine).await;
        let copy = home.path().join("copy");
        copy_dir(&sound, &copy);
        assert!(
            !is_refused(&copy, engine, "none").await,
            "a sound copy is not refused"
        );
        for (way, harm) in [
            (
                "flipped bits",
                flip_a_bit as fn(&Path, &mut StdRng) -> String,
            ),
            ("cut files", cut_short),
        ] {
            let mut refused = 0;
            for number in 0..damages {
                let dir = home.path().join(format!("{way} {number}"));
                copy_dir(&sound, &dir);
                let file = any_file(&dir, &mut rng);
                let damage = format!("{}: {}", file.display(), harm(&file, &mut rng));
                refused += u64::from(is_refused(&dir, engine, &damage).await);
                fs::remove_dir_all(&dir).unwrap();
            }
            println!(
                "{}: {way}: {refused} of {damages} refused, the others harmless, seed {seed}",
                engine.name()
            );
        }
    }
}
