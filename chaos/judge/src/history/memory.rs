//! An in-memory history, for runs that are checked while they are in progress.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::{Event, What};

/// The growing list of a run's events. Clones share the list.
#[derive(Clone, Default)]
pub struct History(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    events: Vec<Event>,
    calls: u64,
}

impl History {
    /// Appends an event that happened at `at`. Events are appended when they are observed, so they are only roughly in time order.
    pub fn add(&self, at: Duration, what: What) {
        self.0.lock().events.push(Event::at(at, what));
    }

    /// Allocates the id of the next call.
    #[must_use]
    pub fn number(&self) -> u64 {
        let mut inner = self.0.lock();
        inner.calls += 1;
        inner.calls
    }

    /// Returns a copy of all events.
    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        self.0.lock().events.clone()
    }

    /// Returns a copy of the events after the first `count`.
    #[must_use]
    pub fn after(&self, count: usize) -> Vec<Event> {
        self.0.lock().events[count..].to_vec()
    }
}
