//! Replication: a node asks the others to copy a blob, and they read it from that node. Repair makes the same copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::stream::{BoxStream, FuturesUnordered};
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_bugs::{Bug, is_seeded};
use quorate_core::ids::NodeId;
use quorate_proto::blobs::blobs_client::BlobsClient;
use quorate_proto::blobs::blobs_server::{Blobs, BlobsServer};
use quorate_proto::blobs::{Chunk, Copied, CopyRequest, ReadRequest, UploadReply, UploadRequest};
use quorate_raft::Wire;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status};

use crate::{BlobError, BlobStore, Digest, Directory};

/// The maximum number of replication rounds. With the default timing, they take an hour.
const ROUNDS_MAX: usize = 12;

pub(crate) type Peer = BlobsClient<Wire>;

impl BlobStore {
    /// Creates a client for `node` with a separate connection, so that a stalled reader does not block other transfers.
    pub(crate) fn peer(&self, node: NodeId) -> Result<Peer, BlobError> {
        let member = self
            .consensus
            .status()
            .members
            .into_iter()
            .find(|it| it.node == node);
        let member =
            member.ok_or_else(|| BlobError::NotFound(format!("node {node} is not a member")))?;
        Ok(BlobsClient::new(
            self.settings.connect.to(&member.peer_address),
        ))
    }

    /// Waits until a majority of the voters has the blob, and returns the nodes that have it. The other members continue copying.
    pub(crate) async fn replicate(
        self: &Arc<Self>,
        digest: &Digest,
        size: u64,
    ) -> Result<BTreeSet<NodeId>, BlobError> {
        for _ in 0..ROUNDS_MAX {
            self.hold(digest);
            if let Ok(holders) =
                timeout(self.settings.timing.round, self.ask_to_copy(digest, size)).await
            {
                return holders;
            }
        }
        Err(BlobError::unavailable(
            "a majority of the nodes did not store the blob in time",
        ))
    }

    async fn ask_to_copy(&self, digest: &Digest, size: u64) -> Result<BTreeSet<NodeId>, BlobError> {
        let (own, round) = (self.consensus.node(), self.settings.timing.round);
        let ask = |node| {
            let (peer, request) = (
                self.peer(node),
                CopyRequest {
                    digest: digest.to_string(),
                    size,
                    from_node: own.0,
                },
            );
            let copied = self.spawn(async move {
                Ok(timeout(2 * round, Box::pin(peer?.copy(request)))
                    .await
                    .map_err(BlobError::stalled)??)
            });
            async move { (node, copied.await) }
        };
        let members = self.consensus.status().members;
        let mut replies: FuturesUnordered<_> = members
            .iter()
            .map(|it| it.node)
            .filter(|node| *node != own)
            .map(ask)
            .collect();
        let (mut holders, mut is_full) = (BTreeSet::from([own]), false);
        let mut text = "a majority of the nodes could not store the blob".to_owned();
        while !is_majority(&holders, &self.consensus.status().quorums)
            && !is_seeded(Bug::BlobNotReplicated)
        {
            match replies.next().await {
                Some((node, Ok(_))) => _ = holders.insert(node),
                Some((node, Err(why))) => {
                    is_full |= matches!(why, BlobError::Full(_));
                    text = format!("{text}; node {node}: {why}");
                }
                None if is_full => return Err(BlobError::Full(text)),
                None => return Err(BlobError::Unavailable(text)),
            }
        }
        Ok(holders)
    }

    /// Ensures that this node has an intact, durable file, by copying it from the node `from` if necessary.
    pub(crate) async fn copy(
        &self,
        digest: &Digest,
        size: u64,
        from: NodeId,
    ) -> Result<(), BlobError> {
        let (_lock, name) = (self.lock(digest).await, digest.clone());
        self.verified_at
            .lock()
            .retain(|_, at| at.elapsed() < 2 * self.settings.timing.round);
        if self.has_file(digest, size).await? && self.verified_at.lock().contains_key(digest) {
            self.hold(digest);
            return Ok(());
        }
        if self
            .on_disk(move |directory| directory.is_intact(&name))
            .await
            .unwrap_or(false)
        {
            // An earlier process may have crashed between the rename and the directory fsync.
            self.on_disk(Directory::sync).await?;
        } else {
            let content = self.read_peer(from, digest, size, 0..size).await?;
            self.save(self.settings.directory.clone(), digest, size, content)
                .await?;
        }
        self.verified_at
            .lock()
            .insert(digest.clone(), Instant::now());
        self.hold(digest);
        Ok(())
    }

    /// The gRPC service to mount on the peer port.
    #[must_use]
    pub fn service(self: &Arc<Self>) -> BlobsServer<BlobService> {
        BlobsServer::new(BlobService(Arc::clone(self)))
    }
}

/// Whether `holders` includes a majority of every voter set. There are two sets during a membership change.
fn is_majority(holders: &BTreeSet<NodeId>, quorums: &[BTreeSet<NodeId>]) -> bool {
    !quorums.is_empty()
        && quorums
            .iter()
            .all(|voters| 2 * voters.intersection(holders).count() > voters.len())
}

/// Answers other nodes.
pub struct BlobService(Arc<BlobStore>);

#[tonic::async_trait]
impl Blobs for BlobService {
    type ReadStream = BoxStream<'static, Result<Chunk, Status>>;

    async fn read(
        &self,
        request: Request<ReadRequest>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let ReadRequest {
            digest,
            size,
            start,
            end,
        } = request.into_inner();
        let digest = digest.parse().map_err(BlobError::unavailable)?;
        let content = self
            .0
            .read_here(&digest, size, start..end.min(size))
            .await?;
        Ok(Response::new(
            content.map_ok(|data| Chunk { data }).err_into().boxed(),
        ))
    }

    async fn copy(&self, request: Request<CopyRequest>) -> Result<Response<Copied>, Status> {
        let CopyRequest {
            digest,
            size,
            from_node,
        } = request.into_inner();
        let (store, digest) = (
            Arc::clone(&self.0),
            digest.parse().map_err(BlobError::unavailable)?,
        );
        self.0
            .spawn(async move { store.copy(&digest, size, NodeId(from_node)).await })
            .await?;
        Ok(Response::new(Copied {}))
    }

    async fn upload(
        &self,
        request: Request<UploadRequest>,
    ) -> Result<Response<UploadReply>, Status> {
        Ok(Response::new(
            self.0.upload_step(request.into_inner()).await?,
        ))
    }
}
