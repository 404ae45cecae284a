//! A node without threads, as the simulation runs it: on a single-threaded runtime with only timers, and a disk with a simulated latency.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use quorate_core::Millis;
use quorate_core::ids::NodeId;
use tokio::runtime::Builder;
use tokio::time::Instant;

use super::cluster::{create, deadline, eventually, has};
use super::files::Watched;
use crate::clock::Clock;
use crate::{Consensus, ConsensusConfig, EngineKind, Member, Threads, start};

const LATENCY: Duration = Duration::from_millis(5);
const WRITES: u128 = 60;

async fn node(dir: &Path) -> Consensus {
    let me = Member {
        node: NodeId(1),
        peer_address: "one".to_owned(),
        api_address: "one".to_owned(),
    };
    let mut config = ConsensusConfig::new(NodeId(1), vec![me], dir.join("node"));
    config.engine = EngineKind::Segments;
    config.threads = Threads::Shared;
    let home = thread::current().id();
    config.files = Arc::new(Watched::new(move || {
        assert_eq!(thread::current().id(), home, "a thread of its own");
        LATENCY
    }));
    config.clock = Clock::new(|| Millis(86_400_000));
    config.snapshot_every = 20;
    config.entries_kept = 5;
    let consensus = start(config).await.unwrap();
    eventually("a leader", || consensus.leadership().borrow().is_me).await;
    consensus.await_base_version(deadline()).await;
    consensus
}

async fn live_twice(dir: &Path) {
    let consensus = node(dir).await;
    for number in 0..WRITES {
        let begun = Instant::now();
        let item = create(&format!("kept-{number}"), number + 1);
        consensus.submit(vec![item], deadline()).await.unwrap();
        assert!(
            begun.elapsed() >= LATENCY,
            "answered before the disk had it"
        );
    }
    eventually("a snapshot", || consensus.status().snapshot_index > 0).await;
    // The clock stands still, and slows the cluster's time down.
    let now = consensus.state().now();
    assert!((86_400_000..86_460_000).contains(&now.0), "{now:?}");
    let worker_thread = consensus
        .spawn_blocking(|| thread::current().id())
        .await
        .unwrap();
    assert_eq!(worker_thread, thread::current().id());
    consensus.shutdown().await;

    let consensus = node(dir).await;
    eventually("all of it back", || {
        (0..WRITES).all(|number| has(&consensus, &format!("kept-{number}")))
    })
    .await;
    consensus.shutdown().await;
}

#[test]
fn a_node_without_threads_keeps_its_promises() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(live_twice(dir.path()));
}
