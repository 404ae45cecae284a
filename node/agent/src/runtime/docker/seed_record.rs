//! Records which seed a copy of a sticky volume holds, and replaces the content while nothing has written to it. Every method blocks.
//!
//! The record is beside the volume's `_data` directory, so Docker deletes it with the volume. A copy without a record counts as written to.
//! The first write that is noticed deletes the record.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::api::EngineVolume;
use super::marks::MarkFile;
use super::seed_tree::{ENTRIES_MAX, Hashes, Tree, provide_directory, total};

#[derive(Serialize, Deserialize)]
pub(super) struct SeedRecord {
    /// The seed's digest; empty for a copy that was created empty.
    pub(super) digest: String,
    /// The number of files and directories, with the root.
    pub(super) entries: usize,
    /// See [`Tree::stamp`].
    stamp: u64,
    /// The total of the [`Hashes`]. After a power cut, a file can have new content and an old ctime.
    content: u64,
    /// The paths that Docker creates in the volume for containers.
    mount_points: BTreeSet<PathBuf>,
    /// While the content is being replaced: the hashes of all old and new entries. Any other entry was written by a task.
    replacing: Option<BTreeSet<u64>>,
}

impl SeedRecord {
    /// Whether the copy has the whole content of this seed.
    pub(super) fn holds(&self, digest: &str) -> bool {
        self.digest == digest && self.replacing.is_none()
    }
}

/// The data directory of a copy that can have a record.
#[derive(Clone)]
pub(super) struct SeededCopy(pub(super) PathBuf);

/// The right to change a copy's record and content. The agent starts a container on a recorded copy only while it has this lock.
pub(super) struct LockedCopy {
    copy: SeededCopy,
    _lock: File,
}

/// What running containers hold in a copy.
#[derive(Default)]
pub(super) struct InUse {
    /// The paths that are part of a mount, with their parents. Removing one would disconnect that mount from the volume.
    pub(super) mounted: BTreeSet<PathBuf>,
    /// The device and inode of each file that is open for writing. Replacing one would lose the later writes.
    pub(super) open_files: BTreeSet<(u64, u64)>,
}

/// A replacement whose files have all been read, so that the remaining steps are quick.
pub(super) struct Replacement {
    locked: LockedCopy,
    record: SeedRecord,
    old_stamp: u64,
    old_hashes: Hashes,
    new: Tree,
    new_hashes: Hashes,
}

impl SeededCopy {
    /// `None` unless it is a plain local volume whose directory the agent can write to.
    pub(super) fn of(volume: &EngineVolume) -> Option<Self> {
        MarkFile::beside(volume)?;
        volume
            .options
            .is_empty()
            .then(|| Self(PathBuf::from(&volume.mountpoint)))
    }

    fn record_path(&self) -> PathBuf {
        self.0.with_file_name("quorate-seed.json")
    }

    /// The directory into which the next seed is unpacked.
    pub(super) fn staging(&self) -> PathBuf {
        self.0.with_file_name("quorate-seed.new")
    }

    pub(super) fn create_staging(&self) -> io::Result<()> {
        quorate_files::remove_dir(&self.staging())?;
        provide_directory(&self.staging(), &self.0.metadata()?)
    }

    /// Reads the record without looking at the data.
    pub(super) fn record(&self) -> Option<SeedRecord> {
        serde_json::from_slice(&fs::read(self.record_path()).ok()?).ok()
    }

    fn lock_file(&self) -> io::Result<File> {
        File::create(self.0.with_file_name("quorate-seed.lock"))
    }

    pub(super) fn lock(&self) -> io::Result<LockedCopy> {
        let file = self.lock_file()?;
        file.lock()?;
        Ok(LockedCopy {
            copy: self.clone(),
            _lock: file,
        })
    }

    /// The digest of an unwritten copy. The last result stands for a copy that is locked or has more than `entries_max` entries.
    pub(super) fn unwritten_seed(&self, entries_max: usize) -> Option<String> {
        let record = self.record()?;
        let is_due = record.entries <= entries_max;
        let Some(file) = self
            .lock_file()
            .ok()
            .filter(|it| is_due && it.try_lock().is_ok())
        else {
            return Some(record.digest);
        };
        let locked = LockedCopy {
            copy: self.clone(),
            _lock: file,
        };
        Some(locked.unwritten().ok()??.0.digest)
    }
}

impl LockedCopy {
    fn write(&self, record: &SeedRecord) -> io::Result<()> {
        quorate_files::write_private(&self.copy.record_path(), &serde_json::to_vec(record)?)
    }

    /// Marks the copy as written to, for good.
    pub(super) fn forget(&self) -> io::Result<()> {
        quorate_files::remove_file(&self.copy.record_path())?;
        File::open(self.copy.0.with_file_name(""))?.sync_all()?;
        quorate_files::remove_dir(&self.copy.staging())
    }

