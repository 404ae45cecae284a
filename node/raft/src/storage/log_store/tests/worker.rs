//! A child process that uses a node's disk as Raft does, and reports over a pipe what is durable. Each test ends it in its own way; everything
//! reported must be there afterwards.

use std::io::{self, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::type_config::TypeConfigExt;
use openraft::{RaftLogReader, RaftSnapshotBuilder, SnapshotMeta};
use quorate_core::ids::NodeId;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::acknowledged::Acknowledged;
use super::crashing_files::CrashingFiles;
use super::{EngineKind, LogStore, append, config, control, entry, env_number, reopen};
use crate::config::ConsensusConfig;
use crate::state_machine::ReplicatedState;
use crate::storage::disk::Disk;
use crate::storage::engine::COMMAND_BYTES_MAX;
use crate::threads::Threads;
use crate::types::{Entry, LogId, SnapshotFile, Types, Vote};

const DIR: &str = "QUORATE_STORAGE_CHILD_DIR";
const SUBJECT: &str = "QUORATE_STORAGE_CHILD_SUBJECT";
/// The child's exit code after it has reported a disk failure.
pub(super) const STOPPED: i32 = 3;
/// Entries that the child keeps when it purges.
const KEPT: u64 = 200;
/// How far a snapshot from another node is ahead.
const AHEAD: u64 = 50;

/// The storage under test.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject {
    /// A node's disk with this log engine.
    Store(EngineKind),
    /// A plain file, appended and synced: if it loses anything, the test is wrong, or the machine.
    Control,
}

