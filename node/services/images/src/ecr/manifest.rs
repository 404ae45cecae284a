//! Parses a manifest or an index to find what it refers to. The original bytes are stored unchanged.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_resources::blobs::Digest;
use serde::Deserialize;

/// The maximum size of a manifest, as in ECR.
pub const MANIFEST_BYTES_MAX: usize = 4 << 20;
/// Limits a manifest's descriptors, because each becomes a reference in a single log entry.
const DESCRIPTORS_MAX: usize = 1000;
const MEDIA_TYPE_BYTES_MAX: usize = 255;
/// Limits the nesting of objects and lists, because clients parse a manifest recursively.
const DEPTH_MAX: usize = 64;

/// The media type of an OCI image manifest.
pub const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// The media type of an OCI index.
pub const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

/// Names a blob or a manifest.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Descriptor {
    /// The content's media type.
    #[serde(default)]
    pub media_type: String,
    /// The content's digest.
    pub digest: Digest,
    /// In bytes.
    pub size: u64,
    urls: Option<Vec<String>>,
}

impl Descriptor {
    /// Whether this is a foreign layer, which clients fetch from elsewhere and need not push.
    pub(super) fn is_foreign(&self) -> bool {
        self.urls.as_ref().is_some_and(|urls| !urls.is_empty())
            || self.media_type.contains(".nondistributable.")
    }
}

/// A valid manifest or index.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(
    missing_docs,
    reason = "the OCI image specification documents the members"
)]
pub struct Manifest {
    schema_version: u64,
    #[serde(default)]
    pub media_type: String,
    pub artifact_type: Option<String>,
    pub config: Option<Descriptor>,
    pub layers: Option<Vec<Descriptor>>,
    pub manifests: Option<Vec<Descriptor>>,
    pub subject: Option<Descriptor>,
    pub annotations: Option<BTreeMap<String, String>>,
}

fn invalid(why: impl std::fmt::Display) -> Exception {
    Exception::invalid_parameter(format!("The manifest is invalid: {why:.512}."))
}

/// Whether JSON text exceeds [`DEPTH_MAX`]. The parser's own limit does not apply to the members that it skips.
fn is_too_deep(json: &[u8]) -> bool {
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut is_escaped = false;
    json.iter().any(|byte| {
        match (byte, is_in_string) {
            _ if is_escaped => is_escaped = false,
            (b'\\', true) => is_escaped = true,
            (b'"', _) => is_in_string = !is_in_string,
            (b'[' | b'{', false) => depth += 1,
            (b']' | b'}', false) => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth > DEPTH_MAX
    })
}

impl Manifest {
    /// Parses and validates a manifest. `stated_type` is the media type that the client sent with it.
    pub fn parse(bytes: &[u8], stated_type: Option<&str>) -> Result<Self, Exception> {
        if is_too_deep(bytes) {
            return Err(invalid(format!(
                "it is nested more than {DEPTH_MAX} levels deep"
            )));
        }
        Self::parse_stored(bytes, stated_type)
    }

    /// Parses a manifest that the registry has already accepted, however deeply it is nested.
    pub fn parse_stored(bytes: &[u8], stated_type: Option<&str>) -> Result<Self, Exception> {
        let mut manifest: Self =
            serde_json::from_slice(bytes).map_err(|error| invalid(error.to_string()))?;
        if manifest.media_type.is_empty() {
            let implied = if manifest.config.is_some() {
                OCI_MANIFEST
            } else {
                OCI_INDEX
            };
            stated_type
                .unwrap_or(implied)
                .clone_into(&mut manifest.media_type);
        }
        let of_config = manifest.config.as_ref().map(|it| it.media_type.clone());
        manifest.artifact_type = manifest
            .artifact_type
            .filter(|it| !it.is_empty())
            .or(of_config);
        manifest.check(stated_type).map_err(invalid)?;
        Ok(manifest)
    }

    fn check(&self, stated_type: Option<&str>) -> Result<(), String> {
        if self.schema_version != 2 {
            return Err("only schemaVersion 2 is supported".to_owned());
        }
        if let Some(stated) = stated_type.filter(|it| *it != self.media_type) {
            return Err(format!(
                "it was sent as {stated}, and its mediaType is {}",
                self.media_type
            ));
        }
        match (
            self.media_type.as_str(),
            &self.config,
            &self.layers,
            &self.manifests,
        ) {
            (OCI_MANIFEST | DOCKER_MANIFEST, Some(_), _, None)
            | (OCI_INDEX | DOCKER_LIST, None, None, Some(_)) => {}
            (OCI_MANIFEST | DOCKER_MANIFEST | OCI_INDEX | DOCKER_LIST, ..) => {
                return Err(
                    "an image must have config and layers, and an index must have only manifests"
                        .to_owned(),
                );
            }
            (other, ..) => return Err(format!("the media type {other} is not supported")),
        }
        if self.layers.iter().chain(&self.manifests).flatten().count() > DESCRIPTORS_MAX {
            return Err(format!(
                "it has more than {DESCRIPTORS_MAX} layers or manifests"
            ));
        }
        if self
            .artifact_type
            .as_ref()
            .is_some_and(|it| it.len() > MEDIA_TYPE_BYTES_MAX)
        {
            return Err(format!(
                "its artifact type has more than {MEDIA_TYPE_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }
}
