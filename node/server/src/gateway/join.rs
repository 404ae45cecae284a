//! Handles a new node's request to join. The new node is not a Raft member yet, so this node calls `JoinNode` on its behalf.

use std::time::Duration;

use quorate_proto::peer::{JoinReply, JoinRequest, Member};
use quorate_raft::arn_scope_mismatch;
use quorate_services::admin::Welcome;
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::Request;

use super::{Call, Gateway, Principal, Service};
use crate::entropy;

/// The timeout of the call. It is long enough for an election.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Asks the leader to admit the node.
pub(super) async fn admit_node(gateway: &Gateway, message: Request<JoinRequest>) -> JoinReply {
    let elsewhere = arn_scope_mismatch(&message, gateway.executor.arn_scope());
    let request = message.into_inner();
    let cluster = gateway.consensus.cluster_id();
    if request.cluster_id != cluster {
        return refused(format!(
            "the token is for cluster {}, but the node that was contacted belongs to cluster {cluster}. Create a token in that node's cluster with: quorate node join",
            request.cluster_id
        ));
    }
    if let Some(why) = elsewhere {
        return refused(why);
    }
    let answer = gateway.call(call(gateway, &request)).await;
    let field = |member: &str| {
        let body: Option<Value> = serde_json::from_slice(&answer.body).ok();
        let text = body.as_ref().and_then(|body| body[member].as_str());
        text.unwrap_or("no reason was given").to_owned()
    };
    match (
        answer.status,
        serde_json::from_slice::<Welcome>(&answer.body),
    ) {
        (200, Ok(welcome)) => JoinReply {
            members: welcome.members.into_iter().map(member).collect(),
            key: welcome.key.into(),
            security: gateway
                .executor
                .security()
                .map(|security| security.current().stored.encode())
                .unwrap_or_default(),
            ..JoinReply::default()
        },
        (400..500, _) => refused(field("message")),
        _ => JoinReply {
            refused: field("message"),
            try_again: true,
            ..JoinReply::default()
        },
    }
}

fn refused(refused: String) -> JoinReply {
    JoinReply {
        refused,
        ..JoinReply::default()
    }
}

fn member((node, peer_address, api_address): (u64, String, String)) -> Member {
    Member {
        node,
        peer_address,
        api_address,
    }
}

fn call(gateway: &Gateway, request: &JoinRequest) -> Call {
    let account = &gateway.executor.arn_scope().account;
    let body = json!({
        "nodeId": request.node,
        "proof": request.proof.to_vec(),
        "storeId": request.store_id,
        "peerAddress": request.peer_address,
        "apiAddress": request.api_address,
        "version": request.version,
    });
    Call {
        service: Service::Quorate,
        operation: "JoinNode".to_owned(),
        body: body.to_string().into(),
        request_id: format!("{:032x}", entropy::number()),
        principal: Principal {
            arn: format!("arn:aws:iam::{account}:node/{}", request.node),
            account: account.clone(),
            access_key_id: String::new(),
            user_id: String::new(),
            context: quorate_aws::sigv4::CallContext::internal(),
        },
        at: None,
        deadline: Instant::now() + TIMEOUT,
    }
}
