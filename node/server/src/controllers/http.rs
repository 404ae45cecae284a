//! Sends the HTTP requests of rules and of managed scaling.

use std::error::Error;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore};
use tokio::time::timeout;

/// The status of the response. Redirects are not followed, and the body is not read.
pub(super) async fn send(request: http::Request<Bytes>, limit: Duration) -> Result<u16, String> {
    match timeout(limit, client().request(request.map(Full::new))).await {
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
fn client() -> &'static Client<HttpsConnector<HttpConnector>, Full<Bytes>> {
    static CLIENT: OnceLock<Client<HttpsConnector<HttpConnector>, Full<Bytes>>> = OnceLock::new();
    CLIENT.get_or_init(|| {
        let builder = HttpsConnectorBuilder::new()
            .with_provider_and_native_roots(quorate_pki::provider())
            .unwrap_or_else(|_| {
                let config = ClientConfig::builder_with_provider(quorate_pki::provider())
                    .with_safe_default_protocol_versions()
                    .expect("the provider has the default versions");
                HttpsConnectorBuilder::new().with_tls_config(
                    config
                        .with_root_certificates(RootCertStore::empty())
                        .with_no_client_auth(),
                )
            });
        Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build(builder.https_or_http().enable_http1().build())
    })
}
