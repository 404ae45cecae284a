//! Recent events of the entries that this node applied, kept so that a watcher can start late or resume.
//!
//! Kept in memory on every node; a restarted node has the events of the entries that it replayed. A cursor is a position in the log, so it means the
//! same on every node and under every leader.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::events::{Event, Point};
use tokio::sync::watch;

/// The maximum number of retained events. Events are retained for ten minutes, which gives a disconnected reader time to return.
/// Most events hold a few hundred bytes that are no longer shared with the state.
const KEPT_MAX: usize = 10_000;
const KEPT_FOR_MS: u64 = 10 * 60 * 1000;
/// The number of newest events that are retained regardless of age.
const KEPT_ALWAYS: usize = 1_000;
/// The most events that a reader gets at once.
const BATCH: usize = 256;

/// An event and its position in the log.
#[derive(Debug, PartialEq)]
pub struct SequencedEvent {
    /// Its cursor.
    pub point: Point,
    /// What happened.
    pub event: Event,
}

/// Events after a cursor.
#[derive(Debug, PartialEq)]
pub struct EventBatch {
    /// The next events, up to the batch limit.
    pub told: Vec<Arc<SequencedEvent>>,
    /// The cursor for the next read. It also skips later entries that have no events.
    pub next: Point,
}

/// This node does not have all events after the requested cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The oldest cursor from which no events are missing.
    pub kept: Point,
}

/// A ring buffer of the newest events. Clones share the buffer.
#[derive(Clone)]
pub struct Events {
    ring: Arc<Mutex<Ring>>,
    /// The cursor after the newest event.
    end: watch::Sender<Point>,
}

struct Ring {
    events: VecDeque<Arc<SequencedEvent>>,
    /// Every event after this cursor is still retained.
    kept: Point,
}

impl Ring {
    fn has_too_many(&self) -> bool {
        let (Some(oldest), Some(newest)) = (self.events.front(), self.events.back()) else {
            return false;
        };
        let age_ms = newest.event.at.since_ms(oldest.event.at);
        self.events.len() > KEPT_MAX || self.events.len() > KEPT_ALWAYS && age_ms > KEPT_FOR_MS
    }
}

impl Events {
    /// Empty, with its cursor after the entry at `index`.
    pub(crate) fn starting_after(index: u64) -> Self {
        let kept = Point::after(index);
        Self {
            ring: Arc::new(Mutex::new(Ring {
                events: VecDeque::new(),
                kept,
            })),
            end: watch::Sender::new(kept),
        }
    }

    /// Gives the events of one entry their cursors.
    pub(crate) fn number(
        index: u64,
        events: Vec<Event>,
    ) -> impl Iterator<Item = Arc<SequencedEvent>> {
        (1..).zip(events).map(move |(place, event)| {
            let point = Point { index, place };
            Arc::new(SequencedEvent { point, event })
        })
    }

    /// Adds the events of the entries up to `index`.
    pub(crate) fn publish(&self, events: Vec<Arc<SequencedEvent>>, index: u64) {
        let mut gone = Vec::new();
        let mut ring = self.ring.lock();
        ring.events.extend(events);
        while ring.has_too_many()
            && let Some(oldest) = ring.events.pop_front()
        {
            ring.kept = oldest.point;
            gone.push(oldest);
        }
        drop(ring);
        // Freed outside the lock.
        drop(gone);
        self.end.send_replace(Point::after(index));
    }

    /// A snapshot up to `index` was installed; the events of its entries are unknown here.
    pub(crate) fn skip_to(&self, index: u64) {
        let mut ring = self.ring.lock();
        ring.events.clear();
        ring.kept = Point::after(index);
        drop(ring);
        self.end.send_replace(Point::after(index));
    }

    /// The cursor after the newest event. It changes when there are more.
    pub fn end(&self) -> watch::Receiver<Point> {
        self.end.subscribe()
    }

    /// The cursor before the oldest retained event.
    pub fn kept(&self) -> Point {
        self.ring.lock().kept
    }

