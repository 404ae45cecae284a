//! The replicated position of a schedule, a rule or a scheduled scaling action in its series of occurrences. The module does no I/O.

use quorate_aws::exception::Exception;
use quorate_core::Millis;
use quorate_services_base::request::validation;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::expression::{END_OF_TIME, Expression};

/// An occurrence that is overdue by more than this counts as missed. Within this time every occurrence runs, which covers
/// elections and restarts.
pub const LATE_MS: u64 = 5 * 60_000;
/// Missed occurrences are counted up to this.
pub const COUNT_MAX: usize = 1000;

/// When something occurs.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timing {
    pub expression: String,
    pub zone: Option<String>,
    pub start: Option<Millis>,
    pub end: Option<Millis>,
    /// The flexible window.
    pub window_ms: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Timer {
    pub timing: Timing,
    /// Where a rate counts from.
    anchor: Millis,
    /// The next occurrence. `None` while the timer is disabled, and after the last occurrence.
    pub next: Option<Millis>,
    /// Nothing occurs at or before this time again, whatever the clock does.
    last: Option<Millis>,
}

/// The occurrences that one call of [`Timer::take`] consumes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Due {
    pub first: Millis,
    pub last: Millis,
    /// More than one only if `is_late`.
    pub count: usize,
    pub is_late: bool,
}

/// Converts a request's timestamp from seconds.
pub fn time_of(seconds: f64) -> Millis {
    Millis((seconds * 1000.0).round() as u64).min(END_OF_TIME)
}

impl Timer {
    /// Creates a timer that replaces `old`. If the timing is unchanged, so is the next occurrence.
    pub fn new(
        timing: Timing,
        is_enabled: bool,
        old: Option<&Self>,
        now: Millis,
    ) -> Result<Self, Exception> {
        let invalid = |why: &str| {
            validation(format!(
                "Invalid Schedule Expression {}: {why}.",
                timing.expression
            ))
        };
        let expression = Expression::parse(&timing.expression, timing.zone.as_deref())
            .map_err(|why| invalid(&why))?;
        if is_enabled && expression.first_from(Millis(0), Millis(0)).is_none() {
            return Err(invalid("it never fires, because no such date exists"));
        }
        if timing
            .start
            .zip(timing.end)
            .is_some_and(|(start, end)| start > end)
        {
            return Err(validation(
                "The end of the schedule must not be before its start.",
            ));
        }
        // Resuming forgets a position that came from a clock far ahead.
        let old = old.filter(|old| {
            old.next.is_some() || old.last.is_none_or(|last| last.since_ms(now) <= LATE_MS)
        });
        // A start date that is removed before it has come does not delay the series.
        let same_series = old.filter(|old| {
            old.timing.expression == timing.expression
                && old.timing.start.is_none_or(|start| start <= now)
        });
        let mut timer = Self {
            anchor: timing
                .start
                .or(same_series.map(|old| old.anchor))
                .unwrap_or(now),
            next: old
                .filter(|old| old.timing == timing)
                .and_then(|old| old.next),
            last: old.and_then(|old| old.last),
            timing,
        };
        // A one-time schedule still fires if its time passed while the request was in transit.
        let from = if matches!(expression, Expression::At(_)) {
            now.minus_ms(60_000)
        } else {
            now
        };
        timer.next = timer
            .next
            .or_else(|| timer.first_from(&expression, from))
            .filter(|_| is_enabled);
        Ok(timer)
    }

    /// Adjusts this timer, so that a timer with `expression` that replaces it does not fire at once.
    pub(crate) fn not_until(mut self, now: Millis, expression: &str) -> Self {
        if self.timing.expression != expression {
            self.last = self.last.max(Some(now));
        }
        self
    }

    fn expression(&self) -> Option<Expression> {
        Expression::parse(&self.timing.expression, self.timing.zone.as_deref()).ok()
    }

    fn first_from(&self, expression: &Expression, from: Millis) -> Option<Millis> {
        let from = self.last.map_or(from, |last| from.max(last.plus_ms(1)));
        expression
            .first_from(from.max(self.timing.start.unwrap_or_default()), self.anchor)
            .filter(|at| self.timing.end.is_none_or(|end| *at <= end))
    }

    /// The next occurrence and those after it.
    pub fn upcoming(&self) -> impl Iterator<Item = Millis> {
        let expression = self.expression();
        std::iter::successors(self.next, move |at| {
            self.first_from(expression.as_ref()?, at.plus_ms(1))
        })
    }

