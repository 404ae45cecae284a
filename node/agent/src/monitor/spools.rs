//! The on-disk log buffers (spools) of all containers: their shared disk limit, the order in which they are shipped, and their removal.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_logstore::Spool;
use quorate_proto::monitoring::Block;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::Monitor;

const MAINTAIN_EVERY: Duration = Duration::from_millis(500);
/// The maintenance interval while there is no new output. The only work then is to delete the spools of removed containers.
const SWEEP_EVERY: Duration = Duration::from_secs(10);
/// The size limit of a shipment. Each container gets at most `SHARE_BYTES`, so that a flood does not delay other containers' lines.
const SHIPMENT_BYTES: usize = 512 << 10;
const SHARE_BYTES: usize = 128 << 10;

struct Entry {
    spool: Arc<Mutex<Spool>>,
    /// The spool's collector holds a clone, so the reference count shows whether the spool is in use.
    claim: Arc<()>,
}

/// The spools of all containers. Every method may block.
pub(super) struct Spools {
    directory: PathBuf,
    limit_bytes: u64,
    /// The spools by runtime id.
    entries: Mutex<BTreeMap<String, Entry>>,
    /// Notified when there is something to ship.
    pub(super) appended: Arc<Notify>,
    /// Notified after an append, to wake the task that enforces the size limit.
    grown: Arc<Notify>,
}

/// The right to append to one spool.
pub(super) struct SharedSpool {
    spool: Arc<Mutex<Spool>>,
    appended: Arc<Notify>,
    grown: Arc<Notify>,
    has_warned: bool,
    _claim: Arc<()>,
}

impl SharedSpool {
    pub(super) fn append(&mut self, block: &Block) -> io::Result<()> {
        let appended = self.spool.lock().append(block);
        if let (Err(error), false) = (&appended, self.has_warned) {
            tracing::warn!(%error, "a container's output cannot be buffered; retrying");
        }
        self.has_warned = appended.is_err();
        self.appended.notify_one();
        self.grown.notify_one();
        appended
    }
}

/// Blocks on their way to a node.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) blocks: Vec<Block>,
    /// The runtime id and the sequence number after the last block, for each spool.
    pub(super) ends: Vec<(String, u64)>,
    pub(super) is_full: bool,
}

impl Spools {
    pub(super) fn new(directory: PathBuf, limit_bytes: u64) -> Self {
        Self {
            directory,
            limit_bytes,
            entries: Mutex::default(),
            appended: Arc::default(),
            grown: Arc::default(),
        }
    }

    /// Opens a container's spool for its only collector. Also returns its newest block.
    pub(super) fn claim(&self, runtime_id: &str) -> io::Result<(SharedSpool, Option<Block>)> {
        let mut entries = self.entries.lock();
        let known = entries.get(runtime_id);
        if known.is_some_and(|entry| Arc::strong_count(&entry.claim) > 1) {
            return Err(io::Error::other(
                "an earlier collector has not finished yet",
            ));
        }
        let (spool, newest) = Spool::open(&self.directory.join(runtime_id))?;
        let (spool, claim) = (Arc::new(Mutex::new(spool)), Arc::new(()));
        entries.insert(
            runtime_id.to_owned(),
            Entry {
                spool: Arc::clone(&spool),
                claim: Arc::clone(&claim),
            },
        );
        self.appended.notify_one();
        Ok((
            SharedSpool {
                spool,
                appended: Arc::clone(&self.appended),
                grown: Arc::clone(&self.grown),
                has_warned: false,
                _claim: claim,
            },
            newest,
        ))
    }

