//! Opens a data directory. This takes the lock, reads the guard file, and opens and verifies the log. Opening fails if the log
//! lacks data that the guard file lists as acknowledged.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io, thread};

use parking_lot::{Mutex, RwLock};
use tokio::runtime::Builder;
use tokio::sync::{mpsc, watch};

use super::view::View;
use super::writer::Writer;
use super::{LogStore, Shared, StoreError, StoreIdentity, newer_vote, to_log_id};
use crate::convert::{from_vote, to_vote};
use crate::files::{Files, Lock};
use crate::membership::Member;
use crate::storage::disk::Disk;
use crate::storage::engine::{Batch, EngineKind, Head, LogEngine, guarded};
use crate::storage::guard::{Guard, GuardRecord};
use crate::threads::Threads;
use crate::types::NodeId;

/// The capacity of the writer's queue. Raft normally has few writes in flight; the limit provides backpressure if the disk stalls.
const REQUESTS_WAITING: usize = 1024;
const LOCK_FILE: &str = "lock";
pub(crate) const LOG_DIR: &str = "log";

/// The data directory to open, and its expected owner.
#[derive(Clone, Debug)]
pub(crate) struct StoreConfig {
    /// The file system and I/O threads.
    pub(crate) disk: Disk,
    /// The data directory. It contains the `log` subdirectory, the guard file and the lock file.
    pub(crate) dir: PathBuf,
    /// Which engine keeps the log.
    pub(crate) engine: EngineKind,
    /// The cluster that the node founds. Used only if the directory is not initialized.
    pub(crate) cluster_id: String,
    /// This node's id. A directory that belongs to another node is rejected.
    pub(crate) node: NodeId,
    /// A random name, used only if the directory is new.
    pub(crate) store_id: String,
}

/// Opens the store, or creates it in an empty directory. Blocks for as long as the log takes to be read and checked.
///
/// # Errors
/// If the directory is unusable, in use, another node's, damaged, or lacks acknowledged data.
pub(crate) fn open(config: &StoreConfig) -> Result<LogStore, StoreError> {
    let (dir, files) = (&config.dir, &config.disk.files);
    let (lock, mut guard) = hold(config)?;
    let opened = config.engine.open(files, &dir.join(LOG_DIR));
    let (engine, head) = opened.map_err(|source| StoreError::Unreadable {
        dir: dir.clone(),
        source,
    })?;
    settle_owner(config, &mut guard, &head)?;
    serve(&config.disk, dir, lock, guard, engine.into(), head)
}

/// Locks the directory and opens its guard file, creating both if the directory is new.
///
/// # Errors
/// If the directory is unusable or in use, or its guard file is missing or invalid.
pub(crate) fn hold(config: &StoreConfig) -> Result<(Box<dyn Lock>, Guard), StoreError> {
    let (dir, files) = (&config.dir, &config.disk.files);
    files
        .create_dir_all(dir)
        .map_err(StoreError::unusable(dir))?;
    Ok((lock(&**files, dir)?, open_guard(config)?))
}

/// Locks an existing data directory.
///
/// # Errors
/// If it is unusable or locked.
pub(crate) fn lock(files: &dyn Files, dir: &Path) -> Result<Box<dyn Lock>, StoreError> {
    let lock = files
        .lock(&dir.join(LOCK_FILE))
        .map_err(StoreError::unusable(dir))?;
    lock.ok_or_else(|| StoreError::InUse {
        dir: dir.to_owned(),
    })
}

/// Checks the log against the guard file, and starts the writer.
pub(super) fn serve(
    disk: &Disk,
    dir: &Path,
    lock: Box<dyn Lock>,
    mut guard: Guard,
    engine: Arc<dyn LogEngine>,
    mut head: Head,
) -> Result<LogStore, StoreError> {
    guard.check(&head).map_err(|source| StoreError::Lost {
        dir: dir.to_owned(),
        source,
    })?;
    let vote = newer_vote(guard.record().vote.map(to_vote), head.vote.map(to_vote)).map(from_vote);
    if guard.record().vote != vote {
        guard.update(|record| record.vote = vote)?;
    }
    if head.vote != vote {
        let batch = Batch {
            vote,
            ..Batch::default()
        };
        guarded(|| engine.commit(&batch)).map_err(|source| StoreError::Write { source })?;
        head.vote = vote;
    }

    let identity = identity_of(guard.record().clone());
    let view = Mutex::new(View::of(&head));
    let shared = Arc::new(Shared {
        view,
        engine: RwLock::new(Some(Arc::clone(&engine))),
        disk: disk.clone(),
        latency: Mutex::default(),
    });
    let (requests, waiting) = mpsc::channel(REQUESTS_WAITING);
    let (failed, fatal) = watch::channel(None);
    let last = head.end().map(to_log_id);
    let writer = Writer {
        engine,
        guard,
        shared: Arc::clone(&shared),
        requests: waiting,
        fatal: failed,
        last,
        disk: disk.clone(),
        lock,
    };
    spawn_writer(writer, disk.threads)?;
    Ok(LogStore {
        shared,
        requests,
        fatal,
        identity: Arc::new(identity),
    })
}

