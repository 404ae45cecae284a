//! Downloads a backup of the cluster's state as a stream, because it may be larger than memory.

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::{Instant, timeout};

use crate::client::Client;
use crate::error::ClientError;
use crate::message::{Message, RequestTarget};

/// A backup that is being received.
pub struct Download {
    client: Client,
    body: Incoming,
    index: usize,
}

impl Client {
    /// Starts downloading a backup of the current state, from the first node that provides it.
    ///
    /// # Errors
    /// The last [`ClientError`], if no node provides a backup.
    pub async fn backup(&self) -> Result<Download, ClientError> {
        self.download(None).await
    }

    /// Starts downloading a blob. `name` is its file name, `sha256-HEX`.
    ///
    /// # Errors
    /// As [`Client::backup`].
    pub async fn backup_blob(&self, name: &str) -> Result<Download, ClientError> {
        self.download(Some(name)).await
    }

    async fn download(&self, blob: Option<&str>) -> Result<Download, ClientError> {
        let message = Message::get(RequestTarget::get(
            "/backup",
            blob.into_iter().map(|name| ("blob", name)),
        ));
        let deadline = Instant::now() + self.shared.timeout;
        let (body, index) = self.open_any(&message, deadline, |_| false).await?;
        Ok(Download {
            client: self.clone(),
            body,
            index,
        })
    }
}

impl Download {
    /// Returns the next chunk, or `None` at the end. A stream that the node closes early also looks like the end, so verify the
    /// backup afterwards.
    ///
    /// # Errors
    /// If the connection breaks, or no data arrives within the client's timeout.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let shared = &self.client.shared;
        let interrupted = |source| ClientError::Interrupted {
            endpoint: shared.endpoints[self.index].to_string(),
            source,
        };
        loop {
            let frame = timeout(shared.timeout, self.body.frame()).await;
            let frame = frame.map_err(|elapsed| interrupted(elapsed.into()))?;
            let Some(frame) = frame else {
                return Ok(None);
            };
            let frame = frame.map_err(|error| interrupted(error.into()))?;
            // Skip HTTP trailers.
            if let Ok(bytes) = frame.into_data() {
                return Ok(Some(bytes));
            }
        }
    }
}
