//! The cluster's time, which a leader stamps on entries. It never goes back and never stops.
//!
//! The state's time only increases, but wall clocks can jump. A clock that was briefly ahead would freeze the state's time until
//! the wall clocks caught up, and no timer would fire meanwhile. So while the wall clock is behind, time advances at half the
//! speed of the monotonic clock. Timers still fire, though later, and the wall clock catches up.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::Millis;
use tokio::time::Instant;

use crate::clock::Clock;

/// The factor by which time slows down while the wall clock is behind it.
const SLOWER: u32 = 2;

/// Returns the cluster's clock. It follows `wall`, but never goes back and is never behind `reached`, the state's time.
pub(crate) fn of_cluster(
    wall: Clock,
    reached: impl Fn() -> Millis + Send + Sync + 'static,
) -> Clock {
    let since = Mutex::new((Millis(0), Instant::now()));
    Clock::new(move || {
        let mut since = since.lock();
        let (then, at) = *since;
        let goes_on = then.plus_ms(whole_ms(at.elapsed() / SLOWER));
        let now = wall.wall().max(reached());
        if now > goes_on {
            *since = (now, Instant::now());
        }
        now.max(goes_on)
    })
}

fn whole_ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::time::advance;

    use super::*;

    /// The cluster's time, with a wall clock and a state's time that can be set.
    fn world() -> (Clock, Arc<AtomicU64>, Arc<AtomicU64>) {
        let (wall, state) = (Arc::new(AtomicU64::new(1_000)), Arc::<AtomicU64>::default());
        let (shows, reached) = (Arc::clone(&wall), Arc::clone(&state));
        let clock = Clock::new(move || Millis(shows.load(Ordering::Relaxed)));
        let time = of_cluster(clock, move || Millis(reached.load(Ordering::Relaxed)));
        (time, wall, state)
    }

    #[tokio::test(start_paused = true)]
    async fn time_is_the_wall_s_as_long_as_that_leads() {
        let (time, wall, _) = world();
        assert_eq!(time.wall(), Millis(1_000));
        wall.store(5_000, Ordering::Relaxed);
        assert_eq!(time.wall(), Millis(5_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wall_that_jumps_back_slows_time_and_does_not_stop_it() {
        let (time, wall, _) = world();
        wall.store(3_600_000, Ordering::Relaxed);
        assert_eq!(time.wall(), Millis(3_600_000));
        wall.store(1_000, Ordering::Relaxed);
        for _ in 0..1_000 {
            advance(Duration::from_millis(1)).await;
            let _ = time.wall();
        }
        assert_eq!(time.wall(), Millis(3_600_500));
        wall.store(3_700_000, Ordering::Relaxed);
        assert_eq!(time.wall(), Millis(3_700_000));
    }

    #[tokio::test(start_paused = true)]
    async fn time_goes_on_from_what_another_leader_stamped() {
        let (time, _, state) = world();
        state.store(9_000, Ordering::Relaxed);
        assert_eq!(time.wall(), Millis(9_000));
        advance(Duration::from_secs(2)).await;
        assert_eq!(time.wall(), Millis(10_000));
        assert_eq!(time.wall(), Millis(10_000));
    }
}
