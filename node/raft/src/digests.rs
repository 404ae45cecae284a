//! Digests of the state, which all nodes take at the same entries. `divergence` compares them.
//!
//! A digest reads the whole state, so it is taken rarely, on a blocking thread, from a cheap clone.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::snapshot::{self, Digest, Hashing};
use quorate_core::{Millis, State, agreement};

use crate::threads::Threads;

/// How many digests a node retains. A peer that lags by up to this many digests can still compare its state.
const KEPT: usize = 8;

/// This node's recent digests. Clones share them.
#[derive(Clone)]
pub(crate) struct Digests {
    every_ms: u64,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    /// The state whose digest is due but not yet computed.
    waiting: Option<State>,
    /// The computed digests, by applied index.
    taken: BTreeMap<u64, Digest>,
}

impl Digests {
    /// Schedules one digest per `span`, measured by the timestamps of log entries.
    pub(crate) fn every(span: Duration) -> Self {
        Self {
            every_ms: u64::try_from(span.as_millis()).map_or(u64::MAX, |span| span.max(1)),
            known: Arc::default(),
        }
    }

    /// Queues `state` for hashing if a digest is due. Called after each entry: `at` is the entry's time, and `before` is the
    /// state's previous time.
    pub(crate) fn pass(&self, before: Millis, at: Millis, state: &State) {
        if agreement::is_mark(before, at, self.every_ms) {
            self.known.lock().waiting = Some(state.clone());
        }
    }

    /// The state's digest at `index`, if it is known.
    pub(crate) fn at(&self, index: u64) -> Option<Digest> {
        self.known.lock().taken.get(&index).copied()
    }

    /// Computes the pending digest, if any. Returns the newest digest with its index.
    pub(crate) async fn newest(&self, threads: Threads) -> io::Result<Option<(u64, Digest)>> {
        let waiting = self.known.lock().waiting.take();
        if let Some(state) = waiting {
            let index = state.applied_index();
            let digest = take(state, threads).await?;
            let taken = &mut self.known.lock().taken;
            taken.insert(index, digest);
            if taken.len() > KEPT {
                taken.pop_first();
            }
        }
        let known = self.known.lock();
        Ok(known.taken.last_key_value().map(|(at, own)| (*at, *own)))
    }
}

/// Computes [`State::digest`] on a blocking thread, throttled so that it does not delay writes.
pub(crate) async fn take(state: State, threads: Threads) -> io::Result<Digest> {
    let taken = threads.spawn_blocking(move || {
        let mut hashing = Hashing::default();
        snapshot::write(&state, &mut threads.throttle().hold(&mut hashing))?;
        Ok(hashing.finish())
    });
    taken.await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_digest_is_the_same_at_any_pace() {
        for threads in [Threads::Own(1), Threads::Shared] {
            let taken = take(State::default(), threads).await.unwrap();
            assert_eq!(taken, State::default().digest(), "{threads:?}");
        }
    }
}
