//! Opens the repository of one volume, and copies a directory into it or out of it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::agent::{Findings, SavedVolume, StepVolume};
use rustic_core::jiff::{Timestamp, Zoned};
use rustic_core::repofile::{BlobType, Chunker, KeyId, SnapshotFile, SnapshotId, SnapshotSummary};
use rustic_core::{
    ConfigOptions, Credentials, FileType, KeyOptions, OpenStatus, RepairIndexOptions,
    RepositoryBackends, RepositoryOptions, RusticResult, TreeId,
};

use crate::archive::Archiver;
use crate::backend::{Backend, Draft};
use crate::blobs::{Blobs, Index, pack_in};
use crate::encryption::{master_key, summary};
use crate::fingerprints::Fingerprints;
use crate::restore::Reader;
use crate::source::{Reading, Walk};
use crate::{CHUNK_BYTES, PACK_BYTES, Progress, ROOT, Storage, failed, packs};

/// A file changed within this time before a pass is read again by the next pass. This covers the granularity of file times, and a
/// write that has set the time but not yet copied its bytes.
const SETTLING: Duration = Duration::from_secs(2);

/// A handle to one volume's restic repository. Each operation opens the repository again.
#[derive(Clone)]
pub struct Repository {
    pub(crate) backend: Arc<Backend>,
    pub(crate) volume: StepVolume,
}

/// One incremental copy of a directory into the repository, prepared but not started.
pub struct Pass {
    of: Repository,
    indexed: Index,
    root: File,
    parent: Option<SnapshotFile>,
    settled_before: Timestamp,
}

impl Repository {
    /// Creates the handle without any I/O.
    pub fn new(
        storage: impl Storage,
        volume: StepVolume,
        draft: Arc<Draft>,
        progress: Arc<Progress>,
    ) -> Self {
        Self {
            backend: Arc::new(Backend::new(Arc::new(storage), draft, progress)),
            volume,
        }
    }

    /// Returns the damage and other results that operations have recorded since the last call, even if they failed.
    #[must_use]
    pub fn take_findings(&self) -> Findings {
        std::mem::take(&mut self.backend.draft.findings.lock())
    }

    /// Retries `work` as long as each failure finds another damaged file. The first failure is always retried, because a
    /// concurrent prune may have replaced an index file.
    pub(crate) fn retry_after_damage<T>(&self, work: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let mut damaged_before = None;
        loop {
            let result = work();
            if result.is_ok() || self.backend.progress.check().is_err() {
                return result;
            }
            let damaged = self.backend.draft.damaged.lock().len();
            if damaged_before.replace(damaged) == Some(damaged) {
                return result;
            }
        }
    }

    /// Makes the index list exactly the packs that are present and not known to be damaged.
    pub(crate) fn repair_index(
        &self,
        open: &rustic_core::Repository<OpenStatus>,
    ) -> io::Result<()> {
        let repair = || {
            self.retry_after_damage(|| {
                self.checked(open.repair_index(&RepairIndexOptions::default(), false))
            })
        };
        self.backend.take_read_packs();
        repair()?;
        // The repair reads the packs that the index lacks or misdescribes. Check them, because a prune would delete a pack with a bad header.
        let read = self.backend.take_read_packs();
        for pack in &read {
            self.checked(self.backend.inspect(FileType::Pack, pack))?;
        }
        if read.is_empty() { Ok(()) } else { repair() }
    }

    /// Converts a `rustic_core` result. An abort takes precedence, because its reason is clearer and the library may report no error.
    pub(crate) fn checked<T>(&self, result: RusticResult<T>) -> io::Result<T> {
        self.backend.progress.check().and(result.map_err(failed))
    }

