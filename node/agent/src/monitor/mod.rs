//! Logs, metrics and exec sessions of the containers on this machine.
//!
//! ```text
//! runtime's files --collector--> spools --+
//! runtime's counters --usage--------------+--> uplink: a second connection to the session's node
//! commands <--sessions (a connection each)
//! ```
//!
//! A *spool* is the on-disk buffer of one container's output. The agent's loop tells the monitor which containers exist. The
//! monitor never blocks that loop, and does not share a connection with the heartbeats.

mod assembler;
mod collector;
mod files;
mod go_regex;
mod local_log;
mod sessions;
mod spools;
mod uplink;
mod usage;
mod write_events;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use self::spools::Spools;
use self::write_events::WriteEvents;
use crate::config::Config;
use crate::connection::channel::Connect;
use crate::runtime::access::{Container, ContainerAccess};
use crate::runtime::{ContainerTag, ListedContainer, ListedState};

/// A container is removed after this long even if its output could not be read to the end.
const COLLECT_WAIT: Duration = Duration::from_secs(60);
/// Containers whose output is read and compressed at the same time. This bounds the memory and CPU time that a flood takes.
const COLLECTING_AT_ONCE: usize = 2;

/// The node that has accepted the agent's session, and how the agent identifies itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contact {
    pub(crate) address: String,
    pub(crate) token: String,
}

struct Tracked {
    /// Dropping it tells the collector that the container is gone.
    container: watch::Sender<Container>,
    /// The time of the container exit up to which all output has been collected.
    collected: watch::Receiver<Option<i64>>,
    added_at: Instant,
    /// When the newest observation of the container began. Older observations are ignored.
    updated_at: Instant,
}

/// Owns the log collectors, the spools and the connection that ships logs and metrics.
pub(crate) struct Monitor {
    access: ContainerAccess,
    connect: Connect,
    spools: Spools,
    traffic_directory: PathBuf,
    is_metered: bool,
    pub(crate) contact: watch::Sender<Option<Contact>>,
    /// The containers that have a collector, by runtime id.
    tracked: Mutex<BTreeMap<String, Tracked>>,
    /// The runtime ids of the last listing. A container that waits to be restarted is not tracked, and still needs its spool.
    listed: Mutex<BTreeSet<String>>,
    collectors: Mutex<JoinSet<()>>,
    collecting: Semaphore,
    write_events: WriteEvents,
}

impl Monitor {
    pub(crate) fn new(config: &Config, access: ContainerAccess, connect: Connect) -> Arc<Self> {
        Arc::new(Self {
            access,
            connect,
            spools: Spools::new(
                config.data_dir.join("logs"),
                u64::from(config.log_buffer_mib) << 20,
            ),
            traffic_directory: config.data_dir.join(crate::network::dataplane::DIRECTORY),
            is_metered: config.metered,
            contact: watch::Sender::new(None),
            tracked: Mutex::default(),
            listed: Mutex::default(),
            collectors: Mutex::default(),
            collecting: Semaphore::new(COLLECTING_AT_ONCE),
            write_events: WriteEvents::new(),
        })
    }

    /// Runs until dropped, which also stops the collectors. Call [`Self::note_listing`] first.
    pub(crate) async fn run(self: Arc<Self>) -> ! {
        struct StopCollectors(Arc<Monitor>);
        impl Drop for StopCollectors {
            fn drop(&mut self) {
                self.0.collectors.lock().abort_all();
            }
        }
        let _stop = StopCollectors(Arc::clone(&self));
        tokio::select! {
            never = Box::pin(uplink::run(&self)) => never,
            never = spools::maintain(&self) => never,
            never = self.write_events.run() => never,
        }
    }

    /// Records a successful container start that began at `began`. A listing that began later takes precedence.
    pub(crate) fn note_start(
        self: &Arc<Self>,
        tag: ContainerTag,
        runtime_id: String,
        began: Instant,
    ) {
        self.note(
            Container {
                tag,
                runtime_id,
                exited_at_ms: None,
            },
            began,
        );
    }

    /// Records a listing of all containers that began at `began`.
    pub(crate) fn note_listing(self: &Arc<Self>, listing: &[ListedContainer], began: Instant) {
        for ListedContainer {
            tag,
            runtime_id,
            state,
            ..
        } in listing
        {
            let exited_at_ms = match state {
                ListedState::Running => None,
                ListedState::Exited(exit) => Some(exit.at_ms),
                ListedState::Created => continue,
            };
            self.note(
                Container {
                    tag: tag.clone(),
                    runtime_id: runtime_id.clone(),
                    exited_at_ms,
                },
                began,
            );
        }
        let listed: BTreeSet<String> = listing.iter().map(|one| one.runtime_id.clone()).collect();
        self.tracked
            .lock()
            .retain(|id, tracked| listed.contains(id) || tracked.added_at >= began);
        *self.listed.lock() = listed;
    }

    fn note(self: &Arc<Self>, container: Container, at: Instant) {
        let mut tracked = self.tracked.lock();
        if let Some(known) = tracked.get_mut(&container.runtime_id) {
            if known.updated_at <= at {
                known.updated_at = at;
                known.container.send_if_modified(|old| {
                    std::mem::replace(&mut old.exited_at_ms, container.exited_at_ms)
                        != container.exited_at_ms
                });
            }
            return;
        }
        let (id, (container, changes), (progress, collected)) = (
            container.runtime_id.clone(),
            watch::channel(container),
            watch::channel(None),
        );
        tracked.insert(
            id,
            Tracked {
                container,
                collected,
                added_at: Instant::now(),
                updated_at: at,
            },
        );
        let mut collectors = self.collectors.lock();
        while collectors.try_join_next().is_some() {}
        collectors.spawn(Box::pin(collector::run(
            Arc::clone(self),
            changes,
            progress,
        )));
    }

    /// Waits until the output of an ended container is in its spool.
    pub(crate) async fn collected(&self, runtime_id: &str) {
        let found = self
            .tracked
            .lock()
            .get(runtime_id)
            .map(|one| (one.container.borrow().exited_at_ms, one.collected.clone()));
        if let Some((exit @ Some(_), mut collected)) = found
            && timeout(COLLECT_WAIT, collected.wait_for(|through| *through == exit))
                .await
                .is_err()
        {
            tracing::warn!(
                runtime_id,
                "removing a container although its output has not been collected completely"
            );
        }
    }

    fn running(&self) -> Vec<Container> {
        let tracked = self.tracked.lock();
        let all = tracked.values().map(|one| one.container.borrow());
        all.filter(|one| one.exited_at_ms.is_none())
            .map(|one| one.clone())
            .collect()
    }
}
