//! Resumable blob uploads. An upload stays on the node where it began, outside Raft. Its id includes that node's id, so other
//! nodes can forward each step to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use parking_lot::Mutex;
use quorate_core::ids::NodeId;
use quorate_proto::blobs::upload_request::Step;
use quorate_proto::blobs::{Append, UploadReply, UploadRequest};
use quorate_raft::entropy;
use tokio::time::{Instant, timeout};

use crate::peers::Peer;
use crate::{Blob, BlobError, BlobStore, CHUNK_BYTES, Content, Digest, STALL, Writer};

/// The maximum number of unfinished uploads on a node: in total, and per scope. Each upload has an open file.
const UPLOADS_MAX: (usize, usize) = (2048, 256);

pub(crate) type Uploads = Mutex<BTreeMap<String, Unfinished>>;

pub(crate) struct Unfinished {
    scope: String,
    used_at: Instant,
    /// Empty once a step has failed or ended the upload.
    writer: Arc<tokio::sync::Mutex<Option<Writer>>>,
}

/// A handle on an upload at any node.
pub struct Upload {
    store: Arc<BlobStore>,
    /// The id with which the upload can be resumed.
    pub id: String,
    scope: String,
    /// The client for the node that has the upload, or `None` if this node has it.
    peer: Option<Peer>,
    /// The number of bytes received so far.
    pub size: u64,
}

fn unknown() -> BlobError {
    BlobError::NotFound(
        "the upload is unknown: it has ended or expired, or its node is gone".to_owned(),
    )
}

impl BlobStore {
    /// Begins an upload, which can be resumed only with the same `scope`.
    pub async fn begin(self: &Arc<Self>, scope: &str) -> Result<Upload, BlobError> {
        let writer = self.on_disk(|directory| directory.create(0)).await?;
        let id = format!("{}-{:032x}", self.consensus.node(), entropy::number());
        let mut uploads = self.uploads.lock();
        if uploads.len() >= UPLOADS_MAX.0
            || uploads.values().filter(|it| it.scope == scope).count() >= UPLOADS_MAX.1
        {
            return Err(BlobError::Full(
                "too many uploads are unfinished; abandoned ones expire after 15 minutes"
                    .to_owned(),
            ));
        }
        uploads.insert(
            id.clone(),
            Unfinished {
                scope: scope.to_owned(),
                used_at: Instant::now(),
                writer: Arc::new(Some(writer).into()),
            },
        );
        Ok(Upload {
            store: Arc::clone(self),
            id,
            scope: scope.to_owned(),
            peer: None,
            size: 0,
        })
    }

    /// Finds an upload.
    pub async fn resume(self: &Arc<Self>, scope: &str, id: &str) -> Result<Upload, BlobError> {
        let node = id
            .split('-')
            .next()
            .and_then(|node| node.parse().ok())
            .map(NodeId)
            .ok_or_else(unknown)?;
        let peer = (node != self.consensus.node())
            .then(|| self.peer(node))
            .transpose()
            .map_err(|_| unknown())?;
        let mut upload = Upload {
            store: Arc::clone(self),
            id: id.to_owned(),
            scope: scope.to_owned(),
            peer,
            size: 0,
        };
        upload.size = upload.step(None).await.map_err(|_| unknown())?.size;
        Ok(upload)
    }

    /// Fails if a backup should not add `bytes` to this node's disk. Backups grow by themselves, so they stop before they block pushes.
    pub async fn check_room_for_backup(self: &Arc<Self>, bytes: u64) -> Result<(), BlobError> {
        self.on_disk(move |directory| directory.check_room_for_backup(bytes))
            .await
    }

    /// Uploads a small blob in one call.
    pub async fn put(self: &Arc<Self>, digest: &Digest, data: Bytes) -> Result<Blob, BlobError> {
        let upload = self.begin("").await?;
        upload
            .step(Some(Step::Append(Append { offset: 0, data })))
            .await?;
        upload.finish(digest).await
    }

    /// Runs one step of a local upload. The step finishes even if the caller disconnects.
    pub(crate) async fn upload_step(
        self: &Arc<Self>,
        request: UploadRequest,
    ) -> Result<UploadReply, BlobError> {
        let writer = {
            let mut uploads = self.uploads.lock();
            let upload = uploads
                .get_mut(&request.id)
                .filter(|it| it.scope == request.scope)
                .ok_or_else(unknown)?;
            upload.used_at = Instant::now();
            Arc::clone(&upload.writer)
        };
        let store = Arc::clone(self);
        self.spawn(Box::pin(async move {
            let mut writer = writer.lock().await;
            let reply = store.apply(&mut writer, request.step).await;
            if writer.is_none() {
                store.uploads.lock().remove(&request.id);
            }
            reply
        }))
        .await
    }

