//! [`Consensus`], the handle through which the server proposes commands and reads the replicated state.

use std::io;
use std::sync::Arc;

use quorate_core::history::History;
use quorate_core::ids::{InstanceId, NodeId};
use quorate_core::version::{self, StateVersion};
use quorate_core::{Item, Liveness, Millis, State};
use quorate_proto::peer::raft_server::RaftServer;
use tokio::runtime::Handle;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::service::interceptor::InterceptedService;

use crate::barrier::BarrierError;
use crate::clock::Clock;
use crate::config;
use crate::events::Events;
use crate::leadership::{Leadership, StopReason, stop_for};
use crate::membership::Member;
use crate::membership::leaderless::Leaderless;
use crate::proposals::{Origin, ProposeError, Proposed};
use crate::shared::Shared;
use crate::state_machine::ChangeSet;
use crate::status::RaftStatus;
use crate::storage::disk::bytes_below;
use crate::transport::{ChannelKind, Greeting, Handshake, MESSAGE_BYTES, RaftService, Wire};

/// A handle to the running Raft node. Clones refer to the same node.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) shared: Arc<Shared>,
}

impl Consensus {
    /// The gRPC service for other nodes; mount it on the peer listener.
    #[must_use]
    pub fn raft_service(&self) -> InterceptedService<RaftServer<RaftService>, Handshake> {
        let service = RaftServer::new(RaftService::new(Arc::clone(&self.shared)))
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        InterceptedService::new(service, self.handshake())
    }

    /// Refuses nodes with an incompatible protocol version; put it before every service that nodes call.
    #[must_use]
    pub fn handshake(&self) -> Handshake {
        Handshake::of(Greeting {
            node: self.shared.address.node,
            speaks: self.shared.config.wire,
        })
    }

    /// Raft's runtime. Serve the peer listener on it, so that API calls cannot delay votes and heartbeats.
    #[must_use]
    pub fn runtime(&self) -> Handle {
        self.shared.threads.handle.clone()
    }

