//! Content digests, and the record of a blob. The bytes are outside Raft.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::NodeId;

/// `sha256:` or `sha512:`, and the hash in lower-case hex.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(String);

/// The error for text that is not a valid [`Digest`].
#[derive(Debug, thiserror::Error)]
#[error(
    "a digest must be sha256: followed by 64 lower-case hex digits, or sha512: followed by 128"
)]
pub struct InvalidDigest;

impl Digest {
    /// Builds a digest from a raw hash. The hash's length determines the algorithm.
    #[must_use]
    pub fn from_hash(hash: &[u8]) -> Self {
        let hex: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        Self(format!("sha{}:{hex}", hash.len() * 8))
    }

    /// The digest as text, including the algorithm prefix.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the algorithm is SHA-256, and not SHA-512.
    #[must_use]
    pub fn is_sha256(&self) -> bool {
        self.0.starts_with("sha256")
    }

    /// The digest as a file name. It has no colon, because some file systems reject colons.
    #[must_use]
    pub fn file_name(&self) -> String {
        self.0.replace(':', "-")
    }

    /// The inverse of [`file_name`](Self::file_name).
    #[must_use]
    pub fn of_file_name(name: &str) -> Option<Self> {
        let (algorithm, hex) = name.split_once('-')?;
        format!("{algorithm}:{hex}").parse().ok()
    }
}

impl TryFrom<String> for Digest {
    type Error = InvalidDigest;

    fn try_from(text: String) -> Result<Self, InvalidDigest> {
        let (algorithm, hex) = text.split_once(':').ok_or(InvalidDigest)?;
        let is_valid = matches!((algorithm, hex.len()), ("sha256", 64) | ("sha512", 128))
            && hex
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        is_valid.then_some(Self(text)).ok_or(InvalidDigest)
    }
}

impl FromStr for Digest {
    type Err = InvalidDigest;

    fn from_str(text: &str) -> Result<Self, InvalidDigest> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A blob's record. The row's id is the digest. The blob is kept as long as another row refers to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    /// In bytes.
    pub size: u64,
    /// The nodes that have fsynced it. Some may have left the cluster since.
    pub holders: BTreeSet<NodeId>,
    /// Its name in the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// The bucket's last listing lacked the object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_object_missing: bool,
}

impl Blob {
    /// Whether the bucket has it.
    #[must_use]
    pub fn is_in_bucket(&self) -> bool {
        self.object.is_some() && !self.is_object_missing
    }
}

kinds!(Blob = "quorate:blob");

/// The endpoint, the bucket and the prefix of `https://HOST/BUCKET/PREFIX`, where the prefix is optional.
#[must_use]
pub fn split_bucket_url(url: &str) -> Option<(String, &str, &str)> {
    let parts: Vec<&str> = url.splitn(5, '/').collect();
    let is_plain = url
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b":/.-_[]".contains(&byte));
    match parts[..] {
        [scheme @ ("http:" | "https:"), "", host, name, ..]
            if is_plain && !host.is_empty() && !name.is_empty() =>
        {
            Some((
                format!("{scheme}//{host}"),
                name,
                parts.get(4).copied().unwrap_or_default(),
            ))
        }
        _ => None,
    }
}
