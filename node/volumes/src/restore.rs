//! Restores a snapshot into a directory, writing only what differs from the previously restored snapshot. Snapshots are
//! untrusted: no name or symlink in them may lead outside the directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustic_core::repofile::{BlobType, Node, NodeType, Tree};
use rustic_core::{DataId, TreeId};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use crate::blobs::Blobs;
use crate::{
    CHUNK_BYTES, DEPTH_MAX, EMPTY_TREE, EMPTY_TREE_HALVES, Progress, ROOT, failed, id_of, metadata,
};

const BLOCK_BYTES: usize = 4096;
/// The maximum number of parts of a large file that are fetched concurrently.
const PARTS_MAX: usize = 4;
const PART_MIN_CHUNKS: usize = 32;
/// Free space to reserve, in addition to a tenth of the volume's size, for the volume's last changes and for the task.
const RESERVE_BYTES: u64 = 64 << 20;

/// The maximum number of skipped paths that a report lists. The report's count includes all of them.
const SKIPPED_NAMED_MAX: usize = 200;

type Children = BTreeMap<OsString, Node>;
/// The first restored path of each hard-linked file, keyed by device, inode and content.
type Links = BTreeMap<(u64, u64, Vec<DataId>), PathBuf>;

pub(crate) struct Reader<'a> {
    blobs: &'a Blobs<'a>,
    /// The directory to restore into.
    directory: &'a Path,
    progress: &'a Progress,
    zeros: DataId,
    /// The ids of [`EMPTY_TREE_HALVES`].
    empty_tree: [DataId; 2],
}

fn damaged(what: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("the repository is damaged: {what}"))
}

fn chunks(node: Option<&Node>) -> &[DataId] {
    node.and_then(|node| node.content.as_deref())
        .unwrap_or_default()
}

/// Returns `old` if that file can be updated in place.
fn reusable<'n>(new: &Node, old: Option<&'n Node>) -> Option<&'n Node> {
    old.filter(|old| old.is_file() && old.meta.links <= 1 && new.meta.links <= 1)
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    }
}

impl<'a> Reader<'a> {
    pub(crate) fn new(blobs: &'a Blobs<'a>, directory: &'a Path) -> Self {
        Self {
            blobs,
            directory,
            progress: &blobs.of.backend.progress,
            zeros: id_of(&vec![0; CHUNK_BYTES]).into(),
            empty_tree: EMPTY_TREE_HALVES.map(|half| id_of(half).into()),
        }
    }

    /// Records a file or a directory that the backup no longer has in full, or fails if the restore has to be complete.
    fn skip(&self, path: &Path) -> io::Result<()> {
        let path = Path::new("/").join(path.strip_prefix(self.directory).unwrap_or(path));
        if !self.blobs.of.volume.skips_damage {
            return Err(damaged(format!(
                "the content of {path:?} is missing or cannot be read. To restore all other files, use --skip-damaged"
            )));
        }
        let mut findings = self.blobs.of.backend.draft.findings.lock();
        findings.skipped_count += 1;
        if findings.skipped_paths.len() < SKIPPED_NAMED_MAX {
            findings.skipped_paths.push(path.display().to_string());
        }
        Ok(())
    }

    /// The entries of a tree; empty if the tree cannot be read.
    fn children(&self, tree: Option<TreeId>, depth: usize) -> io::Result<Children> {
        Ok(self.read_tree(tree, depth)?.unwrap_or_default())
    }

    fn read_tree(&self, tree: Option<TreeId>, depth: usize) -> io::Result<Option<Children>> {
        let Some(bytes) = tree.map_or(Ok(None), |id| {
            self.blobs.read_or_salvage(BlobType::Tree, *id)
        })?
        else {
            return Ok(None);
        };
        let nodes = serde_json::from_slice::<Tree>(&bytes)
            .map_err(damaged)?
            .nodes;
        let children = Children::from_iter(
            nodes
                .into_iter()
                .map(|node| (node.name().into_owned(), node)),
        );
        match children
            .keys()
            .find(|name| Path::new(name).file_name() != Some(name) || depth > DEPTH_MAX)
        {
            Some(name) => Err(damaged(format!("it has a file named {name:?}"))),
            None => Ok(Some(children)),
        }
    }

