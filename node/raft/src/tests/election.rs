//! Tests elections with founders whose disks were wiped, leaders without a majority, and stalled disks.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::ids::NodeId;
use quorate_proto::peer;
use tempfile::TempDir;
use tokio::time::timeout;
use tonic::Code;

use super::cluster::{Cluster, TIMEOUT, eventually, has};
use super::files::Watched;
use crate::read_index::{Requester, read_index};
use crate::{ConsensusConfig, EngineKind, StopReason};

async fn wait_for_voters(cluster: &Cluster, voters: &[u64]) {
    let voters: Vec<_> = voters.iter().copied().map(NodeId).collect();
    eventually("the voters are settled and recorded everywhere", || {
        voters.iter().all(|node| {
            let (status, state) = (cluster.on(node.0).status(), cluster.on(node.0).state());
            let recorded = state.present_nodes().count() == voters.len();
            status.voters == voters && status.quorums.len() == 1 && recorded
        })
    })
    .await;
}

async fn expect_refusal(cluster: &Cluster, node: u64) {
    let reason = timeout(TIMEOUT, cluster.on(node).stopped()).await.unwrap();
    assert!(matches!(reason, StopReason::Refused(_)), "{reason:?}");
    assert!(reason.to_string().contains("quorate node replace"));
}

/// Node 1 has founded the cluster alone, and nodes 2 and 3 have joined it.
async fn grown_cluster() -> Cluster {
    let mut cluster = Cluster::start(1, EngineKind::Segments).await;
    wait_for_voters(&cluster, &[1]).await;
    cluster.join(None).await;
    cluster.join(None).await;
    wait_for_voters(&cluster, &[1, 2, 3]).await;
    cluster
}

