//! The handle on this node's consensus, and what it holds.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_core::history::History;
use quorate_core::ids::{InstanceId, NodeId, StoreId};
use quorate_core::version::{self, StateVersion};
use quorate_core::{Item, Liveness, Millis, State};
use quorate_proto::peer::raft_server::RaftServer;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::service::interceptor::InterceptedService;

use crate::barrier::{BarrierError, Barriers};
use crate::clock::Clock;
use crate::config::ConsensusConfig;
use crate::events::Events;
use crate::leadership::{Leadership, StopReason};
use crate::liveness::Contacts;
use crate::membership::admission::Gate;
use crate::membership::quorum::Leaderless;
use crate::membership::watermarks::{Kept, PeerWatermarks};
use crate::membership::{Member, transfer};
use crate::proposals::{ProposeError, Proposed, Side};
use crate::state_machine::{ChangeSet, Machine, View};
use crate::status::{CANDIDATE, Known, LEADER, Status};
use crate::storage::disk::bytes_below;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::Snapshots;
use crate::submit::Submitter;
use crate::transport::{
    Address, Awaited, Channels, Greeting, Handshake, Lane, MESSAGE_BYTES, RaftService, Wire,
};
use crate::types::Types;

pub(crate) type Raft = openraft::Raft<Types, Machine>;

/// This node's part in the cluster. Clones are the same part.
#[derive(Clone)]
pub struct Consensus {
    pub(crate) shared: Arc<Shared>,
}

/// What the handle and the wire share.
pub(crate) struct Shared {
    pub(crate) config: ConsensusConfig,
    /// The cluster's time.
    pub(crate) clock: Clock,
    pub(crate) started_at: Millis,
    pub(crate) me: Member,
    /// This node and its cluster, as others must address it.
    pub(crate) address: Address,
    pub(crate) store_id: StoreId,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) view: View,
    pub(crate) snapshots: Snapshots,
    pub(crate) channels: Arc<Channels>,
    pub(crate) awaited: Awaited,
    pub(crate) submitter: Submitter,
    pub(crate) barriers: Barriers,
    pub(crate) contacts: Contacts,
    pub(crate) gate: Gate,
    pub(crate) witness: PeerWatermarks,
    /// What the disk held when this node started.
    pub(crate) found: Kept,
    /// Who has answered whether this node may vote, and so may hear what it holds.
    pub(crate) admitted_by: Mutex<BTreeSet<NodeId>>,
    /// When a leader last spoke to this node.
    pub(crate) heard_leader: Mutex<Instant>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) stopped: watch::Sender<Option<StopReason>>,
    pub(crate) leaderless: watch::Sender<Option<Leaderless>>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    pub(crate) threads: RaftThreads,
}

/// Where Raft runs: a runtime of its own, which ends with this value, or the caller's.
pub(crate) struct RaftThreads {
    pub(crate) handle: Handle,
    pub(crate) own: Mutex<Option<Runtime>>,
}

impl Drop for RaftThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.own.get_mut().take() {
            // Dropping a runtime waits for it, which async code must not.
            runtime.shutdown_background();
        }
    }
}

impl Consensus {
    /// The service other nodes speak to; mount it on the peer listener.
    #[must_use]
    pub fn raft_service(&self) -> InterceptedService<RaftServer<RaftService>, Handshake> {
        let service = RaftServer::new(RaftService::new(Arc::clone(&self.shared)))
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        InterceptedService::new(service, self.handshake())
    }

    /// Refuses nodes that this one cannot speak to; put it before every service that nodes call.
    #[must_use]
    pub fn handshake(&self) -> Handshake {
        Handshake::of(Greeting {
            node: self.shared.address.node,
            speaks: self.shared.config.wire,
        })
    }

    /// Where Raft runs. Serve the peer listener there, so that calls cannot hold up what elections depend on.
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

    /// What this node runs: the version of its program, and the newest version of the state that the program knows.
    #[must_use]
    pub fn program(&self) -> (&str, StateVersion) {
        let config = &self.shared.config;
        (&config.version, config.knows)
    }

    /// When this node took up its part, by its own wall clock.
    #[must_use]
    pub fn started_at(&self) -> Millis {
        self.shared.started_at
    }

