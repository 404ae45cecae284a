//! Decides which fault begins or ends next. The caller passes in the time since the plan began. This module reads no clock and never waits.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::plan::Step;

/// The start or end of a step, with the step's index in the plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Moment {
    /// Sorts before `Begin`, so that a fault ends before another begins at the same time.
    End(usize),
    Begin(usize),
}

/// The remaining steps of a plan. A step that begins late postpones all later steps. Active steps are unaffected, so each fault
/// lasts as long as planned.
pub(super) struct Schedule {
    /// The steps that have not begun, in reverse order.
    to_begin: Vec<ToBegin>,
    /// The active steps, ordered by end time.
    underway: BTreeSet<(Duration, usize)>,
    /// How much later than planned the next step is due.
    late: Duration,
    /// When the next step was first postponed.
    waits_since: Option<Duration>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ToBegin {
    at: Duration,
    step: usize,
    lasts: Duration,
}

impl Schedule {
    pub(super) fn new(steps: &[Step]) -> Self {
        let to_begin = |(index, step): (usize, &Step)| ToBegin {
            at: Duration::from_millis(step.at_ms),
            step: index,
            lasts: Duration::from_millis(step.duration_ms),
        };
        let mut to_begin: Vec<_> = steps.iter().enumerate().map(to_begin).collect();
        to_begin.sort_unstable();
        to_begin.reverse();
        Self {
            to_begin,
            underway: BTreeSet::new(),
            late: Duration::ZERO,
            waits_since: None,
        }
    }

    /// The next start or end of a step, and the time at which it is due.
    pub(super) fn next(&self) -> Option<(Duration, Moment)> {
        let end = self.underway.first();
        let end = end.map(|(due, step)| (*due, Moment::End(*step)));
        let begin = self.to_begin.last();
        let begin = begin.map(|next| (next.at + self.late, Moment::Begin(next.step)));
        end.into_iter().chain(begin).min()
    }

    /// The total delay so far, compared with the plan.
    pub(super) fn late(&self) -> Duration {
        self.late
    }

    /// Records that the next step began at `now`.
    pub(super) fn begun(&mut self, now: Duration) {
        self.waits_since = None;
        if let Some(next) = self.to_begin.pop() {
            self.late = self.late.max(now.saturating_sub(next.at));
            self.underway.insert((now + next.lasts, next.step));
        }
    }

    /// Postpones the next step to `until`. Returns how long the step has been waiting.
    pub(super) fn postpone(&mut self, now: Duration, until: Duration) -> Duration {
        if let Some(next) = self.to_begin.last() {
            self.late = self.late.max(until.saturating_sub(next.at));
        }
        now.saturating_sub(*self.waits_since.get_or_insert(now))
    }

    /// Skips the next step.
    pub(super) fn skip(&mut self) {
        self.waits_since = None;
        self.to_begin.pop();
    }

    /// Records that a step has ended.
    pub(super) fn ended(&mut self, step: usize) {
        self.underway.retain(|(_, underway)| *underway != step);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inject::Fault;
    use crate::plan::Chosen;

    fn schedule(steps: &[(u64, u64)]) -> Schedule {
        let step = |(at_ms, duration_ms): &(u64, u64)| Step {
            action: "a".to_owned(),
            at_ms: *at_ms,
            duration_ms: *duration_ms,
            fault: Fault::Pause,
            to: Chosen::Leader,
            from: Chosen::Others,
        };
        Schedule::new(&steps.iter().map(step).collect::<Vec<_>>())
    }

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn an_end_precedes_a_simultaneous_start() {
        let mut schedule = schedule(&[(0, 5), (5, 5)]);
        let mut order = Vec::new();
        while let Some((due, moment)) = schedule.next() {
            order.push((due, moment));
            match moment {
                Moment::Begin(_) => schedule.begun(due),
                Moment::End(step) => schedule.ended(step),
            }
        }
        let expected = [
            (ms(0), Moment::Begin(0)),
            (ms(5), Moment::End(0)),
            (ms(5), Moment::Begin(1)),
            (ms(10), Moment::End(1)),
        ];
        assert_eq!(order, expected);
    }

    #[test]
    fn a_blocked_step_postpones_starts_but_not_ends() {
        let mut schedule = schedule(&[(0, 100), (50, 10), (70, 10)]);
        schedule.begun(ms(0));
        assert_eq!(schedule.postpone(ms(50), ms(90)), ms(0));
        assert_eq!(schedule.next(), Some((ms(90), Moment::Begin(1))));
        assert_eq!(schedule.postpone(ms(90), ms(130)), ms(40));
        assert_eq!(schedule.next(), Some((ms(100), Moment::End(0))));
        schedule.ended(0);
        schedule.begun(ms(130));
        assert_eq!(schedule.next(), Some((ms(140), Moment::End(1))));
        schedule.ended(1);
        assert_eq!(schedule.next(), Some((ms(150), Moment::Begin(2))));
    }
}
