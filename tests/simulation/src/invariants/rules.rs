//! I27: each event that a rule matches starts exactly one task.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::TaskId;

use super::{Context, Invariant, Seen};
use crate::plan::WATCHED_BY_RULE;

#[derive(Default)]
pub(super) struct Rules {
    has_snapshots: bool,
    /// The tasks whose STOPPED event matches the rule.
    watched: BTreeSet<TaskId>,
    /// The tasks that the rule started, keyed by their overrides, which name the watched task.
    started: BTreeMap<String, TaskId>,
}

impl Rules {
    pub(super) fn new(has_snapshots: bool) -> Self {
        Self {
            has_snapshots,
            ..Self::default()
        }
    }
}

impl Invariant for Rules {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Step(step) => {
                for task in step
                    .touched
                    .tasks
                    .iter()
                    .filter_map(|id| step.after.task(id))
                {
                    if WATCHED_BY_RULE
                        .iter()
                        .any(|prefix| task.started_by.starts_with(prefix))
                    {
                        self.watched.insert(task.id);
                    } else if task.started_by.starts_with("events-rule/") {
                        let overrides = task.overrides.text().to_owned();
                        let first = *self.started.entry(overrides).or_insert(task.id);
                        if first != task.id {
                            context.broken(
                                None,
                                format!("one event has started {first} and {}", task.id),
                            );
                        }
                    }
                }
            }
            Seen::Ended if !self.has_snapshots && self.started.len() != self.watched.len() => {
                let (events, tasks) = (self.watched.len(), self.started.len());
                context.broken(None, format!("{events} events have started {tasks} tasks"));
            }
            _ => {}
        }
    }
}
