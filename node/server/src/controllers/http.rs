//! Sends the HTTP requests of rules, notifications and managed scaling. A request may carry a `Guard` as an extension, which
//! restricts the addresses that it may connect to.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use quorate_outbound::{Client, Failure, Options};
use quorate_services::outbound::Guard;
use rustls::ClientConfig;

use crate::outbound::Connector;

/// Sends the request, and returns the response's status within `limit`. The body is not read.
pub(super) async fn send(request: http::Request<Bytes>, limit: Duration) -> Result<u16, String> {
    // On a machine without CA certificates, only plain HTTP works.
    static TLS: LazyLock<ClientConfig> = LazyLock::new(|| quorate_pki::web_client_config(&[]));
    let options = Options {
        tls: TLS.clone(),
        requires_https: false,
        silence_limit: limit / 2,
    };
    let guard = request.extensions().get::<Guard>().cloned();
    let client = Client::through(Connector(guard), options);
    match client.send(request.map(Full::new)).await {
        Ok(response) => Ok(response.status().as_u16()),
        Err(Failure::Broken(why)) => Err(format!("the endpoint cannot be reached: {why}")),
        Err(Failure::Silent(_)) => Err(format!(
            "the endpoint did not answer within {} s",
            limit.as_secs()
        )),
    }
}
