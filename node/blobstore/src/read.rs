//! Reading a blob from this node's file, the bucket or another node.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_core::State;
use quorate_core::ids::NodeId;
use quorate_proto::blobs::ReadRequest;
use quorate_raft::files::File;
use tokio::time::timeout;

use crate::{Blob, BlobError, BlobStore, CHUNK_BYTES, Content, Digest, Directory, STALL, records};

/// The timeout for the start of a peer's response.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

impl BlobStore {
    /// Streams a range of a blob that has `size` bytes. The caller must verify the content.
    pub async fn read(
        &self,
        digest: &Digest,
        size: u64,
        range: Range<u64>,
    ) -> Result<Content, BlobError> {
        let mut failure = match self.read_here(digest, size, range.clone()).await {
            Ok(content) => return Ok(content),
            Err(error) => error,
        };
        let members = self.consensus.status().members;
        let others = members
            .iter()
            .map(|it| it.node)
            .filter(|node| *node != self.consensus.node());
        // Ask all peers at once and use the first response, so that a hung node causes no delay.
        let mut opened: stream::FuturesUnordered<_> = others
            .map(|node| self.read_peer(node, digest, size, range.clone()))
            .collect();
        while let Some(result) = opened.next().await {
            match result {
                Ok(content) => return Ok(content),
                Err(BlobError::NotFound(_)) => {}
                Err(other) => failure = other,
            }
        }
        Err(failure)
    }

    pub(crate) async fn read_here(
        &self,
        digest: &Digest,
        size: u64,
        range: Range<u64>,
    ) -> Result<Content, BlobError> {
        if self.has_file(digest, size).await?
            && let Ok(content) = self.read_file(digest, range.clone()).await
        {
            // Queue the file for rehashing, because readers cannot report corruption. A file without a record is skipped: it is a
            // new upload that a peer is copying.
            if !range.is_empty() && self.record(digest).is_some() {
                self.served.lock().insert(digest.clone());
            }
            return Ok(content);
        }
        match (
            &self.settings.bucket,
            self.record(digest).and_then(|blob| blob.object),
        ) {
            (Some(bucket), Some(object)) => {
                bucket.read(&object, size, range).await.map(without_stalls)
            }
            _ => Err(BlobError::NotFound(format!(
                "no node has the blob {digest}"
            ))),
        }
    }

    /// The sizes of the damaged files that this node has set aside.
    pub async fn damaged_files(
        &self,
    ) -> Result<std::collections::BTreeMap<Digest, u64>, BlobError> {
        self.on_disk(|directory| directory.damaged().list()).await
    }

    /// A range of a damaged file that this node has set aside. The range may end beyond the file.
    pub async fn read_damaged(
        &self,
        digest: Digest,
        range: Range<u64>,
    ) -> Result<Bytes, BlobError> {
        self.on_disk(move |directory| {
            let file = directory
                .damaged()
                .open(&digest)
                .map_err(|error| BlobError::NotFound(error.to_string()))?;
            let mut buffer =
                vec![0; range.end.min(file.len()?).saturating_sub(range.start) as usize];
            file.read_exact_at(&mut buffer, range.start)?;
            Ok::<_, BlobError>(buffer.into())
        })
        .await
    }

    fn record(&self, digest: &Digest) -> Option<Blob> {
        self.consensus.state().table().read(digest.as_str())
    }

    pub(crate) async fn read_file(
        &self,
        digest: &Digest,
        range: Range<u64>,
    ) -> Result<Content, BlobError> {
        let (name, consensus, end) = (digest.clone(), self.consensus.clone(), range.end);
        let file: Arc<dyn File> = self
            .on_disk(move |directory| directory.open(&name))
            .await?
            .into();
        let chunks = range.step_by(CHUNK_BYTES).map(move |offset| {
            let (file, consensus) = (Arc::clone(&file), consensus.clone());
            let read = move || {
                let mut buffer = vec![0; (end - offset).min(CHUNK_BYTES as u64) as usize];
                file.read_exact_at(&mut buffer, offset)
                    .map(|()| Bytes::from(buffer))
            };
            async move { Ok(consensus.spawn_blocking(read).await??) }
        });
        Ok(stream::iter(chunks).buffered(2).boxed())
    }

    pub(crate) async fn read_peer(
        &self,
        node: NodeId,
        digest: &Digest,
        size: u64,
        range: Range<u64>,
    ) -> Result<Content, BlobError> {
        let request = ReadRequest {
            digest: digest.to_string(),
            size,
            start: range.start,
            end: range.end,
        };
        let response = timeout(OPEN_TIMEOUT, Box::pin(self.peer(node)?.read(request)))
            .await
            .map_err(BlobError::stalled)??;
        Ok(without_stalls(
            response
                .into_inner()
                .map_ok(|chunk| chunk.data)
                .err_into()
                .boxed(),
        ))
    }

    pub(crate) async fn save(
        &self,
        directory: Directory,
        digest: &Digest,
        size: u64,
        mut content: Content,
    ) -> Result<(), BlobError> {
        let mut writer = self.on_disk(move |_| directory.create(size)).await?;
        while let Some(data) = content.try_next().await? {
            writer = self
                .on_disk(move |_| writer.write(&data).map(|()| writer))
                .await?;
        }
        let digest = digest.clone();
        self.on_disk(move |_| writer.finish(&digest)).await
    }

    /// Copies the blobs of `state` that `target` lacks. Continues after a failure, and returns the first error.
    pub async fn back_up(&self, state: &State, target: &Directory) -> Result<(), BlobError> {
        let listed = target.clone();
        let (present, mut result) = (self.on_disk(move |_| listed.list()).await?, Ok(()));
        let lacking: Vec<_> = records(state)
            .filter(|(digest, blob)| present.get(digest) != Some(&blob.size))
            .collect();
        for (digest, Blob { size, .. }) in lacking {
            let saved = async {
                self.save(
                    target.clone(),
                    &digest,
                    size,
                    self.read(&digest, size, 0..size).await?,
                )
                .await
            };
            result = result.and(saved.await);
        }
        result
    }
}

fn without_stalls(content: Content) -> Content {
    stream::try_unfold(content, |mut content| async move {
        let next = timeout(STALL, content.try_next())
            .await
            .map_err(BlobError::stalled)??;
        Ok(next.map(|data| (data, content)))
    })
    .boxed()
}
