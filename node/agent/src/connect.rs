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
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::util::BoxCloneSyncService;
use tower::{ServiceExt as _, service_fn};

/// A live node on a working network accepts a connection well within this.
const CONNECT_WAIT: Duration = Duration::from_secs(1);
/// With the two of these a node that vanished without a word is noticed in less than two seconds.
const PING_EVERY: Duration = Duration::from_millis(500);
const PING_WAIT: Duration = Duration::from_millis(1250);

/// Bytes that a node may have in flight. The answer to a ping waits after them, so this decides the slowest link that works: about 250 kbit/s.
const WINDOW_BYTES: u32 = 32 << 10;

/// What a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Heartbeats and assignments: a dead node must be noticed at once.
    Control,
    /// The same in a large fleet, whose frequent pings would overload the nodes.
    ControlInLargeFleet,
    /// Logs, an exec session or a certificate request: a ping may wait after much data or work.
    Bulk,
    /// The same for images, which a node serves apart from Raft.
    Images,
}

const BULK_PING: Duration = Duration::from_secs(20);

/// What carries a conversation with one node.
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
    /// By TCP.
    #[must_use]
    pub fn tcp() -> Self {
        Self::tcp_for(Purpose::Control)
    }

    pub(crate) fn tcp_for(purpose: Purpose) -> Self {
        Self::new(move |address| tcp(address.to_owned(), purpose))
    }

    /// By anything that opens a wire to an address. An agent waits a second for it, and then drops the future.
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
    let channel = endpoint(&address, purpose)?
        .connect_timeout(CONNECT_WAIT)
        .tcp_nodelay(true)
        .connect()
        .await;
    Ok(BoxCloneSyncService::new(
        channel.map_err(status)?.map_err(status),
    ))
}

/// Over mutual TLS.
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
    let stream = Box::pin(quorate_pki::connect_for(
        traffic,
        address,
        trust,
        Some(&credential),
    ))
    .await;
    let mut stream = Some(stream.map_err(|error| Status::unavailable(error.to_string()))?);
    // A session ends with its connection, so there is no second one.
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
    let (window_bytes, ping_every, ping_wait) = match purpose {
        Purpose::Control => (Some(WINDOW_BYTES), PING_EVERY, PING_WAIT),
        Purpose::ControlInLargeFleet => (Some(WINDOW_BYTES), BULK_PING, BULK_PING),
        Purpose::Bulk | Purpose::Images => (None, BULK_PING, BULK_PING),
    };
    Ok(endpoint
        .initial_stream_window_size(window_bytes)
        .http2_keep_alive_interval(ping_every)
        .keep_alive_timeout(ping_wait)
        .keep_alive_while_idle(true))
}

fn status(error: tonic::transport::Error) -> Status {
    Status::from_error(error.into())
}
