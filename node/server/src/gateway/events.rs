//! Streams the cluster's events in order, from any cursor that this node still has. A reader holds only a cursor, so a slow one costs no memory; it
//! gets an error when its cursor expires.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{BoxStream, unfold};
use quorate_api::ecs::event_line;
use quorate_aws::exception::{self, Exception};
use quorate_core::ArnScope;
use quorate_core::events::{Kind, Point};
use quorate_core::ids::ClusterName;
use quorate_raft::{Events, Gap, SequencedEvent};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Gateway;

/// How often a reader without events gets its cursor. Otherwise the cursor of one with a narrow filter would expire.
const HEARTBEAT: Duration = Duration::from_secs(15);

/// A reader's request.
#[derive(Debug, Clone)]
pub struct WatchAsk {
    /// Where it begins.
    pub from: From,
    /// Events of this cluster only, by name or ARN.
    pub cluster: Option<String>,
    /// Events of this kind only.
    pub kind: Option<Kind>,
    /// Whether it goes on with what comes, rather than end with what is there.
    pub follows: bool,
    /// Until when it waits for the beginning.
    pub deadline: Instant,
}

/// Where a reader begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum From {
    /// With what comes next.
    Now,
    /// With the oldest event that is kept.
    Kept,
    /// Behind what it has heard.
    Point(Point),
}

/// A reader's place in the stream.
struct Watch {
    events: Events,
    end: watch::Receiver<Point>,
    arn_scope: Arc<ArnScope>,
    cluster: Option<ClusterName>,
    kind: Option<Kind>,
    /// Behind what it was given.
    at: Point,
    /// Where it ends; `None`: never.
    until: Option<Point>,
    /// The next items, each with the cursor after it.
    ahead: (VecDeque<Arc<SequencedEvent>>, Point),
    is_over: bool,
}

/// An item of the stream.
#[derive(Debug)]
pub enum Seen {
    /// Nothing, so far: it is here, and may go on from here at another node.
    At(Point),
    /// An event.
    Event {
        /// Its place.
        point: Point,
        /// Its kind.
        kind: Kind,
        /// EventBridge's JSON, on one line.
        body: Bytes,
    },
    /// The next events are no longer kept here. It is the last.
    Gap(Exception),
    /// It has all that it asked for. It is the last.
    End(Point),
}

impl Gateway {
    /// Begins to tell what happens: first where that is.
    ///
    /// # Errors
    /// If the cursor has expired on this node, or is not of this cluster.
    pub async fn watch(&self, ask: WatchAsk) -> Result<BoxStream<'static, Seen>, Exception> {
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
        let first = futures::stream::iter([Seen::At(at)]);
        Ok(first.chain(unfold(watch, Watch::told)).boxed())
    }
}

impl Watch {
    async fn told(mut self) -> Option<(Seen, Self)> {
        if self.is_over {
            return None;
        }
        let seen = match timeout(HEARTBEAT, self.next()).await {
            Err(_) => Seen::At(self.at),
            Ok(Some(seen)) => seen,
            Ok(None) => Seen::End(self.at),
        };
        self.is_over = matches!(seen, Seen::Gap(_) | Seen::End(_));
        Some((seen, self))
    }

    /// The next item, if there is one. Cancel-safe.
    async fn next(&mut self) -> Option<Seen> {
        loop {
            while let Some(told) = self.ahead.0.pop_front() {
                self.at = told.point;
                if self.is_wanted(&told) {
                    return Some(self.shown(&told));
                }
            }
            self.at = self.at.max(self.ahead.1);
            if self.until.is_some_and(|until| self.at >= until) {
                return None;
            }
            self.end.borrow_and_update();
            match self.events.after(self.at) {
                Err(gap) => return Some(Seen::Gap(gone(self.at, gap))),
                Ok(behind) if behind.next > self.at => {
                    self.ahead = (behind.told.into(), behind.next);
                }
                Ok(_) => {
                    if self.end.changed().await.is_err() {
                        return None;
                    }
                }
            }
        }
    }

    fn is_wanted(&self, told: &SequencedEvent) -> bool {
        let is_kind = self.kind.is_none_or(|kind| kind == told.event.kind());
        let is_there = |cluster: &ClusterName| cluster == told.event.cluster();
        is_kind && self.cluster.as_ref().is_none_or(is_there)
    }

    fn shown(&self, told: &SequencedEvent) -> Seen {
        Seen::Event {
            point: told.point,
            kind: told.event.kind(),
            body: event_line(&self.arn_scope, told.point, &told.event),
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
