//! What can be done with the repository of one volume. Nothing else may use it meanwhile.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::{Span, Timestamp};
use quorate_proto::agent::{SavedVolume, StepVolume};
use rustic_core::repofile::{Chunker, KeyId, MasterKey, SnapshotFile, SnapshotId};
use rustic_core::{
    BackupOptions, ConfigOptions, Credentials, IndexedFullStatus, IndexedIdsStatus, KeyOptions,
    LimitOption, LsOptions, OpenStatus, PruneOptions, RepairIndexOptions, RepositoryBackends,
    RepositoryOptions, RusticResult,
};
use serde_json::json;
use sha2::{Digest as _, Sha512};

use crate::backend::{Backend, Draft};
use crate::restore::Reader;
use crate::source::{Reading, Source};
use crate::{CHUNK_BYTES, Progress, ROOT, Storage, failed};

/// Several are in memory at once, in the agent and in the node.
const PACK_BYTES: usize = 16 << 20;
/// Covers the granularity of file times, and a write that has set the time and not yet copied its bytes.
const SETTLING: Duration = Duration::from_secs(2);

/// It is opened anew for each operation.
#[derive(Clone)]
pub struct Repository {
    backend: Arc<Backend>,
    volume: StepVolume,
}

/// One copy of a directory, ready to begin.
pub struct Pass {
    of: Repository,
    indexed: rustic_core::Repository<IndexedIdsStatus>,
    root: File,
    parent: Option<String>,
    settled_before: Timestamp,
}

/// The password is random, so the key can follow from it. That saves the 128 MiB of scrypt at every start.
fn master_key(password: &str) -> MasterKey {
    let bytes = Sha512::digest(format!("restic master key {password}"));
    let [encrypt, k, r] =
        [&bytes[..32], &bytes[32..48], &bytes[48..]].map(|part| STANDARD.encode(part));
    serde_json::from_value(json!({"encrypt": encrypt, "mac": {"k": k, "r": r}}))
        .expect("it is restic's form of a key")
}

impl Repository {
    /// Reads nothing yet.
    pub fn new(
        storage: impl Storage,
        volume: StepVolume,
        draft: Arc<Draft>,
        progress: Arc<Progress>,
    ) -> Self {
        Self {
            backend: Arc::new(Backend::new(Box::new(storage), draft, progress)),
            volume,
        }
    }

    /// The reason of an abort is the better error, and there may be no other.
    fn checked<T>(&self, result: RusticResult<T>) -> io::Result<T> {
        self.backend.progress.check().and(result.map_err(failed))
    }

    fn open(&self, may_create: bool) -> io::Result<rustic_core::Repository<OpenStatus>> {
        let (backends, key) = (
            RepositoryBackends::new(self.backend.clone(), None),
            Credentials::Masterkey(master_key(&self.volume.password)),
        );
        let closed = self.checked(rustic_core::Repository::new(
            &RepositoryOptions::default().no_cache(true),
            &backends,
        ))?;
        if self.checked(closed.config_id())?.is_some() {
            return self.checked(closed.open(&key));
        }
        if !may_create || !self.volume.kept_snapshots.is_empty() {
            return Err(io::Error::other(format!(
                "the repository of {} is missing at its destination; check the URL in `quorate volume destination ls`, or for `cluster` copy its blobs into a node's blob-dir",
                self.volume.name
            )));
        }
        let mut config = ConfigOptions::default()
            .set_chunker(Chunker::FixedSize)
            .set_extra_verify(false)
            .set_datapack_growfactor(0)
            .set_treepack_growfactor(0);
        [config.set_chunk_size, config.set_datapack_size] =
            [CHUNK_BYTES, PACK_BYTES].map(|bytes| bytes.to_string().parse().ok());
        self.checked(closed.init(&key, &KeyOptions::default(), &config))
    }

    /// Does all that needs no pause. Chunks whose pack is missing will be stored again.
    pub fn prepare(&self, directory: &Path) -> io::Result<Pass> {
        let open = self.open(true)?;
        if self.checked(open.list::<KeyId>())?.next().is_none() {
            self.checked(open.add_key(&self.volume.password, &KeyOptions::default()))?;
        }
        let draft = self.backend.last_draft().map(|id| id.to_hex().to_string());
        if draft.is_none() {
            self.checked(open.repair_index(&RepairIndexOptions::default(), false))?;
        }
        let indexed = self.checked(open.to_indexed_ids())?;
        // The library takes a parent's trees for present. Without a parent, every file is read.
        let is_whole = |id: &&String| {
            let root = indexed.node_from_snapshot_path(id, |_| true);
            root.is_ok_and(|root| {
                indexed
                    .ls(&root, &LsOptions::default())
                    .is_ok_and(|mut nodes| nodes.all(|it| it.is_ok()))
            })
        };
        let stored = Vec::from_iter(
            self.checked(indexed.list::<SnapshotId>())?
                .map(|id| id.to_hex().to_string()),
        );
        let parent = draft.or_else(|| {
            self.volume
                .kept_snapshots
                .last()
                .filter(|id| stored.contains(id))
                .filter(is_whole)
                .cloned()
        });
        let (root, settled_before) = (File::open(directory)?, Timestamp::now() - SETTLING);
        // A write through a memory mapping sets the file's times only if its page was clean.
        rustix::fs::syncfs(&root)?;
        Ok(Pass {
            indexed,
            of: self.clone(),
            root,
            parent,
            settled_before,
        })
    }

