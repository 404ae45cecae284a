//! Turns ECS's events into runs of the rules that they match. Pure.
//!
//! The cursor of the last event that was looked at is written with the runs, so each event is queued once, whichever node leads.

use std::collections::BTreeMap;

use quorate_core::documents::Document;
use quorate_core::events::{Event, Point};
use quorate_core::{Command, State};
use serde::{Deserialize, Serialize};

use super::pattern::Pattern;
use super::rules::{self, Rule};
use crate::automation::runs::RunHistory;
use crate::context::Context;
use crate::ecs::render::event::event as render;
use crate::records::{Changes, Record, Resource};

/// A command ends after about this much input.
const COMMAND_BYTES: usize = 128 << 10;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Cursor {
    index: u64,
    place: u32,
    /// The runs of the next event that are already queued.
    queued: usize,
}

impl Resource for Cursor {
    const KIND: &'static str = "events:cursor";
}

/// The enabled rules that have a pattern, in one state.
pub struct Matcher {
    rules: Vec<(Record<Rule>, Pattern)>,
    cursor: Record<Cursor>,
}

impl Matcher {
    /// `None` if there is no such rule.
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

    /// No event up to here is still to be matched.
    #[must_use]
    pub fn start(&self) -> Point {
        let oldest = self
            .rules
            .iter()
            .map(|(rule, _)| Point::behind(rule.data.since_index))
            .min();
        oldest.map_or(self.saved(), |oldest| oldest.max(self.saved()))
    }

    /// Queues the runs for `events`, which lie between `from` and `until`, or for the first of them. `None` if no rule matches, unless `must_save`.
    #[must_use]
    pub fn decide<'a>(
        self,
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
                // A rule that matched the tasks that it starts would never stop.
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
        changes.put(&self.cursor.replaced(Cursor {
            index: done.index,
            place: done.place,
            queued,
        }));
        has_matched.then(|| changes.into_command())
    }
}
