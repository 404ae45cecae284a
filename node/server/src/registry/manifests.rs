//! The endpoints of manifests and their referrers.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt as _;
use quorate_aws::exception::{Exception, Kind};
use quorate_blobstore::{BlobError, Content, Digest, sha256};
use quorate_services::ecr::manifest::{MANIFEST_BYTES_MAX, Manifest, OCI_INDEX};
use quorate_services::ecr::push::Push;
use quorate_services::ecr::rows::{self, Image, Tag};
use serde_json::json;
use tokio::time::timeout;

use super::RegistryError;
use super::route::{Body, Exchange, Reply, digest, json_response, response, with_headers};

/// The timeout for receiving a manifest.
const BODY_TIME: Duration = Duration::from_secs(30);
/// A page of referrers ends once their manifests have this size. Clients read at most 4 MiB.
const REFERRERS_PAGE_BYTES: u64 = 1 << 20;
/// A larger manifest is streamed like a layer.
const BUFFERED_BYTES_MAX: u64 = 128 << 10;
const UNKNOWN: &str = "MANIFEST_UNKNOWN";

fn unknown(why: &'static str) -> Exception {
    Exception::new(Kind::Modeled("ImageNotFoundException"), why)
}

async fn read_whole(body: &mut Content) -> Result<Bytes, BlobError> {
    let mut bytes = BytesMut::new();
    while let Some(piece) = body.try_next().await? {
        bytes.extend_from_slice(&piece);
        if bytes.len() > MANIFEST_BYTES_MAX {
            return Err(BlobError::TooLarge);
        }
    }
    Ok(bytes.freeze())
}

impl Exchange<'_> {
    /// Serves a manifest. An image whose content is lost is reported as unknown, because clients skip the push of a manifest that exists.
    pub(super) async fn get_manifest(&self, reference: &str) -> Reply {
        // containerd sends HEAD before it pushes, so the permission to push is enough for HEAD.
        let is_push =
            self.head.method == "HEAD" && self.check("ecr:PutImage", self.repository).is_ok();
        if !is_push {
            self.authorize("ecr:BatchGetImage")?;
        }
        let image = self.read(
            |cx| match rows::image(cx.state, self.repository, reference) {
                Some(image) if image.is_complete(cx.state) => Ok(image.data),
                Some(_) => Err(unknown("No node has the image's content; push it again")),
                None => Err(unknown("Requested image not found")),
            },
        )?;
        let body = match image.manifest_bytes {
            ..BUFFERED_BYTES_MAX => self.registry.manifest(&image).await.map(Body::Whole),
            size => self
                .registry
                .store
                .read(&image.digest, size, 0..size)
                .await
                .map(Body::Stream),
        };
        // A push repairs a manifest that cannot be read.
        let body = body
            .map_err(|error| {
                if is_push {
                    BlobError::NotFound(error.to_string())
                } else {
                    error
                }
            })
            .map_err(RegistryError::of_store(UNKNOWN))?;
        let headers = [
            ("content-type", image.media_type),
            ("content-length", image.manifest_bytes.to_string()),
            ("docker-content-digest", image.digest.to_string()),
            ("etag", format!("\"{}\"", image.digest)),
        ];
        Ok(response(200, headers).map(|_| body))
    }

    pub(super) async fn put_manifest(&self, reference: &str, body: &mut Content) -> Reply {
        self.authorize("ecr:PutImage")?;
        let _turn = self.registry.manifests.acquire().await;
        let bytes = timeout(BODY_TIME, read_whole(body))
            .await
            .unwrap_or(Err(BlobError::Interrupted))
            .map_err(|error| match error {
                BlobError::TooLarge => RegistryError::new(
                    413,
                    "SIZE_INVALID",
                    format!("the manifest is larger than the limit of {MANIFEST_BYTES_MAX} bytes"),
                ),
                other => RegistryError::new(400, "MANIFEST_INVALID", other),
            })?;
        let stated_type = self
            .header("content-type")
            .and_then(|text| text.split(';').next())
            .map(str::trim)
            .filter(|it| !it.is_empty());
        let (digest, tag) = if reference.contains(':') {
            (digest(reference)?, None)
        } else {
            (sha256(&bytes), Some(reference.to_owned()))
        };
        let push = Push {
            repository: self.repository.to_owned(),
            tag,
            digest,
            manifest: Manifest::parse(&bytes, stated_type)?,
            bytes,
        };
        self.registry.push(self.caller, &push).await?;
        let headers = [
            (
                "location",
                format!("/v2/{}/manifests/{}", self.repository, push.digest),
            ),
            ("docker-content-digest", push.digest.to_string()),
        ];
        Ok(with_headers(
            response(201, headers),
            push.manifest
                .subject
                .map(|it| ("oci-subject", it.digest.to_string())),
        ))
    }

    /// If `reference` is a tag, deletes only that tag. If it is a digest, deletes the image with all its tags.
    pub(super) async fn delete_manifest(&self, reference: &str) -> Reply {
        self.authorize("ecr:BatchDeleteImage")?;
        self.registry
            .commit(self.caller, |cx, changes| {
                if let Some(tag) = rows::get::<Tag>(cx.state, self.repository, reference) {
                    changes.delete(&tag);
                    return Ok(());
                }
                let image = rows::image(cx.state, self.repository, reference)
                    .ok_or_else(|| unknown("Requested image not found"))?;
                image.delete(cx.state, changes);
                image.parent(cx.state).map_or(Ok(()), |index| {
                    Err(Exception::new(
                        Kind::ResourceInUse,
                        format!("the index {index} lists this image"),
                    ))
                })
            })
            .await?;
        Ok(response(202, []))
    }

    pub(super) async fn referrers(&self, subject: &Digest) -> Reply {
        self.authorize("ecr:BatchGetImage")?;
        let wanted = self.parameter("artifactType").filter(|it| !it.is_empty());
        let is_listed = |it: &Image| {
            it.subject.as_ref() == Some(subject)
                && Some(it.digest.as_str()) >= self.parameter("first")
                && (wanted.is_none() || it.artifact_type.as_deref() == wanted)
        };
        let images: Vec<Image> = self.read(|cx| {
            rows::all::<Image>(cx.state, self.repository)
                .filter(|it| is_listed(&it.data) && it.is_complete(cx.state))
                .map(|it| it.data)
                .collect()
        });
        let mut headers = vec![("content-type", OCI_INDEX.to_owned())];
        headers.extend(wanted.map(|_| ("oci-filters-applied", "artifactType".to_owned())));
        let _turn = self.registry.manifests.acquire().await;
        let (mut descriptors, mut total) = (Vec::new(), 0);
        for image in images {
            total += image.manifest_bytes;
            if total > REFERRERS_PAGE_BYTES && !descriptors.is_empty() {
                headers.push(self.next_link(&[
                    ("first", image.digest.as_str()),
                    ("artifactType", wanted.unwrap_or_default()),
                ]));
                break;
            }
            let bytes = self
                .registry
                .manifest(&image)
                .await
                .map_err(|why| Exception::server(why.to_string()))?;
            let annotations = Manifest::parse_stored(&bytes, Some(&image.media_type))?.annotations;
            let descriptor = json!({"mediaType": image.media_type, "digest": image.digest, "size": bytes.len(), "artifactType": image.artifact_type, "annotations": annotations});
            descriptors.push(quorate_resources::without_nulls(&descriptor));
        }
        Ok(with_headers(
            json_response(
                200,
                &json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": descriptors}),
            ),
            headers,
        ))
    }
}
