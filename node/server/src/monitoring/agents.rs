//! The RPCs with which agents send logs and metrics, and attach to exec sessions. Each call must identify a registered instance
//! before its data is accepted.

use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_core::ids::InstanceId;
use quorate_core::state::InstanceStatus;
use quorate_pki::PublicKey;
use quorate_proto::monitoring::agent_monitoring_server::AgentMonitoring;
use quorate_services::security::{Machine, has_key};

use quorate_proto::monitoring::{
    Empty, ListenRequest, SessionFrame, SessionRequest, Shipment, UsageReport,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::Monitor;
use super::sessions::first_frame;
use crate::security::Connection;

pub(super) struct AgentService(pub(super) Arc<Monitor>);

impl AgentService {
    /// Identifies the calling instance by its TLS key, as the agent's session does. An agent without a key is identified by its
    /// registration token.
    fn instance(&self, key: Option<PublicKey>, token: &str) -> Result<InstanceId, Status> {
        let state = self.0.consensus.state();
        let id = match key {
            Some(key) => Machine::find(&state, &key.fingerprint()).map(|machine| machine.instance),
            None => state
                .instance_with_token(token)
                .filter(|id| !has_key(&state, *id)),
        };
        id.filter(|id| {
            state
                .instance(id)
                .is_some_and(|instance| instance.status != InstanceStatus::Inactive)
        })
        .ok_or_else(|| {
            Status::unauthenticated("this node knows no registered instance for the caller")
        })
    }
}

#[tonic::async_trait]
impl AgentMonitoring for AgentService {
    type ListenStream = ReceiverStream<Result<SessionRequest, Status>>;
    type AttachStream = BoxStream<'static, Result<SessionFrame, Status>>;

    async fn ship(&self, request: Request<Shipment>) -> Result<Response<Empty>, Status> {
        let (instance, monitor) = (
            self.instance(Connection::key(&request), &request.get_ref().token)?,
            Arc::clone(&self.0),
        );
        self.0
            .outside_raft(async move {
                monitor
                    .ingest(instance, request.into_inner().blocks)
                    .await
                    .map(|()| Empty {})
            })
            .await
    }

    async fn report(&self, request: Request<UsageReport>) -> Result<Response<Empty>, Status> {
        let (instance, monitor) = (
            self.instance(Connection::key(&request), &request.get_ref().token)?,
            Arc::clone(&self.0),
        );
        self.0
            .outside_raft(async move {
                monitor.record(instance, request.into_inner());
                Ok(Empty {})
            })
            .await
    }

    async fn listen(
        &self,
        request: Request<ListenRequest>,
    ) -> Result<Response<Self::ListenStream>, Status> {
        let instance = self.instance(Connection::key(&request), &request.get_ref().token)?;
        Ok(Response::new(ReceiverStream::new(
            self.0.sessions.listen(instance),
        )))
    }

    async fn attach(
        &self,
        request: Request<Streaming<SessionFrame>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let (key, mut frames) = (Connection::key(&request), request.into_inner());
        let accept = first_frame(&mut frames).await?;
        let instance = self.instance(key, &accept.token)?;
        let to_agent = match self
            .0
            .others()
            .into_iter()
            .find(|it| it.peer_address == accept.node)
        {
            Some(member) => self
                .0
                .relay(&member, instance, accept, frames)
                .await?
                .boxed(),
            None => ReceiverStream::new(self.0.sessions.attach(
                instance,
                &accept.session_id,
                frames,
            )?)
            .boxed(),
        };
        Ok(Response::new(to_agent))
    }
}
