//! A place outside the cluster that holds backups, as a row of the generic table.

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::restoration::Restoration;
use serde::{Deserialize, Serialize};

use crate::keychain::Keychain;
use crate::records::{Encrypted, Record, Resource};

/// A backup destination. The row's id is the destination's name.
#[derive(Serialize, Deserialize)]
pub struct Destination {
    /// A bucket's URL, or the absolute path of a directory.
    pub url: String,
    pub region: String,
    /// The access key id and secret. Set only for a bucket.
    pub access_key: Option<(String, Encrypted)>,
    /// The [`Restoration::id`] of the cluster that last attempted a full listing.
    pub listed_by: Option<String>,
    /// Why the last listing failed.
    pub failure: Option<String>,
}

impl Destination {
    /// Whether the destination should be listed frequently: it is a directory, or its last listing failed.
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
