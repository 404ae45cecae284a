//! An index of tasks by their instance or service.

use std::iter;
use std::ops::RangeInclusive;

use super::Set;
use crate::ids::TaskId;

/// Task ids by owner. Live and stopped tasks are in separate sets, so listing live tasks never scans stopped tasks, and a new
/// task needs only one insertion.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TasksOf<K: Ord> {
    live: Set<(K, TaskId)>,
    ended: Set<(K, TaskId)>,
}

impl<K: Ord> Default for TasksOf<K> {
    fn default() -> Self {
        Self {
            live: Set::new(),
            ended: Set::new(),
        }
    }
}

impl<K: Ord + Clone> TasksOf<K> {
    /// The owner's live tasks, ordered by id.
    pub(super) fn live(&self, of: &K) -> impl Iterator<Item = TaskId> {
        self.live.range(span(of)).map(|(_, id)| *id)
    }

    /// All tasks, by id.
    pub(super) fn all(&self, of: &K) -> impl Iterator<Item = TaskId> {
        let mut live = self.live(of).peekable();
        let ended = self.ended.range(span(of)).map(|(_, id)| *id);
        let mut ended = ended.peekable();
        iter::from_fn(move || {
            let comes_first = |other: &TaskId| live.peek().is_some_and(|one| one < other);
            if ended.peek().is_none_or(comes_first) {
                live.next()
            } else {
                ended.next()
            }
        })
    }

    /// Inserts a task, or moves it between the two sets. `was_live` is `None` for a new task.
    pub(super) fn put(&mut self, key: (K, TaskId), was_live: Option<bool>, is_live: bool) {
        if let Some(was_live) = was_live {
            self.remove(&key, was_live);
        }
        self.part(is_live).insert(key);
    }

    pub(super) fn remove(&mut self, key: &(K, TaskId), was_live: bool) {
        self.part(was_live).remove(key);
    }

    fn part(&mut self, is_live: bool) -> &mut Set<(K, TaskId)> {
        if is_live {
            &mut self.live
        } else {
            &mut self.ended
        }
    }
}

fn span<K: Clone>(of: &K) -> RangeInclusive<(K, TaskId)> {
    let (first, last) = (TaskId::from_u128(0), TaskId::from_u128(u128::MAX));
    (of.clone(), first)..=(of.clone(), last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_tasks_are_found_by_id_and_the_living_alone() {
        let mut tasks = TasksOf::default();
        for id in 0..40 {
            tasks.put((id % 2, TaskId::from_u128(id)), None, id % 3 > 0);
        }
        let ids = |found: &mut dyn Iterator<Item = TaskId>| -> Vec<u128> {
            found.map(TaskId::as_u128).collect()
        };
        let of_one = || (0..40).filter(|id| id % 2 == 1);
        let live: Vec<u128> = of_one().filter(|id| id % 3 > 0).collect();
        assert_eq!(ids(&mut tasks.live(&1)), live);
        assert_eq!(ids(&mut tasks.all(&1)), of_one().collect::<Vec<_>>());

        for id in live {
            tasks.put((1, TaskId::from_u128(id)), Some(true), false);
        }
        assert!(tasks.live(&1).next().is_none());
        assert_eq!(ids(&mut tasks.all(&1)), of_one().collect::<Vec<_>>());
        for id in of_one() {
            tasks.remove(&(1, TaskId::from_u128(id)), false);
        }
        assert!(tasks.all(&1).next().is_none() && tasks.all(&0).count() == 20);
    }
}
