//! The HTTP client for buckets. It replaces `object_store`'s default client, so that the binary contains only one HTTP client.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::body::{Body, Frame, Incoming};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect};
use hyper_util::rt::TokioExecutor;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use tokio::time::{Sleep, sleep, timeout};

/// The headers with which a request names or carries its checksum.
const CHECKSUM_HEADERS: [&str; 2] = ["x-amz-checksum-sha256", "x-amz-checksum-algorithm"];

#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>,
    /// How long a response's body may be silent. Its head may take twice as long, which includes sending the request.
    silence_limit: Duration,
    refuses_checksums: Arc<AtomicBool>,
}

impl Transport {
    pub(crate) fn new(silence_limit: Duration) -> Self {
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(quorate_pki::web_client_config(&[]))
            .https_or_http()
            .enable_http1()
            .build();
        Self {
            client: Client::builder(TokioExecutor::new()).build(connector),
            silence_limit,
            refuses_checksums: Arc::default(),
        }
    }

    /// Whether the server has answered a request that had a checksum with "not implemented".
    pub(crate) fn refuses_checksums(&self) -> bool {
        self.refuses_checksums.load(Ordering::Relaxed)
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[tonic::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has_checksum = CHECKSUM_HEADERS
            .iter()
            .any(|name| request.headers().contains_key(*name));
        let response = timeout(2 * self.silence_limit, self.client.request(request))
            .await
            .map_err(|late| HttpError::new(HttpErrorKind::Timeout, late))?;
        let response = response.map_err(|error| HttpError::new(HttpErrorKind::Request, error))?;
        if has_checksum && response.status() == StatusCode::NOT_IMPLEMENTED {
            self.refuses_checksums.store(true, Ordering::Relaxed);
        }
        Ok(response.map(|body| {
            HttpResponseBody::new(LimitedSilence {
                body,
                limit: self.silence_limit,
                deadline: None,
            })
        }))
    }
}

/// A body that fails once its reader has waited `limit` for the next frame.
struct LimitedSilence {
    body: Incoming,
    limit: Duration,
    /// Set while the reader waits, so that a slow reader is not taken for a silent server.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl Body for LimitedSilence {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.deadline = None;
            let interrupted = |error| HttpError::new(HttpErrorKind::Interrupted, error);
            return Poll::Ready(frame.map(|frame| frame.map_err(interrupted)));
        }
        let limit = self.limit;
        ready!(
            self.deadline
                .get_or_insert_with(|| Box::pin(sleep(limit)))
                .as_mut()
                .poll(cx)
        );
        let silent = std::io::Error::other(format!("the response was silent for {limit:?}"));
        Poll::Ready(Some(Err(HttpError::new(HttpErrorKind::Timeout, silent))))
    }
}

#[cfg(test)]
mod tests;
