//! Walks a directory that may be changing. Each name is opened in its open parent and without following links, so nothing outside is reached.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use parking_lot::Mutex;
use rustic_core::{ReadSource, ReadSourceEntry, RusticResult};
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;

use crate::metadata::{self, path_of};
use crate::{CHUNK_BYTES, DEPTH_MAX, Progress, ROOT};

/// The path length limit. It leaves room for the volume's directory as a prefix during a restore.
const PATH_MAX_BYTES: usize = 3500;

/// restic's encoding of an empty directory. `rustic_core` would deduplicate a file chunk with these bytes against that tree, and lose one.
const EMPTY_TREE: &[u8; 13] = b"{\"nodes\":[]}\n";

/// A guard that is dropped when the walk has finished reading.
pub(crate) type Reading = Arc<dyn Send + Sync>;

/// The directory to back up, as a source for `rustic_core`. It can be walked only once.
pub(crate) struct Source(Mutex<Option<Walk>>);

pub(crate) struct Walk {
    root: Option<File>,
    /// The stack of open directories, each with its remaining names in reverse order.
    directories: Vec<(File, PathBuf, Vec<OsString>)>,
    /// Files changed at or after this time must be read again by the next pass.
    settled_before: Timestamp,
    progress: Arc<Progress>,
    reading: Option<Reading>,
}

impl Source {
    /// A file that has changed since `settled_before` may change again and keep its times, so the next pass has to read it.
    pub(crate) fn new(
        root: File,
        settled_before: Timestamp,
        progress: Arc<Progress>,
        reading: Reading,
    ) -> Self {
        Self(Mutex::new(Some(Walk {
            root: Some(root),
            directories: Vec::new(),
            settled_before,
            progress,
            reading: Some(reading),
        })))
    }
}

impl ReadSource for Source {
    type Open = Content;
    type Iter = std::iter::Flatten<std::option::IntoIter<Walk>>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        self.0.lock().take().into_iter().flatten()
    }
}

impl Walk {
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

    fn visit(&mut self, path: &Path, handle: File) -> io::Result<Option<ReadSourceEntry<Content>>> {
        if self.directories.len() > DEPTH_MAX || path.as_os_str().len() > PATH_MAX_BYTES {
            return Err(io::Error::other(format!(
                "the path exceeds the limit of {DEPTH_MAX} levels or {PATH_MAX_BYTES} bytes"
            )));
        }
        let Some(mut node) = metadata::read(path.file_name().unwrap_or_default(), &handle)? else {
            return Ok(None);
        };
        let mut open = None;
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
            let (file, mut last_chunk) = (File::open(path_of(&handle))?, [0; EMPTY_TREE.len()]);
            let rest = node.meta.size % CHUNK_BYTES as u64;
            if rest == last_chunk.len() as u64
                && file
                    .read_exact_at(&mut last_chunk, node.meta.size - rest)
                    .is_ok()
                && last_chunk == *EMPTY_TREE
            {
                return Err(io::Error::other(
                    "its content equals restic's record of an empty directory, which cannot be stored safely; add a space to it",
                ));
            }
            let bytes = file.chain(io::repeat(0)).take(node.meta.size);
            open = Some(Content {
                bytes,
                path: path.to_owned(),
                progress: Arc::clone(&self.progress),
                _reading: self.reading.clone(),
            });
        }
        Ok(Some(ReadSourceEntry {
            path: path.to_owned(),
            node,
            open,
        }))
    }
}

impl Iterator for Walk {
    type Item = RusticResult<ReadSourceEntry<Content>>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.progress.check().is_ok()
            && let Some((path, handle)) = self.open_next()
        {
            match handle.and_then(|handle| self.visit(&path, handle)) {
                Ok(Some(entry)) => return Some(Ok(entry)),
                Ok(None) => {}
                Err(error) => abort(&self.progress, &path, &error),
            }
        }
        self.reading = None;
        None
    }
}

/// Aborts the backup after a read error, because `rustic_core` would only skip the file.
fn abort(progress: &Progress, path: &Path, error: &io::Error) {
    progress.abort(format!(
        "cannot read {:.200}: {error}",
        path.to_string_lossy()
    ));
}

/// A file's content, cut or zero-padded to the size that the file had when it was opened.
pub(crate) struct Content {
    bytes: io::Take<io::Chain<File, io::Repeat>>,
    path: PathBuf,
    progress: Arc<Progress>,
    _reading: Option<Reading>,
}

impl Read for Content {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.progress.check()?;
        let read = self
            .bytes
            .read(buffer)
            .inspect(|count| self.progress.add(*count));
        read.inspect_err(|error| abort(&self.progress, &self.path, error))
    }
}
