//! Secrets in files: a key file has 64 hexadecimal digits on each line, and what only its reader may read.

use std::fs::{self};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{KEY_BYTES, Key, Keychain};
use crate::entropy;

const OTHERS: u32 = 0o077;
/// A token that no key made is tried with each.
const KEYS_MAX: usize = 100;

/// Why there is no keychain.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// Only the node with the lowest id may make one: two that were made apart would be two deployments.
    #[error("key-file: {} is not there; copy it from another node, or from where you keep it, with mode 0600 (only the first node of a new deployment makes one)", path.display())]
    Missing {
        /// Where it should be.
        path: PathBuf,
    },
    /// Others could read it.
    #[error("key-file: {} has mode {mode:04o}, so that others can read it; run: chmod 600 {}", path.display(), path.display())]
    Mode {
        /// Which.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// It holds something else.
    #[error("key-file: {} is not a key file: it should hold 64 hexadecimal digits on each line", path.display())]
    Malformed {
        /// Which.
        path: PathBuf,
    },
    /// It cannot be read or made.
    #[error("key-file: {} can not be read or made", path.display())]
    Io {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

impl Keychain {
    /// Reads a key file.
    ///
    /// # Errors
    /// [`KeyFileError`] says what to do.
    pub fn load(path: &Path) -> Result<Self, KeyFileError> {
        let failed = |source: io::Error| match source.kind() {
            io::ErrorKind::NotFound => KeyFileError::Missing { path: path.into() },
            _ => KeyFileError::Io {
                path: path.into(),
                source,
            },
        };
        let mode = fs::metadata(path).map_err(failed)?.mode() & 0o7777;
        if mode & OTHERS != 0 {
            return Err(KeyFileError::Mode {
                path: path.into(),
                mode,
            });
        }
        let text = fs::read(path).map_err(failed)?;
        let roots = std::str::from_utf8(&text).ok().and_then(parse_all);
        let roots = roots.ok_or_else(|| KeyFileError::Malformed { path: path.into() })?;
        let keychain = Self::new(roots[0]);
        let keys: Vec<_> = roots.into_iter().map(Key::new).collect();
        // A node selects the key in use. For others, the newest is the best guess.
        let mut ring = keychain.ring.write();
        (ring.current, ring.keys) = (keys[keys.len() - 1].clone(), keys);
        drop(ring);
        Ok(keychain)
    }

    /// What its key file holds, without the last line's end.
    pub fn text(&self) -> String {
        text_of(&self.ring.read().keys)
    }

    /// The text of a key file with one more key, and that key's fingerprint. `None` if the file is full.
    pub fn text_with_new_key(&self) -> Option<(String, String)> {
        let (new, mut keys) = (Key::new(entropy::bytes()), self.ring.read().keys.clone());
        keys.push(new.clone());
        (keys.len() <= KEYS_MAX).then(|| (text_of(&keys), new.fingerprint.clone()))
    }

    /// Takes the keys of another node's file that it lacks. They are in the file at `path` before they can be used.
    ///
    /// # Errors
    /// If the text is of another deployment, or the file cannot be written.
    pub fn add_keys(&self, text: &str, path: &Path) -> io::Result<()> {
        let roots = parse_all(text).filter(|_| self.holds(text));
        let roots =
            roots.ok_or_else(|| io::Error::other("these are the keys of another deployment"))?;
        // Calls go on meanwhile, and other additions wait.
        let ring = self.ring.upgradable_read();
        let new = roots
            .into_iter()
            .filter(|root| ring.keys.iter().all(|key| key.root != *root));
        let keys: Vec<_> = ring.keys.iter().cloned().chain(new.map(Key::new)).collect();
        if keys.len() > KEYS_MAX {
            return Err(io::Error::other("the key file is full"));
        }
        if keys.len() > ring.keys.len() {
            write_secret(path, &format!("{}\n", text_of(&keys)))?;
            parking_lot::RwLockUpgradableReadGuard::upgrade(ring).keys = keys;
        }
        Ok(())
    }

    /// Reads a key file, or makes it where there is none.
    ///
    /// # Errors
    /// [`KeyFileError`] says what to do.
    pub fn load_or_make(path: &Path) -> Result<Self, KeyFileError> {
        match Self::load(path) {
            Err(KeyFileError::Missing { .. }) => {
                let text = format!("{}\n", hex::encode(entropy::bytes::<KEY_BYTES>()));
                write_secret(path, &text).map_err(|source| KeyFileError::Io {
                    path: path.into(),
                    source,
                })?;
                Self::load(path)
            }
            loaded => loaded,
        }
    }
}

fn text_of(keys: &[Arc<Key>]) -> String {
    let lines: Vec<_> = keys.iter().map(|key| hex::encode(key.root)).collect();
    lines.join("\n")
}

/// At least one key.
pub(super) fn parse_all(text: &str) -> Option<Vec<[u8; KEY_BYTES]>> {
    let roots: Vec<_> = text.trim_end().lines().map(parse).collect::<Option<_>>()?;
    (1..=KEYS_MAX).contains(&roots.len()).then_some(roots)
}

pub(super) fn parse(text: &str) -> Option<[u8; KEY_BYTES]> {
    hex::FromHex::from_hex(text.trim_end()).ok()
}

/// Writes a file that only this user may read, whole or not at all; once this returns it outlives any crash.
pub fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    quorate_files::write_secret(path, text.as_bytes())
}

/// Removes such a file, if it is there.
pub fn remove_secret(path: &Path) -> io::Result<()> {
    quorate_files::remove_file(path)
}
