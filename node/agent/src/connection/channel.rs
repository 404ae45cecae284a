//! Connections to nodes: the one place where this crate builds a channel.

use std::fmt;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use quorate_pki::{Credential, Traffic, Trust};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::util::BoxCloneSyncService;
use tower::{ServiceExt as _, service_fn};

use crate::connection::tcp;

/// The default limit of [`Connect::new`].
const CONNECT_WAIT: Duration = Duration::from_secs(1);
/// Timeout for DNS, TCP, TLS and a certificate on a slow link. A session tries other nodes meanwhile, so this does not delay a failover.
pub(crate) const OPEN_LIMIT: Duration = Duration::from_secs(60);
/// Pings only end a connection that is dead. A session notices a dead node by its heartbeats.
const PING_EVERY: Duration = Duration::from_secs(20);
const PING_WAIT: Duration = Duration::from_secs(60);
/// The HTTP/2 stream window. It is small because a heartbeat response queues after the bytes in flight.
const WINDOW_BYTES: u32 = 32 << 10;

/// What a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Heartbeats and assignments.
    Control,
    /// Logs, an exec session or a certificate request.
    Bulk,
    /// Images and volume backups, which a node serves apart from Raft.
    Images,
}

/// A gRPC transport to one node.
pub type Wire = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>;

type Opened = BoxFuture<'static, Result<Wire, Status>>;

/// How to reach a node's peer address. An agent without a token uses [`Connect::tcp`], and a simulation brings its own network.
#[derive(Clone)]
pub struct Connect {
    open: Arc<dyn Fn(&str) -> Opened + Send + Sync>,
    timeout: Duration,
}

impl fmt::Debug for Connect {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Connect")
    }
}

impl Connect {
    /// Connects over plain TCP.
    #[must_use]
    pub fn tcp() -> Self {
        Self::tcp_for(Purpose::Control)
    }

    pub(crate) fn tcp_for(purpose: Purpose) -> Self {
        Self::new(move |address| tcp(address.to_owned(), purpose)).with_timeout(OPEN_LIMIT)
    }

    /// Connects with a custom function. The agent drops the returned future after a timeout of one second.
    pub fn new<F>(connect: impl Fn(&str) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Wire, Status>> + Send + 'static,
    {
        Self {
            open: Arc::new(move |address| connect(address).boxed()),
            timeout: CONNECT_WAIT,
        }
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(crate) async fn open(&self, address: &str) -> Result<Wire, Status> {
        let opened = tokio::time::timeout(self.timeout, (self.open)(address)).await;
        opened.map_err(|late| Status::unavailable(late.to_string()))?
    }
}

async fn tcp(address: String, purpose: Purpose) -> Result<Wire, Status> {
    over(
        tcp::connect(&address).await.map_err(unavailable)?,
        &address,
        purpose,
    )
    .await
}

fn unavailable(error: io::Error) -> Status {
    let mut status = Status::unavailable(error.to_string());
    status.set_source(Arc::new(error));
    status
}

/// Connects to `address` over mutual TLS.
pub(crate) async fn tls(
    address: &str,
    trust: Trust,
    credential: Credential,
    purpose: Purpose,
) -> Result<Wire, Status> {
    let traffic = if matches!(purpose, Purpose::Images) {
        Traffic::Bulk
    } else {
        Traffic::Control
    };
    let stream = tcp::connect(address).await.map_err(unavailable)?;
    let handshake = quorate_pki::handshake(stream, traffic, address, trust, Some(&credential));
    over(
        Box::new(Box::pin(handshake).await.map_err(unavailable)?),
        address,
        purpose,
    )
    .await
}

async fn over(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    address: &str,
    purpose: Purpose,
) -> Result<Wire, Status> {
    let mut stream = Some(stream);
    // A session ends with its connection, so the channel must not reconnect.
    let connector = service_fn(move |_| {
        ready(
            stream
                .take()
                .map(TokioIo::new)
                .ok_or(io::Error::from(io::ErrorKind::NotConnected)),
        )
    });
    let channel = endpoint(address, purpose)?
        .connect_with_connector(connector)
        .await;
    Ok(BoxCloneSyncService::new(
        channel.map_err(status)?.map_err(status),
    ))
}

fn endpoint(address: &str, purpose: Purpose) -> Result<Endpoint, Status> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(status)?;
    Ok(endpoint
        .initial_stream_window_size((purpose == Purpose::Control).then_some(WINDOW_BYTES))
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_WAIT)
        .keep_alive_while_idle(true))
}

fn status(error: tonic::transport::Error) -> Status {
    Status::from_error(error.into())
}
