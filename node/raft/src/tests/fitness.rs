//! A leader with a slow disk or a wrong clock transfers its leadership; writes continue, and the node stays a member.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::Millis;
use tokio::time::timeout;

use super::cluster::{Cluster, create, deadline, eventually};
use super::files::Watched;
use crate::clock::Clock;
use crate::{ConsensusConfig, EngineKind};

/// The id of the node with a slow disk, or 0 for none. The next static selects the node with a wrong clock. Each is used by one test.
static SLOW: AtomicU64 = AtomicU64::new(0);
static WRONG: AtomicU64 = AtomicU64::new(0);

/// The write latency of the slow disk, which exceeds the shortest election timeout.
const LATENCY: Duration = Duration::from_millis(700);
/// The time allowed for the transfer, from the first slow write. It suits a busy machine, and is much shorter than the test's timeout.
const SOON: Duration = Duration::from_secs(30);

fn with_disks(config: &mut ConsensusConfig) {
    let node = config.node.0;
    config.files = Arc::new(Watched::new(move || {
        let is_slow = SLOW.load(Ordering::Relaxed) == node;
        if is_slow { LATENCY } else { Duration::ZERO }
    }));
}

fn with_clocks(config: &mut ConsensusConfig) {
    let (node, right) = (config.node.0, config.clock.clone());
    config.clock = Clock::new(move || {
        let is_wrong = WRONG.load(Ordering::Relaxed) == node;
        Millis(right.wall().0 - if is_wrong { 60_000 } else { 0 })
    });
}

/// Writes through a follower until a node other than `old` leads.
async fn write_until_another_leads(cluster: &Cluster, old: u64) -> u64 {
    let writer = cluster.follower().await;
    let mut number = 0;
    let changed = timeout(SOON, async {
        while cluster.on(old).leadership().borrow().is_me {
            number += 1;
            let item = create(&format!("steady-{number}"), number);
            let written = cluster.on(writer).submit(vec![item], deadline()).await;
            written.unwrap().outcomes[0].clone().unwrap();
        }
    });
    changed.await.expect("the sick node leads no more");
    let new = cluster.leader().await;
    assert_ne!(new, old);
    new
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_slow_disk_gives_way() {
    let cluster = Cluster::start_with(3, EngineKind::Segments, with_disks).await;
    let old = cluster.leader().await;
    assert!(!cluster.on(old).fitness().0);
    SLOW.store(old, Ordering::Relaxed);
    let new = write_until_another_leads(&cluster, old).await;
    assert!(cluster.on(old).fitness().0 && !cluster.on(new).fitness().0);
    SLOW.store(0, Ordering::Relaxed);
    eventually("the disk is well", || !cluster.on(old).fitness().0).await;
    cluster.expect_equal_states().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_wrong_clock_gives_way() {
    let cluster = Cluster::start_with(3, EngineKind::Segments, with_clocks).await;
    let old = cluster.leader().await;
    WRONG.store(old, Ordering::Relaxed);
    write_until_another_leads(&cluster, old).await;
    cluster.expect_equal_states().await;
    cluster.end().await;
}
