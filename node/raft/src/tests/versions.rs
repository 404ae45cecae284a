//! Tests that incompatible versions reject each other, and that a node stops at data that is too new for it.
#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use quorate_core::ids::RequestId;
use quorate_core::version::{Raise, StateVersion};
use quorate_core::{Entry, Item, Millis};
use tonic::Code;

use super::cluster::{Cluster, TIMEOUT, create, deadline, eventually};
use crate::storage::state_version;
use crate::types::Command;
use crate::{EngineKind, ProposeError, StartError, StopReason, WireVersions};

const TO_COME: StateVersion = StateVersion(StateVersion::NEWEST.0 + 1);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_without_a_common_wire_version_refuse_each_other() {
    let mut cluster = Cluster::start(3, EngineKind::Segments).await;
    let newer = cluster.follower().await;
    cluster.stop(newer).await;
    cluster.adjust(|config| {
        config.wire = WireVersions {
            oldest: 7,
            newest: 8,
        };
    });
    cluster.restart(newer).await;
    let older = if newer == 1 { 2 } else { 1 };
    for (one, other) in [(newer, older), (older, newer)] {
        let (one, other) = (&cluster.on(one).shared, &cluster.on(other).shared);
        let asked = one.submitter.calls.digest(&other.me, 1, TIMEOUT).await;
        let refused = asked.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
        let next = format!("start node {older} with a newer program");
        assert!(refused.message().ends_with(&next), "{refused}");
    }
    cluster.write(older, "the-others-serve", 1).await;
    cluster.end().await;
}

/// Appends these items to the log without validation, and returns the reason why the node stopped.
async fn stopped_by(items: &[Bytes]) -> String {
    let cluster = Cluster::start(1, EngineKind::Segments).await;
    let entry = Command(Entry::encode_with(Millis(1), items));
    let written = cluster.on(1).shared.raft.client_write(entry).await;
    assert!(written.is_err(), "nobody answers for it");
    let StopReason::Failed(why) = cluster.on(1).stopped().await else {
        panic!("it ended otherwise")
    };
    cluster.end().await;
    why
}

fn item(command: quorate_core::Command) -> Bytes {
    let request = RequestId::from_u128(1);
    Item {
        request,
        command,
        by: None,
    }
    .encode()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_a_program_does_not_know_stops_it() {
    let known = item(quorate_core::Command::PurgeDefinitions);
    let at = known.windows(5).position(|part| part == b"Purge").unwrap();
    let unknown = [&known[..at], b"Merge", &known[at + 5..]].concat();
    let why = stopped_by(&[unknown.into()]).await;
    assert!(why.contains("MergeDefinitions"), "what is not known: {why}");
    assert!(why.contains("start this node with"), "what to do: {why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_a_program_does_not_know_stops_it() {
    let raise = Raise {
        to: TO_COME,
        members: Vec::new(),
    };
    let why = stopped_by(&[item(quorate_core::Command::RaiseVersion(raise))]).await;
    let what = format!("version {TO_COME} of the state");
    assert!(
        why.contains(&what) && why.contains("start this node with"),
        "{why}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_whose_state_has_gone_on_is_refused() {
    let mut cluster = Cluster::start(1, EngineKind::Sled).await;
    let log = cluster.on(1).shared.log.clone();
    state_version::note(&log, StateVersion::default(), TO_COME)
        .await
        .unwrap();
    cluster.stop(1).await;
    let Err(error) = cluster.try_start(1).await else {
        panic!("it started")
    };
    assert!(
        matches!(error, StartError::StateTooNew { found: TO_COME, .. }),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agents_are_not_silent_while_an_old_node_holds_the_version_back() {
    let mut cluster = Cluster::start_with(3, EngineKind::Segments, |config| {
        config.knows = StateVersion(15);
    })
    .await;
    let leader = cluster.on(cluster.leader().await);
    let write = leader.submit(vec![create("early", 1)], deadline()).await;
    assert!(matches!(write, Err(ProposeError::TooEarly(_))), "{write:?}");
    let mut last_ms = 0;
    eventually("the timeouts of agents begin again", || {
        let office_ms = leader.heard().office_ms;
        office_ms < std::mem::replace(&mut last_ms, office_ms)
    })
    .await;

    cluster.adjust(|_| ());
    for node in 1..=3 {
        cluster.stop(node).await;
    }
    for node in 1..=3 {
        cluster.restart(node).await;
    }
    eventually("the base version", || {
        (1..=3).all(|node| cluster.on(node).state().has_base_version())
    })
    .await;
    cluster.write(1, "late", 2).await;
    cluster.end().await;
}
