//! Blobs in an S3-compatible bucket.
//!
//! An object is named `CLUSTER/DIGEST.RANDOM`. No name is used twice, so a deletion cannot affect a new push of the same content.
//! A cluster deletes only objects under its own id, so a restored cluster cannot harm the original.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::prefix::PrefixStore;
use object_store::{
    GetOptions, ObjectStore as _, ObjectStoreExt as _, RetryConfig, WriteMultipart,
};
use quorate_raft::entropy;
use quorate_resources::Resource as _;
use tokio::time::{Instant, sleep, timeout};

use crate::transport::Transport;
use crate::{Blob, BlobError, BlobStore, Content, Digest, STALL, records};

/// The part size of multipart uploads. S3 allows 10,000 parts, so a blob can have up to 78 GiB.
const PART_BYTES: usize = 8 << 20;
/// The maximum number of concurrent uploads to the bucket. Each buffers up to three parts.
const SENDING_MAX: usize = 4;
/// The interval between listings of the bucket, and the timeout of each listing.
const CHECK_EVERY: Duration = Duration::from_mins(30);

/// A bucket's location and credentials.
pub struct BucketSettings<'a> {
    /// `https://HOST/BUCKET`, with an optional prefix after it.
    pub url: &'a str,
    /// The region used to sign requests.
    pub region: &'a str,
    /// The access key id and the secret access key.
    pub access_key: (&'a str, &'a str),
}

/// A client of one bucket.
pub struct Bucket {
    objects: PrefixStore<AmazonS3>,
    /// For a server that refuses the checksums of parts, as Cloudflare R2 does.
    objects_without_checksums: PrefixStore<AmazonS3>,
    transport: Transport,
    sending: tokio::sync::Semaphore,
}

impl Bucket {
    /// Creates a client, without contacting the bucket.
    pub fn new(settings: &BucketSettings<'_>) -> Result<Self, String> {
        Self::with_transport(settings, Transport::new(STALL))
    }

    pub(crate) fn with_transport(
        settings: &BucketSettings<'_>,
        transport: Transport,
    ) -> Result<Self, String> {
        let (endpoint, name, prefix) = quorate_resources::blobs::split_bucket_url(settings.url)
            .ok_or("must be https://HOST/BUCKET or https://HOST/BUCKET/PREFIX")?;
        let builder = AmazonS3Builder::new()
            .with_endpoint(endpoint)
            .with_allow_http(true)
            .with_disable_bulk_delete(true)
            .with_bucket_name(name)
            .with_region(settings.region)
            .with_access_key_id(settings.access_key.0)
            .with_secret_access_key(settings.access_key.1)
            .with_retry(RetryConfig {
                max_retries: 3,
                ..RetryConfig::default()
            })
            .with_http_connector(transport.clone());
        let build = |builder: AmazonS3Builder| match builder.build() {
            Ok(bucket) => Ok(PrefixStore::new(bucket, prefix)),
            Err(error) => Err(error.to_string()),
        };
        Ok(Self {
            // A bucket with Object Lock refuses an upload without a checksum.
            objects: build(builder.clone().with_checksum_algorithm(Checksum::SHA256))?,
            objects_without_checksums: build(builder)?,
            transport,
            sending: tokio::sync::Semaphore::new(SENDING_MAX),
        })
    }

    /// Returns object sizes by name: of all objects under `path` if `is_directory` is set, and otherwise of the object at `path`.
    pub async fn sizes(
        &self,
        path: &str,
        is_directory: bool,
    ) -> Result<BTreeMap<String, u64>, BlobError> {
        let found = if is_directory {
            self.objects.list(Some(&path.into())).try_collect().await?
        } else {
            match self.objects.head(&path.into()).await {
                Err(object_store::Error::NotFound { .. }) => Vec::new(),
                found => vec![found?],
            }
        };
        Ok(found
            .into_iter()
            .map(|it| (it.location.into(), it.size))
            .collect())
    }

    /// The names of the folders directly below `path`.
    pub async fn folders(&self, path: &str) -> Result<Vec<String>, BlobError> {
        let found = self.objects.list_with_delimiter(Some(&path.into())).await?;
        Ok(found
            .common_prefixes
            .iter()
            .filter_map(|it| Some(it.filename()?.to_owned()))
            .collect())
    }

