//! Commands for access keys. A secret is encrypted before it is proposed, so neither the log nor a snapshot holds it in clear.

use serde::{Deserialize, Serialize};

use crate::state::{KeyStatus, Sealed};

/// The parameters of CreateAccessKey, with the id and the secret already generated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAccessKey {
    /// `AKIA` and sixteen letters and digits.
    pub id: String,
    /// The user it belongs to.
    pub user: String,
    /// The encrypted secret access key.
    pub secret: Sealed,
    /// The ARN of its creator; empty for a deployment's first key.
    pub by: String,
    /// Whether this must be the installation's first key. If so, it is rejected when any key exists.
    pub is_first: bool,
    /// Whether the key has only the permissions of its user's IAM row. If `false`, the key has administrator rights while no such row exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_limited: bool,
}

/// UpdateAccessKey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyUpdate {
    /// The access key id.
    pub id: String,
    /// The new status.
    pub status: KeyStatus,
    /// The caller's ARN.
    pub by: String,
    /// Whether to reject the change if no Active key would remain.
    pub keeps_one: bool,
}

/// DeleteAccessKey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyDeletion {
    /// The access key id.
    pub id: String,
    /// Whether to reject the deletion if no Active key would remain.
    pub keeps_one: bool,
}

/// Rejections of commands for access keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AccessKeyRejection {
    /// No such key.
    #[error("access key {0} does not exist")]
    NotFound(String),
    /// The id is taken.
    #[error("access key {0} exists")]
    Exists(String),
    /// A first key was requested, but keys already exist.
    #[error("there are access keys already")]
    NotFirst,
    /// IAM's limit of two keys a user.
    #[error("user {0} has two access keys")]
    TooMany(String),
    /// No usable key would remain.
    #[error("access key {0} is the last one that is Active")]
    Last(String),
    /// The leader's key file differs from the file that encrypted the existing keys.
    #[error("access keys are sealed with key file {known}, not {other}")]
    OtherKeyFile {
        /// Fingerprint of the deployment's key file.
        known: String,
        /// Fingerprint of the leader's key file.
        other: String,
    },
}
