//! HTTP connections to one target, kept for the next request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::dial::Stream;

/// Below the 5 s after which Node.js and Apache close an idle connection, so that no request meets that close.
const IDLE_LIMIT: Duration = Duration::from_secs(4);
const IDLE_MAX: usize = 512;
/// The fewest concurrent streams that RFC 9113 recommends a server to allow. More requests open another connection.
const STREAMS_MAX: usize = 100;
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Bounds the head of a message, and what is buffered of a body in each direction.
pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// A body that is streamed, fixed or empty.
pub(super) enum Payload {
    Fixed(Option<Bytes>),
    Streamed(Incoming),
}

impl Default for Payload {
    fn default() -> Self {
        Self::Fixed(None)
    }
}

impl Payload {
    pub(super) fn fixed(bytes: impl Into<Bytes>) -> Self {
        Self::Fixed(Some(bytes.into()).filter(|bytes: &Bytes| !bytes.is_empty()))
    }
}

impl Body for Payload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Self::Fixed(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Streamed(body) => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Fixed(bytes) => bytes.is_none(),
            Self::Streamed(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Fixed(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Self::Streamed(body) => body.size_hint(),
        }
    }
}

/// An HTTP/2 connection. The pool holds one clone, and each request in progress another.
#[derive(Clone)]
pub(super) struct Multiplexed {
    sender: http2::SendRequest<Payload>,
    clones: Arc<()>,
}

impl Multiplexed {
    fn streams(&self) -> usize {
        Arc::strong_count(&self.clones) - 1
    }
}

pub(super) enum Sender {
    Http1(http1::SendRequest<Payload>),
    Http2(Multiplexed),
}

impl Sender {
    /// The connection's task ends when the sender and its responses are dropped.
    pub(super) async fn handshake(stream: Stream, is_http2: bool) -> hyper::Result<Self> {
        if is_http2 {
            let (sender, connection) = http2::Builder::new(TokioExecutor::new())
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                // Clients that do not read cannot use up the window of the others.
                .initial_connection_window_size(STREAM_WINDOW_BYTES * 2 * STREAMS_MAX as u32)
                .handshake(TokioIo::new(stream))
                .await?;
            tokio::spawn(connection);
            return Ok(Self::Http2(Multiplexed {
                sender,
                clones: Arc::default(),
            }));
        }
        let (sender, connection) = http1::Builder::new()
            .max_buf_size(BUFFER_BYTES)
            .handshake(TokioIo::new(stream))
            .await?;
        tokio::spawn(connection.with_upgrades());
        Ok(Self::Http1(sender))
    }

    /// Whether it can take a request.
    pub(super) async fn is_ready(&mut self) -> bool {
        match self {
            Self::Http1(sender) => sender.ready().await.is_ok(),
            Self::Http2(one) => one.sender.ready().await.is_ok(),
        }
    }

    /// The error holds the request if none of it was written.
    pub(super) async fn send(
        &mut self,
        request: Request<Payload>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Payload>>> {
        match self {
            Self::Http1(sender) => sender.try_send_request(request).await,
            Self::Http2(one) => one.sender.try_send_request(request).await,
        }
    }
}

#[derive(Default)]
pub(super) struct Pool(Mutex<Idle>);

#[derive(Default)]
struct Idle {
    /// Oldest first, apart by whether they detect a dead machine.
    http1: [Vec<(http1::SendRequest<Payload>, Instant)>; 2],
    http2: Vec<Multiplexed>,
}

impl Pool {
    pub(super) fn take(&self, detects_dead_machine: bool) -> Option<Sender> {
        let mut idle = self.0.lock();
        idle.http2.retain(|one| !one.sender.is_closed());
        let shared = idle.http2.iter().find(|one| one.streams() < STREAMS_MAX);
        shared.cloned().map(Sender::Http2).or_else(|| {
            Some(Sender::Http1(
                idle.http1[usize::from(detects_dead_machine)].pop()?.0,
            ))
        })
    }

    pub(super) fn share(&self, sender: &Sender) {
        if let Sender::Http2(sender) = sender {
            self.0.lock().http2.push(sender.clone());
        }
    }

    pub(super) fn put(&self, sender: Sender, detects_dead_machine: bool, now: Instant) {
        if let Sender::Http1(sender) = sender {
            let idle = &mut self.0.lock().http1[usize::from(detects_dead_machine)];
            if idle.len() < IDLE_MAX && !sender.is_closed() {
                idle.push((sender, now));
            }
        }
    }

    pub(super) fn expire(&self, now: Instant) {
        let mut all = self.0.lock();
        let others = all.http2.len().min(1)..;
        all.http2
            .extract_if(others, |one| one.streams() == 0)
            .for_each(drop);
        all.http1
            .iter_mut()
            .for_each(|idle| idle.retain(|(_, since)| *since + IDLE_LIMIT > now));
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = Idle::default();
    }
}
