//! Sends the HTTP requests of rules, notifications and managed scaling. A request may carry a `Guard` as an extension, which
//! restricts the addresses that it may connect to.

use std::error::Error;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use quorate_api::outbound::Guard;
use rustls::ClientConfig;
use tokio::time::timeout;

use crate::outbound::Connector;

/// Sends the request, and returns the response's status. Redirects are not followed, and the body is not read.
pub(super) async fn send(request: http::Request<Bytes>, limit: Duration) -> Result<u16, String> {
    match timeout(
        limit,
        client(request.extensions().get().cloned()).request(request.map(Full::new)),
    )
    .await
    {
        Ok(Ok(response)) => Ok(response.status().as_u16()),
        Ok(Err(error)) => {
            let cause =
                std::iter::successors(Some(&error as &dyn Error), |error| (*error).source()).last();
            Err(format!(
                "the endpoint cannot be reached: {}",
                cause.unwrap_or(&error)
            ))
        }
        Err(_) => Err(format!(
            "the endpoint did not answer within {} s",
            limit.as_secs()
        )),
    }
}

/// On a machine without CA certificates, only plain HTTP works.
fn client(guard: Option<Guard>) -> Client<HttpsConnector<Connector>, Full<Bytes>> {
    static TLS: LazyLock<ClientConfig> = LazyLock::new(|| quorate_pki::web_client_config(&[]));
    let builder = HttpsConnectorBuilder::new()
        .with_tls_config(TLS.clone())
        .https_or_http()
        .enable_http1();
    Client::builder(TokioExecutor::new())
        .pool_max_idle_per_host(0)
        .build(builder.wrap_connector(Connector(guard)))
}
