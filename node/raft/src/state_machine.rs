//! The Raft state machine. It holds the state in memory, is the only caller of `quorate_core::apply`, and publishes the results.
//!
//! An applied entry becomes visible in this order: the state, the index, the changes, the responses. So a caller that has a response, or has waited
//! for an index, finds it in the state.

use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder, alias};
use quorate_core::history::{History, HistoryLimits};
use quorate_core::version::{self, StateVersion};
use quorate_core::{Change, Reply, State, apply};
use tokio::sync::{broadcast, watch};
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::config::ConsensusConfig;
use crate::digests::Digests;
use crate::events::{Events, SequencedEvent};
use crate::liveness::Heartbeats;
use crate::storage::disk::Disk;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::{
    AppliedState, CATALOGUE_KEY, SNAPSHOTS, SnapshotError, Snapshots, StoredSnapshot,
};
use crate::storage::state_version::{self, Unknown};
use crate::types::{Entry, LogId, Payload, Response, SnapshotFile, StoredMembership, Types};

/// The maximum number of entries applied before the state is published. A small batch lets readers see progress and frees Raft's
/// thread for heartbeats. Batching avoids publishing after every entry during catch-up.
const PUBLISH_AFTER: usize = 16;
/// How many change sets a reader may lag before it must start over from the state.
const CHANGES_KEPT: usize = 1024;

/// The changes made by one entry. No change set is published for an entry that changes nothing that subscribers watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeSet {
    /// The entry's index.
    pub index: u64,
    /// The changes, in order.
    pub changes: Vec<Change>,
    /// The whole state came in a snapshot: anything may have changed, so start over from the state.
    pub replaced: bool,
}

/// Read access to the published state, history and events. Clones share the data.
#[derive(Clone)]
pub(crate) struct View {
    state: Arc<ArcSwap<State>>,
    history: History,
    events: Events,
    digests: Digests,
    applied: watch::Sender<u64>,
    changes: broadcast::Sender<Arc<ChangeSet>>,
}

impl View {
    fn of(state: &State, last: Option<LogId>, limits: HistoryLimits, digests: Digests) -> Self {
        let index = last.map_or(0, |id| id.index());
        Self {
            state: Arc::new(ArcSwap::from_pointee(state.clone())),
            history: History::new(limits),
            events: Events::starting_after(index),
            digests,
            applied: watch::Sender::new(index),
            changes: broadcast::Sender::new(CHANGES_KEPT),
        }
    }

    /// The state as last published.
    pub(crate) fn state(&self) -> Arc<State> {
        self.state.load_full()
    }

    /// The recently applied entries.
    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    /// The events of the recently applied entries.
    pub(crate) fn events(&self) -> &Events {
        &self.events
    }

    /// Digests of the state.
    pub(crate) fn digests(&self) -> &Digests {
        &self.digests
    }

    /// The index up to which entries are in [`View::state`].
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Subscribes to the changes of future entries.
    pub(crate) fn changes(&self) -> broadcast::Receiver<Arc<ChangeSet>> {
        self.changes.subscribe()
    }
}

/// The changes and events of applied entries, until they are published.
#[derive(Default)]
struct Unpublished {
    touched: Vec<Arc<ChangeSet>>,
    events: Vec<Arc<SequencedEvent>>,
}

/// The replicated state, and its position in the log.
pub(crate) struct ReplicatedState {
    state: State,
    applied_state: AppliedState,
    view: View,
    snapshots: Snapshots,
    log: LogStore,
    heartbeats: Heartbeats,
    /// The newest version of the state that this program knows.
    knows: StateVersion,
}

impl ReplicatedState {
    /// Loads the newest snapshot on `disk`, or starts with an empty state if there is no snapshot. `log` stores the catalogue.
    pub(crate) fn open(
        config: &ConsensusConfig,
        disk: Disk,
        log: LogStore,
    ) -> Result<Self, SnapshotError> {
        let (directory, cluster) = (config.directory.join(SNAPSHOTS), &log.identity().cluster_id);
        let (snapshots, state) = Snapshots::open(disk, &directory, cluster, &log)?;
        let applied_state = snapshots.newest().map_or(
            AppliedState {
                last: None,
                membership: StoredMembership::default(),
            },
            |kept| kept.applied_state,
        );
        let state = state.unwrap_or_default();
        let digests = Digests::every(config.digest_every);
        let view = View::of(&state, applied_state.last, config.history, digests);
        Ok(Self {
            state,
            applied_state,
            view,
            snapshots,
            log,
            heartbeats: Heartbeats::default(),
            knows: config.knows,
        })
    }

