//! A backup destination that is a directory. The free functions block. Most take the destination's root and a path below it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{blocking, if_present};

/// A network file system that hangs must not take all blocking threads.
const CALLS_MAX: usize = 8;
const CALL_LIMIT: Duration = Duration::from_secs(60);
/// Tells a new destination from the mount point of a share that is not mounted.
const MARKER: &str = ".quorate-destination";

pub(super) struct Directory {
    /// The destination's path. Quorate never creates it, because it may be a network share that is not mounted.
    root: PathBuf,
    calls: Arc<Semaphore>,
}

impl Directory {
    pub(super) fn new(root: PathBuf) -> Self {
        Self {
            root,
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
        }
    }

    /// Marks the directory as a destination.
    pub(super) async fn adopt(&self) -> io::Result<()> {
        self.call_unchecked(MARKER, |root, path| {
            check_permanent(root)?;
            if is_mounted(root)? {
                Ok(())
            } else {
                write(root, path, &[])
            }
        })
        .await
    }

    /// Runs one of this module's functions on a blocking thread, provided that the directory is mounted.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(&Path, &str) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.call_unchecked(path, |root, path| {
            if !is_mounted(root)? {
                return Err(io::Error::other(
                    "it has no folder and no file .quorate-destination, so its share seems not to be mounted; mount the same share on every node, or set the destination again if the share is new",
                ));
            }
            work(root, path)
        })
        .await
    }

    async fn call_unchecked<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(&Path, &str) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let root = self.root.clone();
        let path = path.to_owned();
        let working = async {
            let turn = Arc::clone(&self.calls).acquire_owned().await;
            blocking(move || {
                let _turn = turn;
                if !root.is_dir() {
                    return Err(io::Error::other(
                        "it is missing; mount the same directory on every node, outside /home, /root and /tmp, which the systemd unit hides",
                    ));
                }
                work(&root, &path)
            })
            .await
        };
        let result = timeout(CALL_LIMIT, working)
            .await
            .unwrap_or_else(|late| Err(late.into()));
        result.map_err(|error| {
            let advice = match error.kind() {
                ErrorKind::ReadOnlyFilesystem => "; under systemd, add the directory to ReadWritePaths= with `systemctl edit quorate-server`",
                _ => "",
            };
            io::Error::new(error.kind(), format!("the directory {}: {error}{advice}", self.root.display()))
        })
    }
}

/// Whether the directory has the marker, or folders of backups. People put other files into mount points as reminders.
fn is_mounted(root: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        if entry.file_name() == MARKER || entry.path().is_dir() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn check_permanent(root: &Path) -> io::Result<()> {
    let root = root.canonicalize()?;
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let containing = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        fields
            .next()
            .zip(fields.next().filter(|point| root.starts_with(point)))
    });
    match containing.max_by_key(|(_, point)| point.len()) {
        Some((source, _)) if source.contains("/systemd-private-") => Err(io::Error::other(
            "it is private to the systemd unit, and is deleted when the node stops",
        )),
        _ => Ok(()),
    }
}

pub(super) fn list(root: &Path, first: &str) -> io::Result<BTreeMap<String, u64>> {
    let mut sizes = BTreeMap::new();
    let mut left = vec![first.to_owned()];
    while let Some(path) = left.pop() {
        match if_present(root.join(&path).symlink_metadata())? {
            Some(found) if found.is_dir() => {
                for entry in fs::read_dir(root.join(&path))? {
                    left.push(format!("{path}/{}", entry?.file_name().display()));
                }
            }
            found => sizes.extend(found.map(|it| (path, it.len()))),
        }
    }
    Ok(sizes)
}

pub(super) fn folders(root: &Path, path: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in if_present(fs::read_dir(root.join(path)))?
        .into_iter()
        .flatten()
    {
        let entry = entry?;
        names.extend(
            entry
                .file_name()
                .into_string()
                .ok()
                .filter(|_| entry.path().is_dir()),
        );
    }
    names.sort();
    Ok(names)
}

pub(super) fn read(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let length = range
        .end
        .min(file.metadata()?.len())
        .saturating_sub(range.start);
    let mut data = Vec::with_capacity(length as usize);
    file.seek(SeekFrom::Start(range.start))?;
    file.take(length).read_to_end(&mut data)?;
    Ok(data.into())
}

pub(super) fn write(root: &Path, path: &str, data: &[u8]) -> io::Result<()> {
    let path = root.join(path);
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    quorate_files::write(&path, data)?;
    path.ancestors()
        .skip(2)
        .take_while(|it| it.starts_with(root))
        .try_for_each(|it| File::open(it)?.sync_all())
}

pub(super) fn remove(root: &Path, path: &str) -> io::Result<bool> {
    match if_present(fs::remove_file(root.join(path))) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
        other => other.map(|_| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unmounted_share_gets_no_file() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("NOT_MOUNTED"), "").unwrap();
        let directory = Directory::new(root.path().to_owned());
        let store = || directory.call("a/b", |root, path| write(root, path, b"data"));
        assert!(
            store()
                .await
                .unwrap_err()
                .to_string()
                .contains("not to be mounted")
        );
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
        directory.adopt().await.unwrap();
        store().await.unwrap();
        assert_eq!(fs::read(root.path().join("a/b")).unwrap(), b"data");
    }
}
