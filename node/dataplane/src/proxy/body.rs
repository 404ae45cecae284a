//! The bodies of HTTP requests and responses. The start of a request body can be buffered, so that the request can be retried.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::watched::Activity;

/// A request is not repeated once more than this of its body has been sent.
const KEPT_MAX_BYTES: usize = 64 << 10;

pub(super) type BodyError = Box<dyn Error + Send + Sync>;
pub(super) type Polled = Poll<Option<Result<Frame<Bytes>, BodyError>>>;

/// A body that is streamed, fixed or empty.
pub(super) enum Payload {
    Fixed(Option<Bytes>),
    Streamed(Incoming),
    Upload(UploadReader),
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
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        match self.get_mut() {
            Self::Fixed(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Streamed(body) => Pin::new(body).poll_frame(cx).map_err(Into::into),
            Self::Upload(reader) => reader.poll(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Fixed(bytes) => bytes.is_none(),
            Self::Streamed(body) => body.is_end_stream(),
            Self::Upload(reader) => reader.is_end(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Fixed(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Self::Streamed(body) => body.size_hint(),
            Self::Upload(reader) => reader.left.map(SizeHint::with_exact).unwrap_or_default(),
        }
    }
}

/// A request body, shared by all attempts to send the request.
pub(super) struct Upload {
    source: Mutex<Source>,
    length: Option<u64>,
    /// The idle tracking of the request's HTTP/2 stream.
    activity: Option<Arc<Activity>>,
    /// Notified when the client has sent the whole body.
    pub(super) ended: Notify,
}

struct Source {
    body: Incoming,
    /// The bytes read so far, for a retry; `None` if they are not buffered.
    kept: Option<Vec<u8>>,
    /// The current attempt. Readers of earlier attempts get an error.
    attempt: u32,
    /// Set while the current reader waits for the client.
    waiting: Option<Waker>,
    is_ended: bool,
    is_broken: bool,
}

pub(super) struct UploadReader {
    upload: Arc<Upload>,
    attempt: u32,
    /// What earlier attempts have read.
    replayed: Option<Bytes>,
    left: Option<u64>,
}

impl Upload {
    /// Wraps `body`, and also returns the payload for the first attempt.
    pub(super) fn new(
        body: Incoming,
        is_kept: bool,
        activity: Option<Arc<Activity>>,
    ) -> (Arc<Self>, Payload) {
        let upload = Arc::new(Self {
            length: body.size_hint().exact(),
            source: Mutex::new(Source {
                body,
                kept: is_kept.then(Vec::new),
                attempt: 0,
                waiting: None,
                is_ended: false,
                is_broken: false,
            }),
            activity,
            ended: Notify::new(),
        });
        let first = upload.reader(0, Bytes::new());
        (upload, first)
    }

    fn reader(self: &Arc<Self>, attempt: u32, replayed: Bytes) -> Payload {
        Payload::Upload(UploadReader {
            upload: Arc::clone(self),
            attempt,
            replayed: Some(replayed).filter(|bytes| !bytes.is_empty()),
            left: self.length,
        })
    }

    /// Returns the body for a retry, if all bytes read so far were buffered. The previous attempt's reader then fails.
    pub(super) fn replay(self: &Arc<Self>) -> Option<Payload> {
        let mut source = self.source.lock();
        let replayed = source.kept.clone().filter(|_| !source.is_broken)?;
        source.attempt += 1;
        source.waiting.take().into_iter().for_each(Waker::wake);
        Some(self.reader(source.attempt, replayed.into()))
    }

    pub(super) fn stop_keeping(&self) {
        self.source.lock().kept = None;
    }

    pub(super) fn is_waiting_for_client(&self) -> bool {
        self.source.lock().waiting.is_some()
    }

    /// Whether the client sent a malformed body, or gave up.
    pub(super) fn is_broken(&self) -> bool {
        self.source.lock().is_broken
    }
}

impl UploadReader {
    fn is_end(&self) -> bool {
        let source = self.upload.source.lock();
        self.replayed.is_none() && source.is_ended && source.attempt == self.attempt
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Polled {
        let polled = match self.replayed.take() {
            Some(bytes) => Poll::Ready(Some(Ok(Frame::data(bytes)))),
            None => self.poll_client(cx),
        };
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            self.left = self
                .left
                .map(|left| left.saturating_sub(frame.data_ref().map_or(0, Bytes::len) as u64));
            self.upload
                .activity
                .iter()
                .for_each(|activity| activity.touch());
        }
        polled
    }

    fn poll_client(&self, cx: &mut Context<'_>) -> Polled {
        let source = &mut *self.upload.source.lock();
        if source.attempt != self.attempt {
            return Poll::Ready(Some(Err("the request went to another target".into())));
        }
        if source.is_ended {
            return Poll::Ready(None);
        }
        let polled = Pin::new(&mut source.body)
            .poll_frame(cx)
            .map_err(Into::into);
        source.waiting = polled.is_pending().then(|| cx.waker().clone());
        match &polled {
            Poll::Ready(Some(Ok(frame))) => {
                source.is_ended = frame.is_trailers() || source.body.is_end_stream();
                match (&mut source.kept, frame.data_ref()) {
                    (Some(kept), Some(data)) if kept.len() + data.len() <= KEPT_MAX_BYTES => {
                        kept.extend_from_slice(data);
                    }
                    _ => source.kept = None,
                }
            }
            Poll::Ready(Some(Err(_))) => source.is_broken = true,
            Poll::Ready(None) => source.is_ended = true,
            Poll::Pending => {}
        }
        if source.is_ended {
            self.upload.ended.notify_one();
        }
        polled
    }
}
