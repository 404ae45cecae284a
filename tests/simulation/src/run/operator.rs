//! Simulates an operator who adds, removes, upgrades and recovers nodes. For a membership change, the operator only calls the API
//! and starts the new machine with its token. The cluster must do the rest.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::ids::NodeId;
use quorate_raft::{InspectError, OfflineStore, inspect};
use quorate_server::config::Token;
use quorate_server::files::Files;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::client_api::ClientApi;
use super::cluster::Cluster;
use super::hosts::Host;
use super::nodes::Node;
use crate::api::{Api as _, Call, Outcome};
use crate::plan::Damage;
use crate::world::Place;
use crate::world::files::Image;

/// The operator's client number. It is not among the plan's clients, so no partition affects it.
const OPERATOR: u32 = u32::MAX - 1;
/// How long an operator waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A node's downtime during an upgrade or downgrade.
pub(super) const RESTART: Duration = Duration::from_millis(200);
/// The time that a node gets to restart before the next node is stopped.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(3);
/// After this time, all messages from a stopped node have arrived, and its entries have reached the other nodes.
const PROPAGATION_DELAY: Duration = Duration::from_secs(3);
/// Pause before all nodes are asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Invites and starts a new node. It replaces the node `replaces`, if that node is still a member.
pub(super) async fn invite(cluster: &Cluster, replaces: Option<NodeId>) {
    let invited = call_any_node(cluster, "InviteNode", json!({"replaces": replaces})).await;
    let token = invited["token"].as_str();
    let token = token.and_then(|text| text.parse::<Token>().ok());
    token.into_iter().for_each(|token| cluster.add_node(token));
}

/// Calls an operation that takes a node id. The cluster may reject it.
pub(super) async fn call_for_node(
    cluster: &Cluster,
    operation: &'static str,
    node: Option<NodeId>,
) {
    call_any_node(cluster, operation, json!({"nodeId": node})).await;
}

/// Promotes a node to voter, even if the number of voters becomes even.
pub(super) async fn promote(cluster: &Cluster, node: Option<NodeId>) {
    call_any_node(
        cluster,
        "PromoteNode",
        json!({"nodeId": node, "force": true}),
    )
    .await;
}

/// Calls an operation that needs the next state version. The cluster must reject it until all nodes support that version.
pub(super) async fn rehearse(cluster: &Cluster) {
    call_any_node(cluster, "RehearseUpgrade", json!({})).await;
}

/// A stopped node's store, as a candidate for disaster recovery.
struct Candidate {
    node: Node,
    files: Arc<dyn Files>,
    survivor: OfflineStore,
}

impl Candidate {
    /// The term and index at which the log ends. The candidate with the highest pair has every committed entry.
    fn end(&self) -> (u64, u64) {
        (self.survivor.holds.term, self.survivor.holds.last)
    }

    /// Creates a single-node cluster from this store in a new directory, and returns that directory.
    fn force_new_cluster(&self) -> anyhow::Result<PathBuf> {
        let parent = Path::new("/quorate");
        let directory = parent.join(format!("anew-{}", self.survivor.holds.last));
        let state = &self.survivor.holds.state;
        let commands = quorate_services::lifecycle::restoration::first_commands(
            state,
            state.mode(),
            state.now(),
        );
        self.survivor.force_new_cluster_with(&directory, commands)?;
        self.files.sync_dir(parent)?;
        Ok(directory)
    }
}

/// Forces a new cluster from the node with the newest log, and abandons all other nodes. Does nothing if a disk cannot be read.
pub(super) async fn recover(cluster: &Cluster) {
    let nodes = cluster.nodes();
    nodes.values().for_each(Node::hold);
    sleep(RETRY_PAUSE).await;
    let mut best: Option<Candidate> = None;
    for node in nodes.values() {
        node.disk().repair();
        let config = node.offline_config();
        let files = Arc::clone(&config.files);
        match inspect(config).await {
            Ok(survivor) => {
                let candidate = Candidate {
                    node: node.clone(),
                    files,
                    survivor,
                };
                best = match best {
                    Some(best) if best.end() >= candidate.end() => Some(best),
                    _ => Some(candidate),
                };
            }
            Err(InspectError::Nobody { .. }) => {}
            Err(error) => {
                cluster.trace().note(format_args!("no recovery: {error}"));
                best = None;
                break;
            }
        }
    }
    // There is no `await` below, so cancellation cannot leave the recovery half done.
    if let Some(candidate) = best {
        match candidate.force_new_cluster() {
            Ok(directory) => {
                cluster.freeze_applied_count(candidate.survivor.holds.last);
                let others = nodes.values().filter(|node| !node.is(&candidate.node));
                let lost: Vec<Node> = others.cloned().collect();
                lost.iter().for_each(Node::abandon);
                tokio::spawn(bring_back(cluster.clone(), lost));
                candidate.node.move_to(directory);
            }
            Err(error) => cluster.trace().note(format_args!("no recovery: {error}")),
        }
    }
    nodes.values().for_each(Node::release);
}

