//! The parts of a running Raft node, shared by its handle, its background tasks and its gRPC service.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use quorate_core::Millis;
use quorate_core::ids::{NodeId, StoreId};
use quorate_core::version::StateVersion;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::barrier::Barriers;
use crate::clock::Clock;
use crate::config::ConsensusConfig;
use crate::leadership::{Leadership, StopReason};
use crate::liveness::Heartbeats;
use crate::membership::Member;
use crate::membership::gate::Gate;
use crate::membership::leaderless::Leaderless;
use crate::membership::watermarks::{PeerWatermarks, Watermarks};
use crate::proposals::{Origin, ProposeError, Proposed};
use crate::state_machine::{Raft, View};
use crate::status::{CANDIDATE, EngineStatus, LEADER, RaftStatus};
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::Snapshots;
use crate::submit::Submitter;
use crate::transport::{Address, AwaitedCommits, Channels};

/// The state that the handle and the transport share.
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
    pub(crate) awaited: AwaitedCommits,
    pub(crate) submitter: Submitter,
    pub(crate) barriers: Barriers,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) gate: Gate,
    pub(crate) peer_watermarks: PeerWatermarks,
    /// The disk's watermarks when this node started.
    pub(crate) found: Watermarks,
    /// The peers that have answered this node's admission check, and so may receive its watermarks.
    pub(crate) admitted_by: Mutex<BTreeSet<NodeId>>,
    /// When this node last received a message from a leader.
    pub(crate) last_leader_contact: Mutex<Instant>,
    /// Held while a change of the membership is decided and made.
    pub(crate) changing_membership: tokio::sync::Mutex<()>,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) stopped: watch::Sender<Option<StopReason>>,
    pub(crate) leaderless: watch::Sender<Option<Leaderless>>,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    pub(crate) threads: RaftThreads,
}

/// The runtime on which Raft runs: either the caller's, or a dedicated runtime that shuts down when this value is dropped.
pub(crate) struct RaftThreads {
    pub(crate) handle: Handle,
    pub(crate) own: Mutex<Option<Runtime>>,
}

impl Drop for RaftThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.own.get_mut().take() {
            // Dropping a runtime blocks, which is not allowed in async code.
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    /// Proposes encoded items if this node is the leader. `needs` is the state version that they require.
    pub(crate) async fn propose(
        &self,
        origin: Origin,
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
            .propose(origin, items, needs, deadline)
            .await
    }

    pub(crate) fn status(&self) -> RaftStatus {
        // Read the applied index first, so that openraft's indexes are never lower.
        let applied_index = *self.view.applied().borrow();
        let known = EngineStatus::of(&self.raft.metrics().borrow_watched());
        // The reported leadership lags openraft's by a moment, so both must agree that this node leads.
        let mut leadership = self.leadership.borrow().clone();
        leadership.is_me &= known.role == LEADER;
        // Report `candidate` until the leadership of this term has been published.
        let role = if known.role == LEADER && !leadership.is_me {
            CANDIDATE
        } else {
            known.role
        };
        RaftStatus {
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
