//! Serves the pulls of agents on the peer port. They ask by digest, so a node that knows the blob needs no quorum.

use std::sync::Arc;

use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use quorate_proto::blobs::images_server::{Images, ImagesServer};
use quorate_proto::blobs::{PullRequest, Pulled};
use quorate_services::ecr::access::PullGrant;
use quorate_services::ecr::rows::{self, Image};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::Registry;

/// The size of one message of a pull. It is small, because an agent sees progress only in whole messages, and its link may be slow.
const MESSAGE_BYTES: usize = 128 << 10;

impl Registry {
    /// Adds the gRPC services of the registry and the blob store to `routes`.
    pub(crate) fn routes(self: &Arc<Self>, routes: Routes) -> Routes {
        routes
            .add_service(self.store.service())
            .add_service(super::repositories::service(Arc::clone(self)))
            .add_service(ImagesServer::from_arc(Arc::clone(self)))
    }
}

#[tonic::async_trait]
impl Images for Registry {
    type PullStream = BoxStream<'static, Result<Pulled, Status>>;

    async fn pull(
        &self,
        request: Request<PullRequest>,
    ) -> Result<Response<Self::PullStream>, Status> {
        let PullRequest {
            token,
            repository,
            digest,
            start,
        } = request.into_inner();
        if !PullGrant::allows(
            self.executor.keychain(),
            &token,
            &repository,
            self.consensus.clock().wall(),
        ) {
            return Err(Status::permission_denied(
                "the token of the pull has expired, or is for another repository",
            ));
        }
        let mut state = self.consensus.state();
        if rows::blob(&state, &repository, &digest).is_none() {
            state = self
                .current_state()
                .await
                .map_err(|error| Status::unavailable(error.message()))?;
        }
        let found = rows::blob(&state, &repository, &digest).zip(digest.parse().ok());
        let (blob, parsed) = found.ok_or_else(|| Status::not_found(format!("{repository}@{digest:.135} was not found in the cluster's registry; push the image again")))?;
        let media_type = rows::get::<Image>(&state, &repository, &digest)
            .map(|it| it.data.media_type)
            .unwrap_or_default();
        let head = Pulled {
            size: blob.size,
            media_type,
            ..Pulled::default()
        };
        let content = self
            .store
            .read(&parsed, blob.size, start.min(blob.size)..blob.size)
            .await?;
        let chunks = content
            .map_ok(|data| {
                let pieces = data.chunks(MESSAGE_BYTES).map(|piece| {
                    Ok(Pulled {
                        data: data.slice_ref(piece),
                        ..Pulled::default()
                    })
                });
                stream::iter(Vec::from_iter(pieces))
            })
            .try_flatten();
        Ok(Response::new(
            stream::iter([Ok(head)]).chain(chunks).boxed(),
        ))
    }
}
