//! Content-addressed files outside Raft: on every node, or in an S3-compatible bucket. Raft holds one [`Blob`] record for each.
//!
//! ```text
//! upload -> fsync here -> fsync on a majority, or the bucket -> the caller commits the record, with a row that refers to it
//! maintenance: fetch what is recorded and absent, correct the holders, remove what is not recorded, rehash
//! ```
//!
//! A file is written before its record is committed, and must not be collected in between. So a node keeps a file for
//! [`Timing::hold`] after confirming that it has the file, and an uploader relies on a confirmation only for [`Timing::round`].
//!
//! A blob's **holders** are the nodes that have its file. Start reading at `uploads.rs` for writes, then `read.rs` and `maintenance.rs`.

mod bucket;
mod directory;
mod error;
mod maintenance;
mod peers;
mod read;
mod transport;
mod uploads;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use quorate_core::State;
use quorate_raft::{Connect, Consensus};
use quorate_resources::Resource as _;
pub use quorate_resources::blobs::{Blob, Digest};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::bucket::{Bucket, BucketSettings};
pub use self::directory::{Directory, Writer, sha256};
pub use self::error::BlobError;
pub use self::peers::BlobService;
pub use self::uploads::Upload;

/// The unit of reading, writing and sending.
const CHUNK_BYTES: usize = 512 << 10;
/// A transfer that makes no progress for this long has failed.
const STALL: Duration = Duration::from_secs(60);
/// The maximum number of uploads that receive data concurrently. Each buffers two chunks.
const RECEIVING_MAX: usize = 128;

/// The bytes of a blob.
pub type Content = BoxStream<'static, Result<Bytes, BlobError>>;

/// The store's intervals and timeouts. The simulation shortens them.
#[derive(Clone, Copy)]
pub struct Timing {
    /// The interval between comparisons of records and files.
    pub pass: Duration,
    /// How long a writer collects confirmations before it asks again.
    pub round: Duration,
    /// How long a new file is kept without a record, and how long an idle upload is kept. It must exceed one round plus one commit.
    pub hold: Duration,
    /// How long to keep a file or object whose record this node has never seen, as happens after restoring an older backup.
    pub unknown_kept: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            pass: Duration::from_secs(3),
            round: Duration::from_mins(5),
            hold: Duration::from_mins(15),
            unknown_kept: Duration::from_hours(24),
        }
    }
}

/// The settings of one node's store.
pub struct StoreSettings {
    /// The local blob directory. With a bucket, it holds only uploads.
    pub directory: Directory,
    /// If set, blobs are stored in this bucket instead of on the nodes.
    pub bucket: Option<Bucket>,
    /// Opens connections to other nodes.
    pub connect: Connect,
    /// The intervals and timeouts.
    pub timing: Timing,
}

/// One node's part of the store.
pub struct BlobStore {
    consensus: Consensus,
    settings: StoreSettings,
    uploads: uploads::Uploads,
    receiving: Semaphore,
    /// The earliest time at which each file may be removed. [`Timing::unknown_kept`] applies to files without an entry.
    kept_until: Mutex<BTreeMap<Digest, Instant>>,
    /// Held while a file is fetched, confirmed or removed.
    locks: Mutex<BTreeMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
    /// When `copy` last verified each file. The result is cached for two rounds, because hashing a large file can take longer than one round.
    verified_at: Mutex<BTreeMap<Digest, Instant>>,
    /// Files that were read since they were last hashed.
    served: Mutex<BTreeSet<Digest>>,
    /// The runtime for blob work, which is separate from Raft's runtime.
    runtime: Handle,
    stop: CancellationToken,
}

impl BlobStore {
    /// Starts the store. Its background work runs on the caller's runtime until `stop` is cancelled.
    #[must_use]
    pub fn start(
        consensus: Consensus,
        settings: StoreSettings,
        stop: CancellationToken,
    ) -> Arc<Self> {
        settings.directory.remove_unfinished();
        let store = Arc::new(Self {
            consensus,
            settings,
            uploads: Mutex::default(),
            receiving: Semaphore::new(RECEIVING_MAX),
            kept_until: Mutex::default(),
            locks: Mutex::default(),
            verified_at: Mutex::default(),
            served: Mutex::default(),
            runtime: Handle::current(),
            stop,
        });
        drop(store.spawn(Box::pin(Arc::clone(&store).maintain())));
        store
    }

    /// Spawns `work`, which continues even if the returned future is dropped.
    fn spawn<T: Send + 'static, F: Future<Output = Result<T, BlobError>> + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<T, BlobError>> + use<T, F> {
        let task = self
            .runtime
            .spawn(self.stop.clone().run_until_cancelled_owned(work));
        async {
            task.await
                .ok()
                .flatten()
                .unwrap_or_else(|| Err(BlobError::unavailable("the node is shutting down")))
        }
    }

    async fn on_disk<T: Send + 'static, E: Into<BlobError> + Send + 'static>(
        &self,
        work: impl FnOnce(&Directory) -> Result<T, E> + Send + 'static,
    ) -> Result<T, BlobError> {
        let directory = self.settings.directory.clone();
        self.consensus
            .spawn_blocking(move || work(&directory))
            .await?
            .map_err(Into::into)
    }

    async fn lock(&self, digest: &Digest) -> tokio::sync::OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks
                .get(digest)
                .and_then(Weak::upgrade)
                .unwrap_or_default();
            locks.insert(digest.clone(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    fn hold(&self, digest: &Digest) {
        self.kept_until
            .lock()
            .insert(digest.clone(), Instant::now() + self.settings.timing.hold);
    }

    async fn has_file(&self, digest: &Digest, size: u64) -> Result<bool, BlobError> {
        let digest = digest.clone();
        self.on_disk(move |directory| io::Result::Ok(directory.has(&digest, size)))
            .await
    }
}

/// Every blob whose record can be read.
pub fn records(state: &State) -> impl Iterator<Item = (Digest, Blob)> {
    state
        .table()
        .resources(Blob::KIND, "")
        .filter_map(|row| Some((row.key.id.parse().ok()?, row.read()?)))
}
