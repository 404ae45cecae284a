//! Tests that a node whose state has diverged from the majority's stops.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{State, snapshot};
use tokio::time::sleep;

use super::cluster::{Cluster, deadline, eventually, has};
use crate::files::Fs;
use crate::storage::disk::Disk;
use crate::storage::log_store::{self, StoreConfig};
use crate::storage::snapshot::Snapshots;
use crate::{EngineKind, StartError, StopReason, Threads};

/// The state with one letter changed, as by a memory fault or a different program.
fn changed(state: &State) -> State {
    let mut bytes = Vec::new();
    snapshot::write(state, &mut bytes).unwrap();
    let (right, wrong) = (b"early-1", b"early-X");
    for at in 0..bytes.len() - right.len() {
        if bytes[at..].starts_with(right) {
            bytes[at..at + wrong.len()].copy_from_slice(wrong);
        }
    }
    snapshot::read(&mut bytes.as_slice()).unwrap()
}

/// Replaces a stopped node's newest snapshot with the changed state.
async fn change_disk(dir: &Path, node: u64, cluster_id: &str) {
    let disk = Disk {
        files: Arc::new(Fs),
        threads: Threads::Shared,
    };
    let config = StoreConfig {
        disk: disk.clone(),
        dir: dir.to_owned(),
        engine: EngineKind::Segments,
        cluster_id: cluster_id.to_owned(),
        node,
        store_id: String::new(),
    };
    let log = log_store::open(&config).unwrap();
    let place = dir.join("snapshots");
    let (snapshots, state) = Snapshots::open(disk, &place, cluster_id, &log).unwrap();
    let applied_state = snapshots.newest().unwrap().applied_state;
    snapshots
        .write(&changed(&state.unwrap()), applied_state)
        .unwrap();
    log.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_state_differs_from_that_of_the_majority_stops_for_good() {
    let mut cluster = Cluster::start_with(3, EngineKind::Segments, |config| {
        // The interval must exceed one round of comparison. Otherwise each digest could be superseded before it is compared.
        config.digest_every = Duration::from_secs(5);
        config.snapshot_every = 10;
    })
    .await;
    let (leader, wrong) = (cluster.leader().await, cluster.follower().await);
    for at in 0..30 {
        cluster.write(leader, &format!("early-{at}"), at + 1).await;
    }
    eventually("a snapshot that has it", || {
        cluster.on(wrong).status().snapshot_index > 10
    })
    .await;
    let id = cluster.on(wrong).shared.address.cluster.clone();
    cluster.stop(wrong).await;
    change_disk(&cluster.directory(wrong), wrong, &id).await;
    cluster.restart(wrong).await;
    cluster.on(wrong).barrier(deadline()).await.unwrap();
    assert!(has(cluster.on(wrong), "early-X"), "it serves what is wrong");

    let mut at = 100;
    while cluster.on(wrong).status().stopped.is_none() {
        cluster.write(leader, &format!("late-{at}"), at).await;
        sleep(Duration::from_millis(50)).await;
        at += 1;
    }
    let reason = cluster.on(wrong).stopped().await;
    assert!(matches!(reason, StopReason::WrongState(_)), "{reason:?}");
    assert!(reason.to_string().contains("under a new id"), "{reason}");
    cluster.stop(wrong).await;
    let again = cluster.try_start(wrong).await.map(drop);
    assert!(matches!(again, Err(StartError::WrongState(_))), "{again:?}");
    cluster.write(leader, "the-others-serve", 1_000).await;
    cluster.expect_equal_states().await;
    cluster.end().await;
}
