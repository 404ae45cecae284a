//! Limits on the number, the speed and the lifetime of connections. The responder handles their requests.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{Request, Response, Version};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use metrics::{Gauge, counter, gauge};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::response_body::ResponseBody;
use crate::security::{Security, TLS_HANDSHAKE};

/// Handles one request. It cannot fail, because errors are returned as HTTP responses.
pub(super) type Responder =
    Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<ResponseBody>> + Send + Sync>;

/// Open connections of all callers. Each costs a few kilobytes while idle; a call's memory has its own limit.
const CONNECTIONS: usize = 4096;
/// The most connections from one address, so that one host cannot take them all. Loopback is exempt, because it is our own host.
const CONNECTIONS_PER_ADDRESS: usize = 100;
/// The size of hyper's buffer for request headers. It exceeds our own limit, so that slightly oversized headers get a well-formed error.
const HEAD_BUFFER: usize = 64 * 1024;
/// Calls at once on one HTTP/2 connection.
const STREAMS: u32 = 100;
/// The pause after a failed `accept`. It fails when the process is out of file descriptors, and would fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a closing server waits for calls under way; a call's own deadline is shorter in all but the worst case.
const DRAIN_TIME: Duration = Duration::from_secs(10);

/// The timeouts for slow and idle clients.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timeouts {
    /// The time for a request's headers to arrive. It counts from their first byte, or for the first request from the start of the connection.
    pub(super) head: Duration,
    /// The idle time allowed between requests. It is longer than the SDKs' idle timeout, so that they close the connection first.
    pub(super) idle: Duration,
    /// How often `head` and `idle` are checked. A slow client is disconnected at most this much late.
    pub(super) check_every: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            head: Duration::from_secs(10),
            idle: Duration::from_secs(60),
            check_every: Duration::from_secs(2),
        }
    }
}

/// The handler and the settings of one listener.
#[derive(Clone)]
pub(super) struct Service {
    /// Tells the listeners apart in metrics.
    pub(super) name: &'static str,
    pub(super) responder: Responder,
    pub(super) timeouts: Timeouts,
    /// If this is set, clients may also use TLS.
    pub(super) security: Option<Arc<Security>>,
}

/// Where a request comes from. Every request has it as an extension.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) address: IpAddr,
    pub(super) is_tls: bool,
}

