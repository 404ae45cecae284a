//! Persists the agent's assignments, so that it can restart services after a reboot even if no leader is reachable.
//!
//! The file is written in the background. The agent sends no reports while the file still lists a stopped task. A reboot
//! therefore never restarts a task that the cluster knows to be stopped.

use std::fmt;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_bugs::{Bug, is_seeded};
use quorate_proto::agent::{StoredAssignments, StoredTask};
use tokio::sync::Notify;
use tokio::time::timeout;
use tracing::warn;

use crate::runtime::TaskId;

/// The minimum time between writes, unless a report is waiting for the write.
const PAUSE: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Durable storage for an agent's assignments.
pub trait AssignmentStore: fmt::Debug + Send + Sync + 'static {
    /// Returns the stored bytes, which are empty if nothing was stored yet.
    fn load(&self) -> io::Result<Vec<u8>>;

    /// Replaces the content atomically and durably. After a failure, the old content should be gone.
    fn store(&self, bytes: Vec<u8>) -> BoxFuture<'static, io::Result<()>>;
}

#[derive(Debug)]
pub(crate) struct AssignmentFile(PathBuf);

impl AssignmentFile {
    pub(crate) fn in_directory(data_dir: &Path) -> Self {
        Self(data_dir.join("assignments"))
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        quorate_files::remove_file(&self.0)?;
        File::open(self.0.with_file_name(""))?.sync_all()
    }
}

impl AssignmentStore for AssignmentFile {
    fn load(&self) -> io::Result<Vec<u8>> {
        match std::fs::read(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            other => other,
        }
    }

    fn store(&self, bytes: Vec<u8>) -> BoxFuture<'static, io::Result<()>> {
        let file = Self(self.0.clone());
        // If the write fails, remove the outdated file. That works even on a full disk.
        let write = move || {
            quorate_files::write_private(&file.0, &bytes)
                .or_else(|error| file.remove().and(Err(error)))
        };
        Box::pin(async { tokio::task::spawn_blocking(write).await? })
    }
}

/// The in-memory copy of the file, shared by the agent's loop, its session and the background writer.
#[derive(Default)]
pub(crate) struct Stored {
    store: Option<Arc<dyn AssignmentStore>>,
    content: Mutex<Content>,
    changed: Notify,
    stop_added: Notify,
    /// Notified when [`Self::lacks_stop`] may have become false.
    pub(crate) stop_written: Notify,
}

#[derive(Default)]
struct Content {
    record: StoredAssignments,
    /// The number of assignments removed from `record`. `stops_written` counts the removals that have reached the disk.
    stops: u64,
    stops_written: u64,
    /// Why the disk still has an older record.
    stale_error: Option<String>,
}

impl Stored {
    pub(crate) fn open(store: Option<Arc<dyn AssignmentStore>>, instance_id: &str) -> Self {
        let load = |store: &Arc<dyn AssignmentStore>| {
            io::Result::Ok(StoredAssignments::decode(&store.load()?[..])?)
        };
        let record = store.as_ref().map(load).transpose().unwrap_or_else(|error| {
            warn!(%error, "the stored assignments cannot be read; no service restarts until a leader is reached");
            None
        });
        let content = Content {
            record: record.unwrap_or_default(),
            ..Content::default()
        };
        let stored = Self {
            store,
            content: Mutex::new(content),
            ..Self::default()
        };
        stored.set_instance(instance_id);
        stored
    }

    /// Drops the tasks of any other instance.
    pub(crate) fn set_instance(&self, instance_id: &str) {
        let record = &mut self.content.lock().record;
        if record.instance_id != instance_id {
            instance_id.clone_into(&mut record.instance_id);
            record.tasks.clear();
            self.changed.notify_one();
        }
    }

    pub(crate) fn tasks(&self) -> Vec<(TaskId, StoredTask)> {
        let tasks = self.content.lock().record.tasks.clone().into_iter();
        tasks
            .filter_map(|(id, task)| Some((TaskId::parse(&id)?, task)))
            .collect()
    }

    pub(crate) fn set_task(&self, id: TaskId, task: Option<StoredTask>) {
        let mut content = self.content.lock();
        let id = id.to_string();
        let before = content.record.tasks.get(&id);
        let restarts = |it: &StoredTask| !it.assignment.is_empty();
        let is_stop = before.is_some_and(restarts) && !task.as_ref().is_some_and(restarts);
        if self.store.is_none()
            || before == task.as_ref()
            || is_stop && is_seeded(Bug::StopNotStored)
        {
            return;
        }
        match task {
            Some(task) => content.record.tasks.insert(id, task),
            None => content.record.tasks.remove(&id),
        };
        if is_stop {
            content.stops += 1;
            self.stop_added.notify_one();
        }
        self.changed.notify_one();
    }

    /// Whether a reboot could still restart a task that has stopped.
    pub(crate) fn lacks_stop(&self) -> bool {
        let content = self.content.lock();
        content.stops_written < content.stops
    }

    /// The write error that blocks reports. The cluster treats it like a runtime outage, and so does not assume that any task has stopped.
    pub(crate) fn blocking_error(&self) -> Option<String> {
        let error = self.content.lock().stale_error.clone();
        error.filter(|_| self.lacks_stop())
    }

    /// The last cluster time stored on this disk, by which the cluster detects that the disk was rolled back.
    pub(crate) fn cluster_time_ms(&self) -> u64 {
        self.content.lock().record.cluster_time_ms
    }

    pub(crate) fn set_cluster_time_ms(&self, ms: u64) {
        self.content.lock().record.cluster_time_ms = ms;
        self.changed.notify_one();
    }

    /// Writes every change, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) -> ! {
        let Some(store) = &self.store else {
            std::future::pending::<!>().await
        };
        loop {
            self.changed.notified().await;
            let (bytes, stops) = {
                let content = self.content.lock();
                (content.record.encode_to_vec(), content.stops)
            };
            let written = store.store(bytes).await;
            let stale_error = written
                .as_ref()
                .err()
                .filter(|_| !store.load().is_ok_and(|old| old.is_empty()));
            self.content.lock().stale_error = stale_error
                .map(|error| format!("the agent cannot write to its data directory: {error}"));
            if stale_error.is_none() {
                self.content.lock().stops_written = stops;
            }
            self.stop_written.notify_one();
            if let Err(error) = &written {
                warn!(%error, "the assignments cannot be stored; after a reboot, no service restarts until a leader is reached");
                self.changed.notify_one();
            }
            let _ = timeout(
                written.map_or(RETRY_AFTER, |()| PAUSE),
                self.stop_added.notified(),
            )
            .await;
        }
    }
}
