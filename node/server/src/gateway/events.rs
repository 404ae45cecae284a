//! Streams the cluster's events in order, from any cursor that this node still has. A reader holds only a cursor, so a slow one costs no memory; it
//! gets an error when its cursor expires.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{BoxStream, unfold};
use quorate_aws::exception::{self, Exception};
use quorate_core::ArnScope;
use quorate_core::events::{EventKind, Point};
use quorate_core::ids::ClusterName;
use quorate_raft::{Events, Gap, SequencedEvent};
use quorate_services::ecs::event_line;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Gateway;

/// How often an idle reader is sent its current cursor. Otherwise a reader with a narrow filter would keep an old cursor, which
/// would expire.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// A request for a stream of events.
#[derive(Debug, Clone)]
pub struct WatchRequest {
    /// Where the stream starts.
    pub from: From,
    /// Events of this cluster only, by name or ARN.
    pub cluster: Option<String>,
    /// Events of this kind only.
    pub kind: Option<EventKind>,
    /// Whether the stream waits for new events. If false, it ends after the existing events.
    pub follows: bool,
    /// The deadline for opening the stream.
    pub deadline: Instant,
}

/// Where a reader begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum From {
    /// With the next new event.
    Now,
    /// With the oldest event that is kept.
    Kept,
    /// After this cursor.
    Point(Point),
}

/// The state of one reader's stream.
struct Watch {
    events: Events,
    end: watch::Receiver<Point>,
    arn_scope: Arc<ArnScope>,
    cluster: Option<ClusterName>,
    kind: Option<EventKind>,
    /// The cursor after the last event that was delivered or filtered out.
    at: Point,
    /// The cursor at which the stream ends. `None` if it follows new events.
    until: Option<Point>,
    /// The events that are fetched but not yet delivered, and the cursor after them.
    ahead: (VecDeque<Arc<SequencedEvent>>, Point),
    is_over: bool,
}

/// An item of the stream.
#[derive(Debug)]
pub enum WatchItem {
    /// The reader's current cursor, without an event. The reader can resume from it at any node.
    At(Point),
    /// An event.
    Event {
        /// The cursor after this event.
        point: Point,
        /// The event's kind.
        kind: EventKind,
        /// EventBridge's JSON, on one line.
        body: Bytes,
    },
    /// This node no longer has the next events. The stream ends after this item.
    Gap(Exception),
    /// All requested events were delivered. The stream ends after this item.
    End(Point),
}

impl Gateway {
    /// Opens a stream of events. Its first item is the starting cursor.
    ///
    /// # Errors
    /// Fails if the cursor has expired on this node, or is ahead of this cluster's log.
    pub async fn watch(
        &self,
        ask: WatchRequest,
    ) -> Result<BoxStream<'static, WatchItem>, Exception> {
        let arn_scope = self.executor.arn_scope();
        let cluster = ask.cluster.map(|text| arn_scope.parse_cluster(&text));
        let cluster = cluster.transpose();
        let cluster = cluster.map_err(|error| Exception::invalid_parameter(error.to_string()))?;
        let events = self.consensus.events().clone();
        let end = events.end();
        let is_ahead = |at| at > *end.borrow();
        if !ask.follows || matches!(ask.from, From::Point(point) if is_ahead(point)) {
            self.barrier(ask.deadline).await?;
        }
        let now = *end.borrow();
        let at = match ask.from {
            From::Now => now,
            From::Kept => events.kept(),
            From::Point(point) if point > now => {
                return Err(Exception::invalid_parameter(format!(
                    "Cursor {point} is ahead of the log of this cluster, which ends at {now}."
                )));
            }
            From::Point(point) => point,
        };
        events.after(at).map_err(|gap| gone(at, gap))?;
        let watch = Watch {
            events,
            end,
            arn_scope: Arc::clone(arn_scope),
            cluster,
            kind: ask.kind,
            at,
            until: (!ask.follows).then_some(now),
            ahead: (VecDeque::new(), at),
            is_over: false,
        };
        let first = futures::stream::iter([WatchItem::At(at)]);
        Ok(first.chain(unfold(watch, Watch::step)).boxed())
    }
}

impl Watch {
    async fn step(mut self) -> Option<(WatchItem, Self)> {
        if self.is_over {
            return None;
        }
        let seen = match timeout(HEARTBEAT, self.next()).await {
            Err(_) => WatchItem::At(self.at),
            Ok(Some(seen)) => seen,
            Ok(None) => WatchItem::End(self.at),
        };
        self.is_over = matches!(seen, WatchItem::Gap(_) | WatchItem::End(_));
        Some((seen, self))
    }

    /// The next item, if there is one. Cancel-safe.
    async fn next(&mut self) -> Option<WatchItem> {
        loop {
            while let Some(sequenced) = self.ahead.0.pop_front() {
                self.at = sequenced.point;
                if self.is_wanted(&sequenced) {
                    return Some(self.render(&sequenced));
                }
            }
            self.at = self.at.max(self.ahead.1);
            if self.until.is_some_and(|until| self.at >= until) {
                return None;
            }
            self.end.borrow_and_update();
            match self.events.after(self.at) {
                Err(gap) => return Some(WatchItem::Gap(gone(self.at, gap))),
                Ok(batch) if batch.next > self.at => {
                    self.ahead = (batch.told.into(), batch.next);
                }
                Ok(_) => {
                    if self.end.changed().await.is_err() {
                        return None;
                    }
                }
            }
        }
    }

    fn is_wanted(&self, sequenced: &SequencedEvent) -> bool {
        let is_kind = self.kind.is_none_or(|kind| kind == sequenced.event.kind());
        let is_there = |cluster: &ClusterName| cluster == sequenced.event.cluster();
        is_kind && self.cluster.as_ref().is_none_or(is_there)
    }

    fn render(&self, sequenced: &SequencedEvent) -> WatchItem {
        WatchItem::Event {
            point: sequenced.point,
            kind: sequenced.event.kind(),
            body: event_line(&self.arn_scope, sequenced.point, &sequenced.event),
        }
    }
}

fn gone(point: Point, gap: Gap) -> Exception {
    let message = format!(
        "Cursor {point} has expired; this node has events after {}. List the resources again, then resume.",
        gap.kept
    );
    Exception::new(exception::Kind::EventsGone, message)
}
