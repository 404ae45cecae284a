//! The OCI distribution endpoints that download, upload and delete blobs.

use std::ops::Range;

use http::Method;
use quorate_aws::exception::{Exception, Kind};
use quorate_blobstore::{Blob, BlobError, Content, Digest, Upload};
use quorate_core::table::RowKey;
use quorate_resources::Resource as _;
use quorate_services::blobs::{quota_exceeded, room_bytes};
use quorate_services::ecr::push::add_layer;
use quorate_services::ecr::rows::{self, Layer};

use super::RegistryError;
use super::route::{Body, Exchange, Reply, Response, digest, response, with_headers};

/// The largest layer, as in ECR's quotas.
const LAYER_BYTES_MAX: u64 = 52_000 << 20;
/// The time allowed for a push. A layer that will be garbage-collected sooner is reported as absent, so that the client uploads it again.
const PUSH_MS: u64 = 30 * 60_000;
const DOWNLOAD: &str = "ecr:GetDownloadUrlForLayer";
const UPLOAD_UNKNOWN: &str = "BLOB_UPLOAD_UNKNOWN";

fn unknown(digest: &Digest) -> Exception {
    Exception::new(
        Kind::ResourceNotFound,
        format!("the repository has no blob {digest}"),
    )
}

fn described(status: u16, digest: &Digest, length: u64) -> Response {
    let headers = [
        ("content-length", length.to_string()),
        ("content-type", "application/octet-stream".to_owned()),
        ("accept-ranges", "bytes".to_owned()),
        ("docker-content-digest", digest.to_string()),
        ("etag", format!("\"{digest}\"")),
    ];
    response(status, headers)
}

/// Parses a `Range` header with one range (RFC 9110). An unsatisfiable range is empty. Any other form is ignored, as the RFC allows.
fn requested_range(header: &str, size: u64) -> Option<Range<u64>> {
    Some(match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", count) => size.saturating_sub(count.parse().ok()?)..size,
        (first, "") => first.parse().ok()?..size,
        (first, last) => first.parse().ok()?..last.parse::<u64>().ok()?.saturating_add(1).min(size),
    })
}