    /// A handle for reading the published state.
    pub(crate) fn view(&self) -> View {
        self.view.clone()
    }

    /// This node's snapshot store, into which the transport writes incoming snapshots.
    pub(crate) fn snapshots(&self) -> Snapshots {
        self.snapshots.clone()
    }

    /// The heartbeat tables. On the leader, an instance's registration counts as a heartbeat, and is recorded before the state is published.
    pub(crate) fn heartbeats(&self) -> Heartbeats {
        self.heartbeats.clone()
    }

    /// The last entry in the state.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.applied_state.last
    }

    /// Applies one entry, and adds its changes and events to `unpublished`.
    fn apply_entry(&mut self, entry: Entry, unpublished: &mut Unpublished) -> io::Result<Response> {
        let index = entry.log_id.index();
        let outcomes = match entry.payload {
            Payload::Blank => Response::new(),
            Payload::Membership(membership) => {
                self.applied_state.membership =
                    StoredMembership::new(Some(entry.log_id), membership);
                Response::new()
            }
            Payload::Normal(command) => {
                let entry = quorate_core::Entry::decode(&command.0)
                    .map_err(|error| unknown(index, error.cause()))?;
                self.check(index, version::needed(&entry.items))?;
                let history = &self.view.history;
                history.keep(&self.state, index, &entry, &command.0);
                let reached = self.state.now();
                let state = &mut self.state;
                // Core panics on a broken invariant. Catch the panic, so that the node logs the index and stops instead of silently losing its apply task.
                let applied = catch_unwind(AssertUnwindSafe(|| apply(state, index, &entry)))
                    .map_err(|panic| refuse(index, panic_text(&*panic)))?;
                history.keep_causes(applied.causes);
                self.check(index, self.state.version())?;
                self.view.digests.pass(reached, entry.at, &self.state);
                let registered = applied.outcomes.iter().filter_map(|outcome| match outcome {
                    Ok(Reply::Instance { id, .. }) => Some((*id, Duration::ZERO)),
                    Ok(_) | Err(_) => None,
                });
                self.heartbeats.record(registered, Instant::now());
                unpublished
                    .events
                    .extend(Events::number(index, applied.events));
                if applied.changes.iter().any(is_followed) {
                    unpublished.touched.push(Arc::new(ChangeSet {
                        index,
                        changes: applied.changes,
                        replaced: false,
                    }));
                }
                applied.outcomes
            }
        };
        self.applied_state.last = Some(entry.log_id);
        Ok(outcomes)
    }

    /// Fails if an entry requires or produces a state version that this program does not support.
    fn check(&self, index: u64, version: StateVersion) -> io::Result<()> {
        if version <= self.knows {
            return Ok(());
        }
        Err(unknown(index, format!("version {version} of the state")))
    }

    /// The index of the last applied entry.
    fn index(&self) -> u64 {
        self.applied_state.last.map_or(0, |id| id.index())
    }

    fn publish(&self, touched: Vec<Arc<ChangeSet>>) {
        self.view.state.store(Arc::new(self.state.clone()));
        self.view.applied.send_replace(self.index());
        for set in touched {
            // Having no subscriber is not an error.
            let _ = self.view.changes.send(set);
        }
    }

    fn apply_batch(&mut self, batch: Vec<EntryResponder<Types>>) -> io::Result<()> {
        let mut answers: Vec<(ApplyResponder<Types>, Response)> = Vec::new();
        let mut unpublished = Unpublished::default();
        for (entry, responder) in batch {
            let outcomes = self.apply_entry(entry, &mut unpublished)?;
            if let Some(responder) = responder {
                answers.push((responder, outcomes));
            }
        }
        // Events are added before the state is published, so that a caller that waited for these entries finds them.
        self.view.events.publish(unpublished.events, self.index());
        self.publish(unpublished.touched);
        for (responder, outcomes) in answers {
            responder.send(outcomes);
        }
        Ok(())
    }
}

