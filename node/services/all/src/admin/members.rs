//! Quorate's operations on the membership of the control plane: InviteNode, JoinNode, PromoteNode, RemoveNode and TransferLeader.
//!
//! The handlers change the records of nodes. The leader then reconciles Raft's membership with those records (see
//! `quorate-raft`). Callers follow the progress with ListNodes.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_core::command::{Joining, NodeChange};
use quorate_core::ids::{NodeId, StoreId};
use quorate_core::members::{self, Members, MembershipRequest, Objection};
use quorate_core::state::{Invitation, NodeRecord};
use quorate_core::{Command, Millis, Reply};
use quorate_operations::admin;
use quorate_operations::admin::NodeRequest;
use quorate_resources::reason::ErrorReason;
use quorate_services_base::context::{Context, Intent, Outcome};
use quorate_services_base::entropy;
use quorate_services_base::keychain::TokenSecret;
use quorate_services_ecs::ecs::render;
use serde::{Deserialize, Serialize};

/// The lifetime of a join token. It is long enough to set up a machine by hand, and short enough that a forgotten token is soon useless.
const TOKEN_LIFETIME_MS: u64 = 3_600_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JoinNodeRequest {
    node_id: u64,
    proof: Vec<u8>,
    store_id: String,
    peer_address: String,
    api_address: String,
    version: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Changed {
    node_id: u64,
}

/// The response of JoinNode.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Welcome {
    /// Id, peer address and API address of each member.
    pub members: Vec<(u64, String, String)>,
    /// The deployment's secret, sealed for the node.
    pub key: Vec<u8>,
}

/// InviteNode `{"replaces": ...}`: issues a token for one new node, with a node id that was never used before.
pub(crate) fn invite(
    cx: &Context<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    let asked: NodeRequest = input.read()?;
    let replaces = asked.replaces.map(NodeId);
    if let Some(old) = replaces.filter(|old| !is_member(members, *old)) {
        return Err(refused(&Objection::NoMember(old)));
    }
    replaces
        .map(|old| {
            quorate_services_base::shared_rows::blobs::check_departure(cx.state, members, old)
        })
        .transpose()?;
    let known = cx.state.nodes().map(|record| record.node);
    let known = known.chain(members.voters.iter().copied());
    let highest = known.chain(members.learners.iter().copied()).max();
    let node = NodeId(highest.map_or(0, |node| node.0) + 1);
    let proof = cx.keychain.token_secret(node.0).proof();
    Ok(change(NodeChange::Invite {
        node,
        invitation: Invitation {
            cluster_id: cx.cluster_id.to_owned(),
            token_hash: TokenSecret::hash_of(&proof),
            expires_at: cx.now.plus_ms(TOKEN_LIFETIME_MS),
            replaces,
            by: cx.caller.arn.clone(),
        },
    }))
}

/// Renders the token. A retry with the same request id gets the same token.
pub(crate) fn invited(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let node = of(outcome)?;
    let record = cx.state.node(node);
    let invitation = record.and_then(|record| record.invitation.as_ref());
    let invitation = invitation.ok_or_else(|| outcome.unexpected_reply())?;
    let hosts: Vec<&str> = present(cx, node)
        .map(|record| record.peer_address.as_str())
        .collect();
    let secret = cx.keychain.token_secret(node.0).text();
    Ok(render::body(&admin::NodeInvitation {
        node_id: node.0,
        token: format!("{node}.{}.{secret}@{}", cx.cluster_id, hosts.join(",")),
        expires_at: seconds(invitation.expires_at),
        region: cx.arn_scope.region.clone(),
        account: cx.arn_scope.account.clone(),
    }))
}

