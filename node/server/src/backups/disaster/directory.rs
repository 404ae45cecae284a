//! Replaces the consensus directory (the Raft log and snapshots) of a stopped node. A new directory is built under a temporary
//! name, and then renamed.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::config::CONSENSUS_DIR;

/// The directory under construction; an interrupted attempt leaves it behind.
const UNFINISHED: &str = "consensus.unfinished";

/// The directory of consensus in `data_dir`.
pub(super) fn consensus(data_dir: &Path) -> PathBuf {
    data_dir.join(CONSENSUS_DIR)
}

/// Returns the path at which to build a new consensus directory, after removing anything that an earlier attempt left there.
pub(super) fn unfinished(data_dir: &Path) -> io::Result<PathBuf> {
    let path = data_dir.join(UNFINISHED);
    match fs::remove_dir_all(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(path),
    }
}

/// The entries of a data directory that prevent a restore into it. The key file, `blobs`, `lost+found` and the leftovers of an
/// earlier attempt are allowed.
pub(super) fn conflicting_entries(data_dir: &Path, key_file: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(data_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_fine = entry.path() == key_file
            || name == UNFINISHED
            || name == "lost+found"
            || name == "blobs";
        if !is_fine {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Renames the new directory to the consensus directory, which must not exist yet.
pub(super) fn put_in_place(data_dir: &Path) -> io::Result<()> {
    fs::rename(data_dir.join(UNFINISHED), consensus(data_dir))?;
    sync(data_dir)
}

/// Swaps the new directory with the existing one, and returns the path at which the old directory is kept. The swap is atomic,
/// because a starting node that found no directory would initialize an empty one.
pub(super) fn exchange(data_dir: &Path, cluster_id: &str) -> io::Result<PathBuf> {
    let (made, place) = (data_dir.join(UNFINISHED), consensus(data_dir));
    renameat_with(CWD, &made, CWD, &place, RenameFlags::EXCHANGE)?;
    sync(data_dir)?;
    let kept = data_dir.join(format!("{CONSENSUS_DIR}.of-{cluster_id}"));
    fs::rename(&made, &kept)?;
    sync(data_dir)?;
    Ok(kept)
}

fn sync(directory: &Path) -> io::Result<()> {
    fs::File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn what_is_made_takes_the_place_of_what_is_there_and_that_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path();
        let make = |path: &Path, text: &str| {
            fs::create_dir_all(path).unwrap();
            fs::write(path.join("guard"), text).unwrap();
        };
        make(&unfinished(data_dir).unwrap(), "left by an attempt");
        make(&unfinished(data_dir).unwrap(), "old");
        put_in_place(data_dir).unwrap();
        make(&unfinished(data_dir).unwrap(), "new");
        let kept = exchange(data_dir, "c1").unwrap();
        let found = |path: &Path| fs::read_to_string(path.join("guard")).unwrap();
        assert_eq!(
            (found(&consensus(data_dir)), found(&kept)),
            ("new".into(), "old".into())
        );
    }

    #[test]
    fn a_key_file_is_not_in_the_way() {
        let dir = tempfile::tempdir().unwrap();
        let key_file = dir.path().join("secret.key");
        fs::write(&key_file, "").unwrap();
        fs::create_dir(dir.path().join(UNFINISHED)).unwrap();
        assert!(
            conflicting_entries(dir.path(), &key_file)
                .unwrap()
                .is_empty()
        );
        assert!(
            conflicting_entries(&dir.path().join("none"), &key_file)
                .unwrap()
                .is_empty()
        );
        fs::create_dir(consensus(dir.path())).unwrap();
        assert_eq!(
            conflicting_entries(dir.path(), &key_file).unwrap(),
            ["consensus"]
        );
    }
}
