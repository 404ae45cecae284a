//! Nodes that were stopped, fell behind, or lost their disks.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::ids::NodeId;
use quorate_proto::peer;
use tonic::Status;
use tonic::body::Body;
use tower::{ServiceExt as _, service_fn};

use super::cluster::{Cluster, deadline, eventually, has};
use crate::{Connect, EngineKind, StartError, StopReason, Wire};

async fn a_restarted_cluster_has_its_state(engine: EngineKind) {
    let mut cluster = Cluster::start(3, engine).await;
    for at in 0..20_u128 {
        cluster.write(1, &format!("kept-{at}"), at + 1).await;
    }
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    for node in 1..=3 {
        cluster.restart(node).await;
    }
    cluster.leader().await;
    for node in 1..=3 {
        cluster.on(node).barrier(deadline()).await.unwrap();
        assert!((0..20).all(|at| has(cluster.on(node), &format!("kept-{at}"))));
    }
    cluster.write(2, "new", 100).await;
    cluster.expect_equal_states().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_cluster_has_its_state_on_sled() {
    a_restarted_cluster_has_its_state(EngineKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_cluster_has_its_state_on_segments() {
    a_restarted_cluster_has_its_state(EngineKind::Segments).await;
}

async fn a_node_far_behind_gets_a_snapshot(engine: EngineKind) {
    let mut cluster = Cluster::start_with(3, engine, |config| {
        config.snapshot_every = 50;
        config.entries_kept = 10;
    })
    .await;
    let behind = cluster.follower().await;
    cluster.stop(behind).await;
    let leader = cluster.leader().await;
    for at in 0..200_u128 {
        cluster.write(leader, &format!("far-{at}"), at + 1).await;
    }
    eventually("a snapshot on the leader", || {
        cluster.on(leader).status().snapshot_index > 100
    })
    .await;
    cluster.restart(behind).await;
    cluster.on(behind).barrier(deadline()).await.unwrap();
    assert!((0..200).all(|at| has(cluster.on(behind), &format!("far-{at}"))));
    // The status comes from openraft's metrics, which may be published after the state has been replaced.
    eventually("the leader's snapshot on the follower", || {
        cluster.on(behind).status().snapshot_index > 100
    })
    .await;
    cluster.expect_equal_states().await;
    // The node must also restart from the installed snapshot.
    cluster.stop(behind).await;
    cluster.restart(behind).await;
    cluster.on(behind).barrier(deadline()).await.unwrap();
    cluster.expect_equal_states().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_far_behind_gets_a_snapshot_on_sled() {
    a_node_far_behind_gets_a_snapshot(EngineKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_far_behind_gets_a_snapshot_on_segments() {
    a_node_far_behind_gets_a_snapshot(EngineKind::Segments).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_node_with_an_empty_disk_is_refused() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let known = |cluster: &Cluster| {
        cluster
            .nodes
            .values()
            .all(|running| running.consensus.state().nodes().count() == 3)
    };
    eventually("all nodes are recorded", || known(&cluster)).await;
    let wiped = cluster.follower().await;
    cluster.stop(wiped).await;
    cluster.wipe(wiped);
    cluster.restart(wiped).await;
    let reason = cluster.on(wiped).stopped().await;
    let StopReason::Refused(why) = &reason else {
        panic!("{reason:?}")
    };
    assert!(why.contains("known with another store"), "{why}");
    assert!(
        reason.to_string().contains("new id"),
        "it says what to do: {reason}"
    );
    let leader = cluster.on(wiped).leadership().borrow().leader.clone();
    assert_eq!(leader, None, "it took no part");
    cluster.end().await;
}

/// A node cannot detect that its whole data directory, including the guard file, was restored from an older copy. Its peers detect it.
async fn a_node_on_an_older_copy_of_its_disk_is_refused(engine: EngineKind) {
    let mut cluster = Cluster::start(3, engine).await;
    let leader = cluster.leader().await;
    for at in 0..20_u128 {
        cluster.write(leader, &format!("early-{at}"), at + 1).await;
    }
    let old = cluster.follower().await;
    cluster.stop(old).await;
    let copy = cluster.copy(old);
    cluster.restart(old).await;
    for at in 20..60_u128 {
        cluster.write(leader, &format!("late-{at}"), at + 1).await;
    }
    cluster.expect_equal_states().await;
    let held = cluster.on(old).applied().borrow().to_owned();
    eventually("the others know what it holds", || {
        let witnessed = |node: u64| cluster.on(node).shared.peer_watermarks.of(NodeId(old));
        let knows = |node| witnessed(node).and_then(|promised| promised.held);
        (1..=3)
            .filter(|node| *node != old)
            .all(|node| knows(node).is_some_and(|held_there: peer::LogId| held_there.index >= held))
    })
    .await;
    cluster.stop(old).await;
    cluster.put_back(old, copy);
    cluster.restart(old).await;

    let reason = cluster.on(old).stopped().await;
    let StopReason::Refused(why) = &reason else {
        panic!("{reason:?}")
    };
    assert!(
        why.contains("lacks data that this node saw it acknowledge"),
        "{why}"
    );
    assert!(reason.to_string().contains("new id"), "{reason}");
    // The other nodes are unaffected.
    cluster.stop(old).await;
    let leader = cluster.leader().await;
    cluster.write(leader, "afterwards", 1000).await;
    cluster.expect_equal_states().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_an_older_copy_of_its_disk_is_refused_on_sled() {
    a_node_on_an_older_copy_of_its_disk_is_refused(EngineKind::Sled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_an_older_copy_of_its_disk_is_refused_on_segments() {
    a_node_on_an_older_copy_of_its_disk_is_refused(EngineKind::Segments).await;
}

/// Kills a follower, and rolls its disk back to before the last entry that it acknowledged. Returns the ids of the leader and the follower.
async fn with_a_copy_of_a_moment_ago(cluster: &mut Cluster) -> (u64, u64) {
    let leader = cluster.leader().await;
    let old = cluster.follower().await;
    cluster.write(leader, "early", 1).await;
    cluster.stop(old).await;
    let copy = cluster.copy(old);
    cluster.restart(old).await;
    let end = cluster.write(leader, "late", 2).await.index;
    eventually("the follower acknowledged it", || {
        let matched = cluster.on(leader).status().matched;
        matched.get(&NodeId(old)).is_some_and(|held| *held >= end)
    })
    .await;
    cluster.kill(old).await;
    cluster.put_back(old, copy);
    (leader, old)
}

/// The leader knows what a follower has acknowledged even before watermarks are exchanged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_on_a_copy_of_a_moment_ago_is_refused() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let (_, old) = with_a_copy_of_a_moment_ago(&mut cluster).await;
    cluster.restart(old).await;
    let reason = cluster.on(old).stopped().await;
    assert!(matches!(reason, StopReason::Refused(_)), "{reason:?}");
    // The rejection is stored on the node's disk, so it holds even when no peer is running.
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    cluster.restart(old).await;
    let reason = cluster.on(old).stopped().await;
    assert!(matches!(reason, StopReason::Refused(_)), "{reason:?}");
    cluster.end().await;
}

/// Whether calls through [`mute`] fail.
static IS_MUTE: AtomicBool = AtomicBool::new(true);

/// TCP that fails while [`IS_MUTE`].
fn mute(peer_address: &str) -> Wire {
    let wire = Connect::tcp().to(peer_address);
    Wire::new(service_fn(move |call: http::Request<Body>| {
        let wire = wire.clone();
        async move {
            if IS_MUTE.load(Ordering::SeqCst) {
                return Err(Status::unavailable("mute"));
            }
            wire.oneshot(call).await
        }
    }))
}

/// The leader does not answer the follower's first admission check, so the follower joins despite its data loss. The late
/// response must still stop it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_answers_late_is_still_heard() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let (leader, old) = with_a_copy_of_a_moment_ago(&mut cluster).await;
    cluster
        .restart_with(old, |config| config.connect = Connect::new(mute))
        .await;
    cluster.write(leader, "later", 3).await;
    assert!(!has(cluster.on(old), "later"));
    IS_MUTE.store(false, Ordering::SeqCst);
    let reason = cluster.on(old).stopped().await;
    assert!(matches!(reason, StopReason::Refused(_)), "{reason:?}");
    cluster.end().await;
}

/// A follower loses data undetected, and helps to elect a leader that lacks the data. A node that still has the data returns, and
/// must keep it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_committed_is_not_given_up_to_a_leader_without_it() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let leader = cluster.leader().await;
    let old = cluster.follower().await;
    let behind = 6 - leader - old;
    cluster.write(leader, "early", 1).await;
    cluster.stop(behind).await;
    cluster.stop(old).await;
    let copy = cluster.copy(old);
    cluster.restart(old).await;
    // The second write ensures that the first write's commit position is on disk.
    for (name, request) in [("lost", 2), ("after", 3)] {
        cluster.write(leader, name, request).await;
    }
    cluster.kill(old).await;
    cluster.kill(leader).await;
    cluster.put_back(old, copy);
    cluster.restart(old).await;
    cluster.restart(behind).await;
    cluster.write(old, "other", 4).await;
    cluster.restart(leader).await;
    let reason = cluster.on(leader).stopped().await;
    assert!(matches!(reason, StopReason::Overruled(_)), "{reason:?}");
    cluster.end().await;
}

/// Peers store watermarks on disk, so they detect a loss even after all of them have restarted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_others_witnessed_outlives_them() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let leader = cluster.leader().await;
    let old = cluster.follower().await;
    cluster.stop(old).await;
    let copy = cluster.copy(old);
    cluster.restart(old).await;
    for at in 0..40_u128 {
        cluster.write(leader, &format!("late-{at}"), at + 1).await;
    }
    cluster.expect_equal_states().await;
    let held = cluster.on(old).applied().borrow().to_owned();
    eventually("the others have it on disk", || {
        let knows = |node| cluster.on(node).shared.peer_watermarks.on_disk(NodeId(old));
        (1..=3).filter(|node| *node != old).all(|node| {
            let promised = knows(node).and_then(|promised| promised.held);
            promised.is_some_and(|held_there| held_there.index >= held)
        })
    })
    .await;
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    cluster.put_back(old, copy);
    for node in 1..=3 {
        cluster.restart(node).await;
    }
    let reason = cluster.on(old).stopped().await;
    assert!(matches!(reason, StopReason::Refused(_)), "{reason:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_raft_core_panics_reports_that_it_has_stopped() {
    let cluster = Cluster::start(3, EngineKind::Segments).await;
    let broken = cluster.follower().await;
    let raft = &cluster.on(broken).shared.raft;
    let sent = raft
        .external_request(|_| panic!("on purpose: a bug in the core"))
        .await;
    sent.unwrap();
    let reason = cluster.on(broken).stopped().await;
    assert!(matches!(reason, StopReason::Failed(_)), "{reason:?}");
    // The remaining two nodes keep serving.
    let leader = cluster
        .on(broken)
        .leadership()
        .borrow()
        .leader
        .clone()
        .unwrap();
    cluster.write(leader.node.0, "afterwards", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_snapshots_are_gone_does_not_start() {
    let mut cluster = Cluster::start_with(1, EngineKind::Segments, |config| {
        config.snapshot_every = 20;
        config.entries_kept = 5;
    })
    .await;
    for at in 0..60_u128 {
        cluster.write(1, &format!("gone-{at}"), at + 1).await;
    }
    eventually("a snapshot", || cluster.on(1).status().snapshot_index > 0).await;
    cluster.stop(1).await;
    cluster.wipe_snapshots(1);
    let refused = cluster.try_start(1).await;
    let Err(StartError::SnapshotLost { found: None, .. }) = refused else {
        panic!("it started, or: {:?}", refused.err());
    };
}
