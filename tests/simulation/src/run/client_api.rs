//! Delivers client calls over the simulated network to a node's gateway, without sockets or request signing.

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_core::ids::NodeId;
use quorate_server::gateway::{self, Principal, Service};
use serde_json::Value;
use tokio::time::Instant;

use super::cluster::Cluster;
use crate::api::{Answer, Api, Call, Outcome};
use crate::world::Place;
use crate::world::network::Reached;

/// The [`Api`] of a simulated cluster.
pub(super) struct ClientApi {
    cluster: Cluster,
}

impl ClientApi {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster }
    }

    async fn carry(&self, call: Call) -> Outcome {
        self.cluster.count_call();
        let (client, place) = (Place::Client(call.client), Place::Node(call.node.0));
        let time_limit = call.time_limit;
        let node = self.cluster.nodes().get(&call.node).cloned();
        let answering = move || {
            let (incarnation, gateway) = node?.api_endpoint()?;
            let call = gateway_call(&call);
            Some((incarnation, async move { gateway.call(call).await }))
        };
        match self
            .cluster
            .network()
            .reach(client, place, time_limit, answering)
            .await
        {
            Reached::Answered(answer) => Outcome::Answered(read(&answer)),
            Reached::Refused => Outcome::NotSent,
            Reached::Silence => Outcome::Unknown,
        }
    }
}

impl Api for ClientApi {
    fn nodes(&self) -> Vec<NodeId> {
        self.cluster.nodes().keys().copied().collect()
    }

    fn call(&self, call: Call) -> BoxFuture<'_, Outcome> {
        self.carry(call).boxed()
    }
}

/// Builds the call that a real listener would pass to the gateway. The deadline counts from the call's arrival.
fn gateway_call(call: &Call) -> gateway::Call {
    let service = Service::all()
        .find(|one| one.name() == call.service)
        .unwrap_or(Service::Ecs);
    gateway::Call {
        service,
        operation: call.operation.to_owned(),
        body: Bytes::from(call.body.to_string()),
        request_id: uuid::Uuid::from_u128(quorate_server::entropy::number()).to_string(),
        principal: Principal {
            arn: "arn:aws:iam::000000000000:user/simulated".to_owned(),
            account: "000000000000".to_owned(),
            access_key_id: "AKIASIMULATED0000000".to_owned(),
            user_id: "AIDASIMULATED".to_owned(),
            context: gateway::CallContext::internal(),
        },
        at: None,
        deadline: Instant::now() + call.time_limit,
    }
}

fn read(answer: &gateway::Answer) -> Answer {
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let error = (answer.status != 200)
        .then(|| body["__type"].as_str().unwrap_or("UnknownError").to_owned());
    Answer {
        status: answer.status,
        error,
        body,
    }
}
