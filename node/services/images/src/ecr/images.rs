//! ECR's operations on images. An operation that carries manifests is split in two, and the server accesses the blob store
//! between the halves.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_aws::paging::{Order, Paging};
use quorate_core::State;
use quorate_resources::blobs::Digest;
use quorate_services_base::context::{Context, json_body};
use quorate_services_base::records::{Changes, Record, object};
use quorate_services_base::request::error;
use sha2::{Digest as _, Sha256};

use super::manifest::Manifest;
use super::push::Push;
use super::rows::{self, Image, Tag};
use super::types::{
    self, BatchCheckLayerAvailabilityRequest, BatchCheckLayerAvailabilityResponse,
    BatchDeleteImageRequest, BatchDeleteImageResponse, BatchGetImageRequest, BatchGetImageResponse,
    DescribeImagesFilter, DescribeImagesRequest, DescribeImagesResponse, ImageDetail, ImageFailure,
    ImageIdentifier, LayerFailure, ListImagesRequest, ListImagesResponse, PutImageRequest,
    PutImageResponse,
};

/// The maximum total size of the manifests in one response.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

fn failure(id: &ImageIdentifier, code: &str, reason: &str) -> ImageFailure {
    let image_id = ImageIdentifier {
        image_digest: id.image_digest.clone(),
        image_tag: id.image_tag.clone(),
    };
    ImageFailure {
        failure_code: code.to_owned(),
        failure_reason: reason.to_owned(),
        image_id,
    }
}

fn find(
    state: &State,
    repository: &str,
    id: &ImageIdentifier,
) -> Result<Record<Image>, ImageFailure> {
    if let Some(Err(why)) = id.image_digest.as_deref().map(str::parse::<Digest>) {
        return Err(failure(id, "InvalidImageDigest", &why.to_string()));
    }
    if id.image_tag.as_ref().is_some_and(|tag| tag.contains(':')) {
        return Err(failure(
            id,
            "InvalidImageTag",
            "A tag cannot contain a colon",
        ));
    }
    let reference = id.image_tag.as_ref().or(id.image_digest.as_ref());
    let reference = reference.ok_or_else(|| {
        failure(
            id,
            "MissingDigestAndTag",
            "Invalid request parameters: both tag and digest cannot be null",
        )
    })?;
    let image = rows::image(state, repository, reference)
        .ok_or_else(|| failure(id, "ImageNotFound", "Requested image not found"))?;
    if id
        .image_digest
        .as_ref()
        .is_some_and(|digest| *digest != image.key.part)
    {
        return Err(failure(
            id,
            "ImageTagDoesNotMatchDigest",
            "The tag belongs to another image",
        ));
    }
    Ok(image)
}

/// The images that pass the filter, sorted by digest. If the request names images, only those are considered.
pub(super) fn select(
    cx: &Context<'_>,
    repository: &str,
    ids: &[ImageIdentifier],
    filter: Option<&DescribeImagesFilter>,
    paging: &Paging,
) -> Result<impl Iterator<Item = Record<Image>>, Exception> {
    let not_found = |ImageFailure { image_id, .. }| {
        let [digest, tag] = [image_id.image_digest, image_id.image_tag]
            .map(|it| it.unwrap_or_else(|| "null".to_owned()));
        let text = format!(
            "The image with imageId {{imageDigest:'{digest:.200}', imageTag:'{tag}'}} does not exist within the repository with name '{repository}' in the registry with id '{}'",
            cx.arn_scope.account
        );
        error("ImageNotFoundException", text)
    };
    let mut named = ids
        .iter()
        .map(|id| find(cx.state, repository, id).map_err(not_found))
        .collect::<Result<Vec<_>, _>>()?;
    named.sort_by(|one, other| one.key.cmp(&other.key));
    named.dedup_by(|one, other| one.key == other.key);
    // A page's key begins with a digest, and may go on with a tag.
    let first = paging.last_key().get(..64).unwrap_or_default();
    let all = cx
        .state
        .table()
        .parts_from(&rows::key::<Image>(repository, ""), "", first)
        .take_while(|_| ids.is_empty());
    let passes = |wanted: &Option<String>, own: &str| {
        wanted.as_ref().is_none_or(|it| it == "ANY" || it == own)
    };
    Ok(all
        .filter_map(Record::<Image>::of)
        .chain(named)
        .filter(move |it| {
            filter.is_none_or(|filter| {
                passes(&filter.image_status, "ACTIVE")
                    && passes(
                        &filter.tag_status,
                        if it.tag_names(cx.state).is_empty() {
                            "UNTAGGED"
                        } else {
                            "TAGGED"
                        },
                    )
            })
        }))
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeImagesRequest,
    paging: &Paging,
) -> Result<DescribeImagesResponse, Exception> {
    let repository = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    let images = select(
        cx,
        repository.id(),
        &request.image_ids,
        request.filter.as_ref(),
        paging,
    )?;
    let page = paging
        .clamped()
        .page(Order::Ascending, images, |it| it.key.part.clone())?;
    let detail = |image: Record<Image>| ImageDetail {
        image_tags: Some(image.tag_names(cx.state)).filter(|tags| !tags.is_empty()),
        artifact_media_type: image.data.artifact_type,
        image_digest: image.key.part,
        image_manifest_media_type: image.data.media_type,
        image_pushed_at: image.data.pushed_at.as_epoch_seconds(),
        image_size_in_bytes: image.data.bytes.cast_signed(),
        image_status: "ACTIVE".to_owned(),
        registry_id: cx.arn_scope.account.clone(),
        repository_name: image.key.id,
        subject_manifest_digest: image.data.subject.map(|it| it.to_string()),
    };
    Ok(DescribeImagesResponse {
        image_details: page.items.into_iter().map(detail).collect(),
        next_token: page.next_token,
    })
}