    fn root(&self, tree: &str) -> io::Result<Node> {
        let mut top = self.children(Some(tree.parse().map_err(failed)?), 0)?;
        top.remove(std::ffi::OsStr::new(ROOT))
            .filter(Node::is_dir)
            .ok_or_else(|| damaged("the backup's top directory is missing or cannot be read"))
    }

    /// Calls `visit` with each node below `new`, and the node that `old` has in its place.
    fn walk(
        &self,
        (new, old): (&Node, Option<&Node>),
        depth: usize,
        visit: &mut dyn FnMut(&Node, Option<&Node>) -> io::Result<()>,
    ) -> io::Result<()> {
        let before = self.children(old.and_then(|it| it.subtree), depth)?;
        for (name, node) in self.children(new.subtree, depth)? {
            visit(&node, before.get(&name))?;
            self.walk((&node, before.get(&name)), depth + 1, visit)?;
        }
        Ok(())
    }

    pub(crate) fn load(&self, needs_reserve: bool) -> io::Result<()> {
        let volume = &self.blobs.of.volume;
        let directory = self.directory;
        let (new, old) = (
            self.root(&volume.tree)?,
            (!volume.loaded_tree.is_empty())
                .then(|| self.root(&volume.loaded_tree))
                .transpose()?,
        );
        // Clear the leftovers of an interrupted attempt, which would count against the free space.
        if old.is_none() {
            fs::read_dir(directory)?.try_for_each(|entry| remove(&entry?.path()))?;
        }
        if needs_reserve {
            self.check_space((&new, old.as_ref()), directory)?;
        }
        let handle = File::open(directory)?;
        self.write_directory(directory, (&new, old.as_ref()), 0, &mut Links::new())?;
        metadata::apply(directory, &new)?;
        Ok(rustix::fs::syncfs(handle)?)
    }

    fn check_space(&self, roots: (&Node, Option<&Node>), directory: &Path) -> io::Result<()> {
        let on_disk = |node: &Node| {
            let holes = chunks(Some(node))
                .iter()
                .filter(|id| **id == self.zeros)
                .count()
                * CHUNK_BYTES;
            node.meta
                .size
                .saturating_sub(holes as u64)
                .saturating_add(BLOCK_BYTES as u64)
                / node.meta.links.max(1)
        };
        let mut needed = RESERVE_BYTES;
        self.walk(roots, 0, &mut |new, old| {
            needed = needed
                .saturating_add(on_disk(new).saturating_sub(old.map_or(0, on_disk)))
                .saturating_add(on_disk(new) / 10);
            Ok(())
        })?;
        let free = rustix::fs::statvfs(directory).map(|disk| disk.f_bavail * disk.f_frsize)?;
        if free < needed {
            return Err(io::Error::other(format!(
                "the disk has {} MiB free, and the copy needs {} MiB with its reserve",
                free >> 20,
                needed >> 20
            )));
        }
        Ok(())
    }