    /// This node.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.shared.me.node
    }

    /// The id of this node's cluster.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.shared.address.cluster
    }

    /// The version of this program, and the newest state version that it supports.
    #[must_use]
    pub fn program(&self) -> (&str, StateVersion) {
        let config = &self.shared.config;
        (&config.version, config.knows)
    }

    /// When this node started, by its own wall clock.
    #[must_use]
    pub fn started_at(&self) -> Millis {
        self.shared.started_at
    }

    /// The disk usage of the log, the snapshots and this node's other files. It walks the directory.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        let config = &self.shared.config;
        bytes_below(&*config.files, &config.directory)
    }

    /// The cluster's time, as this node would assign it to a new entry. It follows the wall clock unless that clock is behind.
    #[must_use]
    pub fn clock(&self) -> &Clock {
        &self.shared.clock
    }

    /// This machine's wall clock. [`Self::clock`] stays ahead for long after a leader's clock has jumped, so times of day follow this one.
    #[must_use]
    pub fn machine_clock(&self) -> &Clock {
        &self.shared.config.clock
    }

    /// Runs long work where it blocks no other task.
    ///
    /// # Errors
    /// If the work panicked, or the runtime ended before it started.
    pub async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.shared.config.threads.spawn_blocking(work).await
    }

    /// This node's applied state. The call is cheap and never blocks `apply`.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.shared.view.state()
    }

    /// The recently applied entries.
    pub fn history(&self) -> &History {
        self.shared.view.history()
    }

    /// The events of the recently applied entries.
    pub fn events(&self) -> &Events {
        self.shared.view.events()
    }

    /// The index up to which entries are in [`Consensus::state`].
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.shared.view.applied()
    }

    /// Subscribes to the changes of future entries. A reader that lags, or sees `replaced`, must start over from [`Consensus::state`].
    #[must_use]
    pub fn changes(&self) -> broadcast::Receiver<Arc<ChangeSet>> {
        self.shared.view.changes()
    }

    /// The current leader.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// The missing nodes, if this node has had no leader for a while.
    #[must_use]
    pub fn leaderless(&self) -> watch::Receiver<Option<Leaderless>> {
        self.shared.leaderless.subscribe()
    }

    /// Proposes an API caller's commands as part of a single entry. Fails unless this node is the leader.
    ///
    /// # Errors
    /// [`ProposeError`] says which of its cases leave the outcome unknown.
    pub async fn propose(
        &self,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        self.propose_in(Origin::Callers, items, deadline).await
    }

    /// Proposes a controller's commands. They have their own queue, so they are admitted under any API load.
    ///
    /// # Errors
    /// As [`Consensus::propose`].
    pub async fn propose_internal(
        &self,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        self.propose_in(Origin::Cluster, items, deadline).await
    }

    async fn propose_in(
        &self,
        origin: Origin,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let needs = version::needed(&items);
        let items = items.iter().map(Item::encode).collect();
        self.shared.propose(origin, items, needs, deadline).await
    }

    /// Proposes the commands of agents and nodes through the leader, and retries with the same request ids after a leader change, until the deadline.
    ///
    /// # Errors
    /// As [`Consensus::propose`].
    pub async fn submit(
        &self,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        self.shared.submitter.submit(items, deadline).await
    }

    /// Waits until [`Consensus::state`] includes every entry that was committed when the call began. Returns that commit index.
    ///
    /// # Errors
    /// If no leader confirms in time, or this node does not catch up in time.
    pub async fn barrier(&self, deadline: Instant) -> Result<u64, BarrierError> {
        self.shared.barriers.pass(deadline).await
    }

    /// Records a heartbeat from an agent that is connected to this node. It reaches the leader within about a second.
    pub fn hear(&self, instance: &InstanceId) {
        self.shared.heartbeats.note(*instance, Instant::now());
    }

    /// On the leader: how long each instance has been silent. Empty on other nodes.
    #[must_use]
    pub fn heard(&self) -> Liveness {
        let now = self.shared.leadership.borrow().clone();
        if now.is_me {
            self.shared.heartbeats.heard(now.term, Instant::now())
        } else {
            Liveness::default()
        }
    }

    /// This node's current Raft status.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        self.shared.status()
    }

    /// A connection to another node, for the server's other services. All connections between nodes are made here. It runs on the runtime of its
    /// first user, not on Raft's: a forwarded call would otherwise wake another thread in each direction.
    #[must_use]
    pub fn channel(&self, to: &Member) -> Wire {
        let channels = &self.shared.channels;
        channels.to(to.node.0, &to.peer_address, ChannelKind::Relay)
    }

    /// Returns whether this node's fsyncs have been slower than the election timeout for a while, and its wall-clock time.
    #[must_use]
    pub fn fitness(&self) -> (bool, Millis) {
        let vitals = self.shared.vitals();
        (vitals.has_slow_disk, Millis(vitals.wall_ms))
    }

    /// Checks that Raft's event loop responds. Does not return while the loop hangs.
    pub async fn answers(&self) -> bool {
        self.shared.raft.with_raft_state(|_| ()).await.is_ok()
    }

    /// Waits until consensus stops on this node, and returns the reason. The process must then exit, because it can no longer serve.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.shared.stopped.subscribe();
        let reason = stopped
            .wait_for(Option::is_some)
            .await
            .map(|reason| reason.clone());
        reason.ok().flatten().unwrap_or(StopReason::Shutdown)
    }

    /// Stops this node because its cluster has been replaced by a recovery or a restore.
    pub fn stop_superseded(&self) {
        let reason = StopReason::Removed(crate::membership::admission::SUPERSEDED.to_owned());
        stop_for(&self.shared.stopped, reason);
    }

    /// Shuts down gracefully: finishes any change of voters, transfers leadership, stops the background tasks and closes the log.
    pub async fn shutdown(&self) {
        let shared = &self.shared;
        let finished = timeout(config::MEMBERSHIP_WAIT, shared.finish_membership_change());
        let _no_new_change = tokio::select! {
            biased;
            // A node that was removed or has failed cannot help.
            _ = self.stopped() => None,
            guard = finished => guard.inspect_err(|_| {
                tracing::warn!("stopping during a membership change; start this node again if the others have no quorum");
            }).ok(),
        };
        let _ = timeout(config::TRANSFER_WAIT, shared.hand_over(|_| true)).await;
        stop_for(&shared.stopped, StopReason::Shutdown);
        shared.stop.cancel();
        shared.tasks.close();
        shared.tasks.wait().await;
        if let Err(error) = shared.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        if let Err(error) = shared.log.stop().await {
            tracing::warn!(%error, "the log was not closed cleanly");
        }
        if let Some(runtime) = shared.threads.own.lock().take() {
            runtime.shutdown_background();
        }
    }
}

impl Consensus {
    /// Transfers leadership to `to`, if this node is the leader. Returns true once another node leads.
    pub async fn hand_over(&self, to: NodeId, deadline: Instant) -> bool {
        let handed = timeout_at(deadline, self.shared.hand_over(|node| node == to)).await;
        handed.unwrap_or(false)
    }
}
