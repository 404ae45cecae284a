//! An HTTP/1 connection that frees hyper's state and buffers between requests, which are most of its memory.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::{Body, Incoming};
use hyper::server::conn::http1::{Builder, UpgradeableConnection};
use hyper::service::HttpService;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncBufRead as _, BufReader};
use tokio::time::{Instant, Sleep, sleep};

use super::body::BodyError;
use super::pool::{BUFFER_BYTES, HEADERS_MAX};
use super::stream::Stream;
use super::watched::{Activity, Watched};

/// If a connection is reused within this time, it keeps its buffers for the same time again.
const BUSY: Duration = Duration::from_secs(1);

type Io = TokioIo<Watched<BufReader<Stream>>>;

/// An HTTP/1 connection that is either `parked` (only the stream and the service) or `active` (with hyper's state).
pub(super) struct Http1<S: HttpService<Incoming>> {
    parked: Option<(Io, S)>,
    active: Option<Box<UpgradeableConnection<Io, S>>>,
    activity: Arc<Activity>,
    parked_at: Option<Instant>,
    busy: Option<Pin<Box<Sleep>>>,
    is_closing: bool,
}

impl<S> Http1<S>
where
    S: HttpService<Incoming, ResBody: Body<Error: Into<BodyError>> + 'static> + Unpin,
{
    pub(super) fn new(io: Io, service: S, activity: Arc<Activity>) -> Self {
        Self {
            parked: Some((io, service)),
            active: None,
            activity,
            parked_at: None,
            busy: None,
            is_closing: false,
        }
    }

    pub(super) fn shut_down(mut self: Pin<&mut Self>) {
        self.is_closing = true;
        if let Some(active) = &mut self.active {
            Pin::new(&mut **active).graceful_shutdown();
        }
    }

    fn park(&mut self) {
        if let Some(parts) = self.active.take().and_then(|it| it.into_parts()) {
            // Close if buffered input is dropped, so that the rest of a partial head is not parsed as a new request.
            self.is_closing |= !parts.read_buf.trim_ascii().is_empty();
            (self.parked, self.parked_at, self.busy) =
                (Some((parts.io, parts.service)), Some(Instant::now()), None);
        }
    }

    /// Takes the underlying stream. Returns `None` after a protocol upgrade.
    pub(super) fn take_stream(&mut self) -> Option<Stream> {
        self.park();
        Some(self.parked.take()?.0.into_inner().into_inner().into_inner())
    }
}

impl<S> Future for Http1<S>
where
    S: HttpService<Incoming, ResBody: Body<Error: Into<BodyError>> + 'static> + Unpin,
{
    type Output = hyper::Result<()>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        loop {
            if let Some((io, _)) = &mut this.parked
                && (this.is_closing
                    || ready!(Pin::new(io.inner_mut().inner_mut()).poll_fill_buf(cx))
                        .map_or(true, <[u8]>::is_empty))
            {
                return Poll::Ready(Ok(()));
            }
            if let Some((io, service)) = this.parked.take() {
                this.busy = this
                    .parked_at
                    .filter(|it| it.elapsed() < BUSY)
                    .map(|_| Box::pin(sleep(BUSY)));
                this.active = Some(Box::new(
                    Builder::new()
                        .header_read_timeout(None)
                        .max_buf_size(BUFFER_BYTES)
                        .max_headers(HEADERS_MAX)
                        .preserve_header_case(true)
                        .title_case_headers(true)
                        .writev(false)
                        .serve_connection(io, service)
                        .with_upgrades(),
                ));
            }
            let polled = this
                .active
                .as_mut()
                .map_or(Poll::Ready(Ok(())), |it| Pin::new(&mut **it).poll(cx));
            if polled.is_ready()
                || this.is_closing
                || !this.activity.is_between_requests()
                || this
                    .busy
                    .as_mut()
                    .is_some_and(|it| it.as_mut().poll(cx).is_pending())
            {
                return polled;
            }
            this.park();
        }
    }
}
