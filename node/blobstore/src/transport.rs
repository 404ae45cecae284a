//! The HTTP client for buckets. It replaces `object_store`'s default client, so that the binary contains only one HTTP client.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::StatusCode;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use quorate_outbound::{Client, Failure, Options};

/// The headers with which a request names or carries its checksum.
const CHECKSUM_HEADERS: [&str; 2] = ["x-amz-checksum-sha256", "x-amz-checksum-algorithm"];

#[derive(Clone, Debug)]
pub(crate) struct Transport {
    client: Client<HttpRequestBody>,
    refuses_checksums: Arc<AtomicBool>,
}

impl Transport {
    pub(crate) fn new(silence_limit: Duration) -> Self {
        Self {
            client: Client::new(Options {
                tls: quorate_pki::web_client_config(&[]),
                requires_https: false,
                silence_limit,
            }),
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
        let response = self.client.send(request).await;
        let response = response.map_err(|it| http_error(it, HttpErrorKind::Request))?;
        if has_checksum && response.status() == StatusCode::NOT_IMPLEMENTED {
            self.refuses_checksums.store(true, Ordering::Relaxed);
        }
        let interrupted = |it| http_error(it, HttpErrorKind::Interrupted);
        Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))))
    }
}

/// `object_store` decides by the kind whether it retries. `if_broken` is the kind for a connection that failed.
fn http_error(failure: Failure, if_broken: HttpErrorKind) -> HttpError {
    let kind = match failure {
        Failure::Silent(_) => HttpErrorKind::Timeout,
        Failure::Broken(_) => if_broken,
    };
    HttpError::new(kind, failure)
}

#[cfg(test)]
mod tests;
