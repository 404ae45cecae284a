//! Connects to URLs that API callers supply. A `Guard` decides which addresses are allowed, which prevents server-side request forgery.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, select_ok};
use http::Uri;
use hyper_util::rt::TokioIo;
use quorate_services::outbound::{Guard, host_and_port};
use tokio::net::{TcpStream, lookup_host};

/// Each further address of a name is tried this much later (RFC 8305).
const STAGGER: Duration = Duration::from_millis(250);

/// A TCP connector that checks addresses against the guard. It resolves a name only once, so the name cannot point elsewhere
/// after the check.
#[derive(Clone)]
pub(crate) struct Connector(pub(crate) Option<Guard>);

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let guard = self.0.clone();
        Box::pin(async move {
            let (mut addresses, mut refusal) = (
                Vec::from_iter(lookup_host(host_and_port(&url)).await?),
                "the name has no address".to_owned(),
            );
            if let Some(guard) = guard {
                addresses
                    .retain(|address| guard.check(*address).map_err(|why| refusal = why).is_ok());
            }
            if addresses.is_empty() {
                return Err(io::Error::other(refusal));
            }
            let attempts = Vec::from_iter(
                (0..)
                    .zip(addresses)
                    .map(|(place, address)| Box::pin(connect(place, address))),
            );
            Ok(TokioIo::new(select_ok(attempts).await?.0))
        })
    }
}

async fn connect(place: u32, address: SocketAddr) -> io::Result<TcpStream> {
    tokio::time::sleep(STAGGER * place).await;
    TcpStream::connect(address).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tower::Service as _;

    use super::*;

    #[tokio::test]
    async fn a_name_is_checked_by_its_addresses() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        for host in ["localhost", "2130706433"] {
            let url: Uri = format!("http://{host}:{}/", listener.local_addr().unwrap().port())
                .parse()
                .unwrap();
            let refusal = Connector(Some(Guard::default()))
                .call(url.clone())
                .await
                .unwrap_err();
            assert!(refusal.to_string().contains("loopback"), "{refusal}");
            Connector(None).call(url).await.unwrap();
        }
    }
}
