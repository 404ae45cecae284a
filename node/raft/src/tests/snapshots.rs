//! Tests snapshot transfers over an unreliable connection, and to a node that joins during writes.
#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use http_body_util::{BodyStream, StreamBody};
use quorate_core::documents::Document;
use quorate_core::ids::NodeId;
use quorate_core::{Command, Item};
use tokio::time::sleep;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::util::BoxCloneSyncService;
use tower::{ServiceExt as _, service_fn};

use super::cluster::{Cluster, create, deadline, eventually, has};
use crate::{Connect, ConsensusConfig, EngineKind, LogLimits, Wire};

/// The number of large commands. The resulting state is much larger than one piece, and than one interrupted transfer.
const LARGE: u128 = 24;
const LARGE_BYTES: usize = 500_000;
/// How many transfers are interrupted. The next constant sets after how many bytes.
const BROKEN: u64 = 3;
const BROKEN_AFTER: u64 = 3 << 20;
/// The pause before each interruption, which lets the bytes already sent arrive.
const SILENT: Duration = Duration::from_secs(1);

/// The number of transfers started. The next static counts the bytes sent.
static BEGUN: AtomicU64 = AtomicU64::new(0);
static SENT: AtomicU64 = AtomicU64::new(0);

/// A TCP connection that interrupts the first few snapshot transfers.
fn bad_line(peer_address: &str) -> Wire {
    let endpoint = Endpoint::from_shared(format!("http://{peer_address}"));
    let channel = endpoint.unwrap().connect_lazy();
    let channel = channel.map_err(|error| Status::from_error(error.into()));
    BoxCloneSyncService::new(service_fn(move |mut call: http::Request<Body>| {
        if call.uri().path().ends_with("/Snapshot") {
            let is_broken = BEGUN.fetch_add(1, Ordering::SeqCst) < BROKEN;
            call = call.map(|body| breaking(body, is_broken));
        }
        channel.clone().oneshot(call)
    }))
}

fn breaking(body: Body, is_broken: bool) -> Body {
    let mut sent = 0;
    let frames = BodyStream::new(body).and_then(move |frame| {
        let bytes = frame.data_ref().map_or(0, Bytes::len) as u64;
        sent += bytes;
        let breaks = is_broken && sent > BROKEN_AFTER;
        async move {
            if breaks {
                sleep(SILENT).await;
                return Err(Status::unavailable("the line broke"));
            }
            SENT.fetch_add(bytes, Ordering::SeqCst);
            Ok(frame)
        }
    });
    Body::new(StreamBody::new(frames))
}

/// A command with a large payload.
fn large(request: u128) -> Item {
    let mut item = create(&format!("large-{request}"), request);
    if let Command::CreateCluster { document, .. } = &mut item.command {
        let text = "x".repeat(LARGE_BYTES).into();
        *document = Document::new(&[("configuration".to_owned(), text)].into_iter().collect());
    }
    item
}

/// Sets small byte limits, so that snapshots and purges are triggered by size instead of entry count.
fn heavy(config: &mut ConsensusConfig) {
    config.log_limits = LogLimits {
        fresh_bytes: 2 << 20,
        kept_bytes: 1 << 20,
        snapshots: 0,
        ..LogLimits::default()
    };
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_over_a_bad_line_goes_on_where_it_broke_off() {
    let mut cluster = Cluster::start_with(3, EngineKind::Segments, |config| {
        heavy(config);
        config.connect = Connect::new(bad_line);
    })
    .await;
    let behind = cluster.follower().await;
    cluster.stop(behind).await;
    let leader = cluster.leader().await;
    for request in 1..=LARGE {
        let written = cluster.on(leader).submit(vec![large(request)], deadline());
        written.await.unwrap();
    }
    let is_short = || {
        let log = &cluster.on(leader).shared.log;
        log.purged()
            .is_some_and(|purged| purged.index > LARGE as u64 / 2)
    };
    eventually("the log is short, though its entries are few", is_short).await;
    cluster.restart(behind).await;
    cluster.on(behind).barrier(deadline()).await.unwrap();
    cluster.expect_equal_states().await;

    let (begun, sent) = (BEGUN.load(Ordering::SeqCst), SENT.load(Ordering::SeqCst));
    let whole = LARGE as u64 * LARGE_BYTES as u64;
    assert!(begun > BROKEN, "{begun} transfers");
    println!("{sent} bytes were sent of a state of {whole}, in {begun} transfers");
    // Without resumption, every byte of the interrupted transfers would have been sent again.
    let lost = sent.saturating_sub(whole);
    assert!(
        lost < (BROKEN - 1) * BROKEN_AFTER,
        "{lost} bytes were sent in vain"
    );
    cluster.end().await;
}

/// The cluster has four founders but starts with three. The fourth joins later with an empty disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_joins_under_load_while_snapshots_go_on() {
    let late = 4;
    let mut cluster = Cluster::start_without(4, late, EngineKind::Segments, |config| {
        config.snapshot_every = 40;
        config.entries_kept = 10;
    })
    .await;
    let leader = cluster.leader().await;
    let snapshot = || cluster.on(leader).status().snapshot_index;
    let mut written = 0_u128;
    while snapshot() < 100 {
        written += 1;
        cluster
            .write(leader, &format!("early-{written}"), written)
            .await;
    }
    let (before, writer) = (snapshot(), cluster.on(leader).clone());
    let load = tokio::spawn(async move {
        for request in 1_000_u128.. {
            let item = create(&format!("load-{request}"), request);
            writer.submit(vec![item], deadline()).await.unwrap();
            // Keep writing until shortly after the new node has joined.
            let joined = writer.status().matched.get(&NodeId(late)).copied();
            if joined > Some(before + 200) {
                return request;
            }
        }
        unreachable!("there are numbers enough")
    });
    cluster.restart(late).await;
    let newest = load.await.unwrap();
    cluster.on(late).barrier(deadline()).await.unwrap();
    assert!(has(cluster.on(late), "early-1") && has(cluster.on(late), &format!("load-{newest}")));
    assert!(
        cluster.on(leader).status().snapshot_index > before,
        "snapshots went on"
    );
    cluster.expect_equal_states().await;
    cluster.end().await;
}
