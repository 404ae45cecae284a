//! Tests what a machine without WireGuard gets on an encrypted task network.

use std::net::Ipv4Addr;

use quorate_core::command::NewInstance;
use quorate_core::documents::Document;
use quorate_core::network::{NetworkSettings, PROBLEM_ATTRIBUTE};
use quorate_core::table::{RowKey, RowValue, Transaction};
use quorate_core::version::Raise;
use quorate_core::{Command, StateVersion, samples};
use quorate_proto::agent as wire;
use quorate_proto::agent::table_entry::Value;
use quorate_resources::Resource as _;
use quorate_resources::sites::{KEY_ATTRIBUTE, NetworkConfiguration};

use super::node::{Node, eventually};
use super::{create_default, instance};
use crate::dispatch::endpoints::Feed;
use crate::dispatch::network::{admit, must_leave};

fn upgrade() -> Command {
    Command::RaiseVersion(Raise {
        to: StateVersion::NEWEST,
        members: Vec::new(),
    })
}

fn encrypt() -> Command {
    let key = RowKey::new(NetworkConfiguration::KIND, NetworkConfiguration::ID);
    let value = RowValue {
        body: Document::of(&NetworkConfiguration {
            is_encrypted: true,
            ..NetworkConfiguration::default()
        }),
        tags: Vec::new(),
        references: Vec::new(),
        expires_at: None,
        due_at: None,
        owner: None,
    };
    Command::Transact(Box::new(Transaction {
        expected: vec![(key.clone(), None)],
        puts: vec![(key, value)],
        ..Transaction::default()
    }))
}

/// The registration of a machine that offers to join the task network, after the node has decided on the offer.
fn registration(node: &Node, number: u8, key: Option<&str>) -> NewInstance {
    let mut new = samples::instance(number.into());
    if let Some(key) = key {
        new.attributes
            .insert(KEY_ATTRIBUTE.to_owned(), key.to_owned());
    }
    let offer = wire::NetworkOffer {
        host: Ipv4Addr::new(192, 0, 2, number).into(),
        ..wire::NetworkOffer::default()
    };
    admit(
        &mut new,
        Some(&offer),
        NetworkSettings::default(),
        &node.consensus.state(),
    );
    new
}

/// The keys of the hosts in an instance's copy of the endpoint table.
async fn hosts_seen_by(node: &Node, number: u128) -> Vec<String> {
    let feed = Feed::default();
    let mut subscription = feed.subscribe(&node.consensus, instance(number), None);
    let updates = subscription.next().await;
    updates
        .into_iter()
        .flat_map(|it| it.entries)
        .filter(|it| matches!(it.value, Some(Value::Host(_))))
        .map(|it| it.key)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_machine_without_wireguard_is_declined_and_gets_no_peers() {
    let node = Node::start().await;
    node.submit(1, create_default()).await.unwrap();
    node.submit(2, upgrade()).await.unwrap();
    eventually(&node, "the upgrade", |it| {
        it.version() >= StateVersion::NETWORK
    })
    .await;
    let key = format!("{}=", "A".repeat(43));
    for (number, key) in [(1, None), (2, Some(key.as_str()))] {
        let new = Box::new(registration(&node, number, key));
        node.submit(10 + u128::from(number), Command::RegisterInstance(new))
            .await
            .unwrap();
    }
    eventually(&node, "two instances", |it| it.instances().count() == 2).await;
    assert_eq!(hosts_seen_by(&node, 1).await.len(), 2);

    node.submit(3, encrypt()).await.unwrap();
    eventually(&node, "encryption", |it| must_leave(it, instance(1))).await;
    assert_eq!(hosts_seen_by(&node, 1).await, [instance(1).to_string()]);
    assert_eq!(hosts_seen_by(&node, 2).await.len(), 2);

    let declined = registration(&node, 3, None);
    assert!(declined.network.is_none());
    assert!(declined.attributes[PROBLEM_ATTRIBUTE].contains("has no WireGuard"));
    let other_key = format!("B{}=", "A".repeat(42));
    assert!(registration(&node, 4, Some(&other_key)).network.is_some());
    node.end().await;
}