    /// What the log, snapshots and all else of this node take on its disk. Walks over the files.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        let config = &self.shared.config;
        bytes_below(&*config.files, &config.directory)
    }

    /// The cluster's time as this node would go on with it: its wall clock, unless that is behind.
    #[must_use]
    pub fn clock(&self) -> &Clock {
        &self.shared.clock
    }

    /// Does work that takes long where it holds up nobody.
    ///
    /// # Errors
    /// If the work panicked, or the runtime ended before it was begun.
    pub async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.shared.config.threads.spawn_blocking(work).await
    }

    /// The name of [`Self::spawn_blocking`] in the first release.
    #[doc(hidden)]
    pub async fn aside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.spawn_blocking(work).await
    }

    /// The state as applied here. Cheap, and never in the way of `apply`.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.shared.view.state()
    }

    /// What was applied here lately.
    pub fn history(&self) -> &History {
        self.shared.view.history()
    }

    /// What entries told lately, as this node applied them.
    pub fn events(&self) -> &Events {
        self.shared.view.events()
    }

    /// The index up to which entries are in [`Consensus::state`].
    #[must_use]
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.shared.view.applied()
    }

    /// What entries touch, from now on. A reader that lags, or sees `replaced`, starts over from [`Consensus::state`].
    #[must_use]
    pub fn changes(&self) -> broadcast::Receiver<Arc<ChangeSet>> {
        self.shared.view.changes()
    }

    /// Who leads.
    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.shared.leadership.clone()
    }

    /// Who is missing, where this node has not been led for a while.
    #[must_use]
    pub fn leaderless(&self) -> watch::Receiver<Option<Leaderless>> {
        self.shared.leaderless.subscribe()
    }

    /// Proposes what a caller of the API asked for, all in one entry, if this node leads.
    ///
    /// # Errors
    /// [`ProposeError`] says which of its cases leave the outcome unknown.
    pub async fn propose(
        &self,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        self.propose_in(Side::Callers, items, deadline).await
    }

    /// The same for what the leader owes the cluster, for which there is room however many call.
    ///
    /// # Errors
    /// As [`Consensus::propose`].
    pub async fn propose_owed(
        &self,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        self.propose_in(Side::Cluster, items, deadline).await
    }

    async fn propose_in(
        &self,
        side: Side,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let needs = version::needed(&items);
        let items = items.iter().map(Item::encode).collect();
        self.shared.propose(side, items, needs, deadline).await
    }

    /// Proposes what agents and nodes have to say through whoever leads, again with the same request ids after a change of leader, until the deadline.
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

    /// Waits until all that was committed when the call began is in [`Consensus::state`]; gives the index of it.
    ///
    /// # Errors
    /// If no leader confirms in time, or this node does not catch up in time.
    pub async fn barrier(&self, deadline: Instant) -> Result<u64, BarrierError> {
        self.shared.barriers.pass(deadline).await
    }

    /// An agent connected to this node gave a sign of life. The leader knows within about a second.
    pub fn hear(&self, instance: &InstanceId) {
        self.shared.contacts.note(*instance, Instant::now());
    }

    /// On the leader: how long each instance has been silent. Elsewhere nothing, and no time in office.
    #[must_use]
    pub fn heard(&self) -> Liveness {
        let now = self.shared.leadership.borrow().clone();
        if now.is_me {
            self.shared.contacts.heard(now.term, Instant::now())
        } else {
            Liveness::default()
        }
    }

    /// How this node is doing.
    #[must_use]
    pub fn status(&self) -> Status {
        self.shared.status()
    }

    /// A connection to another node, for what other rooms have to say to it. Nodes are connected here only. It is carried by the runtime of whoever asks
    /// first, not by Raft's: a call that is passed on would wake another thread on its way out, and again on its way back.
    #[must_use]
    pub fn channel(&self, to: &Member) -> Wire {
        let channels = &self.shared.channels;
        channels.to(to.node.0, &to.peer_address, Lane::Relay)
    }

    /// Whether this node's disk has been slower than an election for a while, and what its own clock shows.
    #[must_use]
    pub fn fitness(&self) -> (bool, Millis) {
        let vitals = self.shared.vitals();
        (vitals.has_slow_disk, Millis(vitals.wall_ms))
    }

    /// Whether Raft's loop turns: it is asked, and answers. Does not return while the loop hangs.
    pub async fn answers(&self) -> bool {
        self.shared.raft.with_raft_state(|_| ()).await.is_ok()
    }

    /// Waits until consensus on this node is over, and says why. The program has to end then: it cannot serve any more.
    pub async fn stopped(&self) -> StopReason {
        let mut stopped = self.shared.stopped.subscribe();
        let reason = stopped
            .wait_for(Option::is_some)
            .await
            .map(|reason| reason.clone());
        reason.ok().flatten().unwrap_or(StopReason::Shutdown)
    }

    /// Leaves in order: hands leadership over, ends what runs, closes the log.
    pub async fn shutdown(&self) {
        let shared = &self.shared;
        let _ = timeout(transfer::PATIENCE, shared.hand_over(None)).await;
        shared.stopped.send_if_modified(|reason| {
            reason.is_none() && reason.replace(StopReason::Shutdown).is_none()
        });
        shared.stop.cancel();
        shared.tasks.close();
        shared.tasks.wait().await;
        if let Err(error) = shared.raft.shutdown().await {
            tracing::warn!(%error, "raft did not end in order");
        }
        if let Err(error) = shared.log.stop().await {
            tracing::warn!(%error, "the log was not closed in order");
        }
        if let Some(runtime) = shared.threads.own.lock().take() {
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    /// As [`Consensus::propose`], with the items encoded, and the version of the state that they need.
    pub(crate) async fn propose(
        &self,
        side: Side,
        items: Vec<Bytes>,
        needs: StateVersion,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let now = self.leadership.borrow().clone();
        if !now.is_me {
            return Err(ProposeError::NotLeader { leader: now.leader });
        }
        self.submitter
            .proposer
            .propose(side, items, needs, deadline)
            .await
    }

    pub(crate) fn status(&self) -> Status {
        // In this order: what openraft says next is never behind this.
        let applied_index = *self.view.applied().borrow();
        let known = Known::of(&self.raft.metrics().borrow_watched());
        // What is reported follows what openraft says a moment later; who does not lead by either does not lead.
        let mut leadership = self.leadership.borrow().clone();
        leadership.is_me &= known.role == LEADER;
        // Nor does it call itself leader in a term of which it has not said yet that it leads it.
        let role = if known.role == LEADER && !leadership.is_me {
            CANDIDATE
        } else {
            known.role
        };
        Status {
            node: self.me.node,
            cluster_id: self.address.cluster.clone(),
            leadership,
            role,
            members: known.members,
            voters: known.voters,
            quorums: known.quorums,
            last_index: known.last_index,
            committed_index: known.committed_index,
            applied_index,
            snapshot_index: known.snapshot_index,
            matched: known.matched,
            proposals_pending: self.submitter.proposer.pending(),
            stopped: self.stopped.borrow().clone(),
        }
    }
}