/// Starts the writer. It ends when the store is stopped or its last handle is gone; `stop` waits until the directory is free.
fn spawn_writer(writer: Writer, threads: Threads) -> Result<(), StoreError> {
    match threads {
        // The writer blocks on every fsync, so it gets a dedicated thread.
        Threads::Own(_) => own_thread(writer).map_err(|source| StoreError::Thread { source }),
        Threads::Shared => {
            tokio::spawn(writer.run());
            Ok(())
        }
    }
}

fn own_thread(writer: Writer) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_time().build()?;
    let thread = thread::Builder::new().name("raft-log".to_owned());
    thread
        .spawn(move || runtime.block_on(writer.run()))
        .map(drop)
}

/// The guard of this node, created if the directory is new.
fn open_guard(config: &StoreConfig) -> Result<Guard, StoreError> {
    let (dir, files) = (&config.dir, &*config.disk.files);
    if let Some(guard) = Guard::open(files, dir)? {
        let found = &guard.record().engine;
        if found != config.engine.name() {
            return Err(foreign(config, "log engine", found, &config.engine.name()));
        }
        return Ok(guard);
    }
    match files.metadata(&dir.join(LOG_DIR)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(StoreError::unusable(dir)(error)),
        Ok(_) => return Err(StoreError::GuardMissing { dir: dir.clone() }),
    }
    sync_ancestors(files, dir).map_err(StoreError::unusable(dir))?;
    let record = GuardRecord {
        cluster_id: config.cluster_id.clone(),
        node: config.node,
        store_id: config.store_id.clone(),
        engine: config.engine.name().to_owned(),
        ..GuardRecord::default()
    };
    Guard::create(files, dir, record)
}

/// Fsyncs every directory on the path to `dir`, since any of them may be new, whether created here or by the installer. A power cut that lost one
/// would leave an empty disk, and so a node that has forgotten its votes.
fn sync_ancestors(files: &dyn Files, dir: &Path) -> io::Result<()> {
    for above in dir.ancestors().skip(1) {
        let is_here = above.as_os_str().is_empty();
        let synced = files.sync_dir(if is_here { Path::new(".") } else { above });
        match synced {
            // A directory that this process cannot sync was not created by it either.
            Err(error) if is_foreign(&error) => break,
            synced => synced?,
        }
    }
    Ok(())
}

fn is_foreign(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    matches!(
        error.kind(),
        PermissionDenied | ReadOnlyFilesystem | InvalidInput
    )
}

/// Once a directory is initialized, it decides the node's id and cluster. Before that the settings do.
fn settle_owner(config: &StoreConfig, guard: &mut Guard, head: &Head) -> Result<(), StoreError> {
    let record = guard.record();
    let (is_same_node, is_same_cluster) = (
        record.node == config.node,
        record.cluster_id == config.cluster_id,
    );
    if record.is_initialized() || !head.is_empty() {
        return if is_same_node {
            Ok(())
        } else {
            Err(foreign(config, "node", &record.node, &config.node))
        };
    }
    if is_same_node && is_same_cluster {
        return Ok(());
    }
    guard.update(|record| {
        record.node = config.node;
        record.cluster_id.clone_from(&config.cluster_id);
    })
}

fn foreign(
    config: &StoreConfig,
    what: &'static str,
    found: &dyn fmt::Display,
    wanted: &dyn fmt::Display,
) -> StoreError {
    StoreError::Foreign {
        dir: config.dir.clone(),
        what,
        found: found.to_string(),
        wanted: wanted.to_string(),
    }
}

/// The owner of `dir`, even while another process has it open; `None` if it is not initialized.
///
/// # Errors
/// If the guard file cannot be read, or was written by a newer version.
pub fn identity(files: &dyn Files, dir: &Path) -> Result<Option<StoreIdentity>, StoreError> {
    let record = Guard::peek(files, dir)?;
    Ok(record.filter(GuardRecord::is_initialized).map(identity_of))
}

fn identity_of(record: GuardRecord) -> StoreIdentity {
    StoreIdentity {
        cluster_id: record.cluster_id,
        node: record.node,
        store_id: record.store_id,
        initialized: record.initialized,
        hosts: record.hosts.into_iter().map(Member::from).collect(),
    }
}
