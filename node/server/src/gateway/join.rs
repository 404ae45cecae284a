//! A new node's first call. It is not in Raft yet, so a member makes the call for it.

use std::time::Duration;

use quorate_api::admin::Welcome;
use quorate_proto::peer::{JoinReply, JoinRequest, Member};
use quorate_raft::arn_scope_mismatch;
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::Request;

use super::{Call, Gateway, Principal, Service};
use crate::entropy;

/// An election fits in.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Has the leader decide whether the node is admitted.
pub(super) async fn pass_on(gateway: &Gateway, message: Request<JoinRequest>) -> JoinReply {
    let elsewhere = arn_scope_mismatch(&message, gateway.executor.arn_scope());
    let come = message.into_inner();
    let cluster = gateway.consensus.cluster_id();
    if come.cluster_id != cluster {
        return refused(format!(
            "the token is of cluster {}, and this is a node of cluster {cluster}; make a token here: quorate node join",
            come.cluster_id
        ));
    }
    if let Some(why) = elsewhere {
        return refused(why);
    }
    let answer = gateway.call(call(gateway, &come)).await;
    let said = |member: &str| {
        let said: Option<Value> = serde_json::from_slice(&answer.body).ok();
        let text = said.as_ref().and_then(|said| said[member].as_str());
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
        (400..500, _) => refused(said("message")),
        _ => JoinReply {
            refused: said("message"),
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

fn call(gateway: &Gateway, come: &JoinRequest) -> Call {
    let account = &gateway.executor.arn_scope().account;
    let body = json!({
        "nodeId": come.node,
        "proof": come.proof.to_vec(),
        "storeId": come.store_id,
        "peerAddress": come.peer_address,
        "apiAddress": come.api_address,
        "version": come.version,
    });
    Call {
        service: Service::Quorate,
        operation: "JoinNode".to_owned(),
        body: body.to_string().into(),
        request_id: format!("{:032x}", entropy::number()),
        principal: Principal {
            arn: format!("arn:aws:iam::{account}:node/{}", come.node),
            account: account.clone(),
            access_key_id: String::new(),
            user_id: String::new(),
            context: quorate_aws::sigv4::CallContext::internal(),
        },
        at: None,
        deadline: Instant::now() + TIMEOUT,
    }
}