/// Handles JoinNode. An existing member makes this call on behalf of the new node.
pub(crate) fn join(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: JoinNodeRequest = input.read()?;
    let store: StoreId = request
        .store_id
        .parse()
        .map_err(|_| Exception::invalid_parameter("storeId is not a valid store id."))?;
    // A token from before a rotation of the key file is treated as invalid, because it could not decrypt the response.
    let expected = TokenSecret::hash_of(&cx.keychain.token_secret(request.node_id).proof());
    let token_hash = Some(TokenSecret::hash_of(&request.proof)).filter(|shown| *shown == expected);
    Ok(change(NodeChange::Join(Joining {
        node: NodeId(request.node_id),
        token_hash: token_hash.unwrap_or_default(),
        store,
        peer_address: request.peer_address,
        api_address: request.api_address,
        version: request.version,
    })))
}

/// Renders what the new node needs to start: the members and the encrypted key file.
pub(crate) fn joined(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let node = of(outcome)?;
    let token = cx.keychain.token_secret(node.0);
    let members = present(cx, node).map(|record| {
        let (peer, api) = (record.peer_address.clone(), record.api_address.clone());
        (record.node.0, peer, api)
    });
    Ok(render::body(&Welcome {
        members: members.collect(),
        key: cx.keychain.sealed_for(&token, entropy::bytes()),
    }))
}

/// PromoteNode `{"nodeId": ..., "force": ...}`: makes a learner a voter.
pub(crate) fn promote(
    cx: &Context<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    let asked: NodeRequest = input.read()?;
    let node = NodeId(asked.node_id);
    check(cx, members, MembershipRequest::Promote(node), asked.force)?;
    Ok(change(NodeChange::Promote { node }))
}

/// RemoveNode `{"nodeId": ..., "force": ...}`: removes a member permanently.
pub(crate) fn remove(
    cx: &Context<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    let asked: NodeRequest = input.read()?;
    let node = NodeId(asked.node_id);
    check(cx, members, MembershipRequest::Remove(node), asked.force)?;
    if !asked.force {
        quorate_services_base::shared_rows::blobs::check_departure(cx.state, members, node)?;
    }
    Ok(change(NodeChange::Remove { node }))
}

/// TransferLeader `{"nodeId": ...}`: makes the given node the leader.
pub(crate) fn transfer(
    cx: &Context<'_>,
    members: &Members,
    input: Input,
) -> Result<Intent, Exception> {
    let asked: NodeRequest = input.read()?;
    let node = NodeId(asked.node_id);
    check(cx, members, MembershipRequest::Lead(node), false)?;
    Ok(if node == members.leader {
        Intent::Already(Outcome::of(Reply::Node(node)))
    } else {
        Intent::HandOver(node)
    })
}

/// The node that was changed.
pub(crate) fn changed(_: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let node_id = of(outcome)?.0;
    Ok(render::body(&Changed { node_id }))
}

fn check(
    cx: &Context<'_>,
    members: &Members,
    request: MembershipRequest,
    is_forced: bool,
) -> Result<(), Exception> {
    members::check(cx.state, members, request, is_forced).map_err(|objection| refused(&objection))
}

fn refused(objection: &Objection) -> Exception {
    let refusal = Exception::new(Kind::InvalidParameter, format!("{objection}."));
    match objection {
        Objection::NoMember(_) => refusal.because(ErrorReason::NotFound),
        _ => refusal,
    }
}

fn change(change: NodeChange) -> Intent {
    Intent::Change(Command::ChangeNode(Box::new(change)))
}

fn of(outcome: &Outcome) -> Result<NodeId, Exception> {
    match outcome.reply {
        Reply::Node(node) => Ok(node),
        _ => Err(outcome.unexpected_reply()),
    }
}

fn is_member(members: &Members, node: NodeId) -> bool {
    members.voters.contains(&node) || members.learners.contains(&node)
}

/// The members that the new node can contact.
fn present<'a>(cx: &Context<'a>, new: NodeId) -> impl Iterator<Item = &'a NodeRecord> {
    let present = cx.state.present_nodes();
    present.filter(move |record| record.node != new)
}

fn seconds(at: Millis) -> f64 {
    at.0 as f64 / 1000.0
}