/// One identifier for each tag, or a single identifier for an untagged image.
fn identifiers(digest: &Digest, tags: impl IntoIterator<Item = String>) -> Vec<ImageIdentifier> {
    let mut tags: Vec<_> = tags.into_iter().map(Some).collect();
    tags.resize(tags.len().max(1), None);
    tags.into_iter()
        .map(|image_tag| ImageIdentifier {
            image_digest: Some(digest.to_string()),
            image_tag,
        })
        .collect()
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListImagesRequest,
    paging: &Paging,
) -> Result<ListImagesResponse, Exception> {
    let repository = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    let images = select(cx, repository.id(), &[], request.filter.as_ref(), paging)?;
    let ids = images.flat_map(|it| identifiers(&it.data.digest, it.tag_names(cx.state)));
    let page = paging.clamped().page(Order::Ascending, ids, |it| {
        it.image_digest
            .iter()
            .chain(&it.image_tag)
            .cloned()
            .collect::<String>()
    })?;
    Ok(ListImagesResponse {
        image_ids: page.items,
        next_token: page.next_token,
    })
}

/// Handles BatchDeleteImage. An image is deleted if the request names its digest or its last tag, unless a remaining index lists it.
pub(super) fn batch_delete(
    cx: &Context<'_>,
    request: BatchDeleteImageRequest,
    changes: &mut Changes,
) -> Result<BatchDeleteImageResponse, Exception> {
    let (repository, state) = (
        rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?,
        cx.state,
    );
    let (mut named, mut failures, mut image_ids) = (BTreeMap::new(), Vec::new(), Vec::new());
    for id in &request.image_ids {
        match find(state, repository.id(), id) {
            Ok(image) => named
                .entry(image.key.clone())
                .or_insert((image, BTreeMap::new()))
                .1
                .extend([(id.image_tag.clone(), id)]),
            Err(failure) => failures.push(failure),
        }
    }
    let whole = named.iter().filter(|(_, (image, ids))| {
        ids.contains_key(&None) || ids.len() == image.tag_names(state).len()
    });
    let mut deleted: BTreeSet<_> = whole.map(|(key, _)| key).collect();
    while let Some(listed) = deleted.iter().copied().find(|key| {
        Record::<Image>::referring(state, key).any(|index| !deleted.contains(&index.key))
    }) {
        deleted.remove(listed);
    }
    for (key, (image, ids)) in &named {
        if deleted.contains(key) {
            image.delete(state, changes);
            image_ids.extend(identifiers(&image.data.digest, image.tag_names(state)));
            continue;
        }
        for (tag, id) in ids {
            match tag
                .as_ref()
                .and_then(|tag| rows::get::<Tag>(state, repository.id(), tag))
            {
                Some(tag) => {
                    changes.delete(&tag);
                    image_ids.extend(identifiers(&image.data.digest, [tag.key.part]));
                }
                None => failures.push(failure(
                    id,
                    "ImageReferencedByManifestList",
                    &format!(
                        "Requested image referenced by manifest list: [{}]",
                        image.parent(state).unwrap_or_default()
                    ),
                )),
            }
        }
    }
    Ok(BatchDeleteImageResponse {
        failures,
        image_ids,
    })
}

