//! The format of a backup, in a file or a stream: a header, the state in checksummed blocks, and the state's digest.
//!
//! ```text
//! magic (8) | length and CRC of the header (4 + 4) | header
//! blocks and footer, as in a snapshot file; the blocks contain the serialized state, then its digest (32)
//! ```
//! The digest comes last because the state is streamed in one pass and never buffered. It equals the digest that nodes report for
//! the same index.

use std::io::{self, Read, Write};

use prost::Message;
use quorate_core::State;
use quorate_core::snapshot::{self, Digest, SnapshotError};
use sha2::{Digest as _, Sha256};

use super::About;
use crate::storage::snapshot::{
    BlockReader, BlockWriter, read_array, read_header_bytes, write_checked,
};
use crate::storage::throttle::Throttle;

/// The first bytes of every backup: the file type, and the version of the container format.
const MAGIC: [u8; 8] = *b"qrback01";
/// The length of the file type.
const KIND_BYTES: usize = 6;
const DIGEST_BYTES: usize = 32;

/// Why a file is not a backup that this program can use.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a Quorate backup.
    #[error("it is not a backup of Quorate")]
    Other,
    /// A checksum is wrong, or the file is truncated.
    #[error("it is damaged, or was cut off; use another backup")]
    Damaged(#[source] io::Error),
    /// The file cannot be read.
    #[error("it cannot be read")]
    Unreadable(#[source] io::Error),
    /// A newer program wrote it.
    #[error(
        "it was written by quorate {writer}, in a format that this version ({}) cannot read; use that version or a newer one",
        env!("CARGO_PKG_VERSION")
    )]
    Newer {
        /// The version that wrote it.
        writer: String,
    },
    /// The checksums are correct, but the content cannot be decoded as a state.
    #[error("the state in it cannot be read; use another backup")]
    State(#[source] SnapshotError),
    /// The state does not match the stored digest.
    #[error("its state has the digest {found}, but {said} was expected; use another backup")]
    Changed {
        /// The digest stored in the file.
        said: Digest,
        /// The computed digest.
        found: Digest,
    },
}

impl From<io::Error> for BackupError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Self::Damaged(error),
            _ => Self::Unreadable(error),
        }
    }
}

/// Writes a whole backup; gives the digest of the state.
pub(super) fn write(
    about: &About,
    state: &State,
    throttle: Throttle,
    mut to: impl Write,
) -> io::Result<Digest> {
    to.write_all(&MAGIC)?;
    write_checked(&mut to, &about.encode_to_vec())?;
    let mut hashed = Hashed::new(BlockWriter::new(to));
    snapshot::write(state, &mut throttle.hold(&mut hashed))?;
    let (digest, mut blocks) = hashed.end();
    blocks.write_all(&digest.0)?;
    blocks.finish()?.flush()?;
    Ok(digest)
}

/// Reads a whole backup: its header and its state.
///
/// # Errors
/// If the backup is truncated, is corrupt, or has a newer format.
pub fn read(from: impl Read) -> Result<(About, State, Digest), BackupError> {
    let (about, blocks) = open(from)?;
    let mut hashed = Hashed::new(blocks);
    let state = snapshot::read(&mut hashed).map_err(|error| match error {
        SnapshotError::Io(error) => error.into(),
        SnapshotError::Format { .. } | SnapshotError::Version(_) => BackupError::Newer {
            writer: about.version.clone(),
        },
        other => BackupError::State(other),
    })?;
    let (found, mut blocks) = hashed.end();
    let said = Digest(read_array::<DIGEST_BYTES>(&mut blocks)?);
    blocks.finish()?;
    Ok((about, state, compared(said, found)?))
}

/// Verifies a backup without decoding its state, in constant memory.
///
/// # Errors
/// The errors of [`read`], except that an undecodable state is not detected.
pub fn check(from: impl Read) -> Result<(About, Digest), BackupError> {
    let (about, mut blocks) = open(from)?;
    let mut body = Body::default();
    io::copy(&mut blocks, &mut body)?;
    blocks.finish()?;
    let said = <[u8; DIGEST_BYTES]>::try_from(&*body.last)
        .map_err(|_| io::Error::from(io::ErrorKind::UnexpectedEof))?;
    let found = Digest(body.hash.finalize().into());
    Ok((about, compared(Digest(said), found)?))
}

impl About {
    /// Reads only the header of a backup.
    ///
    /// # Errors
    /// If the header is corrupt, or the backup has a newer format.
    pub fn read(from: impl Read) -> Result<Self, BackupError> {
        open(from).map(|(about, _)| about)
    }
}

