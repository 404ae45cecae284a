//! The rows of the image registry that placement reads too.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Millis;
use crate::blobs::Digest;

/// An image manifest. The manifest's own bytes are stored as a blob, and count as one of its layers.
#[derive(Clone, Serialize, Deserialize)]
pub struct Image {
    /// The digest of the manifest.
    pub digest: Digest,
    /// The media type of the manifest.
    pub media_type: String,
    /// The manifest's `artifactType`, or else the media type of its configuration.
    pub artifact_type: Option<String>,
    /// The image that this manifest describes, as a signature does.
    pub subject: Option<Digest>,
    /// The size of the manifest.
    pub manifest_bytes: u64,
    /// The total size of the layers. For an index, the size of its largest image.
    pub bytes: u64,
    /// When the image was pushed first.
    pub pushed_at: Millis,
    /// Whether the last push named no tag.
    pub was_pushed_by_digest: bool,
    /// When the image was last pushed again, for example with another tag.
    pub retagged_at: Option<Millis>,
    /// `None` for an artifact, and for an image that an earlier release stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platforms: Option<Platforms>,
}

/// The machines on which an image runs.
#[derive(Clone, Serialize, Deserialize)]
pub struct Platforms {
    /// The architectures as OCI names them, such as `amd64`.
    pub architectures: BTreeSet<String>,
    /// The registry's account id. Placement has only the state, and needs the id to recognize the registry in an image's name.
    pub registry_id: String,
}

/// A tag of a repository.
#[derive(Serialize, Deserialize)]
pub struct Tag {
    /// The digest of the tagged image.
    pub digest: Digest,
}

/// The settings of the registry.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RegistrySettings {
    /// The host in `repositoryUri`, regardless of the address that the client called.
    pub host: Option<String>,
    /// Account ids and host names that mean this registry in a task definition.
    pub aliases: BTreeSet<String>,
    /// The scanning configuration.
    pub scanning: Scanning,
    /// The replication configuration.
    pub replication: Replication,
}

impl RegistrySettings {
    /// The id of the only row.
    pub const ID: &str = "cluster";

    /// Whether `host` is the registry's configured host, an alias, or Amazon's name for the account `registry_id`.
    #[must_use]
    pub fn has_host(&self, host: &str, registry_id: &str) -> bool {
        let account = host
            .strip_suffix(".amazonaws.com")
            .and_then(|rest| rest.split_once(".dkr.ecr."));
        account.is_some_and(|(id, _)| id == registry_id || self.aliases.contains(id))
            || self.aliases.contains(host)
            || self.host.as_deref() == Some(host)
    }
}

/// The scanning configuration, which is only stored and returned. The model has validated its rules.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Scanning {
    /// BASIC or ENHANCED.
    pub scan_type: Option<String>,
    /// The rules as the request had them.
    pub rules: Vec<Value>,
}

/// The replication configuration, which is only stored and returned.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Replication {
    /// The rules as the request had them.
    pub rules: Vec<Value>,
}

kinds!(
    Image = "ecr:image",
    Tag = "ecr:tag",
    RegistrySettings = "ecr:registry"
);