    /// When the next occurrence runs within its flexible window. The offset derives from `id`, and never reaches the following occurrence.
    pub fn due_at(&self, id: &str) -> Option<Millis> {
        let next = self.next?;
        if self.timing.window_ms == 0 {
            return Some(next);
        }
        let gap_ms = self
            .upcoming()
            .nth(1)
            .map_or(u64::MAX, |after| after.since_ms(next));
        let hash = Sha256::digest(format!("{id} {next}"));
        let number = u64::from_be_bytes(hash[..8].try_into().expect("a digest has 32 bytes"));
        Some(next.plus_ms(number % self.timing.window_ms.min(gap_ms)))
    }

    /// Consumes the next occurrence if it is due. If that occurrence is late, consumes all due occurrences.
    pub fn take(&mut self, id: &str, now: Millis) -> Option<Due> {
        let (first, due_at) = (self.next?, self.due_at(id).filter(|at| *at <= now)?);
        let is_late = now.since_ms(due_at) > LATE_MS;
        let passed = self
            .upcoming()
            .take_while(|at| *at <= now)
            .take(if is_late { COUNT_MAX } else { 1 });
        let (count, last) = passed.fold((0, first), |(count, _), at| (count + 1, at));
        self.last = Some(if is_late { now } else { last });
        self.next = self
            .expression()
            .and_then(|expression| self.first_from(&expression, last));
        Some(Due {
            first,
            last,
            count,
            is_late,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const MINUTE: u64 = 60_000;

    fn every_minute() -> Timing {
        Timing {
            expression: "rate(1 minute)".to_owned(),
            ..Timing::default()
        }
    }

    /// The minutes of the first and the last occurrence of each step.
    fn take_all(timer: &mut Timer, minute: u64) -> Vec<(u64, u64)> {
        std::iter::from_fn(|| timer.take("a", Millis(minute * MINUTE)))
            .map(|due| (due.first.0 / MINUTE, due.last.0 / MINUTE))
            .collect()
    }

    #[test]
    fn each_occurrence_is_taken_once_unless_it_is_long_overdue() {
        let mut timer = Timer::new(every_minute(), true, None, Millis(10 * MINUTE)).unwrap();
        assert_eq!(take_all(&mut timer, 12), [(10, 10), (11, 11), (12, 12)]);
        assert_eq!(take_all(&mut timer, 11), []);
        assert_eq!(take_all(&mut timer, 60), [(13, 60)]);
        // An update by a leader whose clock is behind.
        let timing = Timing {
            expression: "cron(* * * * ? *)".to_owned(),
            end: Some(Millis(62 * MINUTE)),
            ..Timing::default()
        };
        let mut timer = Timer::new(timing, true, Some(&timer), Millis(55 * MINUTE)).unwrap();
        assert_eq!(take_all(&mut timer, 64), [(61, 61), (62, 62)]);
    }

    #[test]
    fn a_paused_timer_misses_nothing_and_keeps_its_rhythm() {
        let timer = Timer::new(every_minute(), true, None, Millis(7)).unwrap();
        let paused = Timer::new(every_minute(), false, Some(&timer), Millis(MINUTE)).unwrap();
        let resumed =
            Timer::new(every_minute(), true, Some(&paused), Millis(100 * MINUTE)).unwrap();
        assert_eq!(
            (paused.next, resumed.next),
            (None, Some(Millis(100 * MINUTE + 7)))
        );
    }

    #[test]
    fn resuming_repairs_a_timer_after_a_clock_was_far_ahead() {
        let mut timer = Timer::new(every_minute(), true, None, Millis(0)).unwrap();
        assert_eq!(take_all(&mut timer, 50_000).len(), 1);
        let now = Millis(3 * MINUTE);
        let paused = Timer::new(every_minute(), false, Some(&timer), now).unwrap();
        let resumed = Timer::new(every_minute(), true, Some(&paused), now).unwrap();
        assert_eq!(resumed.next, Some(now));
    }

    #[test]
    fn a_rate_begins_at_once_if_its_start_date_is_removed() {
        let later = Timing {
            start: Some(Millis(500 * MINUTE)),
            ..every_minute()
        };
        let timer = Timer::new(later, true, None, Millis(0)).unwrap();
        let updated = Timer::new(every_minute(), true, Some(&timer), Millis(7)).unwrap();
        assert_eq!(updated.next, Some(Millis(7)));
    }

    #[test]
    fn a_flexible_window_spreads_runs_and_ends_at_the_next_occurrence() {
        let timer = Timer::new(
            Timing {
                window_ms: 60 * MINUTE,
                ..every_minute()
            },
            true,
            None,
            Millis(0),
        )
        .unwrap();
        let times: Vec<u64> = (0..50)
            .map(|id| timer.due_at(&id.to_string()).unwrap().0)
            .collect();
        assert!(
            times.iter().all(|at| *at < MINUTE)
                && times.iter().any(|at| *at < 10_000)
                && times.iter().any(|at| *at > 50_000)
        );
    }
}
