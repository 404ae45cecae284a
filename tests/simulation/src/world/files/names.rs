//! The directory entries of a simulated disk. A change is visible immediately, but durable only after an fsync of its directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand::rngs::SmallRng;

use super::content::Inode;

/// The object that a path refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Directory,
    File(Inode),
}

pub(super) type Table = BTreeMap<PathBuf, Entry>;

/// All directory entries of a disk, in their visible and their durable version.
#[derive(Default)]
pub(super) struct Names {
    visible: Table,
    durable: Table,
    unsynced: Vec<Change>,
}

/// An atomic change of directory entries. A rename changes two entries.
struct Change(Vec<(PathBuf, Option<Entry>)>);

impl Change {
    fn apply(&self, to: &mut Table) {
        for (path, entry) in &self.0 {
            match entry {
                Some(entry) => to.insert(path.clone(), *entry),
                None => to.remove(path),
            };
        }
    }

    fn touches(&self, dir: &Path) -> bool {
        self.0.iter().any(|(path, _)| path.parent() == Some(dir))
    }
}

impl Names {
    /// Looks up `path`. The root always exists.
    pub(super) fn get(&self, path: &Path) -> Option<Entry> {
        if path.parent().is_none() {
            return Some(Entry::Directory);
        }
        self.visible.get(path).copied()
    }

    /// Creates or replaces an entry. `None` removes it.
    pub(super) fn set(&mut self, path: &Path, entry: Option<Entry>) {
        self.change(Change(vec![(path.to_owned(), entry)]));
    }

    /// Atomically renames `from` to `to`.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) {
        let entry = self.get(from);
        self.change(Change(vec![
            (to.to_owned(), entry),
            (from.to_owned(), None),
        ]));
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.visible);
        self.unsynced.push(change);
    }

    /// The names directly in a directory, sorted.
    pub(super) fn list(&self, dir: &Path) -> Vec<String> {
        let inside = self
            .visible
            .keys()
            .filter(|path| path.parent() == Some(dir));
        let names = inside.filter_map(|path| path.file_name());
        names
            .map(|name| name.to_string_lossy().into_owned())
            .collect()
    }

    /// Makes the pending changes in `dir` durable.
    pub(super) fn sync(&mut self, dir: &Path) {
        let (now, later) = std::mem::take(&mut self.unsynced)
            .into_iter()
            .partition(|change| change.touches(dir));
        self.unsynced = later;
        now.iter()
            .for_each(|change: &Change| change.apply(&mut self.durable));
    }

    /// Starts from a table whose entries are all durable.
    pub(super) fn of(table: Table) -> Self {
        Self {
            visible: table.clone(),
            durable: table,
            unsynced: Vec::new(),
        }
    }

    /// All visible entries.
    pub(super) fn all(&self) -> &Table {
        &self.visible
    }

    /// The inodes of all visible files, by path.
    pub(super) fn files(&self) -> BTreeMap<PathBuf, Inode> {
        let files = self.visible.iter().filter_map(|(path, entry)| match entry {
            Entry::File(inode) => Some((path.clone(), *inode)),
            Entry::Directory => None,
        });
        files.collect()
    }

    /// The files that have a name now, or could have a name after a power loss.
    pub(super) fn named(&self) -> BTreeSet<Inode> {
        let lasting = self.visible.values().chain(self.durable.values()).copied();
        let changes = self.unsynced.iter().flat_map(|change| &change.0);
        let all = lasting.chain(changes.filter_map(|(_, entry)| *entry));
        all.filter_map(|entry| match entry {
            Entry::File(inode) => Some(inode),
            Entry::Directory => None,
        })
        .collect()
    }

    /// Simulates a power loss: each directory keeps a random prefix of its unsynced changes.
    pub(super) fn lose_power(&mut self, rng: &mut SmallRng) {
        let mut closed: BTreeSet<PathBuf> = BTreeSet::new();
        for change in std::mem::take(&mut self.unsynced) {
            let parents = change.0.iter().filter_map(|(path, _)| path.parent());
            let parents: Vec<PathBuf> = parents.map(Path::to_owned).collect();
            if rng.random_bool(0.5) || parents.iter().any(|parent| closed.contains(parent)) {
                closed.extend(parents);
            } else {
                change.apply(&mut self.durable);
            }
        }
        // Entries below a lost directory are unreachable.
        let durable = self.durable.clone();
        self.durable.retain(|path, _| {
            let mut above = path
                .ancestors()
                .skip(1)
                .filter(|dir| dir.parent().is_some());
            above.all(|dir| durable.contains_key(dir))
        });
        self.visible.clone_from(&self.durable);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn a_rename_is_kept_whole_or_not_at_all() {
        let (dir, old, new) = (Path::new("/d"), Path::new("/d/old"), Path::new("/d/new"));
        let mut outcomes = BTreeSet::new();
        for seed in 0..50 {
            let mut names = Names::default();
            names.set(dir, Some(Entry::Directory));
            names.set(old, Some(Entry::File(1)));
            names.sync(Path::new("/"));
            names.sync(dir);
            names.rename(old, new);
            names.lose_power(&mut SmallRng::seed_from_u64(seed));
            outcomes.insert(names.list(dir));
        }
        let wanted = [vec!["new".to_owned()], vec!["old".to_owned()]];
        assert_eq!(outcomes, BTreeSet::from(wanted));
    }

    #[test]
    fn what_lies_in_a_lost_directory_is_lost() {
        let mut names = Names::default();
        names.set(Path::new("/d"), Some(Entry::Directory));
        names.set(Path::new("/d/f"), Some(Entry::File(1)));
        names.sync(Path::new("/d"));
        names.unsynced.clear();
        names.lose_power(&mut SmallRng::seed_from_u64(1));
        assert!(names.files().is_empty());
    }
}
