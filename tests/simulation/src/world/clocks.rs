//! Simulated wall clocks. Each machine's clock has its own offset and may jump. Monotonic time comes from tokio and is the same everywhere.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use tokio::time::Instant;

/// The true time at the start of every run, in Unix milliseconds: 2026-11-22.
pub const BEGINNING_MS: i64 = 1_795_305_600_000;

/// A shared handle to one machine's wall clock.
#[derive(Clone, Debug)]
pub struct WallClock {
    began: Instant,
    wrong_by_ms: Arc<AtomicI64>,
}

impl WallClock {
    /// Creates a clock that starts at [`BEGINNING_MS`] plus the given offset.
    #[must_use]
    pub fn new(wrong_by_ms: i64) -> Self {
        Self {
            began: Instant::now(),
            wrong_by_ms: Arc::new(AtomicI64::new(wrong_by_ms)),
        }
    }

    /// The clock's current reading, in Unix milliseconds.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        let elapsed = i64::try_from(self.began.elapsed().as_millis()).unwrap_or(i64::MAX);
        let wall = BEGINNING_MS + elapsed + self.wrong_by_ms.load(Ordering::Relaxed);
        u64::try_from(wall).unwrap_or_default()
    }

    /// Moves the clock forwards or backwards.
    pub fn jump(&self, by_ms: i64) {
        self.wrong_by_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Resets the clock's offset to zero.
    pub fn set_right(&self) {
        self.wrong_by_ms.store(0, Ordering::Relaxed);
    }
}