    /// Collects the next blocks to ship, round-robin, starting after the spool whose id is `after`.
    pub(super) fn batch(&self, after: &str) -> io::Result<Batch> {
        let (entries, mut batch, mut bytes) = (self.entries.lock(), Batch::default(), 0);
        let in_turn = entries
            .range::<str, _>((Bound::Excluded(after), Bound::Unbounded))
            .chain(entries.range::<str, _>((Bound::Unbounded, Bound::Included(after))));
        for (id, entry) in in_turn {
            let blocks = entry.spool.lock().unshipped(SHARE_BYTES)?;
            let Some(end_seq) = blocks
                .last()
                .and_then(|block| block.header.as_ref())
                .map(|header| header.end_seq)
            else {
                continue;
            };
            bytes += blocks
                .iter()
                .map(prost::Message::encoded_len)
                .sum::<usize>();
            batch.ends.push((id.clone(), end_seq));
            batch.blocks.extend(blocks);
            batch.is_full = bytes >= SHARE_BYTES / 2;
            if bytes >= SHIPMENT_BYTES {
                break;
            }
        }
        Ok(batch)
    }

    pub(super) fn confirm(&self, ends: &[(String, u64)]) {
        let entries = self.entries.lock();
        for (entry, end_seq) in ends
            .iter()
            .filter_map(|(id, end_seq)| Some((entries.get(id)?, end_seq)))
        {
            entry.spool.lock().confirm(*end_seq);
        }
    }

    /// Finds the spools of containers that an earlier agent has removed.
    fn load(&self, is_tracked: impl Fn(&str) -> bool) {
        for id in fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().into_string().ok())
        {
            if !is_tracked(&id)
                && let Err(error) = self.claim(&id)
            {
                tracing::warn!(id, %error, "buffered output cannot be read");
            }
        }
    }

    /// Removes the fully shipped spools of removed containers. While over the limit, drops the oldest lines of the largest spool.
    fn trim(&self, is_tracked: impl Fn(&str) -> bool) {
        let mut entries = self.entries.lock();
        let is_orphan =
            |id: &str, entry: &Entry| Arc::strong_count(&entry.claim) == 1 && !is_tracked(id);
        entries.retain(|id, entry| {
            !(is_orphan(id, entry) && entry.spool.lock().is_shipped())
                || entry.spool.lock().remove().is_err() && self.directory.join(id).exists()
        });
        loop {
            let sizes = || {
                entries
                    .iter()
                    .map(|(id, entry)| (entry.spool.lock(), id, entry))
                    .filter(|(spool, ..)| !spool.is_shipped())
                    .map(|(spool, id, entry)| (spool.bytes(), id, entry))
            };
            if sizes().map(|(bytes, ..)| bytes).sum::<u64>() <= self.limit_bytes {
                return;
            }
            let mut by_size: Vec<_> = sizes().collect();
            by_size.sort_by_key(|(bytes, ..)| std::cmp::Reverse(*bytes));
            if by_size
                .iter()
                .any(|(_, _, entry)| entry.spool.lock().drop_oldest())
            {
                continue;
            }
            // Every spool is down to one segment. Only a removed container's spool may lose its last segment.
            let Some((_, id, entry)) = by_size
                .into_iter()
                .find(|(_, id, entry)| is_orphan(id, entry))
            else {
                return;
            };
            if entry.spool.lock().drop_all_lines() {
                continue;
            }
            let id = id.clone();
            tracing::warn!(
                id,
                "the log buffer is full, so the output of a removed container is dropped; consider raising log-buffer-mib"
            );
            entries.remove(&id).map(|entry| entry.spool.lock().remove());
        }
    }
}

pub(super) async fn maintain(monitor: &Arc<Monitor>) -> ! {
    let (mut is_first, grown) = (true, &monitor.spools.grown);
    loop {
        let monitor = Arc::clone(monitor);
        let _ = tokio::task::spawn_blocking(move || {
            let is_tracked = |id: &str| monitor.tracked.lock().contains_key(id);
            if is_first {
                monitor.spools.load(is_tracked);
            }
            monitor
                .spools
                .trim(|id| is_tracked(id) || monitor.listed.lock().contains(id));
        })
        .await;
        is_first = false;
        if tokio::time::timeout(SWEEP_EVERY, grown.notified())
            .await
            .is_ok()
        {
            sleep(MAINTAIN_EVERY).await;
        }
    }
}
