//! The peer port: accepts connections with and without TLS, checks every RPC, and closes a connection whose caller has lost its rights.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Fuse, FusedFuture as _, try_join};
use parking_lot::Mutex;
use quorate_pki::PublicKey;
use quorate_raft::{CONNECTION_WINDOW, STREAM_WINDOW, TARGET_HEADER};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tower::ServiceExt as _;

use super::peers::{Peer, Rpc};
use super::{Security, since_epoch};
use crate::clock;

/// The first byte of a TLS connection.
pub(crate) const TLS_HANDSHAKE: u8 = 0x16;
/// Enough for a round trip of 3 s with lost packets. [`UNPROVEN_MAX`] limits what stalled handshakes can hold.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connection may stay unproven before it is closed. It is unproven until it has been allowed an RPC other than joining.
const UNPROVEN_TIMEOUT: Duration = Duration::from_secs(60);
/// Beyond this many unproven connections the oldest is closed, so that stalled ones cannot keep a node out.
const UNPROVEN_MAX: usize = 2048;
/// Accepting fails when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A connection that is silent this long is pinged, and closed if there is no answer: a machine that loses power closes nothing. Callers watch
/// their own connections, so this only frees resources, and is rare enough for a large fleet.
const PING_AFTER: Duration = Duration::from_secs(60);
const PING_TIMEOUT: Duration = Duration::from_secs(60);
const WARN_EVERY: Duration = Duration::from_secs(10);

/// The identity and permissions of one connection. Every request carries it as an extension.
#[derive(Default)]
pub(crate) struct Connection {
    source: Option<IpAddr>,
    /// The peer and the key that it showed, once the handshake is done.
    peer: OnceLock<(Peer, Option<PublicKey>)>,
    /// Overrides `peer` once this node has issued a certificate for the peer's key.
    certified: OnceLock<Peer>,
    /// The kinds of RPC that it has been allowed, other than joining.
    granted: Mutex<BTreeSet<Rpc>>,
    evicted: CancellationToken,
}

impl Connection {
    /// The key that the client of a request has proved to hold.
    pub(crate) fn key<T>(request: &tonic::Request<T>) -> Option<PublicKey> {
        request
            .extensions()
            .get::<Arc<Self>>()?
            .peer
            .get()?
            .1
            .clone()
    }

    /// The address of the client of a request.
    pub(crate) fn source<T>(request: &tonic::Request<T>) -> Option<IpAddr> {
        request.extensions().get::<Arc<Self>>()?.source
    }

    /// Treats the client as if it had presented `chain`, which must certify the key from the client's handshake.
    pub(crate) fn certify(
        &self,
        chain: &quorate_pki::Chain,
        authorities: &quorate_pki::Authorities,
    ) {
        self.certified
            .get_or_init(|| Peer::of(chain, authorities, since_epoch(clock::wall())));
    }

    fn may_call(&self, rpc: Rpc, security: &Security) -> Result<(), String> {
        let current = security.current();
        let (shown, _) = self.peer.get().expect("requests follow the handshake");
        self.certified
            .get()
            .unwrap_or(shown)
            .may_call(rpc, &current.stored, &current.removed)
    }

    fn is_unproven(&self) -> bool {
        self.granted.lock().is_empty()
    }

    /// Returns when the connection has to be closed.
    async fn revoked(self: Arc<Self>, security: Arc<Security>) {
        let (mut changes, mut unproven) = (
            security.current.subscribe(),
            pin!(sleep(UNPROVEN_TIMEOUT).fuse()),
        );
        loop {
            tokio::select! {
                () = self.evicted.cancelled() => return,
                () = &mut unproven => if self.is_unproven() { return },
                _ = changes.changed() => if self.granted.lock().iter().any(|rpc| self.may_call(*rpc, &security).is_err()) { return },
            }
        }
    }
}

/// Serves `routes` until `stop`. Run it in Raft's runtime; handshakes and bulk connections run in `handshakes`, where they cannot delay a heartbeat.
pub(crate) async fn serve_peers(
    listener: TcpListener,
    routes: Routes,
    security: Arc<Security>,
    handshakes: Handle,
    stop: CancellationToken,
) {
    let [
        (nodes, from_nodes),
        (others, from_others),
        (bulk, from_bulk),
    ] = [(); 3].map(|()| mpsc::unbounded_channel());
    let (routes, checker) = (routes.prepare(), Arc::clone(&security));
    let checked = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        let (permitted, routes) = (check(&request, &checker), routes.clone());
        async move {
            match permitted {
                Ok(()) => routes.oneshot(request).await,
                Err(status) => Ok::<_, !>(status.into_http()),
            }
        }
    });
    let serve = |server: Server, incoming| {
        server
            .http2_keepalive_interval(Some(PING_AFTER))
            .http2_keepalive_timeout(Some(PING_TIMEOUT))
            .serve_with_incoming_shutdown(
                checked.clone(),
                UnboundedReceiverStream::new(incoming),
                stop.clone().cancelled_owned(),
            )
    };
    let _serving_bulk =
        AbortOnDropHandle::new(handshakes.spawn(serve(Server::builder(), from_bulk)));
    let for_nodes = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let serving = try_join(
        serve(for_nodes, from_nodes),
        serve(Server::builder(), from_others),
    );
    tokio::select! {
        never = accept(listener, security, handshakes, Accepted { nodes, others, bulk }) => match never {},
        served = serving => if let Err(error) = served {
            tracing::error!(%error, "the listener for nodes and agents ended");
        },
    }
}

