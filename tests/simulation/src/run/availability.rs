//! I19, availability: while a connected, healthy majority of the voters exists, writes succeed within [`LIMIT`].
//!
//! The check reads the faults from the simulated world, not from the nodes, and writes a parameter through every node of such a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_core::ids::NodeId;
use quorate_raft::is_quorum;
use serde_json::json;
use tokio::time::{Instant, interval};

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::failure;
use crate::api::{Api as _, Call, Outcome};
use crate::world::Place;

/// The longest time without a successful write, counted from the last change of the faults.
const LIMIT: Duration = Duration::from_secs(10);
/// The limit on slow disks or links, where each election takes about two seconds and a faulty node may win the first election.
const SLOW_LIMIT: Duration = Duration::from_secs(15);
/// How often the faults are read.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A new write is sent when both the last success and the last attempt are this old.
const WRITE_EVERY: Duration = Duration::from_secs(1);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// A client that no fault cuts off.
const CLIENT: u32 = u32::MAX - 2;

/// The nodes and links that are free of faults at one moment.
#[derive(Default, PartialEq)]
struct Health {
    /// The nodes that run on a healthy disk, each with its incarnation and the voter sets that it knows.
    nodes: BTreeMap<NodeId, (u32, Vec<BTreeSet<NodeId>>)>,
    /// The directed links between those nodes that have no fault.
    links: BTreeSet<(NodeId, NodeId)>,
}

impl Health {
    fn of(cluster: &Cluster) -> Self {
        let network = cluster.network();
        if network.conditions() != cluster.plan().conditions {
            return Self::default();
        }
        let views = cluster.nodes().into_iter().filter_map(|(id, node)| {
            let view = node.view().filter(|_| node.disk().is_healthy())?;
            let is_member = view.status.quorums.iter().any(|set| !set.is_empty());
            is_member.then_some((id, view))
        });
        let views: Vec<_> = views.collect();
        // A founding node may have bootstrapped a second cluster. Writes to that cluster must not hide an outage of the original cluster.
        let clusters = || views.iter().map(|(_, view)| &view.status.cluster_id);
        let largest = clusters().max_by_key(|id| clusters().filter(|other| other == id).count());
        let nodes: BTreeMap<_, _> = views
            .iter()
            .filter(|(_, view)| Some(&view.status.cluster_id) == largest)
            .map(|(id, view)| (*id, (view.incarnation, view.status.quorums.clone())))
            .collect();
        let ids = || nodes.keys().copied();
        let links = ids()
            .flat_map(|from| ids().map(move |to| (from, to)))
            .filter(|(from, to)| network.is_healthy(Place::Node(from.0), Place::Node(to.0)))
            .collect();
        Self { nodes, links }
    }

    /// The nodes in any fully connected group that all its members consider a quorum.
    fn majority(&self) -> BTreeSet<NodeId> {
        let mut groups = vec![BTreeSet::new()];
        for node in self.nodes.keys().copied() {
            let is_linked = |other: &NodeId| {
                self.links.contains(&(node, *other)) && self.links.contains(&(*other, node))
            };
            let joined = groups.iter().filter(|group| group.iter().all(is_linked));
            let joined = joined.map(|group| group | &BTreeSet::from([node]));
            groups.extend(joined.collect::<Vec<_>>());
        }
        groups.retain(|group| {
            let is_there = |node: &NodeId| group.contains(node);
            group
                .iter()
                .all(|node| is_quorum(&self.nodes[node].1, is_there))
        });
        groups.into_iter().flatten().collect()
    }
}

/// Checks availability until the future is dropped or the invariant is violated.
pub(super) async fn check(cluster: Cluster) {
    let api = ClientApi::new(cluster.clone());
    let limit = if cluster.plan().has_slow_hardware() {
        SLOW_LIMIT
    } else {
        LIMIT
    };
    let (mut health, mut majority) = (Health::default(), BTreeSet::new());
    // The last success or change of the faults, and the last attempt.
    let (mut since, mut sent) = (Instant::now(), Instant::now());
    let (mut ticks, mut writes) = (interval(CHECK_EVERY), FuturesUnordered::new());
    loop {
        tokio::select! {
            biased;
            Some(has_succeeded) = writes.next() => {
                if has_succeeded {
                    since = Instant::now();
                }
                continue;
            }
            _ = ticks.tick() => {}
        }
        let now = Health::of(&cluster);
        if now != health {
            (majority, since) = (now.majority(), Instant::now());
            health = now;
        }
        if !majority.is_empty() && since.elapsed() > limit {
            let nodes: Vec<_> = majority.iter().map(|node| node.0).collect();
            let what = format!(
                "at {:?}: nodes {nodes:?} are healthy and connected, and no write has succeeded for {limit:?}",
                cluster.trace().now()
            );
            return cluster.monitor().fail(failure("I19 availability", &what));
        }
        if since.max(sent).elapsed() >= WRITE_EVERY {
            sent = Instant::now();
            writes.extend(majority.iter().map(|node| write(&api, *node)));
        }
    }
}

async fn write(api: &ClientApi, node: NodeId) -> bool {
    let call = Call {
        client: CLIENT,
        node,
        service: "ssm",
        operation: "PutParameter",
        body: json!({"Name": "availability", "Type": "String", "Value": "1", "Overwrite": true}),
        time_limit: WRITE_TIMEOUT,
    };
    matches!(api.call(call).await, Outcome::Answered(answer) if answer.status == 200)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computes the majority among five voters, given the running nodes and their bidirectional links.
    fn majority(running: &[u64], pairs: &[(u64, u64)]) -> Vec<u64> {
        let voters = vec![(1..=5).map(NodeId).collect()];
        let nodes = running.iter().map(|id| (NodeId(*id), (1, voters.clone())));
        let links = pairs.iter().flat_map(|(a, b)| [(*a, *b), (*b, *a)]);
        let health = Health {
            nodes: nodes.collect(),
            links: links.map(|(a, b)| (NodeId(a), NodeId(b))).collect(),
        };
        health.majority().iter().map(|node| node.0).collect()
    }

    #[test]
    fn a_majority_is_fully_connected_and_runs() {
        let triangle = [(1, 2), (2, 3), (1, 3), (3, 4)];
        assert_eq!(majority(&[1, 2, 3, 4, 5], &triangle), [1, 2, 3]);
        assert!(majority(&[1, 2, 4, 5], &triangle).is_empty());
        assert!(majority(&[1, 2, 3, 4, 5], &[(1, 2), (2, 3), (3, 4)]).is_empty());
    }
}
