//! Reads and writes the key file, and other secret files that only their owner may read. Each line of a key file is a key of 64
//! hexadecimal digits.

use std::fs::{self};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{KEY_BYTES, Key, Keychain};
use crate::entropy;

const OTHERS: u32 = 0o077;
/// Limits the keys in a file, because an invalid token is tried against every key.
const KEYS_MAX: usize = 100;

/// Why the key file could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The file does not exist. Only the node with the lowest id may create it, because two independently created files would
    /// make two deployments.
    #[error("key-file: {} does not exist; copy it from another node or from your backup, with mode 0600 (only the first node of a new deployment creates the file)", path.display())]
    Missing {
        /// The expected path.
        path: PathBuf,
    },
    /// Other users can read the file.
    #[error("key-file: {} has mode {mode:04o}, so other users can read it; run: chmod 600 {}", path.display(), path.display())]
    Mode {
        /// The file's path.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// The file does not contain keys.
    #[error("key-file: {} is not a key file: it should hold 64 hexadecimal digits on each line", path.display())]
    Malformed {
        /// The file's path.
        path: PathBuf,
    },
    /// The file cannot be read or created.
    #[error("key-file: {} cannot be read or created", path.display())]
    Io {
        /// The file's path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
}

impl Keychain {
    /// Reads a key file.
    ///
    /// # Errors
    /// Fails if the file is missing, unreadable, malformed, or readable by other users.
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
        // A node selects the current key later. For other programs, the newest key is the best guess.
        let mut ring = keychain.ring.write();
        (ring.current, ring.keys) = (keys[keys.len() - 1].clone(), keys);
        drop(ring);
        Ok(keychain)
    }

    /// The content of the key file, without the final newline.
    pub fn text(&self) -> String {
        text_of(&self.ring.read().keys)
    }

    /// The text of a key file with one more key, and that key's fingerprint. `None` if the file is full.
    pub fn text_with_new_key(&self) -> Option<(String, String)> {
        let (new, mut keys) = (Key::new(entropy::bytes()), self.ring.read().keys.clone());
        keys.push(new.clone());
        (keys.len() <= KEYS_MAX).then(|| (text_of(&keys), new.fingerprint.clone()))
    }

    /// Adds the missing keys from another node's key file. The keys are written to `path` before they can be used.
    ///
    /// # Errors
    /// If the text is of another deployment, or the file cannot be written.
    pub fn add_keys(&self, text: &str, path: &Path) -> io::Result<()> {
        let roots = parse_all(text).filter(|_| self.holds(text));
        let roots =
            roots.ok_or_else(|| io::Error::other("these are the keys of another deployment"))?;
        // An upgradable lock lets requests continue during the write, and makes other additions wait.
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

    /// Reads a key file, or creates it if it does not exist.
    ///
    /// # Errors
    /// Fails if the file cannot be read or created, is malformed, or is readable by other users.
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

/// Parses a key file, which must have at least one key.
pub(super) fn parse_all(text: &str) -> Option<Vec<[u8; KEY_BYTES]>> {
    let roots: Vec<_> = text.trim_end().lines().map(parse).collect::<Option<_>>()?;
    (1..=KEYS_MAX).contains(&roots.len()).then_some(roots)
}

pub(super) fn parse(text: &str) -> Option<[u8; KEY_BYTES]> {
    hex::FromHex::from_hex(text.trim_end()).ok()
}

/// Atomically writes a file that only its owner may read. The file is durable when this returns.
pub fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    quorate_files::write_secret(path, text.as_bytes())
}

/// Removes a secret file, if it exists.
pub fn remove_secret(path: &Path) -> io::Result<()> {
    quorate_files::remove_file(path)
}