    /// Reads a range of an object. The range may extend beyond the object's end.
    pub async fn get(&self, object: &str, range: Range<u64>) -> Result<Bytes, BlobError> {
        let path = object.into();
        match self.objects.get_range(&path, range.clone()).await {
            // S3 refuses a range that holds no byte.
            Err(object_store::Error::Generic { .. })
                if self.objects.head(&path).await?.size <= range.start =>
            {
                Ok(Bytes::new())
            }
            other => Ok(other?),
        }
    }

    /// Writes an object in a single request.
    pub async fn put(&self, object: &str, data: Bytes) -> Result<(), BlobError> {
        Ok(self
            .objects
            .put(&object.into(), data.into())
            .await
            .map(drop)?)
    }

    /// Deletes an object, if it exists. Returns false if the access key lacks permission.
    pub async fn remove(&self, object: &str) -> Result<bool, BlobError> {
        match self.objects.delete(&object.into()).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(true),
            Err(object_store::Error::PermissionDenied { .. }) => Ok(false),
            Err(other) => Err(other.into()),
        }
    }

    /// Streams a range of an object. An empty range only checks that the object exists with this size.
    pub(crate) async fn read(
        &self,
        object: &str,
        size: u64,
        range: Range<u64>,
    ) -> Result<Content, BlobError> {
        if range.is_empty() {
            if self.objects.head(&object.into()).await?.size != size {
                return Err(BlobError::NotFound(format!(
                    "the object {object} does not have {size} bytes"
                )));
            }
            return Ok(stream::empty().boxed());
        }
        let options = GetOptions::new().with_range(Some(range));
        Ok(self
            .objects
            .get_opts(&object.into(), options)
            .await?
            .into_stream()
            .err_into()
            .boxed())
    }

    /// Uploads what `open` yields. The first upload that the server refuses for its checksums is repeated without them.
    pub(crate) async fn write<F: Future<Output = Result<Content, BlobError>>>(
        &self,
        object: &str,
        size: u64,
        open: impl Fn() -> F,
    ) -> Result<(), BlobError> {
        let was_refused = self.transport.refuses_checksums();
        let mut written = self.write_once(object, size, open().await?).await;
        if written.is_err() && !was_refused && self.transport.refuses_checksums() {
            written = self.write_once(object, size, open().await?).await;
        }
        written.map_err(BlobError::unavailable)
    }

    async fn write_once(
        &self,
        object: &str,
        size: u64,
        mut content: Content,
    ) -> Result<(), BlobError> {
        let _turn = self.sending.acquire().await;
        if size <= PART_BYTES as u64 {
            let chunks: Vec<_> = content.try_collect().await?;
            self.objects
                .put(&object.into(), chunks.into_iter().collect())
                .await?;
            return Ok(());
        }
        let objects = if self.transport.refuses_checksums() {
            &self.objects_without_checksums
        } else {
            &self.objects
        };
        let mut parts = WriteMultipart::new_with_chunk_size(
            objects.put_multipart(&object.into()).await?,
            PART_BYTES,
        );
        let sent = async {
            while let Some(data) = content.try_next().await? {
                parts.wait_for_capacity(2).await?;
                parts.put(data);
            }
            Ok(parts.wait_for_capacity(0).await?)
        };
        if let Err(error) = sent.await {
            let _ = parts.abort().await;
            return Err(error);
        }
        parts.finish().await?;
        Ok(())
    }
}

impl From<object_store::Error> for BlobError {
    fn from(error: object_store::Error) -> Self {
        let whole = error.to_string();
        let element =
            |name: &str| Some(whole.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let cause = std::iter::successors(std::error::Error::source(&error), |it| it.source())
            .last()
            .map(ToString::to_string);
        let status = whole.split_once("status code: ").map_or("", |it| it.1);
        let text = match (element("Code"), cause.filter(|it| !whole.contains(it))) {
            (Some(code), _) => format!(
                "the bucket answered {status:.4}{code} ({:.200})",
                element("Message").unwrap_or("no details")
            ),
            (None, Some(cause)) => format!("a request to the bucket failed: {whole}: {cause}"),
            (None, None) => format!("a request to the bucket failed: {whole}"),
        };
        match error {
            object_store::Error::NotFound { .. } => Self::NotFound(text),
            _ => Self::Unavailable(text),
        }
    }
}

impl BlobStore {
    /// This cluster's folder in the bucket. The name includes the state's origin, because a cluster that is founded again with
    /// the same settings has the same id but different stores.
    pub(crate) fn own_folder(&self) -> String {
        format!(
            "{}-{}",
            self.consensus.cluster_id(),
            self.consensus.state().origin()
        )
    }

