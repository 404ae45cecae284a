//! Counts events for each key in fixed windows of time.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use quorate_core::Millis;

/// Keys that are counted at once. Further ones are not admitted until the window ends.
const KEYS_MAX: usize = 10_000;

pub(crate) struct Limiter<K> {
    limit: u32,
    window_ms: u64,
    /// The number of the window, and the events in it.
    counts: Mutex<(u64, BTreeMap<K, u32>)>,
}

impl<K: Ord> Limiter<K> {
    pub(crate) fn new(limit: u32, window_ms: u64) -> Self {
        Self {
            limit,
            window_ms,
            counts: Mutex::new((0, BTreeMap::new())),
        }
    }

    /// Counts an event, and says whether it is within the limit.
    pub(crate) fn admits(&self, key: K, now: Millis) -> bool {
        let (mut guard, window) = (self.counts.lock(), now.0 / self.window_ms);
        if guard.0 != window {
            *guard = (window, BTreeMap::new());
        }
        if guard.1.len() >= KEYS_MAX && !guard.1.contains_key(&key) {
            return false;
        }
        let count = guard.1.entry(key).or_default();
        *count = count.saturating_add(1);
        *count <= self.limit
    }

    /// Whether the key has used up its limit.
    pub(crate) fn is_exhausted(&self, key: &K, now: Millis) -> bool {
        let guard = self.counts.lock();
        guard.0 == now.0 / self.window_ms
            && guard.1.get(key).is_some_and(|count| *count >= self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_limit_in_each_window() {
        let limiter = Limiter::new(2, 1000);
        let events = [("a", 0), ("a", 1), ("a", 2), ("b", 3)];
        assert_eq!(
            events.map(|(key, at)| limiter.admits(key, Millis(at))),
            [true, true, false, true]
        );
        assert!(
            limiter.is_exhausted(&"a", Millis(999)) && !limiter.is_exhausted(&"b", Millis(999))
        );
        assert!(!limiter.is_exhausted(&"a", Millis(1000)) && limiter.admits("a", Millis(1000)));
    }
}