/// Reads up to where the state begins.
fn open<R: Read>(mut from: R) -> Result<(About, BlockReader<R>), BackupError> {
    let magic = read_array::<8>(&mut from).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => BackupError::Other,
        _ => BackupError::Unreadable(error),
    })?;
    if magic[..KIND_BYTES] != MAGIC[..KIND_BYTES] {
        return Err(BackupError::Other);
    }
    // The header has the same position in all format versions, so it can be read before the version check.
    let about = About::decode(&*read_header_bytes(&mut from)?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    if magic != MAGIC || about.state_format > snapshot::FORMAT {
        return Err(BackupError::Newer {
            writer: about.version,
        });
    }
    Ok((about, BlockReader::new(from)))
}

fn compared(said: Digest, found: Digest) -> Result<Digest, BackupError> {
    if said == found {
        Ok(found)
    } else {
        Err(BackupError::Changed { said, found })
    }
}

/// A reader or writer that hashes the bytes that pass through it.
struct Hashed<T> {
    through: T,
    hash: Sha256,
}

impl<T> Hashed<T> {
    fn new(through: T) -> Self {
        Self {
            through,
            hash: Sha256::new(),
        }
    }

    fn end(self) -> (Digest, T) {
        (Digest(self.hash.finalize().into()), self.through)
    }
}

impl<T: Write> Write for Hashed<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = self.through.write(bytes)?;
        self.hash.update(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.through.flush()
    }
}

impl<T: Read> Read for Hashed<T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let given = self.through.read(into)?;
        self.hash.update(&into[..given]);
        Ok(given)
    }
}

/// Hashes all but the last bytes, which are the digest that the file states.
#[derive(Default)]
struct Body {
    hash: Sha256,
    last: Vec<u8>,
}

impl Write for Body {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.last.extend_from_slice(bytes);
        let before = self.last.len().saturating_sub(DIGEST_BYTES);
        self.hash.update(&self.last[..before]);
        self.last.drain(..before);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use quorate_core::documents::{Capacity, Document};
    use quorate_core::ids::{ClusterName, RequestId};
    use quorate_core::{Command, Entry, Item, Millis, apply};

    use super::*;

    fn about() -> About {
        About {
            cluster_id: "c".into(),
            index: 3,
            version: "0.1.0".into(),
            state_format: snapshot::FORMAT,
            ..About::default()
        }
    }

    fn state() -> State {
        let mut state = State::default();
        let create = |name: &str| Item {
            request: RequestId::from_u128(name.len() as u128),
            command: Command::CreateCluster {
                name: name.parse::<ClusterName>().unwrap(),
                tags: Vec::new(),
                document: Document::default(),
                capacity: Capacity::default(),
            },
            by: None,
        };
        let entry = Entry {
            at: Millis(5),
            items: vec![create("one"), create("three")],
        };
        apply(&mut state, 3, &entry);
        state
    }

    fn written(about: &About) -> Vec<u8> {
        let mut bytes = Vec::new();
        let digest = write(about, &state(), Throttle::FULL, &mut bytes).unwrap();
        assert_eq!(digest, state().digest());
        bytes
    }

    #[test]
    fn what_is_saved_comes_back_with_the_digest_of_the_state() {
        let bytes = written(&about());
        let (said, restored, digest) = read(&*bytes).unwrap();
        assert_eq!(said, about());
        assert_eq!((restored.digest(), digest), (state().digest(), digest));
        assert_eq!(check(&*bytes).unwrap(), (about(), digest));
    }

    #[test]
    fn every_flipped_byte_and_every_cut_is_noticed() {
        let whole = written(&about());
        let refused = |bytes: &[u8], what: &str| {
            assert!(read(bytes).is_err(), "{what}");
            assert!(check(bytes).is_err(), "{what}, checked only");
        };
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 0x04;
            refused(&flipped, &format!("byte {at} flipped"));
            refused(&whole[..at], &format!("cut after {at}"));
        }
        refused(&[&*whole, b"x"].concat(), "longer");
    }

    #[test]
    fn a_newer_form_is_refused_by_the_version_that_wrote_it() {
        let newer = About {
            version: "9.1.0".into(),
            state_format: snapshot::FORMAT + 1,
            ..about()
        };
        let mut frame = written(&About {
            version: "9.1.0".into(),
            ..about()
        });
        frame[7] = b'2';
        for bytes in [written(&newer), frame] {
            let refused = read(&*bytes).unwrap_err();
            assert!(refused.to_string().contains("quorate 9.1.0"), "{refused}");
        }
        assert!(matches!(
            read(&b"something else"[..]),
            Err(BackupError::Other)
        ));
        assert!(matches!(read(&b""[..]), Err(BackupError::Other)));
    }
}