pub(super) fn check_layers(
    cx: &Context<'_>,
    request: BatchCheckLayerAvailabilityRequest,
) -> Result<BatchCheckLayerAvailabilityResponse, Exception> {
    let repository = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
    let mut response = BatchCheckLayerAvailabilityResponse::default();
    for layer_digest in request.layer_digests {
        if let Err(why) = layer_digest.parse::<Digest>() {
            response.failures.push(LayerFailure {
                failure_code: "InvalidLayerDigest".to_owned(),
                failure_reason: why.to_string(),
                layer_digest,
            });
            continue;
        }
        let layer_size = rows::blob(cx.state, repository.id(), &layer_digest)
            .map(|blob| blob.size.cast_signed());
        response.layers.push(types::Layer {
            layer_availability: layer_size.map_or("UNAVAILABLE", |_| "AVAILABLE").to_owned(),
            layer_digest,
            layer_size,
        });
    }
    Ok(response)
}

/// A BatchGetImage that waits for its manifests.
pub struct BatchGet {
    /// The images that were found.
    pub images: Vec<Image>,
    response: BatchGetImageResponse,
}

impl BatchGet {
    /// Finds the images.
    pub fn of(cx: &Context<'_>, input: Input) -> Result<Self, Exception> {
        let request: BatchGetImageRequest = input.read()?;
        let _manifests_are_never_converted = &request.accepted_media_types;
        let repository =
            rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?;
        let (mut images, mut response) = (Vec::new(), BatchGetImageResponse::default());
        for id in request.image_ids {
            match find(cx.state, repository.id(), &id) {
                Ok(image) if image.is_complete(cx.state) => {
                    response.images.push(types::Image {
                        image_id: ImageIdentifier {
                            image_digest: Some(image.key.part),
                            ..id
                        },
                        image_manifest: String::new(),
                        image_manifest_media_type: image.data.media_type.clone(),
                        registry_id: cx.arn_scope.account.clone(),
                        repository_name: image.key.id,
                    });
                    images.push(image.data);
                }
                Ok(_) => response.failures.push(failure(
                    &id,
                    "ImageNotFound",
                    "No node has the image's content; push it again",
                )),
                Err(failure) => response.failures.push(failure),
            }
        }
        if images.iter().map(|it| it.manifest_bytes).sum::<u64>() > RESPONSE_BYTES_MAX {
            return Err(Exception::invalid_parameter(format!(
                "The manifests have more than {RESPONSE_BYTES_MAX} bytes together. Ask for fewer images."
            )));
        }
        Ok(Self { images, response })
    }

    /// Renders the response. `manifests` has one entry for each image.
    #[must_use]
    pub fn respond(mut self, manifests: &[Bytes]) -> Bytes {
        for (image, manifest) in self.response.images.iter_mut().zip(manifests) {
            image.image_manifest = String::from_utf8_lossy(manifest).into_owned();
        }
        json_body(&object(&self.response))
    }
}

/// Handles PutImage. Returns the push, and the response to send once the push is recorded.
pub fn put(cx: &Context<'_>, input: Input) -> Result<(Push, Bytes), Exception> {
    let request: PutImageRequest = input.read()?;
    let name = rows::repository(cx, request.registry_id.as_ref(), &request.repository_name)?
        .key
        .id;
    let (bytes, tag) = (
        Bytes::from(request.image_manifest.clone()),
        request.image_tag,
    );
    let manifest = Manifest::parse(&bytes, request.image_manifest_media_type.as_deref())?;
    let digest = Digest::from_hash(&Sha256::digest(&bytes));
    if request
        .image_digest
        .is_some_and(|stated| stated != digest.as_str())
    {
        return Err(error(
            "ImageDigestDoesNotMatchException",
            format!("The manifest has the digest {digest}."),
        ));
    }
    let known = rows::image(cx.state, &name, tag.as_deref().unwrap_or(digest.as_str()));
    if known.is_some_and(|it| it.data.digest == digest && it.is_complete(cx.state)) {
        let text = format!(
            "Image with digest '{digest}' and tag '{}' already exists in the repository with name '{name}' in registry with id '{}'",
            tag.as_deref().unwrap_or("null"),
            cx.arn_scope.account
        );
        return Err(error("ImageAlreadyExistsException", text));
    }
    let image = Some(types::Image {
        image_id: ImageIdentifier {
            image_digest: Some(digest.to_string()),
            image_tag: tag.clone(),
        },
        image_manifest: request.image_manifest,
        image_manifest_media_type: manifest.media_type.clone(),
        registry_id: cx.arn_scope.account.clone(),
        repository_name: name.clone(),
    });
    Ok((
        Push {
            repository: name,
            tag,
            digest,
            bytes,
            manifest,
        },
        json_body(&object(&PutImageResponse { image })),
    ))
}
