//! Matches ECS events against EventBridge rules, and queues a run for each matching target.
//!
//! The event cursor is committed together with the runs, so each event is queued exactly once, even across leader changes.

use std::collections::BTreeMap;

use quorate_bugs::{Bug, is_seeded};
use quorate_core::documents::Document;
use quorate_core::events::{Event, Point};
use quorate_core::{Command, IdGenerator, State};

use quorate_services::Context;
use quorate_services::automation::runs::RunHistory;
use quorate_services::ecs::render::event::event as render;
use quorate_services::events::pattern::Pattern;
use quorate_services::events::rules::{self, Cursor, Rule};
use quorate_services::records::{Changes, Record};

use crate::{ClockTrust, Controller, ControllerStep, Observations, Query, Wake};

/// While no event matches, the cursor is replicated this often, so that the next leader still has the events after it.
const SAVE_AFTER_MS: u64 = 10_000;
/// The approximate limit on the size of the runs that one command queues.
const COMMAND_BYTES: usize = 128 << 10;

/// The controller that matches events against rules.
#[derive(Default)]
pub struct Rules {
    /// The cursor up to which this node has processed events. The replicated cursor may be further ahead.
    done: Option<Point>,
    /// The uptime at which the first event after the replicated cursor was processed.
    unsaved_since_ms: Option<u64>,
    /// The parsed rules, cached by table revision so that they are not parsed for each log entry.
    matcher: Option<(u64, Option<Matcher>)>,
}

impl Rules {
    fn start(&self) -> Option<(&Matcher, Point)> {
        let matcher = self.matcher.as_ref()?.1.as_ref()?;
        Some((
            matcher,
            self.done
                .map_or(matcher.start(), |done| done.max(matcher.start())),
        ))
    }
}

impl Controller for Rules {
    const NAME: &'static str = "rules";
    const CLOCK: ClockTrust = ClockTrust::New;
    const GATHER_MS: u64 = 100;
    const RUNS_ON_STANDBY: bool = false;
    const EVALUATES_EXPRESSIONS: bool = true;

    fn query(&mut self, cx: &Context<'_>, _: u64) -> Query {
        let revision = cx.state.table().revision();
        if self.matcher.as_ref().is_none_or(|(of, _)| *of != revision) {
            self.matcher = Some((revision, Matcher::of(cx.state)));
        }
        Query {
            events_after: self.start().map(|(_, from)| from),
            ..Query::default()
        }
    }

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        let applied = Point::after(cx.state.applied_index());
        let (Some((matcher, from)), Some(events)) = (self.start(), observed.events) else {
            (self.done, self.unsaved_since_ms) = (Some(applied), None);
            return ControllerStep::waiting_for(Wake::Table);
        };
        let batch = match events {
            Ok(batch) => batch,
            Err(kept) => {
                tracing::warn!(%from, %kept, "rules may have missed events that this node no longer has");
                self.done = Some(kept);
                return ControllerStep::periodic(Vec::new(), 0);
            }
        };
        // Later events may concern rules that this state does not have.
        let until = batch.next.min(applied).max(from);
        let events = batch
            .events
            .iter()
            .filter(|(point, _)| *point <= until)
            .map(|(point, event)| (*point, event));
        let has_events = events.clone().next().is_some();
        let save_in_ms = |since: u64| (since + SAVE_AFTER_MS).saturating_sub(observed.uptime_ms);
        let must_save = self.unsaved_since_ms.map(save_in_ms) == Some(0);
        if let Some(command) = matcher.decide(
            &Context {
                now: cx.wall,
                ..*cx
            },
            events,
            (from, until),
            must_save,
        ) {
            self.unsaved_since_ms = None;
            return ControllerStep::periodic(vec![command], 0);
        }
        self.done = Some(until);
        self.unsaved_since_ms = self
            .unsaved_since_ms
            .or(has_events.then_some(observed.uptime_ms));
        let again_after_ms = match until < applied {
            true => Some(if has_events { 0 } else { Self::GATHER_MS }),
            false => self.unsaved_since_ms.map(save_in_ms),
        };
        ControllerStep {
            again_after_ms,
            ..ControllerStep::waiting_for(Wake::Always)
        }
    }
}

/// The enabled rules that have a pattern, in one state.
pub struct Matcher {
    rules: Vec<(Record<Rule>, Pattern)>,
    cursor: Record<Cursor>,
}

impl Matcher {
    /// Parses the rules of `state`. Returns `None` if no enabled rule has a pattern.
    #[must_use]
    pub fn of(state: &State) -> Option<Self> {
        let with_pattern = |rule: Record<Rule>| {
            Pattern::parse(rule.data.active_pattern()?)
                .ok()
                .map(|pattern| (rule, pattern))
        };
        let rules: Vec<_> = Record::<Rule>::list(state, "")
            .filter_map(with_pattern)
            .collect();
        let cursor = Record::get(state, "default")
            .unwrap_or_else(|| Record::new("default", Cursor::default()));
        (!rules.is_empty()).then_some(Self { rules, cursor })
    }

    fn saved(&self) -> Point {
        Point {
            index: self.cursor.data.index,
            place: self.cursor.data.place,
        }
    }

    /// The cursor after which events still need to be matched.
    #[must_use]
    pub fn start(&self) -> Point {
        let oldest = self
            .rules
            .iter()
            .map(|(rule, _)| Point::after(rule.data.since_index))
            .min();
        oldest.map_or(self.saved(), |oldest| oldest.max(self.saved()))
    }

    /// Queues the runs for `events`, which lie between `from` and `until`. Stops early at the command size limit. Returns `None`
    /// if no rule matches, unless `must_save` is set.
    #[must_use]
    pub fn decide<'a>(
        &self,
        cx: &Context<'_>,
        events: impl Iterator<Item = (Point, &'a Event)>,
        (from, until): (Point, Point),
        must_save: bool,
    ) -> Option<Command> {
        let (mut changes, mut histories, mut bytes, mut has_matched) =
            (Changes::default(), BTreeMap::new(), 0, must_save);
        let (mut done, mut queued) = (
            from,
            if from == self.saved() {
                self.cursor.data.queued
            } else {
                0
            },
        );
        'events: {
            for (point, event) in events {
                let shown = render(cx.arn_scope, point, event);
                // Ignore tasks that the rule itself started, which would cause an endless loop.
                let matching = self.rules.iter().filter(|(rule, pattern)| {
                    point.index > rule.data.since_index
                        && pattern.matches(&shown)
                        && shown["detail"]["startedBy"] != rule.data.started_by()
                });
                let targets = matching
                    .inspect(|_| has_matched = true)
                    .flat_map(|(rule, _)| {
                        rule.data.targets.iter().map(move |target| (rule, target))
                    });
                for (rule, target) in targets.skip(queued) {
                    if bytes > COMMAND_BYTES {
                        break 'events;
                    }
                    let invocation = rule.data.invocation(target, &shown);
                    (bytes, queued) = (
                        bytes + invocation.input.len() + Document::of(target).text().len(),
                        queued + 1,
                    );
                    let history = histories.entry(rule.id()).or_insert_with(|| {
                        changes.expect(rule);
                        RunHistory::of(cx.state, &rules::source(rule.id()))
                    });
                    let run = history.add(cx.now, event.at, invocation, &mut changes);
                    changes.put(&run);
                }
                (done, queued) = (point, 0);
            }
            done = until;
        }
        if !is_seeded(Bug::CursorNotSaved) {
            changes.put(&self.cursor.clone().replaced(Cursor {
                index: done.index,
                place: done.place,
                queued,
            }));
        }
        has_matched.then(|| changes.into_command())
    }
}
