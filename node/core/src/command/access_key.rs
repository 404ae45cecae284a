//! Commands for access keys. A secret is encrypted before it is proposed, so neither the log nor a snapshot holds it in clear.

use serde::{Deserialize, Serialize};

use crate::state::{KeyStatus, Sealed};

/// CreateAccessKey, with id and secret drawn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAccessKey {
    /// `AKIA` and sixteen letters and digits.
    pub id: String,
    /// The user it belongs to.
    pub user: String,
    /// Its secret half.
    pub secret: Sealed,
    /// The ARN of its creator; empty for a deployment's first key.
    pub by: String,
    /// Only where there is no other key: the first of a deployment.
    pub is_first: bool,
    /// It has only the rights of its user's IAM row. Otherwise it is an administrator's as long as there is no such row.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_limited: bool,
}

/// UpdateAccessKey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyUpdate {
    /// Which.
    pub id: String,
    /// What becomes of it.
    pub status: KeyStatus,
    /// ARN of who wants it.
    pub by: String,
    /// Refused where no other key is Active afterwards.
    pub keeps_one: bool,
}

/// DeleteAccessKey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyDeletion {
    /// Which.
    pub id: String,
    /// Refused where no other key is Active afterwards.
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
    /// The first key of a deployment that has some.
    #[error("there are access keys already")]
    NotFirst,
    /// IAM's limit of two keys a user.
    #[error("user {0} has two access keys")]
    TooMany(String),
    /// No usable key would remain.
    #[error("access key {0} is the last one that is Active")]
    Last(String),
    /// The leader's key file is not the one that the others were sealed with.
    #[error("access keys are sealed with key file {known}, not {other}")]
    OtherKeyFile {
        /// Fingerprint of the deployment's key file.
        known: String,
        /// Fingerprint of the leader's.
        other: String,
    },
}
