//! Simulates streaming gRPC calls. Frames stay in order in each direction, and a cut link delays them. The stream breaks if the
//! cut lasts too long or if either process dies.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use rand::RngExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;

use super::{ABANDONED_RETRANSMIT_MAX, Network, RETRANSMIT_MAX};
use crate::world::Incarnation;

/// The streaming methods.
const STREAMS: [&str; 3] = ["Append", "Snapshot", "Session"];
/// The maximum number of frames in flight in one direction. Beyond that the sender waits, as with HTTP/2 flow control.
const WINDOW_FRAMES: usize = 256;
/// TCP retransmits lost data, but not indefinitely. One in this many losses breaks the stream.
const LOSSES_PER_BREAK: u32 = 4;
/// The largest message that passes [`super::Filter::LargeMessages`].
const SMALL_BYTES: usize = 300;

type Message = Result<Frame<Bytes>, Status>;

/// Whether a method is a streaming call.
pub(super) fn is_stream(method: &str) -> bool {
    STREAMS.contains(&method)
}

/// The receiving end of one direction of a stream.
struct FrameReceiver {
    frames: mpsc::UnboundedReceiver<Message>,
    /// Ends the stream when the caller drops the response body.
    _hold: Option<DropGuard>,
}

impl http_body::Body for FrameReceiver {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Message>> {
        self.frames.poll_recv(context)
    }
}

/// One direction of a stream.
struct Direction {
    network: Network,
    method: String,
    from: Incarnation,
    to: Incarnation,
    /// Cancelled when the network breaks the stream.
    broken: CancellationToken,
    /// Cancelled when the caller drops the stream.
    left: CancellationToken,
}

impl Network {
    /// Opens a stream. Returns as soon as the response headers arrive, and forwards frames in background tasks.
    pub(super) async fn open_stream(
        &self,
        from: &Incarnation,
        address: &str,
        method: &str,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let (here, there) = (from.place, Self::place(address)?);
        sleep(self.delay(here, there)).await;
        if !self.is_open(here, there) || !self.is_open(there, here) || self.is_firewalled(here) {
            return self.time_out(here, there).await;
        }
        let Some(server) = self.server(address) else {
            sleep(self.delay(there, here)).await;
            return Err(Status::unavailable("connection refused"));
        };
        self.trace
            .note(format_args!("{from}>{} {method} opens", server.incarnation));
        let (broken, left) = (CancellationToken::new(), CancellationToken::new());
        let over = CancellationToken::new();
        let done = over.clone().drop_guard();
        let direction = |from: &Incarnation, to: &Incarnation| Direction {
            network: self.clone(),
            method: method.to_owned(),
            from: from.clone(),
            to: to.clone(),
            broken: broken.clone(),
            left: left.clone(),
        };
        let hold = left.clone().drop_guard();
        tokio::spawn(self.clone().probe(
            from.clone(),
            server.incarnation.clone(),
            broken.clone(),
            over,
        ));
        let (parts, body) = request.into_parts();
        let (sender, frames) = mpsc::unbounded_channel();
        tokio::spawn(direction(from, &server.incarnation).carry(body, sender, None));
        let request = Request::from_parts(
            parts,
            Body::new(FrameReceiver {
                frames,
                _hold: None,
            }),
        );
        let answered = tokio::select! {
            biased;
            () = server.incarnation.over() => Err(Status::unavailable("connection reset")),
            () = broken.cancelled() => Err(Status::unavailable("the connection went silent")),
            answered = server.routes.oneshot(request) => Ok(answered),
        };
        sleep(self.delay(there, here)).await;
        let Ok(response) = answered?;
        let (parts, body) = response.into_parts();
        let (sender, frames) = mpsc::unbounded_channel();
        tokio::spawn(direction(&server.incarnation, from).carry(body, sender, Some(done)));
        let receiver = FrameReceiver {
            frames,
            _hold: Some(hold),
        };
        Ok(Response::from_parts(parts, Body::new(receiver)))
    }

