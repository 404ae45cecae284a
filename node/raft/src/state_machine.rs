//! The state machine: holds the state in memory, is the only caller of `quorate_core::apply`, and shows everyone else what came of it.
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
use crate::liveness::Contacts;
use crate::storage::disk::Disk;
use crate::storage::log_store::LogStore;
use crate::storage::snapshot::{
    AppliedState, CATALOGUED, SNAPSHOTS, SnapshotError, Snapshots, Watermarks,
};
use crate::storage::state_version::{self, Unknown};
use crate::types::{Entry, LogId, Payload, Response, SnapshotFile, StoredMembership, Types};

/// Entries applied between two publications: few enough that readers see a busy node move and that Raft's thread is free for a heartbeat in
/// between, enough that a catch-up does not publish at each.
const PUBLISH_AFTER: usize = 16;
/// Change sets a reader may fall behind before it has to start over from the state.
const CHANGES_KEPT: usize = 1024;

/// The changes of one entry. An entry without changes that are watched has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeSet {
    /// The entry.
    pub index: u64,
    /// What it touched, in order.
    pub changes: Vec<Change>,
    /// The whole state came in a snapshot: anything may have changed, so start over from the state.
    pub replaced: bool,
}

/// Where readers look. Clones look at the same.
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

    /// What entries touch, from now on.
    pub(crate) fn changes(&self) -> broadcast::Receiver<Arc<ChangeSet>> {
        self.changes.subscribe()
    }
}

/// The changes and events of applied entries, until they are published.
#[derive(Default)]
struct Unpublished {
    touched: Vec<Arc<ChangeSet>>,
    told: Vec<Arc<SequencedEvent>>,
}

/// The replicated state, and its place in the log.
pub(crate) struct Machine {
    state: State,
    moment: AppliedState,
    view: View,
    snapshots: Snapshots,
    log: LogStore,
    contacts: Contacts,
    /// The newest version of the state that this program knows.
    knows: StateVersion,
}

impl Machine {
    /// Opens the snapshots on `disk`, and begins where the newest ends; with an empty state where there is none. `log` keeps the catalogue.
    pub(crate) fn open(
        config: &ConsensusConfig,
        disk: Disk,
        log: LogStore,
    ) -> Result<Self, SnapshotError> {
        let (directory, cluster) = (config.directory.join(SNAPSHOTS), &log.identity().cluster_id);
        let (snapshots, state) = Snapshots::open(disk, &directory, cluster, &log)?;
        let moment = snapshots.newest().map_or(
            AppliedState {
                last: None,
                membership: StoredMembership::default(),
            },
            |kept| kept.moment,
        );
        let state = state.unwrap_or_default();
        let digests = Digests::every(config.digest_every);
        let view = View::of(&state, moment.last, config.history, digests);
        Ok(Self {
            state,
            moment,
            view,
            snapshots,
            log,
            contacts: Contacts::default(),
            knows: config.knows,
        })
    }

    /// Where readers look.
    pub(crate) fn view(&self) -> View {
        self.view.clone()
    }

    /// The snapshots of this node; the wire puts incoming ones there.
    pub(crate) fn snapshots(&self) -> Snapshots {
        self.snapshots.clone()
    }

    /// On the leader, a registration counts as a heartbeat, and is recorded before the state shows it.
    pub(crate) fn contacts(&self) -> Contacts {
        self.contacts.clone()
    }

