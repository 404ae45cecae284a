//! Counts that are kept up to date, so that a summary of a large cluster reads no task.

use super::Map;

/// Counters by key. A zero count has no entry, so equal states have equal maps.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Counts<K: Ord>(Map<K, usize>);

impl<K: Ord> Default for Counts<K> {
    fn default() -> Self {
        Self(Map::new())
    }
}

impl<K: Ord + Clone> Counts<K> {
    pub(super) fn get(&self, key: &K) -> usize {
        self.0.get(key).copied().unwrap_or(0)
    }

    /// Decrements the count of the key `was`, and increments the count of the key `is`. Either key may be `None`.
    pub(super) fn shift(&mut self, was: Option<K>, is: Option<K>) {
        if was == is {
            return;
        }
        if let Some(key) = was {
            match self.get(&key) {
                0 | 1 => self.0.remove(&key),
                count => self.0.insert(key, count - 1),
            };
        }
        if let Some(key) = is {
            *self.0.entry(key).or_insert(0) += 1;
        }
    }
}