    /// Records the content of a copy that no task has had yet.
    pub(super) fn record_new(&self, digest: &str) -> io::Result<()> {
        let tree = Tree::read(&self.copy.0, ENTRIES_MAX)?;
        if tree.entries.len() > if digest.is_empty() { 1 } else { ENTRIES_MAX } {
            return self.forget();
        }
        self.seal(digest, &tree, &tree.hashes()?, BTreeSet::new())
    }

    fn seal(
        &self,
        digest: &str,
        tree: &Tree,
        hashes: &Hashes,
        mount_points: BTreeSet<PathBuf>,
    ) -> io::Result<()> {
        self.write(&SeedRecord {
            digest: digest.to_owned(),
            entries: tree.entries.len(),
            stamp: tree.stamp(),
            content: total(hashes),
            mount_points,
            replacing: None,
        })
    }

    /// Removes what an interrupted first fill has left in a copy that the agent created.
    pub(super) fn clear(&self) -> io::Result<()> {
        if self.copy.record().is_none() {
            return Ok(());
        }
        for entry in fs::read_dir(&self.copy.0)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Records that Docker is about to create those of the paths that do not exist.
    pub(super) fn expect_mount_points(&self, mut paths: BTreeSet<PathBuf>) -> io::Result<()> {
        paths.retain(|it| self.copy.0.join(it).symlink_metadata().is_err());
        match self.copy.record() {
            Some(mut record) if !paths.is_empty() => {
                record.mount_points.extend(paths);
                self.write(&record)
            }
            _ => Ok(()),
        }
    }

    /// Creates an empty file in a copy that was created empty. Any user may write to the file, because its owner was known only to the seed.
    pub(super) fn provide_file(&self, name: &str) -> io::Result<()> {
        let path = self.copy.0.join(name);
        if path.symlink_metadata().is_ok() || !self.copy.record().is_some_and(|it| it.holds("")) {
            return Ok(());
        }
        self.expect_mount_points([name.into()].into())?;
        File::create_new(path)?.set_permissions(fs::Permissions::from_mode(0o666))
    }

    /// Compares the copy with its record. Returns the record and the listing if nothing has written to the copy.
    pub(super) fn unwritten(&self) -> io::Result<Option<(SeedRecord, Tree)>> {
        let Some(record) = self.copy.record() else {
            return Ok(None);
        };
        let expected = record
            .replacing
            .as_ref()
            .map_or(record.entries, BTreeSet::len);
        let tree = Tree::read(&self.copy.0, expected + record.mount_points.len())?
            .without(&record.mount_points);
        let is_unwritten = match &record.replacing {
            Some(known) => tree.hashes()?.values().all(|it| known.contains(it)),
            // Docker gives an empty volume the owner of the image's directory.
            None if record.digest.is_empty() => tree.entries.len() == 1,
            None => tree.stamp() == record.stamp,
        };
        if !is_unwritten {
            return self.forget().map(|()| None);
        }
        Ok(Some((record, tree)))
    }

    /// Reads the copy and the staging directory. Returns `None` if the copy was written to.
    pub(super) fn prepare_replacement(self) -> io::Result<Option<Replacement>> {
        let Some((record, old)) = self.unwritten()? else {
            return Ok(None);
        };
        let old_hashes = old.hashes()?;
        if record.replacing.is_none() && total(&old_hashes) != record.content {
            return self.forget().map(|()| None);
        }
        let new = Tree::read_all(&self.copy.staging())?;
        new.sync()?;
        Ok(Some(Replacement {
            locked: self,
            record,
            old_stamp: old.stamp(),
            old_hashes,
            new_hashes: new.hashes()?,
            new,
        }))
    }
}

impl Replacement {
    /// Moves the staged content into the copy. Every container that can write to the copy must be paused while `proceed` succeeds.
    /// Does nothing if the copy was written to meanwhile.
    pub(super) fn commit(
        mut self,
        digest: &str,
        in_use: &InUse,
        proceed: impl Fn() -> io::Result<()>,
    ) -> io::Result<()> {
        let read = || Tree::read_all(&self.locked.copy.0);
        if read()?.without(&self.record.mount_points).stamp() != self.old_stamp {
            return self.locked.forget();
        }
        let old = read()?;
        let mut outdated = BTreeSet::new();
        let mut hashes = self.new_hashes.clone();
        let mut mount_points = BTreeSet::new();
        for (path, it) in &old.entries {
            let new = self.new.entries.get(path);
            let old_hash = self.old_hashes.get(path);
            if new.is_some_and(|new| {
                new.is_dir() && it.is_dir() || old_hash == self.new_hashes.get(path)
            }) {
                continue;
            }
            let is_mounted = in_use.mounted.contains(path);
            if is_mounted && new.is_none() {
                hashes.extend(old_hash.map(|hash| (path.clone(), *hash)));
                mount_points.extend(old_hash.is_none().then(|| path.clone()));
            } else if is_mounted || in_use.open_files.contains(&(it.dev(), it.ino())) {
                return Err(io::Error::other(format!(
                    "a running container has {} mounted or open for writing",
                    path.display()
                )));
            } else {
                outdated.insert(path);
            }
        }
        self.record.replacing = Some(
            self.old_hashes
                .values()
                .chain(hashes.values())
                .copied()
                .collect(),
        );
        self.locked.write(&self.record)?;
        old.merge(&self.new, &outdated, &proceed)?;
        let merged = read()?.without(&mount_points);
        proceed()?;
        self.locked.seal(digest, &merged, &hashes, mount_points)
    }
}

/// The path and its parents.
pub(super) fn with_parents(path: &Path) -> impl Iterator<Item = PathBuf> {
    path.ancestors().map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const OLD: &str =
        "mkdir kind; echo 1 | tee same edited removed kind/file >/dev/null; ln -s kind link";
    const NEW: &str = "mkdir link; echo 1 >same; echo 2 | tee edited kind link/file >/dev/null";

    fn shell(directory: &Path, script: &str) {
        let mut command = std::process::Command::new("sh");
        assert!(
            command
                .args(["-ec", script])
                .current_dir(directory)
                .status()
                .unwrap()
                .success()
        );
    }

    fn seeded(script: &str) -> (tempfile::TempDir, SeededCopy) {
        let folder = tempfile::tempdir().unwrap();
        let copy = SeededCopy(folder.path().join("_data"));
        fs::create_dir(&copy.0).unwrap();
        shell(&copy.0, script);
        copy.lock().unwrap().record_new("old").unwrap();
        (folder, copy)
    }

    fn staged(copy: &SeededCopy, script: &str) -> Option<Replacement> {
        copy.create_staging().unwrap();
        shell(&copy.staging(), script);
        copy.lock().unwrap().prepare_replacement().unwrap()
    }

    fn content(copy: &SeededCopy) -> Hashes {
        Tree::read_all(&copy.0).unwrap().hashes().unwrap()
    }

    #[test]
    fn every_kind_of_write_keeps_the_content_for_good() {
        for write in [
            "echo 3 >same",
            "rm same",
            "mkdir more",
            "chmod 711 kind",
            "mv same other",
            "touch point/file",
        ] {
            let (_folder, copy) = seeded(OLD);
            copy.lock()
                .unwrap()
                .expect_mount_points(["point".into()].into())
                .unwrap();
            shell(&copy.0, "mkdir point");
            assert_eq!(copy.unwritten_seed(ENTRIES_MAX).as_deref(), Some("old"));
            shell(&copy.0, write);
            assert!(staged(&copy, NEW).is_none(), "{write}");
            assert!(copy.record().is_none(), "{write}");
        }
    }

    #[test]
    fn a_late_write_and_an_open_file_stop_a_replacement() {
        let (_folder, copy) = seeded(OLD);
        let file = copy.0.join("edited").metadata().unwrap();
        let in_use = InUse {
            open_files: [(file.dev(), file.ino())].into(),
            ..InUse::default()
        };
        staged(&copy, NEW)
            .unwrap()
            .commit("new", &in_use, || Ok(()))
            .unwrap_err();
        let replacement = staged(&copy, NEW).unwrap();
        shell(&copy.0, "echo late >edited");
        let before = content(&copy);
        replacement
            .commit("new", &InUse::default(), || Ok(()))
            .unwrap();
        assert_eq!(content(&copy), before);
        assert_eq!(copy.unwritten_seed(ENTRIES_MAX), None);
    }

    #[test]
    fn a_replacement_that_stops_at_any_step_can_be_finished_or_rolled_back() {
        for steps in 0..13 {
            let (_folder, copy) = seeded(OLD);
            let left = Cell::new(steps);
            let proceed = || {
                if left.replace(left.get() - 1) > 0 {
                    Ok(())
                } else {
                    Err(io::Error::other("crash"))
                }
            };
            let _ = staged(&copy, NEW)
                .unwrap()
                .commit("new", &InUse::default(), proceed);
            let script = if steps % 2 == 0 { OLD } else { NEW };
            staged(&copy, script)
                .unwrap()
                .commit("last", &InUse::default(), || Ok(()))
                .unwrap();
            assert_eq!(content(&copy), content(&seeded(script).1));
            assert!(staged(&copy, OLD).unwrap().record.holds("last"));
        }
    }
}