    /// The last entry in the state.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.moment.last
    }

    fn take(&mut self, entry: Entry, unpublished: &mut Unpublished) -> io::Result<Response> {
        let index = entry.log_id.index();
        let outcomes = match entry.payload {
            Payload::Blank => Response::new(),
            Payload::Membership(membership) => {
                self.moment.membership = StoredMembership::new(Some(entry.log_id), membership);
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
                // A broken invariant of core panics. The node stops on it with the index in its log, rather than lose its apply task in silence.
                let applied = catch_unwind(AssertUnwindSafe(|| apply(state, index, &entry)))
                    .map_err(|panic| refuse(index, panic_text(&*panic)))?;
                history.keep_causes(applied.causes);
                self.check(index, self.state.version())?;
                self.view.digests.pass(reached, entry.at, &self.state);
                let registered = applied.outcomes.iter().filter_map(|outcome| match outcome {
                    Ok(Reply::Instance { id, .. }) => Some((*id, Duration::ZERO)),
                    Ok(_) | Err(_) => None,
                });
                self.contacts.take_in(registered, Instant::now());
                unpublished
                    .told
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
        self.moment.last = Some(entry.log_id);
        Ok(outcomes)
    }

    /// Refuses an entry that needs, or makes, a state of a version that this program does not know.
    fn check(&self, index: u64, version: StateVersion) -> io::Result<()> {
        if version <= self.knows {
            return Ok(());
        }
        Err(unknown(index, format!("version {version} of the state")))
    }

    /// Of the last entry in the state.
    fn index(&self) -> u64 {
        self.moment.last.map_or(0, |id| id.index())
    }

    fn publish(&self, touched: Vec<Arc<ChangeSet>>) {
        self.view.state.store(Arc::new(self.state.clone()));
        self.view.applied.send_replace(self.index());
        for set in touched {
            // Having no subscriber is not an error.
            let _ = self.view.changes.send(set);
        }
    }

    fn take_all(&mut self, batch: Vec<EntryResponder<Types>>) -> io::Result<()> {
        let mut answers: Vec<(ApplyResponder<Types>, Response)> = Vec::new();
        let mut unpublished = Unpublished::default();
        for (entry, responder) in batch {
            let outcomes = self.take(entry, &mut unpublished)?;
            if let Some(responder) = responder {
                answers.push((responder, outcomes));
            }
        }
        // Events are added before the state is published, so that a caller that waited for these entries finds them.
        self.view.events.publish(unpublished.told, self.index());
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

/// The error that stops this node: going on without an entry would make it differ from the others for good.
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

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.moment.last, self.moment.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batches = entries.ready_chunks(PUBLISH_AFTER);
        while let Some(batch) = batches.next().await {
            let version = self.state.version();
            self.take_all(batch.into_iter().collect::<io::Result<_>>()?)?;
            state_version::note(&self.log, version, self.state.version()).await?;
            yield_now().await;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            state: self.state.clone(),
            moment: self.moment.clone(),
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
            blocking(&self.snapshots, move || snapshots.take_in(&snapshot.path)).await?;
        catalogue(&self.log, &self.snapshots).await?;
        state_version::note(&self.log, self.state.version(), state.version()).await?;
        self.check(state.applied_index(), state.version())?;
        self.state = state;
        self.moment = kept.moment;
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

/// Writes the state of one moment, while the machine goes on.
pub(crate) struct Builder {
    state: State,
    moment: AppliedState,
    snapshots: Snapshots,
    log: LogStore,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<alias::SnapshotOf<Types, SnapshotFile>> {
        let (state, moment, snapshots) = (
            self.state.clone(),
            self.moment.clone(),
            self.snapshots.clone(),
        );
        let began = Instant::now();
        let kept = blocking(&self.snapshots, move || snapshots.write(&state, moment)).await?;
        catalogue(&self.log, &self.snapshots).await?;
        let took = began.elapsed();
        metrics::histogram!("quorate_snapshot_write_duration_seconds").record(took.as_secs_f64());
        metrics::gauge!("quorate_snapshot_bytes").set(kept.file.length as f64);
        tracing::info!(last = ?kept.moment.last, bytes = kept.file.length, ?took, "snapshot written");
        Ok(as_openraft(kept))
    }
}

/// Notes how far snapshots reach, before Raft may shorten the log for them.
async fn catalogue(log: &LogStore, snapshots: &Snapshots) -> io::Result<()> {
    log.catalogue_put(CATALOGUED, snapshots.entry()).await
}

/// Runs what waits for the disk of the snapshots without holding up Raft.
async fn blocking<T: Send + 'static>(
    snapshots: &Snapshots,
    work: impl FnOnce() -> Result<T, SnapshotError> + Send + 'static,
) -> io::Result<T> {
    let done = snapshots.disk().spawn_blocking(work).await?;
    done.map_err(io::Error::other)
}

fn as_openraft(kept: Watermarks) -> alias::SnapshotOf<Types, SnapshotFile> {
    let meta = openraft::SnapshotMeta {
        last_log_id: kept.moment.last,
        last_membership: kept.moment.membership,
    };
    openraft::Snapshot {
        meta,
        snapshot: kept.file,
    }
}

/// openraft with this state machine.
pub(crate) type Raft = openraft::Raft<Types, Machine>;