/// Definitions are looked up on use and never waited for, so their changes alone wake no subscriber.
fn is_followed(change: &Change) -> bool {
    !matches!(change, Change::Definition(_))
}

/// Logs and returns the error that stops this node. Skipping the entry would make the node diverge permanently.
fn refuse(index: u64, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    let cause = cause.into();
    tracing::error!(index, error = %cause, "this program cannot apply an entry of the log; the node stops");
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

fn unknown(index: u64, what: String) -> io::Error {
    refuse(index, Unknown { index, what })
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied());
    format!("apply panicked: {}", text.unwrap_or("no text"))
}

impl RaftStateMachine<Types> for ReplicatedState {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((
            self.applied_state.last,
            self.applied_state.membership.clone(),
        ))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(PUBLISH_AFTER);
        while let Some(batch) = batches.next().await {
            let version = self.state.version();
            self.apply_batch(batch.into_iter().collect::<io::Result<_>>()?)?;
            state_version::note(&self.log, version, self.state.version()).await?;
            yield_now().await;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            state: self.state.clone(),
            applied_state: self.applied_state.clone(),
            snapshots: self.snapshots.clone(),
            log: self.log.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        _meta: &alias::SnapshotMetaOf<Types>,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let snapshots = self.snapshots.clone();
        let (kept, state) =
            blocking(&self.snapshots, move || snapshots.import(&snapshot.path)).await?;
        catalogue(&self.log, &self.snapshots).await?;
        state_version::note(&self.log, self.state.version(), state.version()).await?;
        self.check(state.applied_index(), state.version())?;
        self.state = state;
        self.applied_state = kept.applied_state;
        let index = self.index();
        self.view.events.skip_to(index);
        self.view.history.clear();
        self.publish(vec![Arc::new(ChangeSet {
            index,
            changes: Vec::new(),
            replaced: true,
        })]);
        tracing::info!(index, bytes = kept.file.length, "snapshot installed");
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<alias::SnapshotOf<Types, SnapshotFile>>> {
        Ok(self.snapshots.newest().map(as_openraft))
    }
}

/// Writes a snapshot from a clone of the state, while the state machine keeps applying entries.
pub(crate) struct Builder {
    state: State,
    applied_state: AppliedState,
    snapshots: Snapshots,
    log: LogStore,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<alias::SnapshotOf<Types, SnapshotFile>> {
        let (state, applied_state, snapshots) = (
            self.state.clone(),
            self.applied_state.clone(),
            self.snapshots.clone(),
        );
        let began = Instant::now();
        let kept = blocking(&self.snapshots, move || {
            snapshots.write(&state, applied_state)
        })
        .await?;
        catalogue(&self.log, &self.snapshots).await?;
        let took = began.elapsed();
        metrics::histogram!("quorate_snapshot_write_duration_seconds").record(took.as_secs_f64());
        metrics::gauge!("quorate_snapshot_bytes").set(kept.file.length as f64);
        tracing::info!(last = ?kept.applied_state.last, bytes = kept.file.length, ?took, "snapshot written");
        Ok(as_openraft(kept))
    }
}

/// Records the newest snapshot's position in the catalogue. This must happen before Raft purges the entries that it covers.
async fn catalogue(log: &LogStore, snapshots: &Snapshots) -> io::Result<()> {
    log.catalogue_put(CATALOGUE_KEY, snapshots.entry()).await
}

/// Runs blocking snapshot I/O without stalling Raft.
async fn blocking<T: Send + 'static>(
    snapshots: &Snapshots,
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> io::Result<T> {
    let done = snapshots.disk().spawn_blocking(work).await?;
    done.map_err(io::Error::other)
}

fn as_openraft(kept: StoredSnapshot) -> alias::SnapshotOf<Types, SnapshotFile> {
    let meta = openraft::SnapshotMeta {
        last_log_id: kept.applied_state.last,
        last_membership: kept.applied_state.membership,
    };
    openraft::Snapshot {
        meta,
        snapshot: kept.file,
    }
}

/// openraft with this state machine.
pub(crate) type Raft = openraft::Raft<Types, ReplicatedState>;
