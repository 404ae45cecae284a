//! Computes the state changes of a push. Each change is conditional on the versions of the rows that it read, so any node can compute it.

use std::collections::BTreeSet;

use quorate_aws::exception::{Exception, Kind};
use quorate_core::table::RowKey;
use quorate_resources::blobs::{Blob, Digest};
use quorate_resources::images::Platforms;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::error;
use quorate_services_base::shared_rows::blobs;

use super::manifest::{Descriptor, Manifest};
use super::names::{is_tag, matches_wildcard};
use super::rows::{self, Image, Layer, Repository, Tag};

/// How long an uploaded layer waits for its manifest.
const UPLOAD_KEPT_MS: u64 = 24 * 3_600_000;
/// ECR's quotas, for a repository and for an image.
const IMAGES_MAX: usize = 100_000;
const TAGS_MAX: usize = 1000;
/// Keeps an image's row small. OCI names fewer architectures.
const ARCHITECTURES_MAX: usize = 32;

/// A record with this content, which replaces any existing row.
fn upsert<T: Resource>(
    cx: &Context<'_>,
    key: RowKey,
    data: T,
    references: Vec<RowKey>,
) -> Result<Record<T>, Exception> {
    let mut record = match Record::try_at(cx.state, &key)? {
        Some(known) => known.replaced(data),
        None => Record::with_key(key, data),
    };
    record.references = references;
    Ok(record)
}

/// Adds a blob to a repository. The blob is either newly `stored`, or already recorded.
pub fn add_layer(
    cx: &Context<'_>,
    repository: &str,
    digest: &Digest,
    stored: Option<&Blob>,
    changes: &mut Changes,
) -> Result<(), Exception> {
    let found = rows::repository(cx, None, repository)?;
    changes.expect(&found);
    let blob = match stored {
        Some(stored) => {
            let owner = cx.state.table().owner(&found.key);
            if cx
                .state
                .table()
                .get(&RowKey::new(Blob::KIND, digest.as_str()))
                .is_none()
            {
                blobs::check_share(cx.state, owner, stored.size)?;
            }
            blobs::record(cx.state, owner, digest, stored, changes)?
        }
        None => RowKey::new(Blob::KIND, digest.as_str()),
    };
    let layer = Layer {
        collect_at: Some(cx.now.plus_ms(UPLOAD_KEPT_MS)),
    };
    changes.put(&upsert(
        cx,
        rows::key::<Layer>(repository, digest.as_str()),
        layer,
        vec![blob],
    )?);
    Ok(())
}

/// A manifest that is being pushed to a repository.
pub struct Push {
    /// The repository's name.
    pub repository: String,
    /// `None` for a push by digest.
    pub tag: Option<String>,
    /// The digest of `bytes`. The blob store verifies it.
    pub digest: Digest,
    /// The manifest exactly as the client sent it.
    pub bytes: bytes::Bytes,
    /// The parsed manifest.
    pub manifest: Manifest,
}

impl Push {
    /// Validates the push before its bytes are stored.
    pub fn check(&self, cx: &Context<'_>) -> Result<(), Exception> {
        self.record(
            cx,
            &Blob {
                size: self.bytes.len() as u64,
                ..Blob::default()
            },
            None,
            &mut Changes::default(),
        )
    }

    /// Records the image. `stored` is the blob of the manifest itself. `architecture` comes from the image's configuration.
    pub fn record(
        &self,
        cx: &Context<'_>,
        stored: &Blob,
        architecture: Option<&str>,
        changes: &mut Changes,
    ) -> Result<(), Exception> {
        let (name, digest) = (&self.repository, self.digest.as_str());
        let repository = rows::repository(cx, None, name)?;
        let (mut references, bytes) = self.content(cx)?;
        references.extend([repository.key.clone(), rows::key::<Layer>(name, digest)]);
        let known = rows::get::<Image>(cx.state, name, digest);
        // Every image has a blob, so the number of blobs is a cheap upper bound on the number of images.
        if known.is_none()
            && cx.state.table().count(Blob::KIND) >= IMAGES_MAX
            && rows::image_count(cx.state, name) >= IMAGES_MAX
        {
            return Err(Exception::new(
                Kind::LimitExceeded,
                format!("A repository can have at most {IMAGES_MAX} images."),
            ));
        }
        let image = Image {
            digest: self.digest.clone(),
            media_type: known
                .as_ref()
                .map_or(&self.manifest.media_type, |it| &it.data.media_type)
                .clone(),
            artifact_type: self.manifest.artifact_type.clone(),
            subject: self.manifest.subject.as_ref().map(|it| it.digest.clone()),
            manifest_bytes: stored.size,
            bytes,
            retagged_at: known.as_ref().map(|_| cx.now),
            platforms: self.platforms(cx, architecture),
            // As in ECR, adding a tag does not change the push time.
            pushed_at: known
                .filter(|_| self.tag.is_some())
                .map_or(cx.now, |it| it.data.pushed_at),
            was_pushed_by_digest: self.tag.is_none(),
        };
        let image = upsert(
            cx,
            rows::key::<Image>(name, digest),
            image,
            references.into_iter().collect(),
        )?;
        if let Some(tag) = &self.tag {
            check_tag(cx, &repository, &image, tag)?;
            changes.put(&upsert(
                cx,
                rows::key::<Tag>(name, tag),
                Tag {
                    digest: self.digest.clone(),
                },
                vec![image.key.clone()],
            )?);
        }
        changes.put(&image);
        add_layer(cx, name, &self.digest, Some(stored), changes)
    }

