//! The node's side of the agent protocol. Each agent has one gRPC stream, a conversation, to any one node.
//!
//! An agent's assignments follow from this node's own state ([`delta`]); its reports become commands that are submitted through the leader. Nothing
//! here is stored: when a node dies, its agents reconnect to another and resynchronize.

mod assignment;
mod balancing;
mod claims;
mod conversation;
mod delta;
mod endpoints;
mod enrol;
mod host_paths;
mod identity;
mod machine;
mod messages;
mod neighbours;
mod network;
mod pulls;
mod redaction;
mod registration;
mod removals;
mod replicas;
mod report;
mod report_queue;
mod requests;
mod roster;
mod session;
mod submit;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use conversation::Conversation;
use quorate_core::ids::{NodeId, TaskId};
use quorate_core::network::NetworkSettings;
use quorate_core::{ArnScope, Policy};
use quorate_proto::agent::agent_gateway_server::{AgentGateway, AgentGatewayServer};
use quorate_proto::agent::{FromAgent, ToAgent};
use quorate_raft::Consensus;
use quorate_services::keychain::Keychain;
use roster::Roster;
use tokio::runtime::Handle;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::{Request, Response, Status, Streaming};

use crate::security::Connection;

/// The fingerprint of an agent's key, as a request extension, where a transport other than TLS has verified it. A client cannot set one.
#[derive(Clone)]
pub struct AgentKey(pub String);

/// The most streams that are open at once. It covers the largest supported fleet, because all agents may end up on one node.
const STREAMS_MAX: usize = 20_000;
/// Messages queued for one agent. An agent that does not read them in time is disconnected, and reconnects elsewhere.
const OUTBOX_MESSAGES: usize = 64;
/// The limit of one message from an agent.
const AGENT_MESSAGE_BYTES: usize = 16 << 20;

/// Serves all agents that connect to this node. Clones share their state.
#[derive(Clone)]
pub struct Dispatch {
    dispatcher: Arc<Dispatcher>,
}

/// What all conversations share.
struct Dispatcher {
    consensus: Consensus,
    arn_scope: ArnScope,
    keychain: Arc<Keychain>,
    node: NodeId,
    roster: Roster,
    network: NetworkSettings,
    heartbeat: crate::heartbeats::FleetInterval,
    removals: removals::RemovalCache,
    endpoints: endpoints::Feed,
    streams: Arc<Semaphore>,
    /// The runtime that conversations run on. The gRPC service itself is served from Raft's runtime.
    runtime: Handle,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Dispatch {
    /// Starts to watch the state. Agents are served once [`Dispatch::service`] is mounted. All work runs on the caller's runtime,
    /// wherever the service is mounted.
    #[must_use]
    pub fn new(
        consensus: Consensus,
        arn_scope: ArnScope,
        keychain: Arc<Keychain>,
        node: NodeId,
    ) -> Self {
        Self::with_policy(consensus, arn_scope, keychain, node, &Policy::default())
    }

    pub(crate) fn with_policy(
        consensus: Consensus,
        arn_scope: ArnScope,
        keychain: Arc<Keychain>,
        node: NodeId,
        policy: &Policy,
    ) -> Self {
        let dispatcher = Arc::new(Dispatcher {
            consensus,
            arn_scope,
            keychain,
            node,
            roster: Roster::default(),
            network: policy.network,
            heartbeat: crate::heartbeats::FleetInterval::new(policy.lost_after_ms),
            removals: removals::RemovalCache::default(),
            endpoints: endpoints::Feed::default(),
            streams: Arc::new(Semaphore::new(STREAMS_MAX)),
            runtime: Handle::current(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        dispatcher.tasks.spawn(follow(Arc::clone(&dispatcher)));
        let shared = Arc::clone(&dispatcher);
        dispatcher.tasks.spawn(async move {
            shared
                .stop
                .run_until_cancelled(shared.endpoints.run(&shared.consensus))
                .await
        });
        Self { dispatcher }
    }

    /// The gRPC service for agents; mount it on the peer listener.
    #[must_use]
    pub fn service(&self) -> AgentGatewayServer<Self> {
        AgentGatewayServer::new(self.clone()).max_decoding_message_size(AGENT_MESSAGE_BYTES)
    }

    /// Closes all streams gracefully, so that agents reconnect elsewhere at once, and waits until they are closed. Consensus must
    /// keep running until this returns.
    pub async fn shutdown(&self) {
        self.dispatcher.stop.cancel();
        self.dispatcher.tasks.close();
        self.dispatcher.tasks.wait().await;
    }
}

#[tonic::async_trait]
impl AgentGateway for Dispatch {
    type SessionStream = ReceiverStream<Result<ToAgent, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<FromAgent>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        if self.dispatcher.stop.is_cancelled() {
            return Err(Status::unavailable("this node is shutting down"));
        }
        let Ok(permit) = Arc::clone(&self.dispatcher.streams).try_acquire_owned() else {
            return Err(Status::resource_exhausted(
                "this node has reached its limit of agents",
            ));
        };
        let (sender, outbox) = mpsc::channel(OUTBOX_MESSAGES);
        let conversation = Conversation::new(
            Arc::clone(&self.dispatcher),
            Connection::key(&request)
                .map(|key| key.fingerprint())
                .or_else(|| Some(request.extensions().get::<AgentKey>()?.0.clone())),
            request.into_inner(),
            sender,
            permit,
        );
        let dispatcher = &self.dispatcher;
        dispatcher
            .tasks
            .spawn_on(conversation.run(), &dispatcher.runtime);
        Ok(Response::new(ReceiverStream::new(outbox)))
    }
}

/// Notifies conversations of state changes. One task reads the changes for all of them, so that a log entry wakes only the
/// conversations that it affects.
async fn follow(dispatcher: Arc<Dispatcher>) {
    let mut changes = dispatcher.consensus.changes();
    loop {
        let read = tokio::select! {
            () = dispatcher.stop.cancelled() => return,
            read = changes.recv() => read,
        };
        match read {
            Ok(set) if set.replaced => dispatcher.roster.notify_all(),
            Ok(set) => {
                let state = dispatcher.consensus.state();
                let needs_delivery = |task: &TaskId| delta::needs_delivery(&state, task, set.index);
                dispatcher.roster.notify(&set.changes, needs_delivery);
            }
            Err(RecvError::Lagged(missed)) => {
                tracing::info!(
                    missed,
                    "missed changes of the state; all agent sessions are resynchronized"
                );
                dispatcher.roster.notify_all();
            }
            Err(RecvError::Closed) => return,
        }
    }
}
