//! The machine's WireGuard key pair. The private key never leaves the agent's data directory.

use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use curve25519_dalek::MontgomeryPoint;

const FILE: &str = "wireguard.key";

/// A Curve25519 public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PublicKey(pub(super) [u8; 32]);

/// A Curve25519 private key.
#[derive(Clone)]
pub(crate) struct PrivateKey(pub(super) [u8; 32]);

fn decode(base64: &str) -> Option<[u8; 32]> {
    STANDARD.decode(base64).ok()?.try_into().ok()
}

impl PublicKey {
    pub(super) fn parse(base64: &str) -> Option<Self> {
        decode(base64).map(Self)
    }

    pub(crate) fn base64(&self) -> String {
        STANDARD.encode(self.0)
    }
}

impl PrivateKey {
    /// Reads the key of this data directory. A missing or damaged key is replaced, and the next registration publishes the new key.
    pub(crate) fn load(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(FILE);
        let stored = match std::fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            bytes => decode(String::from_utf8_lossy(&bytes?).trim()),
        };
        let key = Self(stored.unwrap_or_else(quorate_pki::PrivateKey::random_seed));
        if stored.is_none() {
            quorate_files::write_private(&path, key.base64().as_bytes())?;
        }
        Ok(key)
    }

    pub(crate) fn public(&self) -> PublicKey {
        PublicKey(MontgomeryPoint::mul_base_clamped(self.0).0)
    }

    pub(super) fn base64(&self) -> String {
        STANDARD.encode(self.0)
    }
}

/// Deletes the key, so that the machine joins with a new key.
pub(crate) fn forget_key(data_dir: &Path) -> io::Result<()> {
    quorate_files::remove_file(&data_dir.join(FILE))
}
