//! Connections between nodes. The server decides what they run over, and adds TLS there.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::util::BoxCloneSyncService;
use tower::{ServiceExt as _, service_fn};

use super::{Greeting, RecordedStores, store_check};
use crate::types::NodeId;

/// The timeout for opening a connection. The caller is responsible for retries.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The keepalive interval and timeout. Keepalives are needed because a host that loses power does not close its connections.
const PROBE_EVERY: Duration = Duration::from_secs(2);
/// The HTTP/2 window of a stream between nodes, which the append window of 8 MiB must fit. A window limits what its owner receives, so the peer
/// listener sets it too.
pub const STREAM_WINDOW: u32 = 16 << 20;
/// The HTTP/2 window of a connection between nodes.
pub const CONNECTION_WINDOW: u32 = 2 * STREAM_WINDOW;

/// The HTTP transport to one peer address. Every implementation must connect lazily, reconnect after a failure, and enforce `grpc-timeout`.
pub type Wire = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>;

/// Creates the transport for a peer address. Real nodes use [`Connect::over`], and the simulation provides its own network.
#[derive(Clone)]
pub struct Connect(Arc<dyn Fn(&str) -> Wire + Send + Sync>);

impl std::fmt::Debug for Connect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Connect")
    }
}

impl Connect {
    /// Uses plain TCP.
    #[must_use]
    pub fn tcp() -> Self {
        Self::over(connect_tcp)
    }

    /// Uses the streams that `dial` opens. `dial` must enforce its own timeout.
    pub fn over<S, F>(dial: impl Fn(String) -> F + Clone + Send + Sync + 'static) -> Self
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        Self::with_endpoint(endpoint, dial)
    }

    /// Like [`Connect::over`], with HTTP/2 settings for large blob transfers.
    pub fn bulk_over<S, F>(dial: impl Fn(String) -> F + Clone + Send + Sync + 'static) -> Self
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        Self::with_endpoint(bulk_endpoint, dial)
    }

    fn with_endpoint<S, F>(
        endpoint: fn(&str) -> Result<Endpoint, tonic::transport::Error>,
        dial: impl Fn(String) -> F + Clone + Send + Sync + 'static,
    ) -> Self
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
    {
        Self::new(move |address| {
            let (dial, target) = (dial.clone(), address.to_owned());
            let connector = service_fn(move |_| dial(target.clone()).map_ok(TokioIo::new));
            match endpoint(address) {
                Ok(endpoint) => BoxCloneSyncService::new(
                    endpoint
                        .connect_with_connector_lazy(connector)
                        .map_err(|error| Status::from_error(error.into())),
                ),
                Err(error) => unusable(format!("{address:?} is not an address: {error}")),
            }
        })
    }

    /// Creates a transport to `peer_address`.
    #[must_use]
    pub fn to(&self, peer_address: &str) -> Wire {
        (self.0)(peer_address)
    }

    /// Uses `connect` to create each transport.
    pub fn new(connect: impl Fn(&str) -> Wire + Send + Sync + 'static) -> Self {
        Self(Arc::new(connect))
    }
}

/// A connection without TLS.
///
/// # Errors
/// If the address does not accept it within a second.
pub async fn connect_tcp(address: String) -> io::Result<TcpStream> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn endpoint(peer_address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{peer_address}"))?
        .http2_keep_alive_interval(PROBE_EVERY)
        .keep_alive_timeout(PROBE_EVERY)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW))
}

/// The endpoint for bulk transfers. A keepalive may queue after a lot of data, so its timeout is longer. The smaller window
/// bounds a transfer's memory use.
fn bulk_endpoint(peer_address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(endpoint(peer_address)?
        .keep_alive_timeout(10 * PROBE_EVERY)
        .initial_stream_window_size(2 << 20)
        .max_frame_size(1 << 20))
}

/// A transport on which every call fails with `why`. An invalid address thus fails on use, like an unreachable address.
fn unusable(why: String) -> Wire {
    let refuse = move |_| ready(Err(Status::unavailable(why.clone())));
    BoxCloneSyncService::new(service_fn(refuse))
}

/// The purpose of a connection. Each purpose has a separate connection, so that bulk data never delays elections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChannelKind {
    /// Votes, heartbeats and read barriers.
    Urgent,
    /// Log replication.
    Log,
    /// Snapshots.
    Snapshot,
    /// Agents' reports, and unary calls between nodes.
    Calls,
    /// Forwarded API calls. A connection has a limit on concurrent calls, and agents' reports must not queue after API calls.
    Relay,
}

/// This node's connections, one per peer address and [`ChannelKind`].
pub(crate) struct Channels {
    connect: Connect,
    me: Greeting,
    stores: RecordedStores,
    open: Mutex<BTreeMap<(String, ChannelKind), Wire>>,
    /// The addresses that peers have announced. They override the membership, which is updated later and is not re-read by a
    /// running replication stream.
    announced_addresses: Mutex<BTreeMap<NodeId, String>>,
}

impl Channels {
    /// Creates an empty pool. Every call will carry this node's id and protocol versions.
    pub(crate) fn new(connect: Connect, me: Greeting, stores: RecordedStores) -> Self {
        Self {
            connect,
            me,
            stores,
            open: Mutex::default(),
            announced_addresses: Mutex::default(),
        }
    }

    /// Returns the connection to `node`, at its announced address or otherwise at `peer_address`. Call this on the runtime that
    /// should drive the connection.
    pub(crate) fn to(&self, node: NodeId, peer_address: &str, channel_kind: ChannelKind) -> Wire {
        let address = self.announced_address(node);
        let address = address.unwrap_or_else(|| peer_address.to_owned());
        let mut open = self.open.lock();
        let wire = open.entry((address, channel_kind));
        wire.or_insert_with_key(|(address, _)| self.me.on(self.connect.to(address)))
            .clone()
    }

    /// Like [`Self::to`], but the peer rejects the calls unless it has the store id that is recorded for it.
    pub(crate) fn to_recorded_store(
        &self,
        node: NodeId,
        peer_address: &str,
        channel_kind: ChannelKind,
    ) -> Wire {
        self.with_recorded_store(node, self.to(node, peer_address, channel_kind))
    }

    /// Adds the recorded store id of `node` to every call on `wire`.
    pub(super) fn with_recorded_store(&self, node: NodeId, wire: Wire) -> Wire {
        let Some(value) = self.stores.header(node) else {
            return wire;
        };
        Wire::new(wire.map_request(move |mut request: http::Request<_>| {
            request
                .headers_mut()
                .insert(store_check::HEADER, value.clone());
            request
        }))
    }

    /// The address that `node` last announced.
    pub(crate) fn announced_address(&self, node: NodeId) -> Option<String> {
        self.announced_addresses.lock().get(&node).cloned()
    }

    /// Records a node's address. The node sends it to every member until each has it, so the newest one is known everywhere.
    pub(crate) fn set_address(&self, node: NodeId, peer_address: &str) {
        self.announced_addresses
            .lock()
            .insert(node, peer_address.to_owned());
    }
}
