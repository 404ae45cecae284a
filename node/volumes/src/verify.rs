//! Finds out which snapshots can be restored in full.

use std::collections::{BTreeMap, HashMap};
use std::io;

use rustic_core::Id;
use rustic_core::repofile::{BlobType, KeyId, Tree};

use crate::blobs::Blobs;
use crate::{DEPTH_MAX, Repository};

/// The maximum number of damaged files that an error message lists.
const NAMED_MAX: usize = 3;

/// Walks trees, and looks at each tree and each chunk once.
struct Walk<'a> {
    blobs: Blobs<'a>,
    /// Whether chunks are read and hashed. If not, a chunk only has to be in the index.
    reads_chunks: bool,
    is_complete: HashMap<Id, bool>,
}

impl<'a> Walk<'a> {
    fn new(repository: &'a Repository, reads_chunks: bool) -> io::Result<Self> {
        Ok(Self {
            blobs: Blobs::open(repository)?,
            reads_chunks,
            is_complete: HashMap::new(),
        })
    }

    /// Whether a blob and everything below it is intact. Continues after damage, so that every damaged pack is found.
    fn is_complete(&mut self, kind: BlobType, id: Id, depth: usize) -> io::Result<bool> {
        if kind == BlobType::Data && !self.reads_chunks {
            return Ok(self.blobs.pack_of(kind, id).is_some());
        }
        if let Some(known) = self.is_complete.get(&id) {
            return Ok(*known);
        }
        // A snapshot has one level above the volume's own directory.
        let bytes = self
            .blobs
            .read(kind, id)?
            .filter(|_| depth <= DEPTH_MAX + 2);
        let mut is_complete = bytes.is_some();
        if let Some(bytes) = bytes.filter(|_| kind == BlobType::Tree) {
            for node in serde_json::from_slice::<Tree>(&bytes)?.nodes {
                let chunks = node
                    .content
                    .iter()
                    .flatten()
                    .map(|id| (BlobType::Data, **id));
                for (kind, id) in chunks.chain(node.subtree.map(|id| (BlobType::Tree, *id))) {
                    is_complete &= self.is_complete(kind, id, depth + 1)?;
                }
            }
        }
        self.is_complete.insert(id, is_complete);
        Ok(is_complete)
    }
}

impl Repository {
    /// The root tree of each readable snapshot, by the snapshot's id.
    fn trees(&self) -> io::Result<BTreeMap<String, Id>> {
        let snapshots =
            self.retry_after_damage(|| self.checked(self.open(false)?.get_all_snapshots()))?;
        Ok(snapshots
            .iter()
            .map(|it| (it.id.to_hex().to_string(), *it.tree))
            .collect())
    }

    /// Checks the snapshots, records the results, and returns the complete snapshots. They are recorded as intact only if chunks were read.
    pub(crate) fn check_snapshots(
        &self,
        ids: &[String],
        reads_chunks: bool,
    ) -> io::Result<Vec<String>> {
        let trees = self.trees()?;
        let mut walk = Walk::new(self, reads_chunks)?;
        let mut complete = Vec::new();
        for id in ids {
            let is_complete = trees
                .get(id)
                .map_or(Ok(false), |tree| walk.is_complete(BlobType::Tree, *tree, 0))?;
            let mut findings = self.backend.draft.findings.lock();
            if is_complete {
                complete.push(id.clone());
                findings
                    .intact_snapshots
                    .extend(reads_chunks.then(|| id.clone()));
            } else if !findings.damaged_snapshots.contains(id) {
                findings.damaged_snapshots.push(id.clone());
            }
        }
        Ok(complete)
    }

    /// Adds the kept snapshots that need a missing or damaged file to the findings. Returns whether there are any.
    pub(crate) fn find_incomplete_snapshots(&self) -> io::Result<bool> {
        let kept = &self.volume.kept_snapshots;
        Ok(self.check_snapshots(kept, false)?.len() < kept.len())
    }

    fn read_back(&self, ids: &[String]) -> io::Result<()> {
        if self.check_snapshots(ids, true)?.len() == ids.len() {
            return Ok(());
        }
        self.find_incomplete_snapshots()?;
        let damaged = Vec::from_iter(
            self.backend
                .draft
                .damaged
                .lock()
                .iter()
                .take(NAMED_MAX)
                .cloned(),
        );
        Err(io::Error::other(match damaged.is_empty() {
            true => "some of its data is missing from the repository".to_owned(),
            false => format!(
                "some of its data is missing or damaged. Later backups do not use the damaged files, which include {}",
                damaged.join(", ")
            ),
        }))
    }

    /// Reads all data of the volume's `tree`, or with `verifies_all` of every kept snapshot.
    pub fn verify(&self) -> io::Result<()> {
        let of_tree = self
            .trees()?
            .into_iter()
            .filter(|(_, tree)| tree.to_hex().as_str() == self.volume.tree);
        let ids = match self.volume.verifies_all {
            true => self.volume.kept_snapshots.clone(),
            false => of_tree.map(|(id, _)| id).collect(),
        };
        if ids.is_empty()
            || self
                .checked(self.open(false)?.list::<KeyId>())?
                .next()
                .is_none()
        {
            self.find_incomplete_snapshots()?;
            return Err(io::Error::other(
                "its snapshot or the repository's key is missing",
            ));
        }
        self.read_back(&ids)
    }

    /// Reads the last pass back, if the repository is known to have a damaged file.
    pub fn verify_if_damaged(&self) -> io::Result<()> {
        match self.backend.last_draft().filter(|_| self.volume.has_damage) {
            Some(draft) => self.read_back(&[draft.to_hex().to_string()]),
            None => Ok(()),
        }
    }
}
