//! Transfers that resume after an interruption, and starts that find a damaged snapshot.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::Path;
use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use tempfile::TempDir;

use super::*;
use crate::files::{Fs, Open};
use crate::storage::engine::EngineKind;
use crate::storage::log_store::{StoreConfig, open};
use crate::threads::Threads;
use crate::types::{Entry, Types};

struct Node {
    home: TempDir,
    log: LogStore,
}

impl Node {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let config = StoreConfig {
            disk: disk(),
            dir: home.path().to_owned(),
            engine: EngineKind::Segments,
            cluster_id: "test".to_owned(),
            node: 1,
            store_id: "store".to_owned(),
        };
        let log = open(&config).unwrap();
        Self { home, log }
    }

    fn directory(&self) -> PathBuf {
        self.home.path().join("snapshots")
    }

    fn open(&self) -> Result<Snapshots, SnapshotError> {
        Snapshots::open(disk(), &self.directory(), "test", &self.log)
            .map(|(snapshots, _)| snapshots)
    }

    /// Entries up to 30, and snapshots up to 10 and 20.
    async fn with_a_past() -> Self {
        let mut node = Self::new();
        let entries = (1..=30).map(|index| Entry::new_blank(id(index)));
        let (done, durable) = Types::oneshot();
        let written = IOFlushed::signal(done);
        node.log.append(entries, written).await.unwrap();
        durable.await.unwrap().unwrap();
        let snapshots = node.open().unwrap();
        for last in [10, 20] {
            snapshots
                .write(&State::default(), applied_state(last))
                .unwrap();
            let entry = snapshots.entry();
            node.log.catalogue_put(CATALOGUE_KEY, entry).await.unwrap();
        }
        node
    }
}

fn disk() -> Disk {
    Disk {
        files: Arc::new(Fs),
        threads: Threads::Own(1),
    }
}

fn id(index: u64) -> LogId {
    LogId::new_term_index(1, index)
}

fn applied_state(last: u64) -> AppliedState {
    AppliedState {
        last: Some(id(last)),
        membership: StoredMembership::default(),
    }
}

fn flip_a_bit(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn a_broken_transfer_goes_on_where_it_broke_off() {
    let (sender, receiver) = (Node::new(), Node::new());
    let sent = sender.open().unwrap();
    let sent = sent.write(&State::default(), applied_state(40)).unwrap();
    let body = Bytes::from(fs::read(&sent.file.path).unwrap());
    let (last, half) = (Some(id(40)), body.len() / 2);

    let snapshots = receiver.open().unwrap();
    assert_eq!(snapshots.held(last).await.unwrap().bytes, 0);
    let mut broken = snapshots.take(last, 0).await.unwrap();
    broken.add(body.slice(..half)).await.unwrap();
    drop((broken, snapshots));

    // The partial file survives a restart.
    let snapshots = receiver.open().unwrap();
    let held = snapshots.held(last).await.unwrap();
    let file = Fs.open(&sent.file.path, Open::Read).unwrap();
    let begins = checksum(&*file, half as u64).unwrap();
    assert_eq!((held.bytes, held.crc), (half as u64, begins));
    assert_eq!(snapshots.held(Some(id(41))).await.unwrap().bytes, 0);

    let mut second = snapshots.take(last, held.bytes).await.unwrap();
    second.add(body.slice(half..half + 3)).await.unwrap();
    let mut third = snapshots.take(last, held.bytes).await.unwrap();
    assert!(
        second.add(body.slice(half + 3..)).await.is_err(),
        "overtaken"
    );
    third.add(body.slice(half..)).await.unwrap();
    let incoming = third.finish().await.unwrap();
    snapshots.check(&incoming.path, last).await.unwrap();
    let (kept, _) = snapshots.import(&incoming.path).unwrap();
    assert_eq!(kept.applied_state.last, last);
    assert_eq!(names(&Fs, &receiver.directory()).unwrap().len(), 1);
}

#[tokio::test]
async fn what_arrived_of_an_old_snapshot_goes_when_there_is_a_newer_one() {
    let node = Node::new();
    let snapshots = node.open().unwrap();
    let arrive = |last| snapshots.take(Some(id(last)), 0);
    let mut arriving = arrive(40).await.unwrap();
    arriving
        .add(Bytes::from_static(b"some of it"))
        .await
        .unwrap();
    let held = || snapshots.held(Some(id(40)));
    snapshots
        .write(&State::default(), applied_state(39))
        .unwrap();
    assert_eq!(held().await.unwrap().bytes, 10);
    snapshots
        .write(&State::default(), applied_state(41))
        .unwrap();
    assert_eq!(held().await.unwrap().bytes, 0);

    let mut arriving = arrive(50).await.unwrap();
    arriving
        .add(Bytes::from_static(b"some of it"))
        .await
        .unwrap();
    arrive(60).await.unwrap();
    assert_eq!(snapshots.held(Some(id(50))).await.unwrap().bytes, 0);
}

#[tokio::test]
async fn a_damaged_snapshot_is_made_up_for_by_the_one_before_it_and_the_log() {
    let mut node = Node::with_a_past().await;
    node.log.purge(id(10)).await.unwrap();
    flip_a_bit(&node.directory().join(name(Some(id(20)))));
    for _ in 0..2 {
        let newest = node.open().unwrap().newest().unwrap();
        assert_eq!(newest.applied_state.last, Some(id(10)));
    }
    let renamed = format!("{DAMAGED}{}", name(Some(id(20))));
    assert!(node.directory().join(renamed).exists());
}

#[tokio::test]
async fn a_damaged_snapshot_that_the_log_does_not_make_up_for_is_refused() {
    let mut node = Node::with_a_past().await;
    node.log.purge(id(11)).await.unwrap();
    flip_a_bit(&node.directory().join(name(Some(id(20)))));
    for _ in 0..2 {
        let refused = node.open().map(drop).unwrap_err();
        assert!(matches!(refused, SnapshotError::Irreparable { .. }));
        assert!(refused.to_string().contains("NEW node id"), "{refused}");
    }
}
