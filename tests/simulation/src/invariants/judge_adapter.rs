//! Runs the invariants of `quorate-judge` in the simulation. They need no access to the replicated state, so they also check real clusters.

use quorate_judge::invariants as judge;

use super::{Context, Invariant, Seen};

/// Adapts an invariant of `quorate-judge` to this crate's trait.
pub(super) struct JudgeAdapter<P>(pub(super) P);

impl<P: judge::Invariant> Invariant for JudgeAdapter<P> {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let seen = match seen {
            Seen::Event(event) => judge::Seen::Event(event),
            Seen::Answer(answered) => judge::Seen::Answer(&answered.call),
            Seen::Status(view) => judge::Seen::Status(view),
            Seen::Ended => judge::Seen::Ended,
            Seen::Published(_) | Seen::Step(_) => return,
        };
        let mut context = judge::Context {
            at_us: context.at_us,
            reached: context.timeline.reached(),
            invariant: context.invariant,
            broken: context.broken,
            looked: &mut 0,
        };
        self.0.see(&seen, &mut context);
    }
}