    pub(crate) fn open(&self, may_create: bool) -> io::Result<rustic_core::Repository<OpenStatus>> {
        let (backends, key) = (
            RepositoryBackends::new(self.backend.clone(), None),
            Credentials::Masterkey(master_key(&self.volume.password)),
        );
        let closed = self.checked(rustic_core::Repository::new(
            &RepositoryOptions::default().no_cache(true),
            &backends,
        ))?;
        if self.checked(closed.config_id())?.is_some() {
            self.checked(self.backend.list_damaged())?;
            return self.checked(closed.open(&key));
        }
        if !may_create || !self.volume.kept_snapshots.is_empty() {
            return Err(io::Error::other(format!(
                "the repository of {} is missing at its destination; check the URL in `quorate volume destination ls`, or for `cluster` copy its blobs into a node's blob-dir. \
                 If the repository is gone for good, remove its backups from the list with `quorate volume forget`",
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

    /// Prepares a pass, doing all work that does not need the containers paused. Chunks whose pack is missing will be stored again.
    pub fn prepare(&self, directory: &Path) -> io::Result<Pass> {
        let open = self.open(true)?;
        if self.checked(open.list::<KeyId>())?.next().is_none() {
            self.checked(open.add_key(&self.volume.password, &KeyOptions::default()))?;
        }
        let draft = self.backend.last_draft().map(|id| id.to_hex().to_string());
        let is_first_pass = draft.is_none();
        if is_first_pass {
            self.repair_index(&open)?;
        }
        let indexed = self.checked(open.to_indexed())?;
        let stored = Vec::from_iter(
            self.checked(indexed.list::<SnapshotId>())?
                .map(|id| id.to_hex().to_string()),
        );
        let parent = draft.or_else(|| {
            self.volume
                .kept_snapshots
                .last()
                .filter(|id| stored.contains(id))
                .cloned()
        });
        // Without a parent, every file is read.
        let parent = parent.and_then(|id| indexed.get_snapshot_from_str(&id, |_| true).ok());
        if is_first_pass
            && let Some(parent) = &parent
            && self.set_aside_damaged_trees(&indexed, parent.tree)?
        {
            // The index still lists the damaged packs, so the pass would not store their trees again.
            drop(indexed);
            return self.prepare(directory);
        }
        let (root, settled_before) = (File::open(directory)?, Timestamp::now() - SETTLING);
        // Flush dirty pages, because a write through a memory mapping updates the file's times only if its page was clean.
        rustix::fs::syncfs(&root)?;
        Ok(Pass {
            indexed,
            of: self.clone(),
            root,
            parent,
            settled_before,
        })
    }

    /// Reads all trees from `top` down, and sets aside the packs of those that are damaged. Returns whether it has found new damage.
    fn set_aside_damaged_trees(&self, index: &Index, top: TreeId) -> io::Result<bool> {
        let damaged_before = self.backend.draft.damaged.lock().len();
        let mut unread = vec![top];
        let mut seen = BTreeSet::new();
        while let Some(id) = unread.pop() {
            if let Ok(tree) = index.get_tree(&id) {
                let subtrees = tree.nodes.iter().filter_map(|it| it.subtree);
                unread.extend(subtrees.filter(|it| seen.insert(*it)));
            } else if let Some(pack) = pack_in(index, BlobType::Tree, *id) {
                self.checked(self.backend.inspect(FileType::Pack, &pack))?;
            }
        }
        Ok(self.backend.draft.damaged.lock().len() > damaged_before)
    }

    /// Writes the last pass's snapshot to the repository, which makes it a backup.
    pub fn publish(&self) -> io::Result<()> {
        let id = self.backend.last_draft().ok_or_else(|| {
            io::Error::other("cannot publish the backup, because no files have been copied yet")
        })?;
        self.checked(self.backend.publish(&id))
    }

    /// Makes the directory equal to the volume's `tree`, durably. Nothing else may write there. It can be repeated after an interruption.
    pub fn load(&self, directory: &Path, needs_reserve: bool) -> io::Result<()> {
        let blobs = Blobs::open(self)?;
        let result = Reader::new(&blobs, directory).load(needs_reserve);
        self.backend.progress.check()?;
        if blobs.has_failed() {
            self.find_incomplete_snapshots()?;
        }
        result
    }
}

impl Pass {
    /// Stores what has changed since the last pass. `reading` is dropped when the directory has been read, which is before all is stored.
    pub fn save(self, job: &str, reading: Reading) -> io::Result<SavedVolume> {
        let backend = &self.of.backend;
        let mut snapshot = self.new_snapshot(job);
        let mut sizes = SnapshotSummary::default();
        let known = backend.draft.fingerprints.lock().take();
        let mut fingerprints = known.map_or_else(Fingerprints::new, Ok)?;
        let parent = self.parent.as_ref().map(|it| it.tree);
        let walk = Walk::new(
            self.root,
            self.settled_before,
            Arc::clone(&backend.progress),
            reading,
        );
        snapshot.tree = packs::store(&self.of, |packer| {
            Archiver::new(&self.of, &self.indexed, &mut fingerprints, packer)?
                .archive(walk, parent, &mut sizes)
        })?;
        *backend.draft.fingerprints.lock() = Some(fingerprints);
        sizes.backup_end = Zoned::now();
        snapshot.summary = Some(sizes);
        self.of
            .checked(self.indexed.save_snapshots(vec![snapshot.clone()]))?;
        let id = backend
            .last_draft()
            .ok_or_else(|| io::Error::other("the snapshot was not saved"))?;
        snapshot.id = id.into();
        Ok(summary(&snapshot))
    }

    /// The pass's snapshot, without its content.
    fn new_snapshot(&self, job: &str) -> SnapshotFile {
        let mut snapshot = SnapshotFile {
            hostname: self.of.volume.name.clone(),
            parent: self.parent.as_ref().map(|it| it.id),
            ..SnapshotFile::default()
        };
        snapshot.paths.add(format!("/{ROOT}"));
        snapshot.tags.add(job.to_owned());
        for tag in &self.of.volume.tags {
            snapshot.tags.add(tag.clone());
        }
        snapshot
    }
}