    /// Makes the last pass a backup.
    pub fn publish(&self) -> io::Result<()> {
        let id = self
            .backend
            .last_draft()
            .ok_or_else(|| io::Error::other("nothing was copied"))?;
        self.checked(self.backend.publish(&id))
    }

    fn read<T>(
        &self,
        indexed: rustic_core::Repository<IndexedFullStatus>,
        read: impl FnOnce(Reader<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let result = read(Reader::new(&indexed, &self.backend.progress));
        self.backend.progress.check().and(result)
    }

    /// Makes the directory equal to the volume's `tree`, durably. Nothing else may write there. It can be repeated after an interruption.
    pub fn load(&self, directory: &Path, needs_reserve: bool) -> io::Result<()> {
        // The first needs no index files, and the second tolerates a truncated pack of another backup.
        let indexed = self
            .open(false)?
            .to_indexed_checked()
            .or_else(|_| self.checked(self.open(false)?.to_indexed()))?;
        self.read(indexed, |reader| {
            reader.load(&self.volume, directory, needs_reserve)
        })
    }

    /// Reads all of the volume's `tree`, and what plain restic needs to find it.
    pub fn verify(&self) -> io::Result<()> {
        let open = self.open(false)?;
        let snapshots = self.checked(open.get_all_snapshots())?;
        if !snapshots
            .iter()
            .any(|it| it.tree.to_hex().as_str() == self.volume.tree)
            || self.checked(open.list::<KeyId>())?.next().is_none()
        {
            return Err(io::Error::other(
                "its snapshot or the repository's key is missing",
            ));
        }
        self.read(self.checked(open.to_indexed())?, |reader| {
            reader.verify(&self.volume.tree)
        })
    }

    /// Reads the last pass back, if the repository is known to have a damaged file.
    pub fn verify_if_damaged(&self) -> io::Result<()> {
        let Some(draft) = self.backend.last_draft().filter(|_| self.volume.has_damage) else {
            return Ok(());
        };
        let open = self.open(false)?;
        let tree = self
            .checked(open.get_snapshot_from_str(&draft.to_hex(), |_| true))?
            .tree;
        self.read(self.checked(open.to_indexed())?, |reader| {
            reader.verify(&tree.to_hex())
        })
    }

    /// Deletes the snapshots of the forgotten jobs, and the data that no other snapshot has.
    pub fn prune(&self) -> io::Result<()> {
        let open = self.open(true)?;
        let snapshots = self.checked(open.get_all_snapshots())?;
        if let Some(id) = self
            .volume
            .kept_snapshots
            .iter()
            .find(|id| snapshots.iter().all(|it| it.id.to_hex().as_str() != *id))
        {
            return Err(io::Error::other(format!(
                "the snapshot {id:.8} is missing; put it back, or delete its backup"
            )));
        }
        let forgotten = snapshots.iter().filter(|it| {
            self.volume
                .forgotten_jobs
                .iter()
                .any(|job| it.tags.contains(job))
        });
        self.checked(open.delete_snapshots(&Vec::from_iter(forgotten.map(|it| it.id))))?;
        self.checked(open.repair_index(&RepairIndexOptions::default(), false))?;
        let options = PruneOptions::default()
            .instant_delete(true)
            .keep_delete(Span::new())
            .fast_repack(true);
        // Each thread holds a pack, and urgent steps need the global pool.
        let pool = rayon::ThreadPoolBuilder::new()
            .num_threads(2)
            .build()
            .map_err(io::Error::other)?;
        // Deleting comes before repacking, which needs room.
        for options in [
            options.clone().max_repack(LimitOption::Percentage(0)),
            options.max_repack(LimitOption::Percentage(50)),
        ] {
            let plan = self.checked(open.prune_plan(&options))?;
            self.checked(pool.install(|| open.prune(&options, plan)))?;
        }
        Ok(())
    }
}

impl Pass {
    /// Stores what has changed since the last pass. `reading` is dropped when the directory has been read, which is before all is stored.
    pub fn save(self, job: &str, reading: Reading) -> io::Result<SavedVolume> {
        let mut options = BackupOptions::default().no_scan(true);
        (options.parent_opts.force, options.parent_opts.parents) =
            (self.parent.is_none(), Vec::from_iter(self.parent));
        // The library has this inverted: only so does it compare inodes.
        options.parent_opts.ignore_inode = true;
        let mut snapshot = SnapshotFile {
            hostname: self.of.volume.name.clone(),
            ..SnapshotFile::default()
        };
        snapshot.tags.add(job.to_owned());
        let source = Source::new(
            self.root,
            self.settled_before,
            Arc::clone(&self.of.backend.progress),
            reading,
        );
        let saved = self.of.checked(self.indexed.archive(
            &options,
            &source,
            snapshot,
            &[Path::new("/").join(ROOT)],
        ))?;
        let summary = saved.summary.unwrap_or_default();
        Ok(SavedVolume {
            snapshot: saved.id.to_hex().to_string(),
            tree: saved.tree.to_hex().to_string(),
            bytes: summary.total_bytes_processed,
            added_bytes: summary.data_added_packed,
        })
    }
}
