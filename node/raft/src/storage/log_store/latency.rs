//! How slow a disk has been lately: the writes that took long, and the one that is under way.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// What happened longer ago does not count: one slow write is no slow disk, and a disk that has recovered is well.
const WINDOW: Duration = Duration::from_secs(5);
/// Quicker writes are not noted: no election is shorter, and only so many slower ones fit the window.
const WORTH_NOTING: Duration = Duration::from_millis(100);

/// The writes of one disk, of which there is one at a time.
#[derive(Default)]
pub(super) struct Pace {
    slow: VecDeque<(Instant, Instant)>,
    underway: Option<Instant>,
}

impl Pace {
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

    /// Whether half of the last seconds were spent in writes that took longer than `timeout`.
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
    fn busy(took: Duration, span: Duration) -> (Pace, Instant) {
        let (mut pace, begin) = (Pace::default(), Instant::now());
        let mut now = begin;
        while now < begin + span {
            pace.begin(now);
            now += took;
            pace.end(now);
        }
        (pace, now)
    }

    #[test]
    fn a_disk_is_slow_when_it_has_been_for_a_while() {
        let (pace, now) = busy(ms(700), ms(2_000));
        assert!(!pace.is_slow(TIMEOUT, now), "not for long");
        let (pace, now) = busy(ms(700), ms(60_000));
        assert!(pace.is_slow(TIMEOUT, now));
        assert!(!pace.is_slow(ms(700), now), "elections take as long");
        assert!(pace.is_slow(TIMEOUT, now + ms(2_000)));
        assert!(!pace.is_slow(TIMEOUT, now + ms(3_000)), "it has recovered");
        assert!(pace.slow.len() <= 9, "{}", pace.slow.len());
    }

    #[test]
    fn a_disk_that_is_merely_busy_is_not_slow() {
        let (pace, now) = busy(ms(20), ms(20_000));
        assert!(pace.slow.is_empty() && !pace.is_slow(TIMEOUT, now));
        let (pace, now) = busy(ms(500), ms(20_000));
        assert!(!pace.is_slow(TIMEOUT, now));
    }

    #[test]
    fn a_write_that_does_not_end_counts_while_it_hangs() {
        let (mut pace, now) = busy(ms(5), ms(1_000));
        pace.begin(now);
        assert!(!pace.is_slow(TIMEOUT, now + ms(2_000)));
        assert!(pace.is_slow(TIMEOUT, now + ms(3_000)));
        assert!(pace.is_slow(TIMEOUT, now + ms(300_000)));
    }
}