fn check(request: &http::Request<tonic::body::Body>, security: &Security) -> Result<(), Status> {
    let connection = request
        .extensions()
        .get::<Arc<Connection>>()
        .expect("tonic adds it to every request");
    let rpc = Rpc::of(request.uri().path());
    // Held until the grant is recorded, so that a revocation in between is not missed.
    let mut granted = connection.granted.lock();
    if let Err(why) = connection.may_call(rpc, security) {
        metrics::counter!("quorate_peer_calls_refused_total").increment(1);
        let is_plain = matches!(connection.peer.get(), Some((Peer::Plain, _)));
        if is_plain && rpc == Rpc::Admit && request.headers().contains_key(TARGET_HEADER) {
            warn_rarely(
                "a cluster with another CA has a member at this address. If this node was that member and lost its disk, stop it and run \
                 `quorate node replace` in that cluster",
            );
        } else {
            warn_rarely(&format!("a call to the peer port was refused: {why}"));
        }
        return Err(Status::unauthenticated(why));
    }
    granted.extend((rpc != Rpc::Join).then_some(rpc));
    Ok(())
}

/// The channels to the three gRPC servers. Only connections that may call as nodes get large HTTP/2 windows, because a window is
/// memory that the caller can fill.
#[derive(Clone)]
struct Accepted {
    nodes: mpsc::UnboundedSender<io::Result<PeerStream>>,
    others: mpsc::UnboundedSender<io::Result<PeerStream>>,
    bulk: mpsc::UnboundedSender<io::Result<PeerStream>>,
}

/// Accepts connections, and passes them on after their handshake. The unbounded channels hold at most [`UNPROVEN_MAX`]
/// connections that are not evicted.
async fn accept(
    listener: TcpListener,
    security: Arc<Security>,
    runtime: Handle,
    accepted: Accepted,
) -> ! {
    let (mut handshakes, mut unproven) = (JoinSet::new(), VecDeque::<Arc<Connection>>::new());
    loop {
        while handshakes.try_join_next().is_some() {}
        let Ok((stream, source)) = listener
            .accept()
            .await
            .inspect_err(|error| warn_rarely(&format!("cannot accept connections: {error}")))
        else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        if unproven.len() >= UNPROVEN_MAX {
            unproven
                .retain(|connection| Arc::strong_count(connection) > 1 && connection.is_unproven());
        }
        if unproven.len() >= UNPROVEN_MAX {
            unproven
                .pop_front()
                .inspect(|oldest| oldest.evicted.cancel());
        }
        let (connection, security, accepted) = (
            Arc::new(Connection {
                source: Some(source.ip()),
                ..Connection::default()
            }),
            Arc::clone(&security),
            accepted.clone(),
        );
        unproven.push_back(Arc::clone(&connection));
        let opening = async move {
            let opened = connection
                .evicted
                .run_until_cancelled(timeout(
                    HANDSHAKE_TIMEOUT,
                    Box::pin(handshake(stream, &connection, &security)),
                ))
                .await;
            if let Some(Ok(Ok(io))) = opened {
                let accepted = match connection.may_call(Rpc::Node, &security) {
                    _ if is_bulk(&io) => accepted.bulk,
                    Ok(()) => accepted.nodes,
                    Err(_) => accepted.others,
                };
                let revoked = Arc::clone(&connection).revoked(security).boxed().fuse();
                drop(accepted.send(Ok(PeerStream {
                    io,
                    connection,
                    revoked,
                })));
            }
        };
        handshakes.spawn_on(opening, &runtime);
    }
}

type Io = Either<Box<TlsStream<TcpStream>>, TcpStream>;

fn is_bulk(io: &Io) -> bool {
    matches!(io, Either::Left(tls) if tls.get_ref().1.alpn_protocol() == Some(quorate_pki::BULK_PROTOCOL))
}

async fn handshake(
    stream: TcpStream,
    connection: &Connection,
    security: &Security,
) -> io::Result<Io> {
    // Without it, every small answer waits for the other side's delayed acknowledgement.
    stream.set_nodelay(true)?;
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first != [TLS_HANDSHAKE] {
        connection.peer.get_or_init(|| (Peer::Plain, None));
        return Ok(Either::Right(stream));
    }
    let stream = TlsAcceptor::from(Arc::clone(&security.current().peer_config))
        .accept(stream)
        .await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let peer = Peer::of(
        chain,
        &security.current().authorities,
        since_epoch(clock::wall()),
    );
    connection
        .peer
        .get_or_init(|| (peer, chain.first().and_then(PublicKey::of)));
    Ok(Either::Left(Box::new(stream)))
}

/// Logs at most one warning in ten seconds: strangers must not be able to fill the log.
pub(crate) fn warn_rarely(text: &str) {
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST.lock();
    if last.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
        *last = Some(Instant::now());
        tracing::warn!("{text}");
    }
}

/// A stream that fails once its connection is revoked.
struct PeerStream {
    io: Io,
    connection: Arc<Connection>,
    revoked: Fuse<BoxFuture<'static, ()>>,
}

impl Connected for PeerStream {
    type ConnectInfo = Arc<Connection>;

    fn connect_info(&self) -> Self::ConnectInfo {
        Arc::clone(&self.connection)
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.revoked.is_terminated() || self.revoked.poll_unpin(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
