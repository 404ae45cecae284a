//! `GET /backup`: streams the whole state as a backup file. A truncated file is detected when it is read.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Method, Response};
use quorate_aws::exception::Exception;
use quorate_aws::sigv4::canonical_path;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::body::busy;
use super::response_body::{ResponseBody, Streaming};
use crate::gateway::Saving;

/// The source of the backup; in a node, the gateway.
pub type Saver =
    Arc<dyn Fn(Instant) -> BoxFuture<'static, Result<Saving, Exception>> + Send + Sync>;

const PATH: &str = "/backup";
/// The most concurrent backups. Each walks the whole state on its own thread, and keeps that state in memory.
const AT_ONCE: usize = 2;

/// Whether the request is for a backup.
pub(super) fn handles(parts: &Parts) -> bool {
    parts.method == Method::GET && canonical_path(parts.uri.path()) == PATH
}

/// Sends backups.
pub(super) struct Backups {
    saver: Saver,
    room: Arc<Semaphore>,
    /// A node that shuts down does not wait for a slow reader; another node has the same state.
    stop: CancellationToken,
}

impl Backups {
    pub(super) fn new(saver: Saver, stop: CancellationToken) -> Self {
        Self {
            saver,
            room: Arc::new(Semaphore::new(AT_ONCE)),
            stop,
        }
    }

    /// Streams a backup of the current state. The caller has checked the request's signature.
    pub(super) async fn send(
        &self,
        deadline: Instant,
    ) -> Result<Response<ResponseBody>, Exception> {
        let room = Arc::clone(&self.room).try_acquire_owned().map_err(busy)?;
        let saving = (self.saver)(deadline).await?;
        let (stream, frames) = mpsc::channel(1);
        let ((keep, kept), stop) = (oneshot::channel(), self.stop.clone());
        let sending = async move {
            // Hold the permit and the connection's `Busy` guard until this task ends.
            let _held: (OwnedSemaphorePermit, oneshot::Receiver<_>) = (room, kept);
            tokio::select! {
                () = stop.cancelled() => {}
                () = pass_on(saving, stream) => {}
            }
        };
        let task = AbortOnDropHandle::new(tokio::spawn(sending));
        let mut response = Response::new(ResponseBody::Stream(Streaming {
            frames,
            keep: Some(keep),
            _task: task,
        }));
        let headers = response.headers_mut();
        let binary = HeaderValue::from_static("application/octet-stream");
        headers.insert(CONTENT_TYPE, binary);
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }
}

/// Forwards the backup's bytes to the response. The writer stops when this future is dropped.
async fn pass_on(saving: Saving, stream: mpsc::Sender<Bytes>) {
    let Saving {
        mut pieces,
        writing,
    } = saving;
    let passing = async move {
        while let Some(piece) = pieces.recv().await {
            if stream.send(piece).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(writing, passing);
}
