//! Tests that incompatible versions reject each other, and that a node stops at data that is too new for it.
#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use quorate_core::ids::RequestId;
use quorate_core::version::{Raise, StateVersion};
use quorate_core::{Entry, Item, Millis};
use tonic::Code;

use super::cluster::{Cluster, TIMEOUT};
use crate::storage::state_version;
use crate::types::Command;
use crate::{EngineKind, StartError, StopReason, WireVersions};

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
    state_version::note(&log, StateVersion::FIRST, TO_COME)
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
