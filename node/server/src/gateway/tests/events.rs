//! Event streams on three real nodes: all send the same events, from any cursor.

use futures::StreamExt as _;
use quorate_aws::exception::Kind as Refused;
use quorate_core::command::NewInstance;
use quorate_core::events::{EventKind, Point};
use quorate_core::ids::{RequestId, SessionId};
use quorate_core::{Command, Item, samples};
use serde_json::Value;
use tokio::time::Instant;

use super::cluster::{Cluster, TIMEOUT};
use crate::entropy;
use crate::gateway::{From, WatchItem, WatchRequest};

fn ask(from: From) -> WatchRequest {
    WatchRequest {
        from,
        cluster: None,
        kind: None,
        follows: false,
        deadline: Instant::now() + TIMEOUT,
    }
}

/// Collects the events that a node streams, with their cursors.
async fn collect_events(
    cluster: &Cluster,
    node: u64,
    ask: WatchRequest,
) -> Vec<(Point, EventKind, Value)> {
    let seen = cluster.on(node).watch(ask).await.unwrap();
    let events = seen.filter_map(async |seen| match seen {
        WatchItem::At(_) | WatchItem::End(_) => None,
        WatchItem::Event { point, kind, body } => {
            Some((point, kind, serde_json::from_slice(&body).unwrap()))
        }
        WatchItem::Gap(gap) => panic!("{gap}"),
    });
    events.collect().await
}

async fn register(cluster: &Cluster, number: u128) {
    let new = NewInstance {
        session: SessionId::from_u128(1),
        attributes: std::iter::once(("zone".to_owned(), "a".to_owned())).collect(),
        ..samples::instance(number)
    };
    let item = |command| Item {
        request: RequestId::from_u128(entropy::number()),
        command,
        by: None,
    };
    let create = Command::CreateCluster {
        name: "default".parse().unwrap(),
        tags: Vec::new(),
        document: quorate_core::documents::Document::default(),
        capacity: quorate_core::documents::Capacity::default(),
    };
    let items = vec![item(create), item(Command::RegisterInstance(Box::new(new)))];
    let consensus = &cluster.nodes[&1].consensus;
    consensus
        .submit(items, Instant::now() + TIMEOUT)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_streams_the_same_events_from_any_cursor() {
    let cluster = Cluster::start().await;
    for number in 1..=4 {
        register(&cluster, number).await;
    }
    let whole = collect_events(&cluster, 1, ask(From::Kept)).await;
    assert_eq!(whole.len(), 4);
    let (_, kind, first) = &whole[0];
    assert_eq!(*kind, EventKind::Instance);
    assert_eq!(first["detail-type"], "ECS Container Instance State Change");
    assert_eq!(first["source"], "aws.ecs");
    assert_eq!(
        first["resources"][0],
        first["detail"]["containerInstanceArn"]
    );
    assert_eq!(first["detail"]["version"], 1);
    assert!(
        first["detail"]["registeredAt"]
            .as_str()
            .unwrap()
            .ends_with('Z')
    );
    for node in 2..=3 {
        assert_eq!(collect_events(&cluster, node, ask(From::Kept)).await, whole);
        for (at, (point, _, _)) in whole.iter().enumerate() {
            let rest = collect_events(&cluster, node, ask(From::Point(*point))).await;
            assert_eq!(rest, whole[at + 1..]);
        }
    }
    let others = WatchRequest {
        cluster: Some("other".into()),
        ..ask(From::Kept)
    };
    assert_eq!(collect_events(&cluster, 1, others).await, []);
    let tasks = WatchRequest {
        kind: Some(EventKind::Task),
        ..ask(From::Kept)
    };
    assert_eq!(collect_events(&cluster, 1, tasks).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_gets_new_events_and_a_cursor_of_another_cluster_is_refused() {
    let cluster = Cluster::start().await;
    let follow = WatchRequest {
        follows: true,
        ..ask(From::Now)
    };
    let mut seen = cluster.on(2).watch(follow).await.unwrap();
    assert!(matches!(seen.next().await, Some(WatchItem::At(_))));
    register(&cluster, 1).await;
    let next = seen.next().await;
    assert!(matches!(next, Some(WatchItem::Event { .. })), "{next:?}");
    let ahead = ask(From::Point(Point::after(1_000_000)));
    let refused = cluster.on(2).watch(ahead).await.err().unwrap();
    assert_eq!(refused.kind(), Refused::InvalidParameter);
}
