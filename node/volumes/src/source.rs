//! Walks a directory that may be changing. Each name is opened in its open parent and without following links, so nothing outside is reached.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustic_core::jiff::Timestamp;
use rustic_core::repofile::Node;
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;

use crate::metadata::{self, path_of};
use crate::{CHUNK_BYTES, DEPTH_MAX, Progress, ROOT};

/// The path length limit. It leaves room for the volume's directory as a prefix during a restore.
const PATH_MAX_BYTES: usize = 3500;

/// A guard that is dropped when the walk has finished reading.
pub(crate) type Reading = Arc<dyn Send + Sync>;

/// One name in the directory.
pub(crate) struct DirectoryEntry {
    pub(crate) node: Node,
    /// The number of directories above the node. The volume's own directory has the depth 0.
    pub(crate) depth: usize,
    /// `None` unless the node is a regular file.
    pub(crate) content: Option<Content>,
}

/// Yields each directory before its children, and the children sorted by name. An error aborts the operation and ends the walk.
pub(crate) struct Walk {
    root: Option<File>,
    /// The stack of open directories, each with its remaining names in reverse order.
    directories: Vec<(File, PathBuf, Vec<OsString>)>,
    /// Files changed at or after this time must be read again by the next pass.
    settled_before: Timestamp,
    progress: Arc<Progress>,
    reading: Option<Reading>,
}

impl Walk {
    /// A file that has changed since `settled_before` may change again and keep its times, so the next pass has to read it.
    pub(crate) fn new(
        root: File,
        settled_before: Timestamp,
        progress: Arc<Progress>,
        reading: Reading,
    ) -> Self {
        Self {
            root: Some(root),
            directories: Vec::new(),
            settled_before,
            progress,
            reading: Some(reading),
        }
    }

    /// Opens the next entry. Returns `None` at the end of the walk.
    fn open_next(&mut self) -> Option<(PathBuf, io::Result<File>)> {
        if let Some(root) = self.root.take() {
            return Some((ROOT.into(), Ok(root)));
        }
        loop {
            let (parent, path, names) = self.directories.last_mut()?;
            let Some(name) = names.pop() else {
                self.directories.pop();
                continue;
            };
            match openat(
                &*parent,
                &name,
                OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
                Mode::empty(),
            ) {
                Err(Errno::NOENT) => {}
                opened => {
                    return Some((path.join(name), opened.map(File::from).map_err(Into::into)));
                }
            }
        }
    }

    fn visit(&mut self, path: &Path, handle: File) -> io::Result<Option<DirectoryEntry>> {
        let depth = self.directories.len();
        if depth > DEPTH_MAX || path.as_os_str().len() > PATH_MAX_BYTES {
            return Err(io::Error::other(format!(
                "the path exceeds the limit of {DEPTH_MAX} levels or {PATH_MAX_BYTES} bytes"
            )));
        }
        let Some(mut node) = metadata::read(path.file_name().unwrap_or_default(), &handle)? else {
            return Ok(None);
        };
        let mut content = None;
        if node.is_dir() {
            let mut names = fs::read_dir(path_of(&handle))?
                .map(|entry| Ok(entry?.file_name()))
                .collect::<io::Result<Vec<_>>>()?;
            names.sort_unstable_by(|one, other| other.cmp(one));
            self.directories.push((handle, path.to_owned(), names));
        } else if node.is_file() {
            if node
                .meta
                .ctime
                .is_none_or(|changed| changed >= self.settled_before)
            {
                node.meta.ctime = Some(Timestamp::now());
            }
            content = Some(Content {
                file: File::open(path_of(&handle))?,
                size: node.meta.size,
                path: path.to_owned(),
                progress: Arc::clone(&self.progress),
                _reading: self.reading.clone(),
            });
        }
        Ok(Some(DirectoryEntry {
            node,
            depth,
            content,
        }))
    }
}

impl Iterator for Walk {
    type Item = DirectoryEntry;

    fn next(&mut self) -> Option<Self::Item> {
        while self.progress.check().is_ok()
            && let Some((path, handle)) = self.open_next()
        {
            match handle.and_then(|handle| self.visit(&path, handle)) {
                Ok(Some(entry)) => return Some(entry),
                Ok(None) => {}
                Err(error) => abort(&self.progress, &path, &error),
            }
        }
        self.reading = None;
        None
    }
}

/// Aborts the backup after a read error.
fn abort(progress: &Progress, path: &Path, error: &io::Error) {
    progress.abort(format!(
        "cannot read {:.200}: {error}",
        path.to_string_lossy()
    ));
}

/// A file's content, cut or zero-padded to the size that the file had when it was opened.
pub(crate) struct Content {
    file: File,
    size: u64,
    path: PathBuf,
    progress: Arc<Progress>,
    _reading: Option<Reading>,
}

impl Content {
    /// Reads the chunk that starts at `offset`, which must be less than the size.
    pub(crate) fn read_chunk(&self, offset: u64) -> io::Result<Vec<u8>> {
        self.progress.check()?;
        let mut chunk = vec![0; (self.size - offset).min(CHUNK_BYTES as u64) as usize];
        let mut filled = 0;
        while filled < chunk.len() {
            match self
                .file
                .read_at(&mut chunk[filled..], offset + filled as u64)
            {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    abort(&self.progress, &self.path, &error);
                    return Err(error);
                }
            }
        }
        self.progress.add(chunk.len());
        Ok(chunk)
    }
}