impl Subject {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Store(engine) => engine.name(),
            Self::Control => "control",
        }
    }

    pub(super) fn of(name: &str) -> Self {
        name.parse().map_or(Self::Control, Self::Store)
    }

    /// Starts the child on `dir`. If `crash_point` is given, the child kills itself at that file operation.
    pub(super) fn start(self, dir: &Path, seed: u64, crash_point: Option<&str>) -> Child {
        let name = concat!(module_path!(), "::in_child_work");
        let name = name.split_once("::").unwrap().1;
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args([name, "--exact", "--ignored", "--nocapture"])
            .arg("--test-threads=1")
            .env(DIR, dir)
            .env(SUBJECT, self.name())
            .env(super::SEED, seed.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        if let Some(crash_point) = crash_point {
            command.env(CrashingFiles::AT, crash_point);
        }
        command.spawn().unwrap()
    }

    /// Asserts that everything reported as durable is on disk.
    pub(super) fn check(self, dir: &Path, acknowledged: &Acknowledged, at: &str) {
        match self {
            Self::Store(engine) => check(dir, engine, acknowledged, at),
            Self::Control => control::check(dir, acknowledged, at),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn check(dir: &Path, engine: EngineKind, acknowledged: &Acknowledged, at: &str) {
    let mut store = reopen(dir, engine).unwrap_or_else(|error| panic!("{at}: {error:?}"));
    let vote = store.read_vote().await.unwrap();
    let vote = vote.map_or(0, |vote| vote.leader_id.term);
    assert!(
        vote >= acknowledged.vote,
        "{at}: voted in {}, found {vote}",
        acknowledged.vote
    );
    let machine = machine(dir, super::disk(), &store);
    let machine = machine.unwrap_or_else(|error| panic!("{at}: {error:?}"));
    let snapshot = machine.last().map_or(0, |last| last.index);
    assert!(
        snapshot >= acknowledged.snapshot && machine.last() >= store.purged(),
        "{at}: a snapshot up to {} was complete, and the log is purged up to {:?}; the snapshot found ends at {snapshot}",
        acknowledged.snapshot,
        store.purged()
    );
    let entries = store.try_get_log_entries(..).await.unwrap();
    for (found, after) in entries.iter().zip(&entries[entries.len().min(1)..]) {
        assert_eq!(found.log_id.index + 1, after.log_id.index, "{at}: a hole");
    }
    let first = entries.first().map_or(0, |entry| entry.log_id.index);
    for (index, term) in &acknowledged.entries {
        let found = index
            .checked_sub(first)
            .and_then(|at| entries.get(at as usize));
        assert_eq!(
            found,
            Some(&sized_entry(*term, *index)),
            "{at}: entry {index}"
        );
    }
    store.stop().await.unwrap();
}

pub(super) fn machine(dir: &Path, disk: Disk, log: &LogStore) -> io::Result<ReplicatedState> {
    let config = ConsensusConfig::new(NodeId(1), Vec::new(), dir.to_owned());
    ReplicatedState::open(&config, disk, log.clone()).map_err(io::Error::other)
}

/// An entry whose content is determined by its term and index, so that the checker can reconstruct it.
pub(super) fn sized_entry(term: u64, index: u64) -> Entry {
    entry(term, index, size_of(term, index))
}

/// An entry's size, between one byte and the maximum command size.
pub(super) fn size_of(term: u64, index: u64) -> usize {
    match (term * 31 + index) % 100 {
        0 => COMMAND_BYTES_MAX,
        1..=9 => 70_000,
        10..=49 => 20_000,
        50..=69 => 1,
        rest => usize::try_from(rest).unwrap(),
    }
}

pub(super) fn report(words: &str) {
    let mut out = io::stdout().lock();
    if writeln!(out, "@{words}")
        .and_then(|()| out.flush())
        .is_err()
    {
        // The parent test has exited.
        std::process::exit(STOPPED);
    }
}

/// The child process's entry point, not a real test. It runs until it is killed or its disk fails.
#[test]
#[ignore = "started and ended by the tests of this folder"]
fn in_child_work() {
    let Ok(dir) = std::env::var(DIR) else { return };
    println!();
    let rng = StdRng::seed_from_u64(env_number(super::SEED, 1));
    let ended = match Subject::of(&std::env::var(SUBJECT).unwrap()) {
        Subject::Store(engine) => work(Path::new(&dir), engine, rng),
        Subject::Control => control::work(Path::new(&dir)),
    };
    let error = ended.expect_err("it works until it is ended");
    let mut causes = vec![error.to_string()];
    let mut next = std::error::Error::source(&error);
    while let Some(cause) = next {
        causes.push(cause.to_string());
        next = cause.source();
    }
    report(&format!("stopped {}", causes.join(": ").replace('\n', " ")));
    // Exit without joining threads, which may be blocked on the disk.
    std::process::exit(STOPPED);
}

/// Performs random Raft operations on a node's storage.
struct Worker {
    store: LogStore,
    machine: ReplicatedState,
    rng: StdRng,
    term: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn work(dir: &Path, engine: EngineKind, rng: StdRng) -> io::Result<()> {
    let disk = Disk {
        files: Arc::new(CrashingFiles::from_env()),
        threads: Threads::Own(1),
    };
    let mut settings = config(dir, engine);
    settings.disk = disk.clone();
    let mut store = super::reopen_as(&settings).map_err(io::Error::other)?;
    let machine = machine(dir, disk, &store)?;
    if let Some(last) = machine.last()
        && store.get_log_state().await?.last_log_id < Some(last)
    {
        // A snapshot was installed, but the log was not purged before the crash. Raft repairs this at startup too.
        store.purge(last).await?;
    }
    let term = store
        .read_vote()
        .await?
        .map_or(0, |vote| vote.leader_id.term);
    let mut worker = Worker {
        store,
        machine,
        rng,
        term,
    };
    loop {
        worker.step().await?;
    }
}

impl Worker {
    async fn step(&mut self) -> io::Result<()> {
        let last = self.store.get_log_state().await?.last_log_id;
        let last = last.map_or(0, |last| last.index);
        let snapshot = self.machine.last().map_or(0, |last| last.index);
        match self.rng.random_range(0..24) {
            0 => self.vote().await,
            1 if last > snapshot + 30 => self.truncate(last).await,
            2 | 3 if last > snapshot + KEPT => self.compact(last - KEPT).await,
            4 => {
                let value = Some(last.to_string().into());
                self.store.catalogue_put("any", value).await
            }
            5 => self.install(last + AHEAD).await,
            _ => self.grow(last + 1).await,
        }
    }

    async fn vote(&mut self) -> io::Result<()> {
        self.term += 1;
        self.store.save_vote(&Vote::new(self.term, 1)).await?;
        report(&format!("voted {}", self.term));
        Ok(())
    }

    async fn truncate(&mut self, last: u64) -> io::Result<()> {
        let keep = last - self.rng.random_range(0..20);
        let kept = self.store.try_get_log_entries(keep..=keep).await?[0].log_id;
        // Only a leader of a later term truncates entries.
        self.vote().await?;
        report(&format!("truncates {}", keep + 1));
        self.store.truncate_after(Some(kept)).await
    }

    /// Writes a snapshot, and purges the entries that it covers.
    async fn compact(&mut self, upto: u64) -> io::Result<()> {
        let upto = self.store.try_get_log_entries(upto..=upto).await?[0].log_id;
        snapshot_up_to(&mut self.machine, upto).await?;
        report(&format!("snapshot {}", upto.index));
        report(&format!("purges {}", upto.index));
        self.store.save_committed(Some(upto)).await?;
        self.store.purge(upto).await
    }

    /// Installs a snapshot from a leader that is far ahead, and purges the whole log.
    async fn install(&mut self, last: u64) -> io::Result<()> {
        self.vote().await?;
        let last = LogId::new_term_index(self.term, last);
        let body = foreign_snapshot(last).await?;
        let length = body.len() as u64;
        let mut arriving = self.machine.snapshots().take(Some(last), 0).await?;
        arriving.add(body).await?;
        let incoming = arriving.finish().await?;
        report(&format!("purges {}", last.index));
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            ..SnapshotMeta::default()
        };
        let file = SnapshotFile {
            path: incoming.path.clone(),
            length,
        };
        self.machine.install_snapshot(&meta, file).await?;
        report(&format!("snapshot {}", last.index));
        self.store.purge(last).await
    }

    /// Appends several groups at once and waits for the last of them.
    async fn grow(&mut self, first: u64) -> io::Result<()> {
        let (mut next, term) = (first, self.term);
        for _ in 0..self.rng.random_range(0..4) {
            let count = self.rng.random_range(1..8);
            let entries = (next..next + count).map(|index| sized_entry(term, index));
            let (done, _) = Types::oneshot();
            self.store
                .append(entries.collect::<Vec<_>>(), IOFlushed::signal(done))
                .await?;
            next += count;
        }
        append(&mut self.store, [sized_entry(term, next)]).await?;
        report(&format!("appended {term} {first} {next}"));
        Ok(())
    }
}

/// Advances the state to `last`, and writes a snapshot.
pub(super) async fn snapshot_up_to(
    machine: &mut ReplicatedState,
    last: LogId,
) -> io::Result<SnapshotFile> {
    let blank = Entry::new_blank(last);
    machine.apply(stream::iter([Ok((blank, None))])).await?;
    let mut builder = machine.get_snapshot_builder().await;
    Ok(builder.build_snapshot().await?.snapshot)
}

/// The bytes of a snapshot that another node wrote.
async fn foreign_snapshot(last: LogId) -> io::Result<Bytes> {
    let home = tempfile::tempdir()?;
    let log = reopen(home.path(), EngineKind::Segments).map_err(io::Error::other)?;
    let mut other = machine(home.path(), super::disk(), &log)?;
    let file = snapshot_up_to(&mut other, last).await?;
    let body = std::fs::read(&file.path)?.into();
    log.stop().await?;
    Ok(body)
}
