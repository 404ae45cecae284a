//! Feeds the leader's events to the rules that have a pattern.

use std::time::Duration;

use quorate_api::events::Matcher;
use quorate_core::events::Point;
use quorate_raft::Consensus;
use tokio::time::Instant;

use crate::executor::Executor;
use crate::proposals::propose_all;

/// While no event matches, the cursor is replicated this often, so that the next leader still has the events after it.
const SAVE_AFTER: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct EventFollower {
    /// Events up to here have matched nothing, or are queued. The replicated cursor may be further.
    done: Option<Point>,
    /// When the first event passed that the replicated cursor does not cover.
    unsaved_since: Option<Instant>,
}

impl EventFollower {
    /// Handles one batch, and returns whether the next may follow at once.
    pub(super) async fn follow(&mut self, consensus: &Consensus, executor: &Executor) -> bool {
        let (events, must_save) = (
            consensus.events(),
            self.unsaved_since
                .is_some_and(|since| since.elapsed() > SAVE_AFTER),
        );
        if let Some(Ok(batch)) = self
            .done
            .filter(|_| !must_save)
            .map(|done| events.after(done))
            && batch.told.is_empty()
        {
            self.done = Some(batch.next);
            return false;
        }
        let state = consensus.state();
        let applied = Point::behind(state.applied_index());
        let Some(matcher) = Matcher::of(&state) else {
            (self.done, self.unsaved_since) = (Some(applied), None);
            return false;
        };
        let from = self
            .done
            .map_or(matcher.start(), |done| done.max(matcher.start()));
        let batch = match events.after(from) {
            Ok(batch) => batch,
            Err(gap) => {
                tracing::warn!(%from, kept = %gap.kept, "rules may have missed events that this node no longer has");
                metrics::counter!("quorate_rule_event_gaps_total").increment(1);
                self.done = Some(gap.kept);
                return false;
            }
        };
        // Later events may concern rules that this state does not have.
        let until = batch.next.min(applied).max(from);
        let told = batch
            .told
            .iter()
            .filter(|one| one.point <= until)
            .map(|one| (one.point, &one.event));
        let has_events = told.clone().next().is_some();
        let Some(command) = executor.with_context(&state, |cx| {
            matcher.decide(cx, told, (from, until), must_save)
        }) else {
            self.done = Some(until);
            self.unsaved_since = self.unsaved_since.or(has_events.then(Instant::now));
            return until < applied && has_events;
        };
        drop(state);
        self.unsaved_since = None;
        propose_all(consensus, vec![command]).await
    }
}
