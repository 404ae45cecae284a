//! The access keys stored in the replicated state. A node's settings can define additional keys.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::State;
use crate::time::Millis;

/// Whether a key may sign, with IAM's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyStatus {
    /// The key may sign requests.
    Active,
    /// The key is disabled.
    Inactive,
}

impl KeyStatus {
    /// Its name in IAM.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "Active",
            Self::Inactive => "Inactive",
        }
    }
}

/// A secret that only a node with the deployment's key file can open.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed {
    /// Fingerprint of the key file.
    pub with: String,
    /// Nonce, ciphertext and tag.
    pub bytes: Vec<u8>,
}

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealed({} bytes with {})", self.bytes.len(), self.with)
    }
}

/// An access key of the deployment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// `AKIA` and sixteen letters and digits.
    pub id: String,
    /// The user it belongs to.
    pub user: String,
    /// The encrypted secret access key.
    pub secret: Sealed,
    /// Whether it may sign.
    pub status: KeyStatus,
    /// When it was created.
    pub created_at: Millis,
    /// The creator's ARN. It is empty for the installation's first key.
    pub created_by: String,
    /// When its status last changed, and the ARN of the principal that changed it.
    pub changed: Option<(Millis, String)>,
    /// Whether the key has only the permissions of its user's IAM row. If `false`, the key has administrator rights while no such row exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_limited: bool,
}

impl State {
    /// The kind of the one row whose id is the fingerprint of the key in use, once the key file has been rotated.
    pub const ROTATED_KEY: &str = "quorate:rotated-key";

    /// The key with this id.
    #[must_use]
    pub fn access_key(&self, id: &str) -> Option<&AccessKey> {
        self.access_keys.get(id).map(AsRef::as_ref)
    }

    /// All access keys, ordered by id.
    pub fn access_keys(&self) -> impl Iterator<Item = &AccessKey> {
        self.access_keys.values().map(AsRef::as_ref)
    }

    /// The fingerprint of the newest key that encrypts secrets, or `None` if no key has been used yet.
    #[must_use]
    pub fn key_file(&self) -> Option<&str> {
        let rotated = self
            .table()
            .resources(Self::ROTATED_KEY, "")
            .map(|row| row.key.id.as_str());
        let first = self.access_keys().map(|key| key.secret.with.as_str());
        rotated.chain(first).next()
    }
}
