//! Tests that a follower forwards proposals to the leader in batches, and that each caller gets its own response.
#![allow(clippy::unwrap_used)]

use std::future::pending;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use quorate_core::Command;
use tonic::body::Body;
use tower::{ServiceExt as _, service_fn};

use super::cluster::{Cluster, create, deadline, eventually};
use crate::{Connect, EngineKind, ProposeError, Wire};

/// The number of `Propose` calls made through [`counting`].
static CALLS: AtomicUsize = AtomicUsize::new(0);
/// Whether [`losing`] drops the next `Propose` call.
static LOSES_NEXT: AtomicBool = AtomicBool::new(false);

/// A TCP connection that drops a `Propose` call whenever `loses` returns true.
fn line(peer_address: &str, loses: fn() -> bool) -> Wire {
    let wire = Connect::tcp().to(peer_address);
    Wire::new(service_fn(move |call: http::Request<Body>| {
        let wire = wire.clone();
        async move {
            if call.uri().path().ends_with("/Propose") && loses() {
                pending::<()>().await;
            }
            wire.oneshot(call).await
        }
    }))
}

fn counting(peer_address: &str) -> Wire {
    line(peer_address, || {
        CALLS.fetch_add(1, Ordering::SeqCst);
        false
    })
}

fn losing(peer_address: &str) -> Wire {
    line(peer_address, || LOSES_NEXT.swap(false, Ordering::SeqCst))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_proposals_travel_in_few_calls_and_each_gets_its_own_answer() {
    const PROPOSALS: usize = 300;
    let is_refused = |number: usize| number.is_multiple_of(10);
    let cluster = Cluster::start_with(3, EngineKind::Segments, |config| {
        config.connect = Connect::new(counting);
    })
    .await;
    let follower = cluster.on(cluster.follower().await);
    let before = CALLS.load(Ordering::SeqCst);
    let proposing = (1..=PROPOSALS).map(|number| {
        let mut item = create(&format!("many-{number}"), number as u128);
        if is_refused(number) {
            let name = "nowhere".parse().unwrap();
            item.command = Command::DeleteCluster { name };
        }
        follower.submit(vec![item], deadline())
    });
    for (number, proposed) in (1..).zip(join_all(proposing).await) {
        let outcomes = proposed.unwrap().outcomes;
        let text = format!("{outcomes:?}");
        if is_refused(number) {
            assert!(outcomes[0].is_err(), "{number} got {text}");
        } else {
            assert!(
                text.contains(&format!("(many-{number})")),
                "{number} got {text}"
            );
        }
    }
    let calls = CALLS.load(Ordering::SeqCst) - before;
    assert!(calls * 10 < PROPOSALS, "{calls} calls");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undecodable_proposal_affects_no_other() {
    let cluster = Cluster::start(3, EngineKind::Segments).await;
    let follower = cluster.on(cluster.follower().await);
    let proposal_forwarder = &follower.shared.submitter.proposal_forwarder;
    let nonsense =
        (0..3).map(|_| proposal_forwarder.take(vec![Bytes::from_static(b"nonsense")], deadline()));
    let sense = (1..=20_u128).map(|number| {
        let item = create(&format!("beside-{number}"), number);
        follower.submit(vec![item], deadline())
    });
    let (refused, written) = tokio::join!(join_all(nonsense), join_all(sense));
    for answer in refused {
        assert_eq!(answer, Err(ProposeError::Timeout));
    }
    for proposed in written {
        assert!(proposed.unwrap().outcomes[0].is_ok());
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_is_lost_does_not_hold_up_the_next() {
    let cluster = Cluster::start_with(3, EngineKind::Segments, |config| {
        config.connect = Connect::new(losing);
    })
    .await;
    // Wait until the nodes have recorded themselves, because that also sends proposals.
    eventually("three records on each node", || {
        (1..=3).all(|node| cluster.on(node).state().nodes().count() == 3)
    })
    .await;
    let follower = cluster.on(cluster.follower().await);
    LOSES_NEXT.store(true, Ordering::SeqCst);
    let lost = follower.submit(vec![create("lost", 1)], deadline());
    let next = async {
        eventually("the first is lost", || !LOSES_NEXT.load(Ordering::SeqCst)).await;
        let item = create("next", 2);
        follower.submit(vec![item], deadline()).await
    };
    tokio::select! {
        lost = lost => panic!("nobody answered that: {lost:?}"),
        next = next => assert!(next.unwrap().outcomes[0].is_ok()),
    }
    cluster.end().await;
}
