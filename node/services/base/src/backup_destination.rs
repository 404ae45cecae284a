//! A place outside the cluster that holds backups, as a row of the generic table.

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::restoration::Restoration;
use serde::{Deserialize, Serialize};

use crate::keychain::Keychain;
use crate::records::{Encrypted, Record, Resource};

/// Its id is its name.
#[derive(Serialize, Deserialize)]
pub struct Destination {
    /// Of a bucket, or an absolute path.
    pub url: String,
    pub region: String,
    /// A bucket has one.
    pub access_key: Option<(String, Encrypted)>,
    /// The [`Restoration::id`] of the cluster that last tried to list all of it.
    pub listed_by: Option<String>,
    /// Why the last listing failed.
    pub failure: Option<String>,
}

impl Destination {
    /// Whether it is a directory, or its last listing failed. Both are worth listing often.
    pub fn is_listed_often(&self) -> bool {
        self.access_key.is_none() || self.failure.is_some()
    }

    /// Whether this cluster has tried to list it at its present address.
    pub fn is_listed(&self, state: &State) -> bool {
        self.listed_by == Some(Restoration::of(state).unwrap_or_default().id)
    }
}

impl Resource for Destination {
    const KIND: &'static str = "quorate:backup-destination";
}

/// How a node reaches a destination.
#[derive(Clone, PartialEq, Eq)]
pub enum Address {
    Bucket(BucketAccess),
    Directory(std::path::PathBuf),
}

impl Record<Destination> {
    pub fn address(&self, keychain: &Keychain) -> Result<Address, Exception> {
        let Destination {
            url,
            region,
            access_key,
            ..
        } = &self.data;
        Ok(match access_key {
            Some((id, secret)) => Address::Bucket(BucketAccess {
                url: url.clone(),
                region: region.clone(),
                access_key: (id.clone(), secret.decrypt(keychain, &self.key)?),
            }),
            None => Address::Directory(url.into()),
        })
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct BucketAccess {
    pub url: String,
    pub region: String,
    pub access_key: (String, String),
}
