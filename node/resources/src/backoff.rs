//! Exponential backoff, as a pure function of the number of failures. Controllers store that number, and so cannot use an iterator.

use std::time::Duration;

/// Pauses that double up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first_ms: u64,
    max_ms: u64,
}

impl Backoff {
    /// The pauses begin with `first_ms`, and never exceed `max_ms`.
    #[must_use]
    pub const fn new(first_ms: u64, max_ms: u64) -> Self {
        Self { first_ms, max_ms }
    }

    /// The pause after `earlier` other pauses.
    #[must_use]
    pub fn pause_ms(self, earlier: u64) -> u64 {
        self.first_ms
            .saturating_mul(1 << earlier.min(63))
            .min(self.max_ms)
    }

    /// [`Self::pause_ms`] as a duration.
    #[must_use]
    pub fn pause(self, earlier: u64) -> Duration {
        Duration::from_millis(self.pause_ms(earlier))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn pauses_double_up_to_the_limit_without_overflow() {
        let pauses = [0, 1, 2, 3, u64::MAX].map(|it| super::Backoff::new(20, 100).pause_ms(it));
        assert_eq!(pauses, [20, 40, 80, 100, 100]);
    }
}
