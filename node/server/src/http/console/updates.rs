//! Live updates. An open page polls with the state version that it shows, and is rendered again only if that version is outdated.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_core::State;
use quorate_raft::Consensus;
use tokio::time::{Instant, sleep_until, timeout};

/// The pause after an update, as a multiple of the update's duration. All open pages together thus get a quarter of a core.
const REST: u32 = 3;
/// An update that takes longer is waiting for other nodes, and does not hold up the next.
const TURN_MAX: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Updates {
    /// The last state in which a resource was seen to have changed.
    changed: Mutex<Arc<State>>,
    /// When the next update may begin. The lock is fair.
    next_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Updates {
    pub(super) fn version(&self, consensus: &Consensus) -> String {
        let (state, mut changed) = (consensus.state(), self.changed.lock());
        if !state.shares_resources_with(&changed) {
            *changed = state;
        }
        format!(
            "{}.{}",
            consensus.leadership().borrow().term,
            changed.applied_index()
        )
    }

    pub(super) async fn paced<T>(&self, mut render: BoxFuture<'_, T>) -> T {
        let mut next_at = self.next_at.lock().await;
        if let Some(at) = *next_at {
            sleep_until(at).await;
        }
        let began = Instant::now();
        let rendered = timeout(TURN_MAX, &mut render).await;
        *next_at = Some(Instant::now() + began.elapsed().min(TURN_MAX) * REST);
        drop(next_at);
        match rendered {
            Ok(page) => page,
            Err(_) => render.await,
        }
    }
}
