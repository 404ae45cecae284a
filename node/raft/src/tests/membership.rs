//! Tests adding, replacing, moving and removing nodes in a running cluster.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use quorate_core::command::NodeChange;
use quorate_core::ids::NodeId;
use tokio::time::Instant;

use super::cluster::{Cluster, change_node, create, deadline, eventually, has};
use super::files::Watched;
use crate::{Consensus, ConsensusConfig, EngineKind, StopReason};

/// The voters. Empty during a membership change, because the old voters are still needed then.
fn voters(consensus: &Consensus) -> Vec<u64> {
    let metrics = consensus.shared.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    match membership.get_joint_config().as_slice() {
        [settled] => settled.iter().copied().collect(),
        _ => Vec::new(),
    }
}

/// The founding settings matter only at bootstrap. Later they may be missing or outdated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn initialized_nodes_find_each_other_by_their_stored_members() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    cluster.write(1, "before", 1).await;
    cluster.expect_equal_states().await;
    let id = cluster.on(1).status().cluster_id;
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    for node in 1..=3 {
        let forget = |config: &mut ConsensusConfig| {
            config.members.retain(|member| member.node.0 == node);
            config.cluster_name = "another".to_owned();
        };
        cluster.restart_with(node, forget).await;
    }
    cluster.leader().await;
    cluster.write(2, "after", 2).await;
    for node in 1..=3 {
        cluster.on(node).barrier(deadline()).await.unwrap();
        assert!(has(cluster.on(node), "before") && has(cluster.on(node), "after"));
        assert_eq!(cluster.on(node).status().cluster_id, id);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_of_another_region_does_not_take_part() {
    let mut cluster = Cluster::start_without(4, 4, EngineKind::Segments, |_| ()).await;
    let elsewhere = |config: &mut ConsensusConfig| config.realm.region = "eu-west-1".to_owned();
    cluster.restart_with(4, elsewhere).await;
    let reason = cluster.on(4).stopped().await;
    let StopReason::OtherRealm(why) = &reason else {
        panic!("{reason:?}")
    };
    assert!(why.ends_with("--region us-east-1"), "{why}");
    cluster.end().await;
}

/// The leader can be replaced too. It transfers leadership first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_replaced_by_a_new_one_and_stops_by_itself() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let old = cluster.leader().await;
    cluster.write(old, "before", 1).await;
    let new = cluster.join(Some(old)).await;
    let reason = cluster.on(old).stopped().await;
    let StopReason::Removed(why) = &reason else {
        panic!("{reason:?}")
    };
    assert!(why.contains("quorate node join"), "{why}");
    cluster.stop(old).await;
    let mut expected: Vec<u64> = (1..=3).filter(|node| *node != old).collect();
    expected.push(new);
    assert_eq!(voters(cluster.on(new)), expected);
    cluster.write(new, "after", 2).await;
    cluster.on(new).barrier(deadline()).await.unwrap();
    assert!(has(cluster.on(new), "before") && has(cluster.on(new), "after"));
    // The removed node also stops after a restart.
    cluster.restart(old).await;
    let reason = cluster.on(old).stopped().await;
    assert!(matches!(reason, StopReason::Removed(_)), "{reason:?}");
    cluster.stop(old).await;
    cluster.expect_equal_states().await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_one_grows_to_three_that_vote() {
    let mut cluster = Cluster::start(1, EngineKind::Segments).await;
    cluster.write(1, "before", 1).await;
    cluster.join(None).await;
    eventually("the second one learns", || {
        cluster.on(2).status().role == "learner" && has(cluster.on(2), "before")
    })
    .await;
    assert_eq!(voters(cluster.on(1)), [1], "two would be worse than one");
    cluster.join(None).await;
    eventually("all three vote", || voters(cluster.on(3)) == [1, 2, 3]).await;
    cluster.stop(1).await;
    cluster.leader().await;
    cluster.write(3, "after", 2).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_comes_back_at_another_address_is_itself() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let moved = cluster.follower().await;
    cluster.stop(moved).await;
    cluster.write(cluster.leader().await, "meanwhile", 1).await;
    cluster.restart_elsewhere(moved).await;
    cluster.on(moved).barrier(deadline()).await.unwrap();
    assert!(has(cluster.on(moved), "meanwhile"));
    let address = cluster.on(moved).shared.me.peer_address.clone();
    eventually("the membership follows", || {
        cluster.nodes.values().all(|running| {
            let members = running.consensus.status().members;
            members.iter().any(|member| member.peer_address == address)
        })
    })
    .await;
    // The node can also lead from its new address.
    let leader = cluster.leader().await;
    assert!(
        cluster
            .on(leader)
            .hand_over(NodeId(moved), deadline())
            .await
    );
    assert_eq!(cluster.leader().await, moved);
    cluster.write(moved, "after", 2).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_a_running_nodes_disk_is_refused() {
    let cluster = Cluster::start(3, EngineKind::Segments).await;
    let original = cluster.follower().await;
    expect_copy_refused(cluster, original).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_of_the_only_nodes_disk_is_refused() {
    let cluster = Cluster::start(1, EngineKind::Segments).await;
    let original = cluster.leader().await;
    expect_copy_refused(cluster, original).await;
}

async fn expect_copy_refused(mut cluster: Cluster, original: u64) {
    cluster.write(original, "before", 1).await;
    cluster.expect_equal_states().await;
    cluster.stop(original).await;
    let copy = cluster.copy(original);
    cluster.restart(original).await;
    cluster.on(original).barrier(deadline()).await.unwrap();
    let duplicate_node = cluster.start_duplicate(original, &copy).await;
    let reason = duplicate_node.stopped().await;
    let StopReason::Copy(_) = &reason else {
        panic!("{reason:?}")
    };
    assert!(reason.to_string().contains("quorate node join"), "{reason}");
    duplicate_node.shutdown().await;
    cluster.write(original, "after", 2).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_no_node_leaves() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let alone = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|node| *node != alone).collect();
    for node in &others {
        cluster.kill(*node).await;
    }
    let node = NodeId(others[0]);
    let mut item = create("unused", 1);
    item.command = quorate_core::Command::ChangeNode(Box::new(NodeChange::Remove { node }));
    let soon = Instant::now() + Duration::from_secs(2);
    let asked = cluster.on(alone).submit(vec![item], soon).await;
    assert!(asked.is_err(), "{asked:?}");
    assert_eq!(voters(cluster.on(alone)), [1, 2, 3]);
    // The removal's outcome is unknown. When the other nodes return, it must take effect completely or not at all.
    for node in &others {
        cluster.restart(*node).await;
    }
    cluster.leader().await;
    change_node(cluster.on(alone), NodeChange::Remove { node }).await;
    eventually("it has left", || {
        let left = voters(cluster.on(alone));
        left.len() == 2 && !left.contains(&node.0)
    })
    .await;
    cluster.stop(node.0).await;
    cluster.end().await;
}

/// Until the joint configuration has ended, the new voters have no quorum without the founder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_shuts_down_finishes_the_change_of_voters_first() {
    let mut cluster = Cluster::start(1, EngineKind::Segments).await;
    cluster.write(1, "before", 1).await;
    // Slow disks on the new nodes keep the joint configuration uncommitted for a while.
    cluster.adjust(|config| config.files = Arc::new(Watched::new(|| Duration::from_millis(200))));
    cluster.join(None).await;
    cluster.join(None).await;
    eventually("the change has begun", || {
        cluster.on(1).status().voters.len() == 3
    })
    .await;
    cluster.stop(1).await;
    assert!(
        [2, 3]
            .iter()
            .any(|node| voters(cluster.on(*node)) == [1, 2, 3])
    );
    cluster.write(3, "after", 2).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_voter_that_shuts_down_lets_its_replacement_finish_first() {
    let mut cluster = Cluster::start(1, EngineKind::Segments).await;
    cluster.write(1, "before", 1).await;
    cluster.join(Some(1)).await;
    eventually("the new node votes", || {
        cluster.on(1).status().voters.contains(&NodeId(2))
    })
    .await;
    cluster.stop(1).await;
    cluster.write(2, "after", 2).await;
    assert_eq!(voters(cluster.on(2)), [2]);
    cluster.end().await;
}
