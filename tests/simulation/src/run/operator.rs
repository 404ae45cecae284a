//! What an operator does with nodes: asks the cluster to change, and starts a new machine with the token that it gives. All else is the cluster's affair.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::ids::NodeId;
use quorate_raft::{InspectError, OfflineStore, inspect};
use quorate_server::config::Token;
use quorate_server::files::Files;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::cluster::Cluster;
use super::gate::Gate;
use super::hosts::Host;
use super::nodes::Node;
use crate::api::{Api as _, Call, Outcome};
use crate::plan::Damage;
use crate::world::Place;
use crate::world::files::Image;

/// Operators are no clients of the run, and their way to the nodes is open.
const OPERATOR: u32 = u32::MAX - 1;
/// How long an operator waits for an answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// A program is exchanged within this.
pub(super) const RESTART: Duration = Duration::from_millis(200);
/// Time for a node to be back before the next is stopped.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(3);
/// Messages of a node that is down are late by less than this, and so is what others hear of what it held.
const AFTERMATH: Duration = Duration::from_secs(3);
/// Pause before all nodes are asked again.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Has a new node come, and take the place of another if one is named that still is a member.
pub(super) async fn invite(cluster: &Cluster, replaces: Option<NodeId>) {
    let invited = ask(cluster, "InviteNode", json!({"replaces": replaces})).await;
    let token = invited["token"].as_str();
    let token = token.and_then(|text| text.parse::<Token>().ok());
    token.into_iter().for_each(|token| cluster.add_node(token));
}

/// Asks something of a node, which the cluster may refuse.
pub(super) async fn ask_of(cluster: &Cluster, operation: &'static str, node: Option<NodeId>) {
    ask(cluster, operation, json!({"nodeId": node})).await;
}

/// Has a node vote, also where that makes an even number.
pub(super) async fn promote(cluster: &Cluster, node: Option<NodeId>) {
    ask(
        cluster,
        "PromoteNode",
        json!({"nodeId": node, "force": true}),
    )
    .await;
}

/// Asks for what only the next version of the state has: it is done where all know that version, and refused before.
pub(super) async fn rehearse(cluster: &Cluster) {
    ask(cluster, "RehearseUpgrade", json!({})).await;
}

/// What an operator finds on the disk of a node.
struct Find {
    node: Node,
    files: Arc<dyn Files>,
    survivor: OfflineStore,
}

impl Find {
    /// Where its log ends. What was committed is on the disk whose log ends last.
    fn end(&self) -> (u64, u64) {
        (self.survivor.holds.term, self.survivor.holds.last)
    }

    /// Makes a cluster of its own of it, in a directory beside the old one, and gives that.
    fn force_new_cluster(&self) -> anyhow::Result<PathBuf> {
        let parent = Path::new("/quorate");
        let directory = parent.join(format!("anew-{}", self.survivor.holds.last));
        let state = &self.survivor.holds.state;
        let commands = quorate_api::restoration::first_commands(state, state.mode(), state.now());
        self.survivor.force_new_cluster_with(&directory, commands)?;
        self.files.sync_dir(parent)?;
        Ok(directory)
    }
}

/// Has the node whose disk holds the most go on alone; the machines of all others are lost. Does nothing where a disk cannot be read.
pub(super) async fn recover(cluster: &Cluster) {
    let nodes = cluster.nodes();
    nodes.values().for_each(Node::hold);
    sleep(ASK_AGAIN).await;
    let mut best: Option<Find> = None;
    for node in nodes.values() {
        node.disk().repair();
        let config = node.look_into();
        let files = Arc::clone(&config.files);
        match inspect(config).await {
            Ok(survivor) => {
                let find = Find {
                    node: node.clone(),
                    files,
                    survivor,
                };
                best = match best {
                    Some(best) if best.end() >= find.end() => Some(best),
                    _ => Some(find),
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
    // Nothing is waited for from here on: all of it happens, or nothing.
    if let Some(find) = best {
        match find.force_new_cluster() {
            Ok(directory) => {
                cluster.count_lost(find.survivor.holds.last);
                let others = nodes.values().filter(|node| !node.is(&find.node));
                let lost: Vec<Node> = others.cloned().collect();
                lost.iter().for_each(Node::abandon);
                tokio::spawn(bring_back(cluster.clone(), lost));
                find.node.move_to(directory);
            }
            Err(error) => cluster.trace().note(format_args!("no recovery: {error}")),
        }
    }
    nodes.values().for_each(Node::release);
}

/// Once every agent has seen the recovered cluster, the lost nodes start again, and so do the agents. With an even seed the lost nodes
/// cannot reach the survivor, so that only an agent can tell them.
async fn bring_back(cluster: Cluster, lost: Vec<Node>) {
    let scenario = async {
        while !cluster.hosts().iter().all(Host::has_seen_a_recovery) {
            sleep(ASK_AGAIN).await;
        }
        for node in lost.into_iter().filter(Node::is_founder) {
            let survivors = cluster.nodes().into_keys().map(|id| Place::Node(id.0));
            for survivor in survivors.filter(|_| cluster.plan().seed.is_multiple_of(2)) {
                cluster.network().cut(node.place(), survivor);
            }
            tokio::spawn(node.return_from_the_old_cluster(cluster.clone()));
        }
        sleep(AFTERMATH).await;
        cluster.hosts().iter().for_each(|host| host.kill(RESTART));
    };
    cluster.faults_over().run_until_cancelled(scenario).await;
}

/// Something becomes of a node's disk while it is down and the others are well: all that they need they have. The node goes on with that disk, or finds out
/// that it must not; then a new machine takes its place.
pub(super) async fn spoil(cluster: &Cluster, id: NodeId, damage: Damage) {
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
    sleep(AFTERMATH).await;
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
    // Also when all faults are over: it is for the operator to make it good.
    tokio::spawn(async move {
        while !node.is_gone() {
            sleep(ASK_AGAIN).await;
        }
        invite(&cluster, Some(id)).await;
    });
}

/// Whether all who vote beside a node run, know it, and have what it had.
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

/// Ends an upgrade that has begun: the nodes that are left get the newest program, one after the other.
pub(super) async fn finish_upgrade(cluster: &Cluster) {
    let newest = cluster.newest_program();
    for node in cluster.nodes().into_values() {
        if node.program() < newest {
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

/// Asks one node after the other until one says yes or no.
async fn ask(cluster: &Cluster, operation: &'static str, body: Value) -> Value {
    let gate = Gate::new(cluster.clone());
    loop {
        for node in gate.nodes() {
            let call = Call {
                client: OPERATOR,
                node,
                service: "quorate",
                operation,
                body: body.clone(),
                patience: PATIENCE,
            };
            if let Outcome::Answered(answer) = gate.call(call).await
                && answer.status < 500
            {
                return answer.body;
            }
        }
        sleep(ASK_AGAIN).await;
    }
}
