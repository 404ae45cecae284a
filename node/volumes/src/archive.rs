//! Turns the walk of a directory into chunks and trees, and stores those that the repository lacks.
//!
//! The work proceeds in *batches* of nodes and chunks. The chunks of a batch are read, hashed, compressed and encrypted on all
//! cores. They are then packed in the order of the walk, so that a restore reads each pack from start to end.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use rayon::iter::{IntoParallelIterator as _, ParallelIterator as _};
use rayon::{ThreadPool, ThreadPoolBuilder};
use rustic_core::repofile::{BlobType, Node, SnapshotSummary, Tree};
use rustic_core::{DataId, Id, TreeId};

use crate::blobs::{Index, pack_in};
use crate::fingerprints::{Fingerprint, Fingerprints};
use crate::packs::{Packer, SealedBlob};
use crate::source::{Content, DirectoryEntry, Walk};
use crate::{CHUNK_BYTES, EMPTY_TREE, EMPTY_TREE_HALVES, Hash, Repository, sha256};

/// The size of a batch. It limits the open files, and the chunks in memory to 8 MiB.
const BATCH_ITEMS: usize = 64;

/// A part of a batch. The chunks of a file follow its node.
enum Item<C> {
    /// A node and its depth in the snapshot.
    Node(Box<Node>, usize),
    Chunk(C),
}

/// A file, and the offset of a chunk in that file.
type UnreadChunk = (Arc<Content>, u64);

struct ReadChunk {
    hash: Hash,
    new_fingerprint: Option<Fingerprint>,
    /// `None` if the repository has the chunk.
    blob: Option<SealedBlob>,
}

/// Builds the trees of one snapshot.
pub(crate) struct Archiver<'a, 'p> {
    repository: &'a Repository,
    index: &'a Index,
    fingerprints: &'a mut Fingerprints,
    packer: &'a mut Packer<'p>,
    /// A separate pool, because the threads of the global pool may be waiting for another job's destination.
    pool: ThreadPool,
    batch: Vec<Item<UnreadChunk>>,
    /// The nodes of each unfinished tree, from the top down. The last node of a tree is the directory of the next tree.
    open_trees: Vec<Vec<Node>>,
}

impl<'a, 'p> Archiver<'a, 'p> {
    pub(crate) fn new(
        repository: &'a Repository,
        index: &'a Index,
        fingerprints: &'a mut Fingerprints,
        packer: &'a mut Packer<'p>,
    ) -> io::Result<Self> {
        Ok(Self {
            repository,
            index,
            fingerprints,
            packer,
            pool: ThreadPoolBuilder::new().build().map_err(io::Error::other)?,
            batch: Vec::new(),
            open_trees: vec![Vec::new()],
        })
    }

    /// Returns the snapshot's top tree, and adds its sizes to `summary`. Files that are unchanged since `parent` are not read.
    pub(crate) fn archive(
        mut self,
        walk: Walk,
        parent: Option<TreeId>,
        summary: &mut SnapshotSummary,
    ) -> io::Result<TreeId> {
        let mut parents = vec![self.nodes_of(parent)];
        for DirectoryEntry {
            mut node,
            depth,
            content,
        } in walk
        {
            parents.truncate(depth + 1);
            let old = parents[depth].remove(&node.name);
            let mut unread = None;
            if node.is_dir() {
                parents.push(self.nodes_of(old.and_then(|it| it.subtree)));
                summary.total_dirs_processed += 1;
            } else {
                summary.total_files_processed += 1;
                summary.total_bytes_processed += node.meta.size;
                if let Some(content) = content {
                    let reusable = old.and_then(|old| self.reusable_chunks(old, &node));
                    if reusable.is_none() {
                        unread = Some(Arc::new(content));
                    }
                    node.content = Some(reusable.unwrap_or_default());
                }
            }
            let size = node.meta.size;
            self.push(Item::Node(Box::new(node), depth))?;
            if let Some(content) = unread {
                for offset in (0..size).step_by(CHUNK_BYTES) {
                    self.push(Item::Chunk((Arc::clone(&content), offset)))?;
                }
            }
        }
        // The walk also ends after an error, which this call returns.
        self.finish_batch()?;
        self.close_trees_below(0)?;
        let top = self.close_tree()?;
        summary.data_added = self.packer.plain_bytes;
        summary.data_added_packed = self.packer.stored_bytes;
        Ok(top)
    }

    /// The nodes of a tree of the parent snapshot, by name. If the tree cannot be read, its files count as new.
    fn nodes_of(&self, tree: Option<TreeId>) -> HashMap<String, Node> {
        let tree = tree.and_then(|id| self.index.get_tree(&id).ok());
        let nodes = tree.unwrap_or_default().nodes.into_iter();
        nodes.map(|node| (node.name.clone(), node)).collect()
    }