/// Accepts until `stop`, then waits for open connections to finish.
pub(super) async fn accept(listener: TcpListener, service: Service, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    let open_connections = Arc::new(OpenConnections::new(service.name));
    loop {
        tokio::select! {
            () = stop.cancelled() => break,
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => match OpenConnections::admit(&open_connections, peer.ip().to_canonical()) {
                    Ok(slot) => drop(connections.spawn(serve(stream, service.clone(), stop.clone(), slot))),
                    Err(reason) => {
                        counter!("quorate_connections_refused_total", "listener" => service.name, "reason" => reason).increment(1);
                        debug!(%peer, reason, "connection refused");
                    }
                },
                Err(error) => {
                    warn!(%error, "cannot accept connections");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
    drop(listener);
    let drained = timeout(DRAIN_TIME, async {
        while connections.join_next().await.is_some() {}
    })
    .await;
    if drained.is_err() {
        warn!(
            connections = connections.len(),
            "closing connections with calls still under way"
        );
    }
}

/// Serves one connection until it closes.
async fn serve(stream: TcpStream, service: Service, stop: CancellationToken, slot: ConnectionSlot) {
    // Answers are small and complete: waiting to fill a packet would only delay them.
    if let Err(error) = stream.set_nodelay(true) {
        debug!(%error, "could not set TCP_NODELAY on a connection");
    }
    let activity = Arc::new(Activity::default());
    let opened = stop
        .run_until_cancelled(timeout(
            service.timeouts.head,
            Box::pin(handshake(stream, &service)),
        ))
        .await;
    let Some(Ok(Ok(stream))) = opened else {
        return debug!("connection closed before its handshake was done");
    };
    let origin = Origin {
        address: slot.address,
        is_tls: matches!(stream, Either::Left(_)),
    };
    let respond = service_fn(|mut request: Request<Incoming>| {
        request.extensions_mut().insert(origin);
        let busy = Busy::begin(&activity, request.version());
        let response = (service.responder)(request);
        async move {
            let mut response = response.await;
            response.body_mut().hold(busy);
            Ok::<_, !>(response)
        }
    });
    let builder = builder();
    let io = TokioIo::new(TrackedStream {
        stream,
        activity: Arc::clone(&activity),
    });
    let mut connection = pin!(builder.serve_connection_with_upgrades(io, respond));
    let mut is_closing = false;
    loop {
        tokio::select! {
            result = connection.as_mut() => {
                if let Err(error) = result {
                    debug!(%error, "connection ended");
                }
                return;
            }
            () = stop.cancelled(), if !is_closing => {
                is_closing = true;
                connection.as_mut().graceful_shutdown();
            }
            () = sleep(service.timeouts.check_every) => match activity.verdict(service.timeouts) {
                Verdict::Fine => {}
                Verdict::Idle if !is_closing => {
                    is_closing = true;
                    connection.as_mut().graceful_shutdown();
                }
                Verdict::Idle | Verdict::Stuck => {
                    debug!("connection closed: its client is too slow");
                    return;
                }
            },
        }
    }
}

type Stream = Either<Box<TlsStream<TcpStream>>, TcpStream>;

/// TLS and plain HTTP share the port, and the first byte tells them apart.
async fn handshake(stream: TcpStream, service: &Service) -> io::Result<Stream> {
    let mut first = [0];
    if let Some(security) = &service.security {
        stream.peek(&mut first).await?;
        if first == [TLS_HANDSHAKE] {
            return Ok(Either::Left(Box::new(
                Box::pin(security.api.accept(stream)).await?,
            )));
        }
    }
    Ok(Either::Right(stream))
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // `Activity` enforces the timeouts, because hyper has a single timeout for both a request's headers and the idle time before them.
    builder
        .http1()
        .header_read_timeout(None)
        .max_buf_size(HEAD_BUFFER);
    let head_buffer = u32::try_from(HEAD_BUFFER).expect("64 KiB fits");
    builder
        .http2()
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(head_buffer);
    builder
}

/// The open connections.
struct OpenConnections {
    addresses: Mutex<Addresses>,
    open: Gauge,
}

#[derive(Default)]
struct Addresses {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

impl OpenConnections {
    fn new(name: &'static str) -> Self {
        Self {
            addresses: Mutex::default(),
            open: gauge!("quorate_connections", "listener" => name),
        }
    }

    fn admit(
        open_connections: &Arc<Self>,
        address: IpAddr,
    ) -> Result<ConnectionSlot, &'static str> {
        let mut addresses = open_connections.addresses.lock();
        if addresses.total >= CONNECTIONS {
            return Err("total");
        }
        let of_address = addresses.by_address.entry(address).or_default();
        if *of_address >= CONNECTIONS_PER_ADDRESS && !address.is_loopback() {
            return Err("address");
        }
        *of_address += 1;
        addresses.total += 1;
        open_connections.open.set(addresses.total as f64);
        Ok(ConnectionSlot {
            open_connections: Arc::clone(open_connections),
            address,
        })
    }
}

/// Counts a connection in [`OpenConnections`] until it is dropped.
struct ConnectionSlot {
    open_connections: Arc<OpenConnections>,
    address: IpAddr,
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut addresses = self.open_connections.addresses.lock();
        addresses.total -= 1;
        self.open_connections.open.set(addresses.total as f64);
        if let Some(of_address) = addresses.by_address.get_mut(&self.address) {
            *of_address -= 1;
            if *of_address == 0 {
                addresses.by_address.remove(&self.address);
            }
        }
    }
}

/// Tracks what a connection is doing, to detect slow and idle clients.
struct Activity {
    phase: Mutex<Phase>,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// Waiting for a request's headers, since the connection opened or since their first byte arrived.
    Head { since: Instant },
    /// Calls are in progress, and their own deadlines apply. `is_multiplexed` means HTTP/2, where incoming bytes need not start a request.
    Busy { calls: usize, is_multiplexed: bool },
    /// No call is in progress.
    Idle {
        since: Instant,
        is_multiplexed: bool,
    },
}

enum Verdict {
    Fine,
    /// The connection has been idle for too long, and is closed gracefully.
    Idle,
    /// The client sends its headers too slowly, and is disconnected.
    Stuck,
}

impl Default for Activity {
    fn default() -> Self {
        Self {
            phase: Mutex::new(Phase::Head {
                since: Instant::now(),
            }),
        }
    }
}

impl Activity {
    fn received(&self) {
        let mut phase = self.phase.lock();
        if let Phase::Idle {
            is_multiplexed: false,
            ..
        } = *phase
        {
            *phase = Phase::Head {
                since: Instant::now(),
            };
        }
    }

    fn verdict(&self, timeouts: Timeouts) -> Verdict {
        match *self.phase.lock() {
            Phase::Head { since } if since.elapsed() > timeouts.head => Verdict::Stuck,
            Phase::Idle { since, .. } if since.elapsed() > timeouts.idle => Verdict::Idle,
            Phase::Head { .. } | Phase::Busy { .. } | Phase::Idle { .. } => Verdict::Fine,
        }
    }
}

/// A guard that marks a connection as busy during one call.
pub(super) struct Busy(Arc<Activity>);

impl Busy {
    fn begin(activity: &Arc<Activity>, version: Version) -> Self {
        let mut phase = activity.phase.lock();
        let calls = if let Phase::Busy { calls, .. } = *phase {
            calls + 1
        } else {
            1
        };
        *phase = Phase::Busy {
            calls,
            is_multiplexed: version == Version::HTTP_2,
        };
        Self(Arc::clone(activity))
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut phase = self.0.phase.lock();
        if let Phase::Busy {
            calls,
            is_multiplexed,
        } = *phase
        {
            *phase = match calls {
                1 => Phase::Idle {
                    since: Instant::now(),
                    is_multiplexed,
                },
                calls => Phase::Busy {
                    calls: calls - 1,
                    is_multiplexed,
                },
            };
        }
    }
}

/// A stream that notifies [`Activity`] when bytes arrive.
struct TrackedStream {
    stream: Stream,
    activity: Arc<Activity>,
}

impl AsyncRead for TrackedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.activity.received();
        }
        polled
    }
}

impl AsyncWrite for TrackedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