impl Exchange<'_> {
    fn size(&self, repository: &str, digest: &Digest) -> Result<u64, Exception> {
        self.read(|cx| rows::blob(cx.state, repository, digest.as_str()))
            .map(|blob| blob.size)
            .ok_or_else(|| unknown(digest))
    }

    /// A blob's size. A blob that no node can serve now counts as unknown, so that a push repairs a lost blob.
    async fn readable_size(&self, repository: &str, digest: &Digest) -> Result<u64, Exception> {
        let size = self.size(repository, digest)?;
        self.registry
            .store
            .read(digest, size, 0..0)
            .await
            .map(|_| size)
            .map_err(|_| unknown(digest))
    }

    pub(super) async fn check_blob(&self, digest: &Digest) -> Reply {
        self.authorize(if self.check(DOWNLOAD, self.repository).is_ok() {
            DOWNLOAD
        } else {
            "ecr:BatchCheckLayerAvailability"
        })?;
        let is_going = self.read(|cx| {
            let unused = rows::get::<Layer>(cx.state, self.repository, digest.as_str())
                .filter(|it| cx.state.table().referrer(&it.key).is_none());
            unused
                .and_then(|it| it.data.collect_at)
                .is_some_and(|at| at < cx.now.plus_ms(PUSH_MS))
        });
        if is_going {
            return Err(unknown(digest).into());
        }
        Ok(described(
            200,
            digest,
            self.readable_size(self.repository, digest).await?,
        ))
    }

    pub(super) async fn get_blob(&self, digest: &Digest) -> Reply {
        self.authorize(DOWNLOAD)?;
        let size = self.size(self.repository, digest)?;
        let (range, head) = match self
            .header("range")
            .and_then(|text| requested_range(text, size))
        {
            None => (0..size, described(200, digest, size)),
            Some(range) if range.is_empty() => {
                return Ok(response(
                    416,
                    [("content-range", format!("bytes */{size}"))],
                ));
            }
            Some(Range { start, end }) => (
                start..end,
                with_headers(
                    described(206, digest, end - start),
                    [("content-range", format!("bytes {start}-{}/{size}", end - 1))],
                ),
            ),
        };
        let content = self
            .registry
            .store
            .read(digest, size, range)
            .await
            .map_err(RegistryError::of_store("BLOB_UNKNOWN"))?;
        Ok(head.map(|_| Body::Stream(content)))
    }

    pub(super) async fn delete_blob(&self, digest: &Digest) -> Reply {
        self.authorize("ecr:BatchDeleteImage")?;
        self.registry
            .commit(self.caller, |cx, changes| {
                let layer = rows::get::<Layer>(cx.state, self.repository, digest.as_str())
                    .ok_or_else(|| unknown(digest))?;
                changes.delete(&layer);
                cx.state
                    .table()
                    .referrer(&layer.key)
                    .map_or(Ok(()), |image| {
                        Err(Exception::new(
                            Kind::ResourceInUse,
                            format!("the image {} needs this blob", image.part),
                        ))
                    })
            })
            .await?;
        Ok(response(202, []))
    }

    pub(super) async fn begin_upload(&self, body: &mut Content) -> Reply {
        self.authorize("ecr:InitiateLayerUpload")?;
        if let Some(digest) = self.parameter("mount").map(digest).transpose()?
            && self.mount(&digest).await
        {
            return Ok(self.created(&digest));
        }
        let whole = self.parameter("digest").map(digest).transpose()?;
        if whole.is_some() {
            self.authorize("ecr:UploadLayerPart")?;
            self.authorize("ecr:CompleteLayerUpload")?;
        }
        let upload = self
            .registry
            .store
            .begin(self.repository)
            .await
            .map_err(RegistryError::of_store(UPLOAD_UNKNOWN))?;
        match whole {
            Some(digest) => self.finish(upload, &digest, body).await,
            None => Ok(self.progress(202, &upload)),
        }
    }

    /// Mounts a blob from the repository in the `from` parameter, or else from any repository that the caller may pull from. If
    /// this returns false, the client uploads the blob.
    async fn mount(&self, digest: &Digest) -> bool {
        let source = self.read(|cx| {
            let mut names = cx
                .state
                .table()
                .referrers_of_kind(&RowKey::new(Blob::KIND, digest.as_str()), Layer::KIND)
                .map(|row| &row.key.id);
            names
                .find(|name| {
                    self.parameter("from").is_none_or(|from| from == *name)
                        && self.check(DOWNLOAD, name).is_ok()
                })
                .cloned()
        });
        let Some(source) = source.filter(|_| {
            self.check("ecr:CompleteLayerUpload", self.repository)
                .is_ok()
        }) else {
            return false;
        };
        let committed = self.registry.commit(self.caller, |cx, changes| {
            self.size(&source, digest)?;
            add_layer(cx, self.repository, digest, None, changes)
        });
        self.readable_size(&source, digest).await.is_ok() && committed.await.is_ok()
    }

    pub(super) async fn continue_upload(&self, id: &str, body: &mut Content) -> Reply {
        self.authorize("ecr:UploadLayerPart")?;
        let failed = RegistryError::of_store(UPLOAD_UNKNOWN);
        let mut upload = self
            .registry
            .store
            .resume(self.repository, id)
            .await
            .map_err(&failed)?;
        if !self.continues(&upload) {
            let error = failed(BlobError::WrongOffset(format!(
                "Content-Range must start at {}, and fit Content-Length",
                upload.size
            )));
            return Ok(with_headers(error.into_response(), self.position(&upload)));
        }
        match self.head.method {
            Method::PATCH => self
                .append(&mut upload, body)
                .await
                .map(|()| self.progress(202, &upload)),
            Method::PUT => {
                self.authorize("ecr:CompleteLayerUpload")?;
                self.finish(
                    upload,
                    &digest(self.parameter("digest").unwrap_or_default())?,
                    body,
                )
                .await
            }
            Method::DELETE => upload
                .cancel()
                .await
                .map(|()| response(204, []))
                .map_err(failed),
            _ => Ok(self.progress(204, &upload)),
        }
    }

    /// Whether `Content-Range` is absent, or continues the upload at its current size.
    fn continues(&self, upload: &Upload) -> bool {
        let fits = |text: &str| {
            let (first, last) = text
                .trim_start_matches("bytes ")
                .split('/')
                .next()?
                .split_once('-')?;
            let length = last
                .parse::<i64>()
                .ok()?
                .checked_sub(upload.size.cast_signed() - 1)?;
            Some(
                first.parse() == Ok(upload.size)
                    && self
                        .header("content-length")
                        .is_none_or(|stated| stated.parse() == Ok(length)),
            )
        };
        self.header("content-range")
            .is_none_or(|text| fits(text) == Some(true))
    }

    async fn append(&self, upload: &mut Upload, body: &mut Content) -> Result<(), RegistryError> {
        let room = self.read(|cx| room_bytes(cx.state));
        upload
            .append(body, room.min(LAYER_BYTES_MAX))
            .await
            .map_err(|error| match error {
                BlobError::TooLarge if room < LAYER_BYTES_MAX => {
                    self.read(|cx| quota_exceeded(cx.state)).into()
                }
                BlobError::TooLarge => RegistryError::new(
                    413,
                    "SIZE_INVALID",
                    format!(
                        "the blob is larger than the limit of {} MiB",
                        LAYER_BYTES_MAX >> 20
                    ),
                ),
                other => RegistryError::of_store(UPLOAD_UNKNOWN)(other),
            })
    }

    async fn finish(&self, mut upload: Upload, digest: &Digest, body: &mut Content) -> Reply {
        self.append(&mut upload, body).await?;
        let stored = upload
            .finish(digest)
            .await
            .map_err(RegistryError::of_store(UPLOAD_UNKNOWN))?;
        self.registry
            .commit(self.caller, |cx, changes| {
                add_layer(cx, self.repository, digest, Some(&stored), changes)
            })
            .await?;
        Ok(self.created(digest))
    }

    fn position(&self, upload: &Upload) -> [(&'static str, String); 3] {
        [
            (
                "location",
                format!("/v2/{}/blobs/uploads/{}", self.repository, upload.id),
            ),
            ("docker-upload-uuid", upload.id.clone()),
            ("range", format!("0-{}", upload.size.saturating_sub(1))),
        ]
    }

    fn progress(&self, status: u16, upload: &Upload) -> Response {
        response(status, self.position(upload))
    }

    fn created(&self, digest: &Digest) -> Response {
        response(
            201,
            [
                (
                    "location",
                    format!("/v2/{}/blobs/{digest}", self.repository),
                ),
                ("docker-content-digest", digest.to_string()),
            ],
        )
    }
}
