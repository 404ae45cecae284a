//! `GET /events` streams the cluster's events as server-sent events. Each event carries a cursor, with which a reader can resume
//! at any node. Periodic comments carry the cursor too, so that it does not expire for a reader that gets few events.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, Response};
use percent_encoding::percent_decode_str;
use quorate_aws::exception::Exception;
use quorate_aws::sigv4::{canonical_path, single};
use quorate_core::events::{EventKind, Point};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::body::busy;
use super::response_body::{ResponseBody, Streaming};
use crate::gateway::{From, WatchItem, WatchRequest};

/// Opens a stream of events; in a node, the gateway.
pub type Watcher = Arc<
    dyn Fn(WatchRequest) -> BoxFuture<'static, Result<BoxStream<'static, WatchItem>, Exception>>
        + Send
        + Sync,
>;

const PATH: &str = "/events";
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Concurrent readers: each costs a task, a connection and the rendering of its events.
const READERS: usize = 256;
/// Events buffered between a reader's task and its connection. Later ones cost no memory.
const FRAMES: usize = 16;
/// A client that reads nothing for this long is disconnected.
const READER_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the request is for the stream.
pub(super) fn handles(parts: &Parts) -> bool {
    parts.method == Method::GET && canonical_path(parts.uri.path()) == PATH
}

/// Serves event streams.
pub(super) struct Events {
    watcher: Watcher,
    readers: Arc<Semaphore>,
    /// Streams have no end of their own: they end with the listener.
    stop: CancellationToken,
}

impl Events {
    pub(super) fn new(watcher: Watcher, stop: CancellationToken) -> Self {
        Self {
            watcher,
            readers: Arc::new(Semaphore::new(READERS)),
            stop,
        }
    }

    /// Opens the requested stream. The caller has checked the signature. The stream ends when `refused` completes.
    pub(super) async fn stream(
        &self,
        parts: &Parts,
        deadline: Instant,
        refused: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Response<ResponseBody>, Exception> {
        let ask = read(parts, deadline)?;
        let room = Arc::clone(&self.readers)
            .try_acquire_owned()
            .map_err(busy)?;
        let seen = (self.watcher)(ask).await?;
        let (stream, frames) = mpsc::channel(FRAMES);
        let (keep, kept) = oneshot::channel();
        let (stop, left) = (self.stop.clone(), stream.clone());
        let sending = async move {
            // Hold the permit and the connection's `Busy` guard until this task ends.
            let _held: (OwnedSemaphorePermit, oneshot::Receiver<_>) = (room, kept);
            tokio::select! {
                () = stop.cancelled() => {}
                () = left.closed() => {}
                () = refused => {}
                () = send_all(seen, stream) => {}
            }
        };
        let task = AbortOnDropHandle::new(tokio::spawn(sending));
        let mut response = Response::new(ResponseBody::Stream(Streaming {
            frames,
            keep: Some(keep),
            _task: task,
        }));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }
}

/// Sends events until the stream ends or the client disconnects.
pub(super) async fn send_all(mut seen: BoxStream<'static, WatchItem>, stream: mpsc::Sender<Bytes>) {
    while let Some(seen) = seen.next().await {
        let frame = match seen {
            WatchItem::At(point) => quiet(point),
            WatchItem::Event { point, kind, body } => event(point, kind, &body),
            WatchItem::Gap(gap) => gap_reported(&gap),
            WatchItem::End(point) => end(point),
        };
        if !matches!(
            timeout(READER_TIMEOUT, stream.send(frame)).await,
            Ok(Ok(()))
        ) {
            return;
        }
    }
}

/// A comment with the cursor, which readers store without receiving an event.
fn quiet(point: Point) -> Bytes {
    format!(": quorate\nid: {point}\n\n").into()
}

fn event(point: Point, kind: EventKind, body: &[u8]) -> Bytes {
    let head = format!("id: {point}\nevent: {}\ndata: ", kind.as_str());
    [head.as_bytes(), body, b"\n\n"].concat().into()
}

fn gap_reported(gap: &Exception) -> Bytes {
    let body = gap.render();
    [b"event: gap\ndata: ", &body[..], b"\n\n"].concat().into()
}

/// The last frame of a stream with `follow=false`. It lets the reader tell a complete stream from a node that stopped.
fn end(point: Point) -> Bytes {
    format!("id: {point}\nevent: end\ndata: {{}}\n\n").into()
}

/// Parses the query and the header.
pub(super) fn read(parts: &Parts, deadline: Instant) -> Result<WatchRequest, Exception> {
    let mut ask = WatchRequest {
        from: From::Now,
        cluster: None,
        kind: None,
        follows: true,
        deadline,
    };
    if let Some(id) = single(&parts.headers, &LAST_EVENT_ID)?.filter(|id| !id.is_empty()) {
        ask.from = From::Point(point(id)?);
    }
    let query = parts.uri.query().unwrap_or_default();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let value = percent_decode_str(value).decode_utf8().map_err(|_| {
            Exception::invalid_parameter(format!("The parameter {name} is not valid UTF-8."))
        })?;
        match (name, value.as_ref()) {
            // `Last-Event-ID` takes precedence: a browser reconnects by repeating its first request with that header.
            ("after", _) if ask.from != From::Now => {}
            ("after", "kept") => ask.from = From::Kept,
            ("after", text) => ask.from = From::Point(point(text)?),
            ("cluster", text) => ask.cluster = Some(text.to_owned()),
            ("type", text) => ask.kind = Some(kind(text)?),
            ("follow", "true") => ask.follows = true,
            ("follow", "false") => ask.follows = false,
            (name, _) => {
                return Err(Exception::invalid_parameter(format!(
                    "Invalid parameter {name}={value}. Use after=INDEX.PLACE, after=kept, cluster=, type=, follow=true, follow=false."
                )));
            }
        }
    }
    Ok(ask)
}

fn point(text: &str) -> Result<Point, Exception> {
    let point = text.parse();
    point.map_err(|error| Exception::invalid_parameter(format!("{text}: {error}.")))
}

fn kind(text: &str) -> Result<EventKind, Exception> {
    EventKind::parse(text).ok_or_else(|| {
        Exception::invalid_parameter(format!(
            "Invalid type {text}. Use task, instance, service, deployment or fleet."
        ))
    })
}