    fn write_directory(
        &self,
        directory: &Path,
        (new, old): (&Node, Option<&Node>),
        depth: usize,
        links: &mut Links,
    ) -> io::Result<()> {
        let Some(wanted) = self.read_tree(new.subtree, depth)? else {
            return self.skip(directory);
        };
        let before = self.children(old.and_then(|it| it.subtree), depth)?;
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if !wanted.get(&entry.file_name()).is_some_and(|node| {
                node.is_dir() && kind.is_dir() || node.is_file() && kind.is_file()
            }) {
                remove(&entry.path())?;
            }
        }
        for (name, node) in &wanted {
            let path = directory.join(name);
            let old = before.get(name).filter(|_| path.exists());
            let special = |kind, device| mknodat(CWD, &path, kind, Mode::empty(), device);
            match node.node_type {
                NodeType::Dir => {
                    fs::create_dir_all(&path)?;
                    self.write_directory(&path, (node, old), depth + 1, links)?;
                }
                NodeType::File => {
                    let key = (node.meta.links > 1).then(|| {
                        (
                            node.meta.device_id,
                            node.meta.inode,
                            chunks(Some(node)).to_vec(),
                        )
                    });
                    match key
                        .map(|key| links.entry(key).or_insert_with(|| path.clone()))
                        .filter(|first| **first != path)
                    {
                        Some(first) => remove(&path).and_then(|()| fs::hard_link(first, &path))?,
                        None if old == Some(node) => continue,
                        None => self.write_file(&path, node, reusable(node, old))?,
                    }
                }
                NodeType::Symlink { .. } => symlink(node.node_type.to_link(), &path)?,
                NodeType::Dev { device } => special(FileType::BlockDevice, device)?,
                NodeType::Chardev { device } => special(FileType::CharacterDevice, device)?,
                NodeType::Fifo => special(FileType::Fifo, 0)?,
                NodeType::Socket => continue,
            }
            metadata::apply(&path, node)?;
        }
        Ok(())
    }

    fn write_file(&self, path: &Path, node: &Node, old: Option<&Node>) -> io::Result<()> {
        let (wanted, before) = (chunks(Some(node)), chunks(old));
        let whole = wanted.strip_suffix(&self.empty_tree);
        let wanted = whole.unwrap_or(wanted);
        if wanted.len() as u64 + u64::from(whole.is_some())
            != node.meta.size.div_ceil(CHUNK_BYTES as u64)
        {
            return Err(damaged(format!(
                "the chunks of {:?} do not match the file's size",
                node.name()
            )));
        }
        if old.is_none() {
            remove(path)?;
        }
        let file = File::options()
            .read(true)
            .write(true)
            .create_new(old.is_none())
            .mode(0o600)
            .open(path)?;
        file.set_len(node.meta.size)?;
        if whole.is_some() {
            write_chunk(&file, wanted.len(), EMPTY_TREE, false)?;
        }
        let present = |at: usize| before.get(at).unwrap_or(&self.zeros);
        // The place of a half in the old file's list does not say what is on the disk.
        let is_changed =
            |at: &usize| wanted[*at] != *present(*at) || self.empty_tree.contains(&wanted[*at]);
        let changed = Vec::from_iter((0..wanted.len()).filter(is_changed));
        let has_gap = AtomicBool::new(false);
        let write = |part: &[usize]| {
            for &at in part {
                match self.blobs.read_or_salvage(BlobType::Data, *wanted[at])? {
                    Some(bytes) => write_chunk(&file, at, &bytes, *present(at) == self.zeros)?,
                    None => has_gap.store(true, Ordering::Relaxed),
                }
            }
            io::Result::Ok(())
        };
        let mut parts = changed.chunks(changed.len().div_ceil(PARTS_MAX).max(PART_MIN_CHUNKS));
        std::thread::scope(|scope| {
            let own = parts.next().unwrap_or_default();
            for part in parts {
                scope.spawn(|| write(part).map_err(|error| self.progress.abort(error)));
            }
            write(own).unwrap_or_else(|error| self.progress.abort(error));
        });
        self.progress.check()?;
        if has_gap.into_inner() {
            self.skip(path)
        } else {
            Ok(())
        }
    }
}

/// Writes the blocks of one chunk that differ from the file. So holes stay holes, and little is left to fsync after a small change.
///
/// If `is_hole`, the range is not read, and blocks of zeros are skipped.
fn write_chunk(file: &File, number: usize, bytes: &[u8], is_hole: bool) -> io::Result<()> {
    let offset = (number * CHUNK_BYTES) as u64;
    let mut present = vec![0; bytes.len()];
    if !is_hole {
        file.read_exact_at(&mut present, offset)?;
    }
    let skipped = Vec::from_iter(
        bytes
            .chunks(BLOCK_BYTES)
            .zip(present.chunks(BLOCK_BYTES))
            .map(|(new, old)| new == old),
    );
    let mut start = 0;
    for run in skipped.chunk_by(|one, next| one == next) {
        let end = bytes.len().min(start + run.len() * BLOCK_BYTES);
        if !run[0] {
            file.write_all_at(&bytes[start..end], offset + start as u64)?;
        }
        start = end;
    }
    Ok(())
}
