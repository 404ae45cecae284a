//! Tests which machines may join the task network.

use std::net::Ipv4Addr;

use quorate_core::command::NewInstance;
use quorate_core::documents::Document;
use quorate_core::network::{NetworkSettings, PROBLEM_ATTRIBUTE};
use quorate_core::table::{RowKey, RowValue, Transaction};
use quorate_core::version::Raise;
use quorate_core::{Command, StateVersion, samples};
use quorate_proto::agent as wire;
use quorate_proto::agent::table_entry::Value;
use quorate_resources::Resource;
use quorate_resources::elbv2::{CLIENT_ADDRESS_ATTRIBUTE, TargetGroup};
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

fn put<T: Resource + serde::Serialize>(id: &str, row: &T) -> Command {
    let key = RowKey::new(T::KIND, id);
    let value = RowValue {
        body: Document::of(row),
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

fn encrypt() -> Command {
    let configuration = NetworkConfiguration {
        is_encrypted: true,
        ..NetworkConfiguration::default()
    };
    put(NetworkConfiguration::ID, &configuration)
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
        it.version() == StateVersion::NEWEST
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_agent_does_not_join_once_a_port_shows_its_clients() {
    let node = Node::start().await;
    node.submit(1, create_default()).await.unwrap();
    node.submit(2, upgrade()).await.unwrap();
    let member = Box::new(registration(&node, 1, None));
    node.submit(4, Command::RegisterInstance(member))
        .await
        .unwrap();
    let mut group: TargetGroup = serde_json::from_value(serde_json::json!({
        "TargetGroupArn": "", "TargetGroupName": "web", "Protocol": "TCP", "Port": 80, "TargetType": "ip", "IpAddressType": "ipv4",
        "HealthCheckEnabled": true, "HealthCheckProtocol": "TCP", "HealthCheckPort": "80", "HealthCheckIntervalSeconds": 10,
        "HealthCheckTimeoutSeconds": 5, "HealthyThresholdCount": 2, "UnhealthyThresholdCount": 2, "Attributes": {},
    }))
    .unwrap();
    group
        .attributes
        .0
        .insert(CLIENT_ADDRESS_ATTRIBUTE.to_owned(), "true".to_owned());
    node.submit(5, put("web/1", &group)).await.unwrap();
    eventually(&node, "the group", |it| {
        it.table().count(TargetGroup::KIND) == 1
    })
    .await;

    assert!(registration(&node, 1, None).network.is_some());
    assert!(registration(&node, 2, None).attributes[PROBLEM_ATTRIBUTE].contains("too old"));
    node.end().await;
}