    /// The platforms of an image, or those of all images of an index. `None` if any is unknown.
    fn platforms(&self, cx: &Context<'_>, architecture: Option<&str>) -> Option<Platforms> {
        let mut architectures = BTreeSet::from_iter(architecture.map(str::to_owned));
        for child in self.manifest.manifests.iter().flatten() {
            let image = rows::get::<Image>(cx.state, &self.repository, child.digest.as_str())?;
            architectures.extend(image.data.platforms?.architectures);
        }
        (1..=ARCHITECTURES_MAX)
            .contains(&architectures.len())
            .then(|| Platforms {
                architectures,
                registry_id: cx.arn_scope.account.clone(),
            })
    }

    /// The rows that the manifest needs, and the image's size.
    fn content(&self, cx: &Context<'_>) -> Result<(BTreeSet<RowKey>, u64), Exception> {
        let (
            Manifest {
                config,
                layers,
                manifests,
                ..
            },
            name,
        ) = (&self.manifest, &self.repository);
        let (mut keys, mut bytes) = (BTreeSet::new(), 0);
        for Descriptor { digest, size, .. } in
            config
                .iter()
                .chain(layers.iter().chain(manifests).flatten().filter(|it| {
                    !it.is_foreign() || rows::blob(cx.state, name, it.digest.as_str()).is_some()
                }))
        {
            let code = if manifests.is_some() {
                "ReferencedImagesNotFoundException"
            } else {
                "LayersNotFoundException"
            };
            let missing = || {
                error(
                    code,
                    format!(
                        "The manifest names {digest}, which the repository '{name}' does not have."
                    ),
                )
            };
            let blob = rows::blob(cx.state, name, digest.as_str()).ok_or_else(missing)?;
            if blob.size != *size {
                return Err(Exception::invalid_parameter(format!(
                    "The manifest is invalid: {digest} has {} bytes, not {size}.",
                    blob.size
                )));
            }
            // The index of BuildKit's cache lists plain blobs.
            let is_manifest = |it: &Descriptor| {
                it.digest == *digest
                    && (it.media_type.contains(".manifest.") || it.media_type.contains(".index."))
            };
            if manifests.iter().flatten().any(is_manifest) {
                let child =
                    rows::get::<Image>(cx.state, name, digest.as_str()).ok_or_else(missing)?;
                bytes = child.data.bytes.max(bytes);
                keys.insert(child.key);
            } else {
                bytes += size;
                keys.insert(rows::key::<Layer>(name, digest.as_str()));
            }
        }
        Ok((keys, bytes))
    }
}

fn check_tag(
    cx: &Context<'_>,
    repository: &Record<Repository>,
    image: &Record<Image>,
    tag: &str,
) -> Result<(), Exception> {
    if !is_tag(tag) {
        return Err(Exception::invalid_parameter(
            "A tag must have 1 to 128 letters, digits and characters of ._- and must not start with . or -",
        ));
    }
    let is_excluded = repository
        .data
        .exclusions
        .iter()
        .any(|it| matches_wildcard(&it.filter, tag));
    match rows::get::<Tag>(cx.state, repository.id(), tag) {
        Some(known) if known.data.digest == image.data.digest => Ok(()),
        Some(_) if repository.data.mutability.starts_with("IMMUTABLE") != is_excluded => {
            Err(error(
                "ImageTagAlreadyExistsException",
                format!(
                    "The image tag '{tag}' already exists in the '{}' repository and cannot be overwritten because the tag is immutable.",
                    repository.id()
                ),
            ))
        }
        _ if image.tag_names(cx.state).len() >= TAGS_MAX => Err(Exception::new(
            Kind::LimitExceeded,
            format!("An image can have at most {TAGS_MAX} tags."),
        )),
        _ => Ok(()),
    }
}
