//! Disk images. An image can be saved, corrupted, and restored while the disk is not in use.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::Disk;
use super::content::Contents;
use super::names::{Entry, Names};

/// A copy of all directories (`None`) and files (`Some`) on a disk. The default is an empty disk.
#[derive(Clone, Default)]
pub struct Image(BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Image {
    /// Flips one bit. `bit` is an offset into the concatenation of all files, and wraps around.
    pub fn flip(&mut self, bit: u64) {
        let bytes: usize = self.files().map(|file| file.len()).sum();
        let Some(mut place) = usize::try_from(bit / 8)
            .ok()
            .and_then(|byte| byte.checked_rem(bytes))
        else {
            return;
        };
        for file in self.files() {
            if let Some(byte) = file.get_mut(place) {
                *byte ^= 1 << (bit % 8);
                return;
            }
            place -= file.len();
        }
    }

    fn files(&mut self) -> impl Iterator<Item = &mut Vec<u8>> {
        self.0.values_mut().flatten()
    }
}

impl Disk {
    /// Copies the disk's visible contents, including unsynced writes.
    #[must_use]
    pub fn image(&self) -> Image {
        let state = self.state.lock();
        let entries = state.names.all().iter().map(|(path, entry)| {
            let file = match entry {
                Entry::Directory => None,
                Entry::File(inode) => state.contents.get(*inode),
            };
            (path.clone(), file.map(|file| file.bytes().to_vec()))
        });
        Image(entries.collect())
    }

    /// Whether reading `path` would return exactly `bytes`.
    #[must_use]
    pub fn has(&self, path: &Path, bytes: &[u8]) -> bool {
        let state = self.state.lock();
        matches!(state.names.get(path), Some(Entry::File(inode)) if state.contents.get(inode).is_some_and(|file| file.bytes() == bytes))
    }

    /// Replaces the disk's entire contents with `image`.
    pub fn put_back(&self, image: Image) {
        let mut contents = Contents::default();
        let entries = image.0.into_iter().map(|(path, file)| {
            let entry = file.map_or(Entry::Directory, |bytes| Entry::File(contents.put(bytes)));
            (path, entry)
        });
        let names = Names::of(entries.collect());
        let mut state = self.state.lock();
        (state.names, state.contents, state.user) = (names, contents, None);
    }
}
