//! Detects a slow disk, from recent slow writes and the write in progress.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The period that is evaluated. It is long enough to ignore a single slow write, and short enough to notice a recovery.
const WINDOW: Duration = Duration::from_secs(5);
/// Faster writes are not recorded, because no election timeout is shorter. This also bounds the number of records in the window.
const WORTH_NOTING: Duration = Duration::from_millis(100);

/// The start and end times of a disk's recent slow writes. Only one write is in progress at a time.
#[derive(Default)]
pub(super) struct WriteLatency {
    slow: VecDeque<(Instant, Instant)>,
    underway: Option<Instant>,
}

impl WriteLatency {
    pub(super) fn begin(&mut self, now: Instant) {
        self.underway = Some(now);
    }

    pub(super) fn end(&mut self, now: Instant) {
        let begun = self.underway.take();
        if let Some(begun) = begun.filter(|begun| now - *begun >= WORTH_NOTING) {
            self.slow.retain(|(_, ended)| now - *ended < WINDOW);
            self.slow.push_back((begun, now));
        }
    }

    /// Whether at least half of the window was spent in writes that took longer than `timeout_after`.
    pub(super) fn is_slow(&self, timeout_after: Duration, now: Instant) -> bool {
        let underway = self.underway.map(|begun| (begun, now));
        let writes = self.slow.iter().copied().chain(underway);
        let too_long = writes.filter(|(begun, ended)| *ended - *begun > timeout_after);
        let lately = |at: Instant| (now - at).min(WINDOW);
        let spent: Duration = too_long
            .map(|(begun, ended)| lately(begun) - lately(ended))
            .sum();
        2 * spent >= WINDOW
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(600);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A disk on which each write takes `took`, for `span`, without a pause in between.
    fn busy(took: Duration, span: Duration) -> (WriteLatency, Instant) {
        let (mut latency, begin) = (WriteLatency::default(), Instant::now());
        let mut now = begin;
        while now < begin + span {
            latency.begin(now);
            now += took;
            latency.end(now);
        }
        (latency, now)
    }

    #[test]
    fn a_disk_is_slow_when_it_has_been_for_a_while() {
        let (latency, now) = busy(ms(700), ms(2_000));
        assert!(!latency.is_slow(TIMEOUT, now), "not for long");
        let (latency, now) = busy(ms(700), ms(60_000));
        assert!(latency.is_slow(TIMEOUT, now));
        assert!(!latency.is_slow(ms(700), now), "elections take as long");
        assert!(latency.is_slow(TIMEOUT, now + ms(2_000)));
        assert!(
            !latency.is_slow(TIMEOUT, now + ms(3_000)),
            "it has recovered"
        );
        assert!(latency.slow.len() <= 9, "{}", latency.slow.len());
    }

    #[test]
    fn a_disk_that_is_merely_busy_is_not_slow() {
        let (latency, now) = busy(ms(20), ms(20_000));
        assert!(latency.slow.is_empty() && !latency.is_slow(TIMEOUT, now));
        let (latency, now) = busy(ms(500), ms(20_000));
        assert!(!latency.is_slow(TIMEOUT, now));
    }

    #[test]
    fn a_write_that_does_not_end_counts_while_it_hangs() {
        let (mut latency, now) = busy(ms(5), ms(1_000));
        latency.begin(now);
        assert!(!latency.is_slow(TIMEOUT, now + ms(2_000)));
        assert!(latency.is_slow(TIMEOUT, now + ms(3_000)));
        assert!(latency.is_slow(TIMEOUT, now + ms(300_000)));
    }
}
