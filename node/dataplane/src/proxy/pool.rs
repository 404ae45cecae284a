//! The pool of reusable HTTP connections to one target.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::body::Payload;
use super::stream::{ReadAfterClose, Stream};

/// How long an idle connection is kept. Node.js and Apache close it after 5 s, and a request must not race with that close.
const IDLE_LIMIT: Duration = Duration::from_secs(4);
/// The idle limit for a request that cannot be retried. gunicorn silently closes after 2 s, and no server's setting is below 1 s.
const FRESH_LIMIT: Duration = Duration::from_millis(750);
const IDLE_MAX: usize = 512;
/// The fewest concurrent streams that RFC 9113 recommends a server to allow. More requests open another connection.
const STREAMS_MAX: usize = 100;
pub(super) const STREAM_WINDOW_BYTES: u32 = 256 << 10;
/// Bounds the head of a message, and what is buffered of a body in each direction.
pub(super) const BUFFER_BYTES: usize = 64 << 10;
/// hyper also needs a limit on the header count. This many short header lines fill the buffer.
pub(super) const HEADERS_MAX: usize = BUFFER_BYTES / "a-1: 1\r\n".len();
/// HTTP/2 adds 32 bytes to the size of each header.
pub(super) const HEADER_LIST_BYTES: u32 = 2 * BUFFER_BYTES as u32;

/// An HTTP/2 connection. The pool holds one clone, and each request in progress another.
#[derive(Clone)]
pub(super) struct Multiplexed {
    sender: http2::SendRequest<Payload>,
    clones: Arc<()>,
    /// The target's limit on concurrent streams, capped at [`STREAMS_MAX`].
    streams_max: Arc<AtomicUsize>,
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
    /// Starts HTTP on `stream`. The connection's task ends when the sender and its responses are dropped.
    pub(super) async fn handshake(stream: Stream, is_http2: bool) -> hyper::Result<Self> {
        if is_http2 {
            let (sender, mut connection) = http2::Builder::new(TokioExecutor::new())
                .max_header_list_size(HEADER_LIST_BYTES)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                // A large window keeps stalled clients from blocking others, and small frames from exhausting the budget that h2 derives from it.
                .initial_connection_window_size(1 << 30)
                // No limit, because resets are counted over the lifetime of a connection that all clients share.
                .max_local_error_reset_streams(None)
                .handshake(TokioIo::new(stream))
                .await?;
            let streams_max = Arc::new(AtomicUsize::new(STREAMS_MAX));
            let allowed = Arc::clone(&streams_max);
            tokio::spawn(std::future::poll_fn(move |cx| {
                allowed.store(
                    connection.current_max_send_streams().min(STREAMS_MAX),
                    Ordering::Relaxed,
                );
                Pin::new(&mut connection).poll(cx)
            }));
            return Ok(Self::Http2(Multiplexed {
                sender,
                clones: Arc::default(),
                streams_max,
            }));
        }
        let (sender, connection) = http1::Builder::new()
            .max_buf_size(BUFFER_BYTES)
            .max_headers(HEADERS_MAX)
            .writev(false)
            .preserve_header_case(true)
            .title_case_headers(true)
            // A proxy must repair these two header errors (RFC 9112, sections 5.1 and 5.2).
            .allow_spaces_after_header_name_in_responses(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(TokioIo::new(ReadAfterClose::new(stream)))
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

    /// Sends a request. If none of it was written, the error returns the request.
    #[expect(clippy::result_large_err, reason = "the error type is hyper's")]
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
    /// Idle HTTP/1 connections, oldest first, indexed by their `detects_dead_machine` option.
    http1: [Vec<(http1::SendRequest<Payload>, Instant)>; 2],
    http2: Vec<Multiplexed>,
}

impl Pool {
    pub(super) fn take(&self, detects_dead_machine: bool, can_repeat: bool) -> Option<Sender> {
        let mut idle = self.0.lock();
        idle.http2.retain(|one| !one.sender.is_closed());
        let shared = idle
            .http2
            .iter()
            .find(|one| one.streams() < one.streams_max.load(Ordering::Relaxed));
        shared.cloned().map(Sender::Http2).or_else(|| {
            Some(Sender::Http1(
                idle.http1[usize::from(detects_dead_machine)]
                    .pop_if(|(_, since)| can_repeat || since.elapsed() < FRESH_LIMIT)?
                    .0,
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
