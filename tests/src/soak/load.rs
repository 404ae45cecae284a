//! The soak test's load generator. It sends calls at a fixed rate and records their latencies and failures.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::mix::Mix;

/// The timeout of one call.
pub(super) const CALL_LIMIT: Duration = Duration::from_secs(30);
/// The interval between batches of calls. A timer for each call would dominate the generator's work.
const LOT: Duration = Duration::from_millis(10);
/// The limit on calls in flight. Further calls are delayed and the rate drops, because an unbounded generator would distort the
/// measurement.
const UNDER_WAY: usize = 2_000;
const LATENCY_MAX_US: u64 = 60_000_000;

/// The latencies and failures of completed calls.
pub(super) struct Calls {
    pub(super) latencies: Histogram<u64>,
    pub(super) failed: u64,
    /// The error of the first failed call.
    pub(super) why: Option<String>,
}

impl Default for Calls {
    fn default() -> Self {
        let latencies = Histogram::new_with_max(LATENCY_MAX_US, 3).expect("the bounds are sound");
        Self {
            latencies,
            failed: 0,
            why: None,
        }
    }
}

/// A running load generator.
pub(super) struct Load {
    calls: Arc<Mutex<Calls>>,
    generator: JoinHandle<()>,
}

impl Load {
    pub(super) fn start(mix: Arc<Mix>, rate: u32) -> Self {
        let calls = Arc::default();
        let generator = tokio::spawn(generate(mix, rate, Arc::clone(&calls)));
        Self { calls, generator }
    }

    /// Returns and resets the statistics of completed calls.
    pub(super) fn take(&self) -> Calls {
        std::mem::take(&mut *lock(&self.calls))
    }

    pub(super) async fn end(self) {
        self.generator.abort();
        let _ = self.generator.await;
    }
}

fn lock(calls: &Mutex<Calls>) -> MutexGuard<'_, Calls> {
    calls.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn generate(mix: Arc<Mix>, rate: u32, calls: Arc<Mutex<Calls>>) {
    let room = Arc::new(Semaphore::new(UNDER_WAY));
    let mut ticks = interval(LOT);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let (begun, mut number) = (Instant::now(), 0_u64);
    loop {
        ticks.tick().await;
        let due = begun.elapsed().as_millis() * u128::from(rate) / 1_000;
        while u128::from(number) < due {
            let room = Arc::clone(&room).acquire_owned().await;
            let (mix, calls, issued) = (Arc::clone(&mix), Arc::clone(&calls), Instant::now());
            tokio::spawn(async move {
                let failure = mix.call(number).await.err();
                let took = u64::try_from(issued.elapsed().as_micros()).unwrap_or(LATENCY_MAX_US);
                let mut calls = lock(&calls);
                calls.latencies.saturating_record(took);
                if let Some(failure) = failure {
                    calls.failed += 1;
                    calls.why.get_or_insert_with(|| format!("{failure:#}"));
                }
                drop((calls, room));
            });
            number += 1;
        }
    }
}
