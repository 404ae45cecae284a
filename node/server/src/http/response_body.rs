//! A response body: complete, or streamed for as long as the client reads.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::connection::Busy;

/// The body of an HTTP response.
pub(super) enum ResponseBody {
    /// A body that is already in memory.
    Whole(Full<Bytes>),
    /// A body that is sent as it is produced.
    Stream(Streaming),
}

/// A streamed body, which its own task produces. Dropping the body aborts the task.
pub(super) struct Streaming {
    pub(super) frames: mpsc::Receiver<Bytes>,
    /// Passes the connection's [`Busy`] guard to the task, so that the connection does not count as idle while the task runs.
    pub(super) keep: Option<oneshot::Sender<Busy>>,
    pub(super) _task: AbortOnDropHandle<()>,
}

impl ResponseBody {
    /// Keeps the connection marked as busy while the response streams.
    pub(super) fn hold(&mut self, busy: Busy) {
        if let Self::Stream(Streaming { keep, .. }) = self
            && let Some(keep) = keep.take()
        {
            // The stream may be over by now.
            let _ = keep.send(busy);
        }
    }
}

impl From<Full<Bytes>> for ResponseBody {
    fn from(whole: Full<Bytes>) -> Self {
        Self::Whole(whole)
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        match self.get_mut() {
            Self::Whole(whole) => Pin::new(whole).poll_frame(cx),
            Self::Stream(stream) => {
                let polled = stream.frames.poll_recv(cx);
                polled.map(|frame| frame.map(|bytes| Ok(Frame::data(bytes))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(whole) => whole.is_end_stream(),
            Self::Stream(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(whole) => whole.size_hint(),
            Self::Stream(_) => SizeHint::default(),
        }
    }
}
