//! Reads the disk of a stopped node, for an operator who has lost quorum and needs to know what this disk can recover.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::TryStreamExt as _;
use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};
use quorate_core::State;
use quorate_core::ids::{NodeId, StoreId};

use super::new_cluster::{BootstrapOptions, NewClusterError, force_new_cluster};
use crate::config::ConsensusConfig;
use crate::files::Lock;
use crate::membership::Member;
use crate::membership::watermarks::PeerWatermarks;
use crate::start;
use crate::start_error::StartError;
use crate::state_machine::ReplicatedState;
use crate::status::quorums;
use crate::storage::guard::{Guard, GuardRecord};
use crate::storage::log_store::{LogStore, StoreError, lock};
use crate::types::LogId;

/// Why a stopped node's data cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum InspectError {
    /// The directory is not initialized.
    #[error("{} is not the directory of a node that has taken part in a cluster", directory.display())]
    Nobody {
        /// The data directory.
        directory: PathBuf,
    },
    /// Log or snapshots cannot be opened.
    #[error("cannot open the node's data")]
    Open(#[from] StartError),
    /// The log cannot be read to its end.
    #[error("cannot read the log to its end")]
    Log(#[source] io::Error),
}

impl InspectError {
    /// Whether a running node has locked the directory.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        matches!(
            self,
            Self::Open(StartError::Store(StoreError::InUse { .. }))
        )
    }
}

impl From<StoreError> for InspectError {
    fn from(error: StoreError) -> Self {
        Self::Open(error.into())
    }
}

/// The content of a stopped node's disk. No node can start on it while this value exists.
#[derive(Debug)]
pub struct OfflineStore {
    /// The id of the node's cluster.
    pub cluster_id: String,
    /// The node that owns the directory.
    pub node: Member,
    /// The membership, log positions and state on the disk.
    pub holds: Contents,
    store: StoreId,
    config: ConsensusConfig,
    _lock: Box<dyn Lock>,
}

/// The result of replaying the whole log on top of the newest snapshot.
#[derive(Debug)]
pub struct Contents {
    /// The members.
    pub members: Vec<Member>,
    /// The voting members.
    pub voters: Vec<NodeId>,
    /// The voter sets. A quorum needs a majority of each set.
    pub quorums: Vec<BTreeSet<NodeId>>,
    /// The term of the last entry.
    pub term: u64,
    /// The index of the last entry.
    pub last: u64,
    /// The highest index that is known to be committed.
    pub committed: u64,
    /// The last known end of each peer's committed log.
    pub witnessed: BTreeMap<NodeId, u64>,
    /// The state after all entries, including uncommitted entries.
    pub state: State,
    /// The last term that the node knew of.
    voted: u64,
}

impl OfflineStore {
    /// Creates a new single-node cluster with this node and its state in `directory`, which must not exist. Returns the cluster's id.
    ///
    /// # Errors
    /// As [`force_new_cluster`].
    pub fn force_new_cluster(&self, directory: &Path) -> Result<String, NewClusterError> {
        self.force_new_cluster_with(directory, Vec::new())
    }

    /// Creates the new cluster as [`Self::force_new_cluster`] does, with `commands` in its first log entry.
    ///
    /// # Errors
    /// [`NewClusterError`].
    pub fn force_new_cluster_with(
        &self,
        directory: &Path,
        commands: Vec<quorate_core::Command>,
    ) -> Result<String, NewClusterError> {
        let options = BootstrapOptions {
            commands,
            state: &self.holds.state,
            replaces: &self.cluster_id,
            term: self.holds.voted.max(self.holds.term),
            node: self.node.clone(),
            store: self.store,
            engine: self.config.engine,
            files: Arc::clone(&self.config.files),
            at: self.config.clock.wall(),
        };
        force_new_cluster(directory, &options)
    }
}

/// Reads a stopped node's data from the directory of `config`, and changes only what a start of the node would change. It fails while a node runs
/// there. The node's id and log engine come from the directory.
///
/// # Errors
/// [`InspectError`] says what is wrong with the disk.
pub async fn inspect(config: ConsensusConfig) -> Result<OfflineStore, InspectError> {
    boxed_read(config).await
}

/// Keeps the storage code from being compiled again in the crates that await it.
#[inline(never)]
fn boxed_read(
    config: ConsensusConfig,
) -> futures::future::BoxFuture<'static, Result<OfflineStore, InspectError>> {
    Box::pin(read_store(config))
}

async fn read_store(mut config: ConsensusConfig) -> Result<OfflineStore, InspectError> {
    let (files, directory) = (Arc::clone(&config.files), config.directory.clone());
    let nobody = || InspectError::Nobody {
        directory: directory.clone(),
    };
    let record = Guard::peek(&*files, &directory)?.filter(GuardRecord::is_initialized);
    let record = record.ok_or_else(nobody)?;
    let node = NodeId(record.node);
    config.node = node;
    config.engine = guard_field(record.engine.parse())?;
    let store = guard_field(record.store_id.parse())?;
    let (log, machine) = start::open(&config).await?;
    let holds = read_all(log.clone(), machine).await;
    log.stop().await.map_err(InspectError::Log)?;
    let holds = holds.map_err(InspectError::Log)?;
    let me = holds.members.iter().find(|member| member.node == node);
    Ok(OfflineStore {
        cluster_id: record.cluster_id,
        node: me.cloned().ok_or_else(nobody)?,
        store,
        config,
        holds,
        _lock: lock(&*files, &directory)?,
    })
}

/// Parses a field of the guard file. A newer version may know more values.
fn guard_field<T, E: Error + Send + Sync + 'static>(parsed: Result<T, E>) -> Result<T, StartError> {
    parsed.map_err(|error| StartError::Settings(error.into()))
}

/// Applies every entry after the snapshot, and returns the result.
async fn read_all(mut log: LogStore, mut machine: ReplicatedState) -> io::Result<Contents> {
    let in_snapshot = machine.last();
    let from = in_snapshot.map_or(0, |last| last.index() + 1);
    let mut reader = log.clone();
    let entries = reader.entries_stream(from..).await;
    let entries = Box::pin(entries.map_ok(|entry| (entry, None)));
    machine.apply(entries).await?;
    let (last, membership) = machine.applied_state().await?;
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index());
    let vote = log.read_vote().await?;
    let membership = membership.membership();
    Ok(Contents {
        members: membership
            .nodes()
            .map(|(node, member)| Member::of(*node, member))
            .collect(),
        voters: membership.voter_ids().map(NodeId).collect(),
        quorums: quorums(membership),
        term: last.map_or(0, |id| id.committed_leader_id().term),
        last: index(last),
        committed: index(log.read_committed().await?).max(index(in_snapshot)),
        witnessed: PeerWatermarks::open(log).held(),
        voted: vote.map_or(0, |vote| vote.leader_id.term),
        state: (*machine.view().state()).clone(),
    })
}