/// Restarts the lost nodes and then the agents, once every agent has seen the recovered cluster. With an even seed the lost nodes
/// cannot reach the survivor, so they can learn of the recovery only from an agent.
async fn bring_back(cluster: Cluster, lost: Vec<Node>) {
    let scenario = async {
        while !cluster.hosts().iter().all(Host::has_seen_a_recovery) {
            sleep(RETRY_PAUSE).await;
        }
        for node in lost.into_iter().filter(Node::is_founder) {
            let survivors = cluster.nodes().into_keys().map(|id| Place::Node(id.0));
            for survivor in survivors.filter(|_| cluster.plan().seed.is_multiple_of(2)) {
                cluster.network().cut(node.place(), survivor);
            }
            tokio::spawn(node.return_from_the_old_cluster(cluster.clone()));
        }
        sleep(PROPAGATION_DELAY).await;
        cluster.hosts().iter().for_each(|host| host.kill(RESTART));
    };
    cluster.faults_over().run_until_cancelled(scenario).await;
}

/// Stops a node and damages its disk, provided that the other voters are running and have all its entries. The node either
/// continues with that disk or refuses to. If it refuses, a new node replaces it.
pub(super) async fn damage_disk(cluster: &Cluster, id: NodeId, damage: Damage) {
    let Some(node) = cluster.nodes().remove(&id) else {
        return;
    };
    let mut image = node.disk().image();
    if let Damage::Older(ms) = damage {
        sleep(Duration::from_millis(ms)).await;
    }
    let Some(status) = node.view().map(|view| view.status) else {
        return;
    };
    let had = (status.leadership.term, status.last_index);
    node.hold();
    sleep(PROPAGATION_DELAY).await;
    if !node.is_down() || !is_dispensable(cluster, id, status.last_index) {
        cluster.trace().note(format_args!("n{id} keeps its disk"));
        node.release();
        return;
    }
    match damage {
        Damage::Older(_) => {}
        Damage::Empty => image = Image::default(),
        Damage::Flipped(bit) => {
            image = node.disk().image();
            image.flip(bit);
        }
    }
    node.put_back(image, had);
    node.release();
    let cluster = cluster.clone();
    // This task outlives the fault phase, because only the operator can replace the node.
    tokio::spawn(async move {
        while !node.is_gone() {
            sleep(RETRY_PAUSE).await;
        }
        invite(&cluster, Some(id)).await;
    });
}

/// Whether there are at least three voters, and all other voters are running, know node `id` and have applied index `last`.
fn is_dispensable(cluster: &Cluster, id: NodeId, last: u64) -> bool {
    let nodes = cluster.moment().nodes;
    let Some(leader) = nodes.values().find(|node| node.status.leadership.is_me) else {
        return false;
    };
    let has_all = |voter: &NodeId| {
        nodes.get(voter).is_some_and(|node| {
            let known = node.state.node(id).and_then(|record| record.store);
            known.is_some() && node.state.applied_index() >= last
        })
    };
    let voters = &leader.status.voters;
    let mut others = voters.iter().filter(|voter| **voter != id);
    voters.len() > 2 && others.all(has_all)
}

/// Completes a partial upgrade by upgrading the remaining nodes one at a time.
pub(super) async fn finish_upgrade(cluster: &Cluster) {
    let newest = cluster.newest_version();
    for node in cluster.nodes().into_values() {
        if node.version() < newest {
            node.install(newest);
            node.restart(RESTART);
            sleep(BETWEEN_RESTARTS).await;
        }
    }
}

/// Stops each removed node whose known peers have all been removed and have exited, because it has nobody to ask about its removal.
/// Any other removed node has to exit by itself.
pub(super) fn stop_removed_nodes_without_peers(cluster: &Cluster) {
    let (nodes, views) = (cluster.nodes(), cluster.moment().nodes);
    let is_removed = |id: NodeId| {
        let mut records = views.values().filter_map(|view| view.state.node(id));
        records.any(|record| record.removed_at.is_some())
    };
    for (id, node) in nodes.iter().filter(|(id, _)| is_removed(**id)) {
        let Some(view) = views.get(id) else { continue };
        let members = view.status.members.iter().map(|member| member.node);
        let peers: Vec<NodeId> = members.filter(|peer| peer != id).collect();
        let has_left = |peer: &NodeId| is_removed(*peer) && !nodes.contains_key(peer);
        if !peers.is_empty() && peers.iter().all(has_left) {
            let trace = cluster.trace();
            trace.note(format_args!("the operator stops the removed node n{id}"));
            node.hold();
            node.abandon();
        }
    }
}

/// Tries the nodes in turn until a node accepts or rejects the call. Returns the response body.
async fn call_any_node(cluster: &Cluster, operation: &'static str, body: Value) -> Value {
    let api = ClientApi::new(cluster.clone());
    loop {
        for node in api.nodes() {
            let call = Call {
                client: OPERATOR,
                node,
                service: "quorate",
                operation,
                body: body.clone(),
                time_limit: TIMEOUT,
            };
            if let Outcome::Answered(answer) = api.call(call).await
                && answer.status < 500
            {
                return answer.body;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}