    /// The events after `point`.
    pub fn after(&self, point: Point) -> Result<EventBatch, Gap> {
        // Read before the ring, so that an event added meanwhile is found the next time.
        let end = *self.end.borrow();
        let ring = self.ring.lock();
        if point < ring.kept {
            return Err(Gap { kept: ring.kept });
        }
        let first = ring.events.partition_point(|event| event.point <= point);
        let events: Vec<Arc<SequencedEvent>> =
            ring.events.range(first..).take(BATCH).cloned().collect();
        let next = match events.last() {
            Some(last) if events.len() == BATCH => last.point,
            Some(last) => end.max(last.point),
            None => end.max(point),
        };
        Ok(EventBatch { told: events, next })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use quorate_core::Millis;
    use quorate_core::events::{Action, ServiceAction, What};
    use quorate_core::ids::ServiceKey;

    use super::*;

    fn events(at: Millis, count: usize) -> Vec<Event> {
        let action = ServiceAction {
            service: ServiceKey {
                cluster: "c".parse().unwrap(),
                name: "s".parse().unwrap(),
            },
            action: Action::SteadyState,
            set: None,
            reason: String::new(),
        };
        let event = Event {
            at,
            what: What::Service(action),
        };
        vec![event; count]
    }

    fn publish(kept: &Events, index: u64, count: usize) {
        kept.publish(
            Events::number(index, events(Millis(1), count)).collect(),
            index,
        );
    }

    /// Reads all batches after `point`. Returns the events' cursors and the cursor for the next read.
    fn read(kept: &Events, mut point: Point) -> (Vec<Point>, Point) {
        let mut places = Vec::new();
        loop {
            let starting_after = kept.after(point).unwrap();
            places.extend(starting_after.told.iter().map(|event| event.point));
            if starting_after.next == point {
                return (places, point);
            }
            point = starting_after.next;
        }
    }

    #[test]
    fn a_reader_goes_on_where_it_was() {
        let kept = Events::starting_after(4);
        publish(&kept, 5, 3);
        publish(&kept, 6, 0);
        publish(&kept, 7, BATCH + 1);
        let (whole, end) = read(&kept, Point::after(4));
        assert_eq!((whole.len(), end), (BATCH + 4, Point::after(7)));
        for (at, point) in whole.iter().enumerate() {
            assert_eq!(read(&kept, *point).0, whole[at + 1..]);
        }
    }

    #[test]
    fn what_is_no_longer_kept_is_refused() {
        let kept = Events::starting_after(0);
        publish(&kept, 1, 2);
        publish(&kept, 2, KEPT_MAX - 1);
        let first = Point { index: 1, place: 1 };
        assert_eq!(kept.after(Point::after(0)), Err(Gap { kept: first }));
        assert_eq!(read(&kept, first).0.len(), KEPT_MAX);
        kept.skip_to(9);
        assert_eq!(
            kept.after(Point { index: 9, place: 1 }),
            Err(Gap {
                kept: Point::after(9)
            })
        );
        assert_eq!(read(&kept, Point::after(9)).0, []);
    }

    #[test]
    fn a_quiet_cluster_keeps_old_events_and_not_all_of_them() {
        let kept = Events::starting_after(0);
        publish(&kept, 1, KEPT_ALWAYS + 5);
        let late = events(Millis(2 + KEPT_FOR_MS), 1);
        kept.publish(Events::number(2, late).collect(), 2);
        assert_eq!(read(&kept, kept.kept()).0.len(), KEPT_ALWAYS);
    }

    #[test]
    fn a_reader_ahead_of_this_node_waits() {
        let kept = Events::starting_after(0);
        let ahead = Point { index: 5, place: 2 };
        assert_eq!(kept.after(ahead).unwrap().next, ahead);
        publish(&kept, 5, 3);
        assert_eq!(read(&kept, ahead).0, [Point { index: 5, place: 3 }]);
    }
}
