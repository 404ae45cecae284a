//! Who belongs to the control plane, Quorate's own calls: InviteNode, JoinNode, PromoteNode, RemoveNode, TransferLeader. They change the records
//! of nodes; the leader makes Raft's membership follow (`consensus`), which callers see in ListNodes.

use bytes::Bytes;
use quorate_core::command::{Joining, NodeChange};
use quorate_core::ids::{NodeId, StoreId};
use quorate_core::members::{self, Members, Objection, Wish};
use quorate_core::state::{Invitation, NodeRecord};
use quorate_core::{Command, Millis, Reply};
use serde::{Deserialize, Serialize};

use super::exception::{Exception, Kind};
use super::input::Input;
use super::render;
use super::{Intent, Outcome, Scene};
use crate::entropy;
use crate::keychain::TokenSecret;

/// Long enough to set a machine up by hand; a token that lies about is of no use the day after.
const TOKEN_LIFE_MS: u64 = 3_600_000;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Asked {
    node_id: u64,
    /// Of InviteNode: who leaves for the new one.
    replaces: Option<u64>,
    force: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Come {
    node_id: u64,
    proof: Vec<u8>,
    store_id: String,
    peer_address: String,
    api_address: String,
    version: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Invited {
    node_id: u64,
    token: String,
    expires_at: f64,
    /// What it has to be started with, too, to print the ARNs that the others print.
    region: String,
    account: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Changed {
    node_id: u64,
}

/// What a node is told that was let in.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Welcome {
    /// Id, peer address and API address of each member.
    pub(crate) members: Vec<(u64, String, String)>,
    /// The deployment's secret, sealed for the node.
    pub(crate) key: Vec<u8>,
}

/// InviteNode `{"replaces": ...}`: a token for one new node, under an id that none ever had.
pub(super) fn invite(
    scene: &Scene<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    let asked: Asked = input.read()?;
    let replaces = asked.replaces.map(NodeId);
    if let Some(old) = replaces.filter(|old| !is_member(members, *old)) {
        return Err(refused(&Objection::NoMember(old)));
    }
    let known = scene.state.nodes().map(|record| record.node);
    let known = known.chain(members.voters.iter().copied());
    let highest = known.chain(members.learners.iter().copied()).max();
    let node = NodeId(highest.map_or(0, |node| node.0) + 1);
    let proof = scene.keychain.token_secret(node.0).proof();
    Ok(change(NodeChange::Invite {
        node,
        invitation: Invitation {
            cluster_id: scene.cluster_id.to_owned(),
            token_hash: TokenSecret::hash_of(&proof),
            expires_at: scene.now.plus_ms(TOKEN_LIFE_MS),
            replaces,
            by: scene.caller.arn.clone(),
        },
    }))
}

/// The token. Who tries again under the same request id hears the same.
pub(super) fn invited(scene: &Scene<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let node = of(outcome)?;
    let record = scene.state.node(node);
    let invitation = record.and_then(|record| record.invitation.as_ref());
    let invitation = invitation.ok_or_else(|| outcome.strange())?;
    let hosts: Vec<&str> = present(scene, node)
        .map(|record| record.peer_address.as_str())
        .collect();
    let secret = scene.keychain.token_secret(node.0).text();
    Ok(render::body(&Invited {
        node_id: node.0,
        token: format!("{node}.{}.{secret}@{}", scene.cluster_id, hosts.join(",")),
        expires_at: seconds(invitation.expires_at),
        region: scene.realm.region.clone(),
        account: scene.realm.account.clone(),
    }))
}

/// JoinNode, which a new node has a member call for it.
pub(super) fn join(_: &Scene<'_>, input: Input) -> Result<Intent, Exception> {
    let come: Come = input.read()?;
    let store: StoreId = come
        .store_id
        .parse()
        .map_err(|_| Exception::invalid_parameter("storeId is no store id."))?;
    Ok(change(NodeChange::Join(Joining {
        node: NodeId(come.node_id),
        token_hash: TokenSecret::hash_of(&come.proof),
        store,
        peer_address: come.peer_address,
        api_address: come.api_address,
        version: come.version,
    })))
}

/// What the new node needs to go on by itself.
pub(super) fn joined(scene: &Scene<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let node = of(outcome)?;
    let token = scene.keychain.token_secret(node.0);
    let members = present(scene, node).map(|record| {
        let (peer, api) = (record.peer_address.clone(), record.api_address.clone());
        (record.node.0, peer, api)
    });
    Ok(render::body(&Welcome {
        members: members.collect(),
        key: scene.keychain.sealed_for(&token, entropy::bytes()),
    }))
}

/// PromoteNode `{"nodeId": ..., "force": ...}`: a learner votes.
pub(super) fn promote(
    scene: &Scene<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    let asked: Asked = input.read()?;
    let node = NodeId(asked.node_id);
    check(scene, members, Wish::Promote(node), asked.force)?;
    Ok(change(NodeChange::Promote { node }))
}

/// RemoveNode `{"nodeId": ..., "force": ...}`: a member leaves for good.
pub(super) fn remove(
    scene: &Scene<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    let asked: Asked = input.read()?;
    let node = NodeId(asked.node_id);
    check(scene, members, Wish::Remove(node), asked.force)?;
    Ok(change(NodeChange::Remove { node }))
}

/// TransferLeader `{"nodeId": ...}`: that node leads.
pub(super) fn transfer(
    scene: &Scene<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    let asked: Asked = input.read()?;
    let node = NodeId(asked.node_id);
    check(scene, members, Wish::Lead(node), false)?;
    Ok(if node == members.leader {
        Intent::Already(Outcome::of(Reply::Node(node)))
    } else {
        Intent::HandOver(node)
    })
}

/// The node that was changed.
pub(super) fn changed(_: &Scene<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let node_id = of(outcome)?.0;
    Ok(render::body(&Changed { node_id }))
}

fn check(
    scene: &Scene<'_>,
    members: &Members,
    wish: Wish,
    is_forced: bool,
) -> Result<(), Exception> {
    members::check(scene.state, members, wish, is_forced).map_err(|objection| refused(&objection))
}

fn refused(objection: &Objection) -> Exception {
    Exception::new(Kind::InvalidParameter, format!("{objection}."))
}

fn change(change: NodeChange) -> Intent {
    Intent::Change(Command::ChangeNode(Box::new(change)))
}

fn of(outcome: &Outcome) -> Result<NodeId, Exception> {
    match outcome.reply {
        Reply::Node(node) => Ok(node),
        _ => Err(outcome.strange()),
    }
}

fn is_member(members: &Members, node: NodeId) -> bool {
    members.voters.contains(&node) || members.learners.contains(&node)
}

/// The nodes that a new one may ask.
fn present<'a>(scene: &Scene<'a>, new: NodeId) -> impl Iterator<Item = &'a NodeRecord> {
    let present = scene.state.present_nodes();
    present.filter(move |record| record.node != new)
}

fn seconds(at: Millis) -> f64 {
    at.0 as f64 / 1000.0
}
