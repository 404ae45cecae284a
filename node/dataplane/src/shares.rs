//! A pool of slots that several tasks share, and that no task can use up.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// A pool whose users are identified by a `K`. A user gets another slot only while it holds fewer slots than are free. One greedy
/// user therefore gets half of the pool, the next gets half of the rest, and a share always remains for the others.
pub struct Shares<K>(Arc<Mutex<Pool<K>>>);

struct Pool<K> {
    free: usize,
    held: BTreeMap<K, usize>,
}

/// One slot. Dropping it returns it to its pool.
pub struct Slot<K: Ord> {
    pool: Arc<Mutex<Pool<K>>>,
    user: K,
}

impl<K: Ord + Clone> Shares<K> {
    /// A pool with this many slots.
    #[must_use]
    pub fn new(slots: usize) -> Self {
        Self(Arc::new(Mutex::new(Pool {
            free: slots,
            held: BTreeMap::new(),
        })))
    }

    /// Takes a slot, or returns `None` if the user has its share already.
    pub fn take(&self, user: K) -> Option<Slot<K>> {
        let mut pool = self.0.lock();
        let held = pool.held.get(&user).copied().unwrap_or(0);
        if held >= pool.free {
            return None;
        }
        pool.free -= 1;
        pool.held.insert(user.clone(), held + 1);
        Some(Slot {
            pool: Arc::clone(&self.0),
            user,
        })
    }
}

impl<K: Ord> Drop for Slot<K> {
    fn drop(&mut self) {
        let mut pool = self.pool.lock();
        pool.free += 1;
        match pool.held.get_mut(&self.user) {
            Some(held) if *held > 1 => *held -= 1,
            Some(_) | None => _ = pool.held.remove(&self.user),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_users_leave_slots_for_the_next_user() {
        let shares = Shares::new(64);
        let take_all = |user| Vec::from_iter(std::iter::from_fn(|| shares.take(user)));
        let held = ["a", "b", "c"].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [32, 16, 8]);
        drop(held);
        assert!(shares.0.lock().held.is_empty());
        assert_eq!(take_all("c").len(), 32);
    }
}