    async fn apply(
        self: &Arc<Self>,
        slot: &mut Option<Writer>,
        step: Option<Step>,
    ) -> Result<UploadReply, BlobError> {
        let mut writer = slot.take().ok_or_else(unknown)?;
        let mut reply = UploadReply {
            size: writer.size,
            ..UploadReply::default()
        };
        match step {
            None => *slot = Some(writer),
            Some(Step::Append(Append { offset, .. })) if offset != writer.size => {
                *slot = Some(writer);
                return Err(BlobError::WrongOffset(format!(
                    "the upload has {} bytes, not {offset}",
                    reply.size
                )));
            }
            Some(Step::Append(Append { data, .. })) => {
                let writer = self
                    .on_disk(move |_| writer.write(&data).map(|()| writer))
                    .await?;
                reply.size = slot.insert(writer).size;
            }
            Some(Step::Cancel(_)) => self.consensus.spawn_blocking(move || drop(writer)).await?,
            Some(Step::Finish(digest)) => {
                let digest: Digest = digest.parse().map_err(BlobError::unavailable)?;
                let (lock, name) = (self.lock(&digest).await, digest.clone());
                self.on_disk(move |_| writer.finish(&name)).await?;
                self.hold(&digest);
                drop(lock);
                match &self.settings.bucket {
                    Some(bucket) => {
                        reply.object =
                            Some(self.send_to_bucket(bucket, &digest, reply.size).await?);
                    }
                    None => {
                        reply.holders = self
                            .replicate(&digest, reply.size)
                            .await?
                            .iter()
                            .map(|node| node.0)
                            .collect();
                    }
                }
            }
        }
        Ok(reply)
    }

    pub(crate) async fn drop_idle_uploads(&self) {
        let is_idle =
            |_: &String, it: &mut Unfinished| it.used_at.elapsed() > self.settings.timing.hold;
        let idle: Vec<_> = self.uploads.lock().extract_if(.., is_idle).collect();
        if !idle.is_empty() {
            let _ = self.consensus.spawn_blocking(move || drop(idle)).await;
        }
    }
}

impl Upload {
    async fn step(&self, step: Option<Step>) -> Result<UploadReply, BlobError> {
        let request = UploadRequest {
            id: self.id.clone(),
            scope: self.scope.clone(),
            step,
        };
        match self.peer.clone() {
            Some(mut peer) => Ok(Box::pin(peer.upload(request)).await?.into_inner()),
            None => self.store.upload_step(request).await,
        }
    }

    /// Appends all of `body`. An upload that would pass `size_max` is cancelled.
    pub async fn append(&mut self, body: &mut Content, size_max: u64) -> Result<(), BlobError> {
        let store = Arc::clone(&self.store);
        let _turn = timeout(STALL, store.receiving.acquire())
            .await
            .map_err(BlobError::stalled)?;
        let mut data = gather(body).await?;
        while !data.is_empty() {
            if self.size + data.len() as u64 > size_max {
                self.cancel().await?;
                return Err(BlobError::TooLarge);
            }
            let (written, next) = futures::join!(
                self.step(Some(Step::Append(Append {
                    offset: self.size,
                    data
                }))),
                gather(body)
            );
            self.size = written?.size;
            data = next?;
        }
        Ok(())
    }

    /// Returns once a majority of the voters, or the bucket, has the blob. The caller must commit its record at once.
    pub async fn finish(self, digest: &Digest) -> Result<Blob, BlobError> {
        let UploadReply {
            size,
            holders,
            object,
        } = self.step(Some(Step::Finish(digest.to_string()))).await?;
        Ok(Blob {
            size,
            holders: holders.into_iter().map(NodeId).collect(),
            object,
            is_object_missing: false,
        })
    }

    /// Cancels the upload and deletes its data.
    pub async fn cancel(&self) -> Result<(), BlobError> {
        self.step(Some(Step::Cancel(true))).await.map(drop)
    }
}

/// Reads about one chunk from `body`, or less if the sender is slow. Returns no bytes at the end of `body`, which must be fused.
async fn gather(body: &mut Content) -> Result<Bytes, BlobError> {
    let (mut data, began) = (BytesMut::new(), Instant::now());
    while data.len() < CHUNK_BYTES && (data.is_empty() || began.elapsed() < STALL) {
        let Some(piece) = timeout(STALL, body.next())
            .await
            .map_err(|_| BlobError::Interrupted)?
        else {
            break;
        };
        data.reserve(CHUNK_BYTES - data.len());
        data.extend_from_slice(&piece?);
    }
    Ok(data.freeze())
}