fn as_sole_founder(config: &mut ConsensusConfig) {
    config.members.truncate(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_founder_with_an_emptied_disk_stops_and_the_others_go_on() {
    let mut cluster = grown_cluster().await;
    cluster.stop(1).await;
    cluster.wipe(1);
    cluster.restart_with(1, as_sole_founder).await;
    expect_refusal(&cluster, 1).await;
    assert_ne!(cluster.on(1).cluster_id(), cluster.on(2).cluster_id());
    cluster.write(2, "after", 1).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_founder_that_has_founded_again_stops_when_its_old_cluster_returns() {
    let mut cluster = grown_cluster().await;
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    cluster.wipe(1);
    cluster.restart_with(1, as_sole_founder).await;
    cluster.write(1, "second-cluster", 1).await;
    cluster.restart(2).await;
    cluster.restart(3).await;
    expect_refusal(&cluster, 1).await;
    cluster.write(2, "after", 2).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_founder_stops_although_the_other_founders_are_gone() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    for (old, voters) in [(2, [1, 3, 4]), (3, [1, 4, 5])] {
        cluster.join(Some(old)).await;
        wait_for_voters(&cluster, &voters).await;
        cluster.stop(old).await;
    }
    cluster.stop(1).await;
    cluster.wipe(1);
    let as_founder = |config: &mut ConsensusConfig| config.members.truncate(3);
    cluster.restart_with(1, as_founder).await;
    expect_refusal(&cluster, 1).await;
    cluster.end().await;
}

/// Node 3 runs on its disk of an earlier cluster with the same settings and a shorter log. Also returns the earlier disk of node 1.
async fn cluster_with_an_earlier_disk() -> (Cluster, TempDir) {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    wait_for_voters(&cluster, &[1, 2, 3]).await;
    cluster.write(1, "earlier", 1).await;
    cluster.expect_equal_states().await;
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    let (first, third) = (cluster.copy(1), cluster.copy(3));
    (1..=3).for_each(|node| cluster.wipe(node));
    for node in 1..=3 {
        cluster.restart(node).await;
    }
    wait_for_voters(&cluster, &[1, 2, 3]).await;
    for at in 1..=20 {
        cluster.write(1, &format!("later-{at}"), at).await;
    }
    eventually("both peers know node 3's longer log", || {
        [1, 2].into_iter().all(|node| {
            let held = cluster.on(node).shared.peer_watermarks.held();
            held.get(&NodeId(3)).is_some_and(|index| *index > 20)
        })
    })
    .await;
    cluster.stop(3).await;
    cluster.put_back(3, third);
    cluster.restart(3).await;
    (cluster, first)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_of_an_earlier_cluster_with_the_same_settings_stops_only_itself() {
    let (mut cluster, _) = cluster_with_an_earlier_disk().await;
    expect_refusal(&cluster, 3).await;
    let outdated = &cluster.on(3).shared;
    let (calls, promised) = (&outdated.submitter.calls, outdated.log.promised());
    for node in [1, 2] {
        let to = &cluster.on(node).shared.me;
        let errors = [
            calls.digest(to, 2, TIMEOUT).await.err(),
            calls.vitals(to, TIMEOUT).await.err(),
            calls.heard(to, &[], TIMEOUT).await.err(),
            calls.propose(to, Vec::new(), TIMEOUT).await.err(),
            calls.read_barrier(to, 1, None, TIMEOUT).await.err(),
            calls.peer_watermarks(to, &promised, TIMEOUT).await.err(),
        ];
        let codes = errors.map(|error| error.map(|status| status.code()));
        assert_eq!(codes, [Some(Code::FailedPrecondition); 6]);

        let mut unknown = calls.clone();
        unknown.from.node = 4;
        let reply = unknown.admit(to, outdated.store_id, outdated.found, TIMEOUT);
        assert!(!reply.await.unwrap().admitted);
    }
    // Node 3 still answers, as a process does until it has exited.
    cluster.stop(1).await;
    cluster.restart(1).await;
    cluster.write(1, "after", 100).await;
    for node in [1, 2] {
        assert_eq!(cluster.on(node).status().stopped, None);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_a_later_cluster_refused_still_works_in_its_own() {
    let (mut cluster, first) = cluster_with_an_earlier_disk().await;
    expect_refusal(&cluster, 3).await;
    for node in [3, 2, 1] {
        cluster.stop(node).await;
    }
    // One refusal is enough for a node without a majority of its own.
    cluster.restart(2).await;
    eventually("node 2 has asked its peers", || {
        cluster.on(2).shared.gate.check().is_ok()
    })
    .await;
    cluster.restart(3).await;
    expect_refusal(&cluster, 3).await;
    for node in [3, 2] {
        cluster.stop(node).await;
    }

    cluster.put_back(1, first);
    cluster.restart(1).await;
    cluster.restart(3).await;
    tokio::select! {
        reason = cluster.on(3).stopped() => panic!("{reason}"),
        _ = cluster.write(3, "after", 100) => {}
    }
    assert!(has(cluster.on(3), "earlier"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_majority_steps_down_and_is_electable_afterwards() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    wait_for_voters(&cluster, &[1, 2, 3]).await;
    let leader = cluster.leader().await;
    let followers: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    cluster.stop(followers[0]).await;
    cluster.write(leader, "only-on-two", 1).await;
    cluster.stop(followers[1]).await;
    eventually("the leader steps down", || {
        let node = cluster.on(leader);
        !node.status().leadership.is_me && node.leaderless().borrow().is_some()
    })
    .await;
    cluster.restart(followers[0]).await;
    assert_eq!(cluster.leader().await, leader, "only it has the last write");
    cluster.write(leader, "after", 2).await;
    assert_eq!(*cluster.on(leader).leaderless().borrow(), None);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_gives_no_read_index_to_another_follower_of_its_leader() {
    let cluster = Cluster::start(3, EngineKind::Segments).await;
    let leader = cluster.leader().await;
    cluster.write(leader, "committed", 1).await;
    cluster.expect_equal_states().await;
    let followers: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    let asking = Requester::of(&peer::ReadBarrierRequest {
        node: followers[0],
        vote: cluster.on(followers[0]).shared.log.promised().vote,
        ..Default::default()
    });
    let index_at = |node| read_index(&cluster.on(node).shared.raft, asking);
    assert!(index_at(leader).await.is_ok());
    assert!(index_at(followers[1]).await.is_err());
    cluster.end().await;
}

/// The node whose disk hangs; 0: none.
static STALLED: AtomicU64 = AtomicU64::new(0);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_hands_over() {
    let mut cluster = Cluster::start_with(3, EngineKind::Segments, |config| {
        let node = config.node.0;
        config.files = Arc::new(Watched::new(move || {
            let hangs = STALLED.load(Ordering::Relaxed) == node;
            if hangs { 10 * TIMEOUT } else { Duration::ZERO }
        }));
    })
    .await;
    wait_for_voters(&cluster, &[1, 2, 3]).await;
    let (old, follower) = (cluster.leader().await, cluster.follower().await);
    STALLED.store(old, Ordering::Relaxed);
    cluster.write(follower, "during", 1).await;
    eventually("another node leads", || {
        let leader = cluster.on(follower).status().leadership.leader;
        leader.is_some_and(|leader| leader.node.0 != old)
    })
    .await;
    cluster.write(follower, "after", 2).await;
    cluster.kill(old).await;
    cluster.end().await;
}
