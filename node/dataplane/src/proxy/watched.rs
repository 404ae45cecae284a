//! A client's stream, watched for idleness and for ambiguous framing.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

use super::framing::Framing;

/// Idle checks per timeout, so a timeout fires at most one eighth late. One timer per connection is cheaper than one per request.
const CHECKS_PER_TIMEOUT: u32 = 8;
/// An HTTP/2 write of up to this size may contain only ping replies, so it does not count as activity.
const CONTROL_FRAMES_BYTES: usize = 128;

/// How often to check for idleness. Zero is no limit.
pub(super) fn check_interval(limit: Duration) -> Duration {
    if limit.is_zero() {
        Duration::from_secs(60)
    } else {
        limit / CHECKS_PER_TIMEOUT
    }
}

/// Tracks the activity of a connection, or of one HTTP/2 stream.
#[derive(Default)]
pub(super) struct Activity {
    has_moved: AtomicBool,
    /// For an HTTP/2 stream, the activity of its connection.
    parent: Option<Arc<Activity>>,
    /// [`Framing`] has seen a request with both `Content-Length` and `Transfer-Encoding`.
    pub(super) is_ambiguous: AtomicBool,
    pub(super) is_in_head: AtomicBool,
    /// The connection has switched to another protocol, such as WebSocket.
    pub(super) is_upgraded: AtomicBool,
    /// The last read found nothing after a whole request, so hyper has no input left.
    is_drained: AtomicBool,
    /// hyper's state must be kept: the last request has a body whose end only hyper knows, or hyper must close after the response.
    pub(super) needs_hyper: AtomicBool,
    /// A write has begun, and is not flushed.
    is_writing: AtomicBool,
    /// Each request holds a clone until its response has been sent.
    pub(super) requests: Arc<()>,
    /// The requests that have an idle timeout of their own share this with their connection, which is not idle meanwhile.
    self_timed: Arc<()>,
}

impl Activity {
    pub(super) fn of_stream(connection: &Arc<Self>) -> Arc<Self> {
        Arc::new(Self {
            parent: Some(Arc::clone(connection)),
            ..Self::default()
        })
    }

    /// The activity of a request whose own idle timeout replaces that of its connection.
    pub(super) fn of_self_timed(connection: &Arc<Self>) -> Arc<Self> {
        Arc::new(Self {
            parent: Some(Arc::clone(connection)),
            self_timed: Arc::clone(&connection.self_timed),
            ..Self::default()
        })
    }

    pub(super) fn is_between_requests(&self) -> bool {
        Arc::strong_count(&self.requests) == 1
            && self.is_drained.load(Ordering::Relaxed)
            && !self.is_writing.load(Ordering::Relaxed)
            && !self.needs_hyper.load(Ordering::Relaxed)
    }

    pub(super) fn touch(&self) {
        self.has_moved.store(true, Ordering::Relaxed);
        self.parent.iter().for_each(|parent| parent.touch());
    }

    /// Returns when nothing has moved in either direction for `limit`. Zero is no limit.
    pub(super) async fn idle_for(&self, limit: Duration) {
        self.idle(|| (limit, limit)).await;
    }

    /// Like [`Self::idle_for`], with a limit that can change. `limits` returns the current limit and the shortest that a new request could set.
    pub(super) async fn idle(&self, limits: impl Fn() -> (Duration, Duration)) {
        let mut idle = Duration::ZERO;
        while let (limit, shortest) = limits()
            && (limit.is_zero() || idle < limit)
        {
            let pause = check_interval(shortest);
            sleep(pause).await;
            let is_exempt = self.parent.is_none() && Arc::strong_count(&self.self_timed) > 1;
            idle = if self.has_moved.swap(false, Ordering::Relaxed) || is_exempt {
                Duration::ZERO
            } else {
                idle + pause
            };
        }
    }
}

pub(super) struct Watched<S> {
    stream: S,
    activity: Arc<Activity>,
    /// `None` for HTTP/2. There, requests and their bodies report activity, because pings must not count.
    framing: Option<Framing>,
}

impl<S> Watched<S> {
    pub(super) fn new(stream: S, activity: &Arc<Activity>, is_http2: bool) -> Self {
        Self {
            stream,
            activity: Arc::clone(activity),
            framing: (!is_http2).then(Framing::new),
        }
    }

    pub(super) fn inner_mut(&mut self) -> &mut S {
        &mut self.stream
    }

    pub(super) fn into_inner(self) -> S {
        self.stream
    }

    fn moved(&self, written: io::Result<usize>) -> Poll<io::Result<usize>> {
        if self.framing.is_some()
            || written
                .as_ref()
                .is_ok_and(|length| *length > CONTROL_FRAMES_BYTES)
        {
            self.activity.touch();
        }
        Poll::Ready(written)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (
            before,
            Self {
                stream,
                activity,
                framing,
            },
        ) = (buffer.filled().len(), self.get_mut());
        let polled = Pin::new(stream).poll_read(cx, buffer);
        activity.is_drained.store(
            polled.is_pending() && framing.as_ref().is_some_and(Framing::is_at_end),
            Ordering::Relaxed,
        );
        ready!(polled)?;
        if let Some(framing) = framing {
            if activity.is_upgraded.load(Ordering::Relaxed)
                || framing.scan(&buffer.filled()[before..])
            {
                activity.touch();
            }
            activity
                .is_ambiguous
                .store(framing.is_ambiguous, Ordering::Relaxed);
            activity
                .is_in_head
                .store(framing.is_in_head(), Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.activity.is_writing.store(true, Ordering::Relaxed);
        let result = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.moved(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.activity.is_writing.store(true, Ordering::Relaxed);
        let result = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, slices));
        self.moved(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        self.activity
            .is_writing
            .store(polled.is_pending(), Ordering::Relaxed);
        polled
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.activity.is_writing.store(true, Ordering::Relaxed);
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