    /// Simulates keepalive probes: breaks the stream if either direction stays cut for longer than the keepalive timeout.
    async fn probe(
        self,
        one: Incarnation,
        other: Incarnation,
        broken: CancellationToken,
        over: CancellationToken,
    ) {
        let mut changed = self.changed.subscribe();
        let watching = async {
            loop {
                let is_open =
                    self.is_open(one.place, other.place) && self.is_open(other.place, one.place);
                if is_open {
                    let _ = changed.changed().await;
                    continue;
                }
                let mended = async {
                    self.opened(one.place, other.place).await;
                    self.opened(other.place, one.place).await;
                };
                let silence = self.silence(one.place, other.place);
                if tokio::time::timeout(silence, mended).await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = over.cancelled() => {}
            () = one.over() => {}
            () = other.over() => {}
            () = watching => broken.cancel(),
        }
    }
}

impl Direction {
    /// Forwards frames until `source` or the stream ends. Only the response direction has `over`, which stops the keepalive task when dropped.
    async fn carry(
        self,
        mut source: Body,
        sender: mpsc::UnboundedSender<Message>,
        over: Option<DropGuard>,
    ) {
        let mut queue: VecDeque<(Instant, Option<Message>)> = VecDeque::new();
        let mut last = Instant::now();
        let mut is_open = true;
        loop {
            let due = queue.front().map(|(at, _)| *at);
            tokio::select! {
                biased;
                () = self.to.over() => return,
                () = self.from.over() => return self.reset(&sender).await,
                () = self.broken.cancelled() => return self.give_up(queue, source, &sender, over).await,
                () = self.left.cancelled() => return self.reset(&sender).await,
                () = arrival(due), if due.is_some() => {
                    self.pass().await;
                    if self.is_too_large(queue.front().and_then(|(_, item)| item.as_ref())) {
                        sleep(self.network.silence(self.from.place, self.to.place)).await;
                        queue.clear();
                        self.broken.cancel();
                    }
                    if self.breaks_from_loss() {
                        self.broken.cancel();
                    }
                    if self.broken.is_cancelled() {
                        continue;
                    }
                    let Some((_, Some(item))) = queue.pop_front() else { return };
                    self.note(&item);
                    if sender.send(item).is_err() {
                        return;
                    }
                }
                frame = source.frame(), if is_open && queue.len() < WINDOW_FRAMES => {
                    is_open = matches!(frame, Some(Ok(_)));
                    last = last.max(Instant::now() + self.delay());
                    queue.push_back((last, frame));
                }
            }
        }
    }

    /// Handles a broken stream. The caller gets an error immediately. The server continues until it has received the frames in flight.
    async fn give_up(
        &self,
        queue: VecDeque<(Instant, Option<Message>)>,
        source: Body,
        sender: &mpsc::UnboundedSender<Message>,
        over: Option<DropGuard>,
    ) {
        let silence = || Err(Status::unavailable("the connection went silent"));
        let is_response = over.is_some();
        if is_response {
            let _ = sender.send(silence());
        }
        let (from, to) = (self.from.place, self.to.place);
        let arrived = async {
            self.network.opened(from, to).await;
            let again = self
                .network
                .draw(|rng, _| rng.random_range(Duration::ZERO..=ABANDONED_RETRANSMIT_MAX));
            sleep(if is_response {
                ABANDONED_RETRANSMIT_MAX
            } else {
                again
            })
            .await;
            self.network.opened(from, to).await;
        };
        tokio::select! {
            biased;
            () = self.from.over() => return,
            () = self.to.over() => return,
            () = arrived => {}
        }
        if !is_response {
            for item in queue.into_iter().filter_map(|(_, item)| item) {
                self.note(&item);
                let _ = sender.send(item);
            }
            let _ = sender.send(silence());
        }
        drop(source);
    }

    fn is_too_large(&self, item: Option<&Message>) -> bool {
        let data = item.and_then(|item| item.as_ref().ok()?.data_ref());
        // A leader that still commits is working, even if forwarded calls do not reach it.
        self.method != "Session"
            && data.is_some_and(|data| data.len() > SMALL_BYTES)
            && self.network.drops_large(self.from.place, self.to.place)
    }

    /// Decides at random whether packet loss breaks the connection before the next frame arrives.
    fn breaks_from_loss(&self) -> bool {
        self.network.draw(|rng, conditions| {
            let lost = conditions.lost_permille;
            lost > 0 && rng.random_range(0..1000 * LOSSES_PER_BREAK) < lost
        })
    }

    fn delay(&self) -> Duration {
        self.network.delay(self.from.place, self.to.place)
    }

    /// If the link is cut, waits for it to heal and then for the retransmission.
    async fn pass(&self) {
        let (from, to) = (self.from.place, self.to.place);
        if self.network.is_open(from, to) {
            return;
        }
        let opened = async {
            self.network.opened(from, to).await;
            let again = self
                .network
                .draw(|rng, _| rng.random_range(Duration::ZERO..=RETRANSMIT_MAX));
            sleep(again).await;
        };
        tokio::select! {
            biased;
            () = self.broken.cancelled() => {}
            () = self.to.over() => {}
            () = opened => {}
        }
    }

    /// Sends a connection reset to the receiver. On a cut link, the receiver notices only after the keepalive timeout.
    async fn reset(&self, sender: &mpsc::UnboundedSender<Message>) {
        sleep(self.delay()).await;
        if !self.network.is_open(self.from.place, self.to.place) {
            let silence = self.network.silence(self.from.place, self.to.place);
            sleep(silence).await;
        }
        let _ = sender.send(Err(Status::unavailable("connection reset")));
    }

    fn note(&self, item: &Message) {
        let Self {
            from,
            to,
            method,
            network,
            ..
        } = self;
        match item {
            Ok(frame) => {
                let bytes = frame.data_ref().map_or(0, Bytes::len);
                network
                    .trace
                    .note(format_args!("{from}>{to} {method} {bytes}"));
            }
            Err(status) => network
                .trace
                .note(format_args!("{from}>{to} {method} {}", status.message())),
        }
    }
}

async fn arrival(due: Option<Instant>) {
    match due {
        Some(at) => sleep_until(at).await,
        None => std::future::pending().await,
    }
}
