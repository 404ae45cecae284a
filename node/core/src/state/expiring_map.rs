//! A map whose entries expire by age.

use std::sync::Arc;

use super::Map;
use crate::time::Millis;

/// A map of timestamped rows. A key must not be inserted again until it has expired or been removed.
///
/// `rows` is ordered by time, which is the order of insertion and expiry, so the writes of one log entry are adjacent. `times`
/// maps each key to its time only. Keys are effectively random, so each insertion copies its own path of that persistent map.
/// Because the path holds no rows, the copy touches no other key's row.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ExpiringMap<K: Ord, V> {
    times: Map<K, Millis>,
    rows: Map<(Millis, K), Arc<V>>,
}

impl<K: Ord, V> Default for ExpiringMap<K, V> {
    fn default() -> Self {
        Self {
            times: Map::new(),
            rows: Map::new(),
        }
    }
}

impl<K: Ord + Clone, V> ExpiringMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.times.len()
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let at = *self.times.get(key)?;
        self.rows.get(&(at, key.clone())).map(Arc::as_ref)
    }

    /// All rows, by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, Millis, &V)> {
        self.times.iter().filter_map(|(key, at)| {
            let row: &V = self.rows.get(&(*at, key.clone()))?;
            Some((key, *at, row))
        })
    }

    pub(crate) fn put(&mut self, key: K, at: Millis, row: V) {
        self.rows.insert((at, key.clone()), Arc::new(row));
        self.times.insert(key, at);
    }

    pub(crate) fn remove(&mut self, key: &K) {
        if let Some(at) = self.times.remove(key) {
            self.rows.remove(&(at, key.clone()));
        }
    }

    /// Removes up to `limit` rows older than `before`, oldest first.
    pub(crate) fn forget(&mut self, before: Millis, limit: usize) {
        for _ in 0..limit {
            let oldest = self.rows.get_min().map(|(place, _)| place);
            let Some(oldest) = oldest.filter(|(at, _)| *at < before).cloned() else {
                return;
            };
            self.rows.remove(&oldest);
            self.times.remove(&oldest.1);
        }
    }

    /// Whether each key has its row, and each row its key.
    pub(super) fn is_consistent(&self) -> bool {
        self.rows.len() == self.len() && self.iter().count() == self.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_are_forgotten_first() {
        let mut all = ExpiringMap::default();
        for key in 0..100_u64 {
            all.put(key * 37 % 100, Millis(key / 10), key);
        }
        assert_eq!(all.get(&37), Some(&1));
        assert!(all.iter().map(|(key, ..)| *key).eq(0..100));
        let whole = all.clone();
        all.forget(Millis(5), 30);
        let left = |all: &ExpiringMap<u64, u64>| all.iter().map(|(_, at, _)| at).min();
        assert_eq!((all.len(), left(&all)), (70, Some(Millis(3))));
        all.forget(Millis(5), 30);
        assert_eq!((all.len(), left(&all)), (50, Some(Millis(5))));
        assert!(all.get(&37).is_none() && all.is_consistent());
        assert!(whole.len() == 100 && whole.is_consistent());
    }
}
