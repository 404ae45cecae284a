//! Secrets in files: 64 hexadecimal digits of a key file, and what only its reader may read.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::{KEY_BYTES, Keychain};
use crate::entropy;

/// For whoever runs the node, and nobody else.
const MODE: u32 = 0o600;
const OTHERS: u32 = 0o077;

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
    #[error("key-file: {} is not a key file: it should hold 64 hexadecimal digits", path.display())]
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
        let root = std::str::from_utf8(&text).ok().and_then(parse);
        root.map(Self::new)
            .ok_or_else(|| KeyFileError::Malformed { path: path.into() })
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

pub(super) fn parse(text: &str) -> Option<[u8; KEY_BYTES]> {
    hex::FromHex::from_hex(text.trim_end()).ok()
}

/// Writes a file that only this user may read, whole or not at all; once this returns it outlives any crash.
pub fn write_secret(path: &Path, text: &str) -> io::Result<()> {
    let directory = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    let new = directory.join(name);
    remove_secret(&new)?;
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(MODE).open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(directory)?.sync_all()
}

/// Removes such a file, if it is there.
pub fn remove_secret(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
