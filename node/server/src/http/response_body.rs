//! A response body: complete, or streamed for as long as the client reads.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::connection::Busy;

const PIECE_BYTES: usize = 64 << 10;

/// The body of an HTTP response.
pub(super) enum ResponseBody {
    /// A body that is already in memory.
    Whole(Full<Bytes>),
    /// A large body in memory. It is handed over in pieces, so that [`Self::Until`] can cut it off.
    Pieces(Bytes),
    /// A body that is sent as it is produced.
    Stream(Streaming),
    /// A body that is cut off when the future completes.
    Until(Box<Self>, BoxFuture<'static, ()>),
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
        match self {
            Self::Whole(_) | Self::Pieces(_) => {}
            // The stream may be over by now.
            Self::Stream(stream) => drop(stream.keep.take().map(|keep| keep.send(busy))),
            Self::Until(body, _) => body.hold(busy),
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
            Self::Pieces(rest) => {
                let piece = rest.split_to(rest.len().min(PIECE_BYTES));
                Poll::Ready((!piece.is_empty()).then(|| Ok(Frame::data(piece))))
            }
            Self::Stream(stream) => {
                let polled = stream.frames.poll_recv(cx);
                polled.map(|frame| frame.map(|bytes| Ok(Frame::data(bytes))))
            }
            Self::Until(body, end) => match end.as_mut().poll(cx) {
                Poll::Ready(()) => Poll::Ready(None),
                Poll::Pending => Pin::new(&mut **body).poll_frame(cx),
            },
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(whole) => whole.is_end_stream(),
            Self::Pieces(_) | Self::Stream(_) | Self::Until(..) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(whole) => whole.size_hint(),
            Self::Pieces(_) | Self::Stream(_) | Self::Until(..) => SizeHint::default(),
        }
    }
}