    /// The chunks of `old`, if the file has not changed and the repository still has them all.
    fn reusable_chunks(&self, old: Node, new: &Node) -> Option<Vec<DataId>> {
        let version = |it: &Node| (it.meta.inode, it.meta.size, it.meta.mtime, it.meta.ctime);
        let is_unchanged = old.is_file() && version(&old) == version(new);
        let is_stored = |id: &DataId| pack_in(self.index, BlobType::Data, **id).is_some();
        old.content
            .filter(|chunks| is_unchanged && chunks.iter().all(is_stored))
    }

    fn push(&mut self, item: Item<UnreadChunk>) -> io::Result<()> {
        self.batch.push(item);
        if self.batch.len() >= BATCH_ITEMS {
            self.finish_batch()?;
        }
        Ok(())
    }

    fn finish_batch(&mut self) -> io::Result<()> {
        self.repository.backend.progress.check()?;
        let batch = std::mem::take(&mut self.batch);
        let items: Vec<io::Result<Item<Vec<ReadChunk>>>> = self.pool.install(|| {
            batch
                .into_par_iter()
                .map(|item| match item {
                    Item::Node(node, depth) => Ok(Item::Node(node, depth)),
                    Item::Chunk((content, offset)) => self.read(&content, offset).map(Item::Chunk),
                })
                .collect()
        });
        for item in items {
            match item? {
                Item::Node(node, depth) => self.add_node(*node, depth)?,
                Item::Chunk(chunks) => chunks.iter().try_for_each(|chunk| self.add_chunk(chunk))?,
            }
        }
        Ok(())
    }

    /// Reads one chunk, and encrypts it if it is new. A chunk with the bytes of an empty directory's tree is split in two, because
    /// `rustic_core` would confuse the two blobs and lose one.
    fn read(&self, content: &Content, offset: u64) -> io::Result<Vec<ReadChunk>> {
        let bytes = content.read_chunk(offset)?;
        let parts: &[&[u8]] = if bytes == EMPTY_TREE {
            &EMPTY_TREE_HALVES
        } else {
            &[&bytes]
        };
        let chunk = |bytes: &&[u8]| {
            let (hash, new_fingerprint) = self.fingerprints.hash(bytes);
            let blob = self.seal_if_new(BlobType::Data, hash, bytes)?;
            Ok(ReadChunk {
                hash,
                new_fingerprint,
                blob,
            })
        };
        parts.iter().map(chunk).collect()
    }

    fn seal_if_new(
        &self,
        kind: BlobType,
        hash: Hash,
        bytes: &[u8],
    ) -> io::Result<Option<SealedBlob>> {
        if self.packer.has(kind, hash) || pack_in(self.index, kind, Id::new(hash)).is_some() {
            return Ok(None);
        }
        SealedBlob::new(&self.repository.volume.password, bytes).map(Some)
    }

    fn add_node(&mut self, node: Node, depth: usize) -> io::Result<()> {
        self.close_trees_below(depth)?;
        if node.is_dir() {
            self.open_trees.push(Vec::new());
        }
        self.open_trees[depth].push(node);
        Ok(())
    }

    fn add_chunk(&mut self, chunk: &ReadChunk) -> io::Result<()> {
        if let Some(fingerprint) = chunk.new_fingerprint {
            self.fingerprints.remember(fingerprint, chunk.hash);
        }
        if let Some(blob) = &chunk.blob {
            self.packer.add(BlobType::Data, chunk.hash, blob)?;
        }
        let chunks = self.last_node().content.get_or_insert_default();
        chunks.push(Id::new(chunk.hash).into());
        Ok(())
    }

    fn last_node(&mut self) -> &mut Node {
        self.open_trees
            .last_mut()
            .and_then(|nodes| nodes.last_mut())
            .expect("a node is added before its chunks and its children")
    }

    fn close_trees_below(&mut self, depth: usize) -> io::Result<()> {
        while self.open_trees.len() > depth + 1 {
            let tree = self.close_tree()?;
            self.last_node().subtree = Some(tree);
        }
        Ok(())
    }

    /// Stores the deepest unfinished tree.
    fn close_tree(&mut self) -> io::Result<TreeId> {
        let nodes = self.open_trees.pop().unwrap_or_default();
        let mut bytes = serde_json::to_vec(&Tree { nodes })?;
        bytes.push(b'\n');
        let hash = sha256(&bytes);
        if let Some(blob) = self.seal_if_new(BlobType::Tree, hash, &bytes)? {
            self.packer.add(BlobType::Tree, hash, &blob)?;
        }
        Ok(Id::new(hash).into())
    }
}