    /// Uploads this node's file, and returns the object's name.
    pub(crate) async fn send_to_bucket(
        &self,
        bucket: &Bucket,
        digest: &Digest,
        size: u64,
    ) -> Result<String, BlobError> {
        let object = format!(
            "{}/{}.{:016x}",
            self.own_folder(),
            digest.file_name(),
            entropy::number() as u64
        );
        Box::pin(bucket.write(&object, size, || self.read_file(digest, 0..size))).await?;
        Ok(object)
    }

    pub(crate) async fn keep_checking_bucket(&self) {
        let (Some(bucket), mut unrecorded_since) = (&self.settings.bucket, BTreeMap::new()) else {
            return;
        };
        sleep(self.settings.timing.pass).await;
        loop {
            let checked = timeout(
                CHECK_EVERY,
                Box::pin(self.check_bucket(bucket, &mut unrecorded_since)),
            )
            .await;
            if let Err(error) = checked.map_err(BlobError::stalled).flatten() {
                metrics::counter!("quorate_blob_repair_failures_total").increment(1);
                tracing::warn!(%error, "the bucket could not be compared with the records; check blob-s3-url and blob-s3-key");
            }
            sleep(CHECK_EVERY).await;
        }
    }

    /// Marks the objects that are missing, and deletes those that have long had no record.
    async fn check_bucket(
        &self,
        bucket: &Bucket,
        unrecorded_since: &mut BTreeMap<String, Instant>,
    ) -> Result<(), BlobError> {
        let (now, state) = (Instant::now(), self.current_state().await?);
        let blobs: Vec<_> = records(&state).collect();
        let has_unreadable = blobs.len() != state.table().count(Blob::KIND);
        drop(state);
        let listing: Vec<(String, u64)> = bucket
            .objects
            .list(None)
            .map_ok(|it| (it.location.to_string(), it.size))
            .try_collect()
            .await?;
        let mut objects: BTreeSet<String> = listing.iter().map(|it| it.0.clone()).collect();
        let mut by_content = BTreeMap::<_, Vec<&String>>::new();
        for (name, size) in &listing {
            by_content
                .entry((
                    name.rsplit(['/', '.'])
                        .nth(1)
                        .and_then(Digest::of_file_name),
                    *size,
                ))
                .or_default()
                .push(name);
        }
        for (digest, listed) in blobs.into_iter().filter(|it| it.1.object.is_some()) {
            // A restored record can name an object that a later push has replaced.
            let names = by_content
                .remove(&(Some(digest.clone()), listed.size))
                .unwrap_or_default();
            let found = listed
                .object
                .as_ref()
                .filter(|it| names.contains(it))
                .or(names.first().copied());
            found.inspect(|name| _ = objects.remove(*name));
            // Ask the other nodes before marking the object missing, because this node's bucket settings may be wrong.
            if found.is_some()
                || matches!(
                    self.read(&digest, listed.size, 0..0).await,
                    Err(BlobError::NotFound(_))
                )
            {
                let corrected = (found.or(listed.object.as_ref()).cloned(), found.is_none());
                self.update(&digest, |blob| {
                    if blob.object == listed.object {
                        (blob.object, blob.is_object_missing) = corrected;
                    }
                })
                .await?;
            }
        }
        let own = format!("{}/", self.own_folder());
        objects.retain(|name| name.starts_with(&own) && !has_unreadable);
        unrecorded_since.retain(|name, _| objects.contains(name));
        for name in objects {
            if now - *unrecorded_since.entry(name.clone()).or_insert(now)
                > self.settings.timing.unknown_kept
            {
                bucket.remove(&name).await?;
            }
        }
        Ok(())
    }
}
