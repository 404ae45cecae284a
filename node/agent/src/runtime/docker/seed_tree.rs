//! Lists, fingerprints and merges the directory trees of seeded volumes. Symbolic links are never followed. Every function blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use sha2::{Digest as _, Sha256};

/// The most entries of a tree. `quorate up` uploads half as many at most.
pub(super) const ENTRIES_MAX: usize = 2_000_000;

/// A hash for each entry of a tree. It covers the path and, except for a directory, the mode, the owner and the content.
pub(super) type Hashes = BTreeMap<PathBuf, u64>;

pub(super) struct Tree {
    pub(super) root: PathBuf,
    /// The entries by their relative paths, so that a directory comes before its entries. The root has the empty path.
    pub(super) entries: BTreeMap<PathBuf, Metadata>,
}

impl Tree {
    /// Lists a directory. The listing stops once it has more than `entries_max` entries.
    pub(super) fn read(root: &Path, entries_max: usize) -> io::Result<Self> {
        let mut entries = BTreeMap::from([(PathBuf::new(), root.metadata()?)]);
        let mut directories = vec![PathBuf::new()];
        while let Some(directory) = directories.pop() {
            let room = (entries_max + 1).saturating_sub(entries.len());
            for entry in fs::read_dir(root.join(&directory))?.take(room) {
                let entry = entry?;
                let path = directory.join(entry.file_name());
                let metadata = entry.metadata()?;
                directories.extend(metadata.is_dir().then(|| path.clone()));
                entries.insert(path, metadata);
            }
        }
        let root = root.to_owned();
        Ok(Self { root, entries })
    }

    /// Lists a whole directory.
    pub(super) fn read_all(root: &Path) -> io::Result<Self> {
        Some(Self::read(root, ENTRIES_MAX)?)
            .filter(|it| it.entries.len() <= ENTRIES_MAX)
            .ok_or_else(|| io::Error::other(format!("it has more than {ENTRIES_MAX} files")))
    }

    /// Omits the directories and empty files at these paths. What is inside such a directory stays.
    pub(super) fn without(mut self, mount_points: &BTreeSet<PathBuf>) -> Self {
        self.entries.retain(|path, it| {
            !(mount_points.contains(path) && (it.is_dir() || it.is_file() && it.len() == 0))
        });
        self
    }

    /// A hash of the metadata. It covers each file's ctime, which no program can set, but not the times of directories, which a new mount
    /// point changes.
    pub(super) fn stamp(&self) -> u64 {
        let mut hasher = Sha256::new();
        for (path, it) in &self.entries {
            hasher.update(path.as_os_str().as_encoded_bytes());
            hasher.update(ownership(it));
            if !it.is_dir() {
                hasher.update(format!("{} {} {}\0", it.len(), it.ctime(), it.ctime_nsec()));
            }
        }
        finish(hasher)
    }

    /// Reads every file.
    pub(super) fn hashes(&self) -> io::Result<Hashes> {
        let mut piece = vec![0; 1 << 16];
        let mut hashes = Hashes::new();
        for (path, it) in &self.entries {
            let full = self.root.join(path);
            let mut hasher = Sha256::new();
            hasher.update(path.as_os_str().as_encoded_bytes());
            if !it.is_dir() {
                hasher.update(ownership(it));
            }
            if it.is_symlink() {
                hasher.update(full.read_link()?.as_os_str().as_encoded_bytes());
            } else if it.is_file() {
                // A running task may have put a link or a pipe in the file's place.
                let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
                let mut file =
                    File::from(rustix::fs::open(&full, flags, Mode::empty())?).take(it.len());
                while let length @ 1.. = file.read(&mut piece)? {
                    hasher.update(&piece[..length]);
                }
            }
            hashes.insert(path.clone(), finish(hasher));
        }
        Ok(hashes)
    }

    /// Removes the `outdated` entries, and moves in the entries of `new` that are then absent. Each file is replaced atomically.
    /// Nothing else may write to this tree. `proceed` is asked before each step.
    pub(super) fn merge(
        &self,
        new: &Self,
        outdated: &BTreeSet<&PathBuf>,
        proceed: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        for path in outdated.iter().rev().copied() {
            proceed()?;
            if self.entries[path].is_dir() {
                fs::remove_dir(self.root.join(path))?;
            } else if new.entries.get(path).is_none_or(Metadata::is_dir) {
                fs::remove_file(self.root.join(path))?;
            }
        }
        for (path, metadata) in &new.entries {
            proceed()?;
            let target = self.root.join(path);
            if metadata.is_dir() {
                provide_directory(&target, metadata)?;
            } else if outdated.contains(path) || !self.entries.contains_key(path) {
                fs::rename(new.root.join(path), target)?;
            }
        }
        self.sync()
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.root)?)?)
    }
}

/// Creates a directory unless it exists, and gives it the owner and the mode of `model`.
pub(super) fn provide_directory(path: &Path, model: &Metadata) -> io::Result<()> {
    fs::create_dir_all(path)?;
    std::os::unix::fs::lchown(path, Some(model.uid()), Some(model.gid()))?;
    fs::set_permissions(path, model.permissions())
}

/// Combines the hashes of all entries.
pub(super) fn total(hashes: &Hashes) -> u64 {
    hashes.values().fold(0, |sum, it| sum.wrapping_add(*it))
}

fn ownership(it: &Metadata) -> String {
    format!("\0{} {} {}\0", it.mode(), it.uid(), it.gid())
}

fn finish(hasher: Sha256) -> u64 {
    u64::from_be_bytes(
        hasher.finalize()[..8]
            .try_into()
            .expect("the slice has 8 bytes"),
    )
}
