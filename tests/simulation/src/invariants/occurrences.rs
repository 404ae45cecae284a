//! I18: each occurrence of a schedule starts exactly one task.

use std::collections::BTreeMap;

use quorate_core::ids::TaskId;

use super::{Context, Invariant, Seen};

pub(super) struct Occurrences {
    expected: u64,
    /// The task of each occurrence. The key is `startedBy`, which names the schedule, and the overrides, which hold the scheduled time.
    started: BTreeMap<(String, String), TaskId>,
}

impl Occurrences {
    pub(super) fn new(expected: u64) -> Self {
        Self {
            expected,
            started: BTreeMap::new(),
        }
    }
}

impl Invariant for Occurrences {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Step(step) => {
                let tasks = step
                    .touched
                    .tasks
                    .iter()
                    .filter_map(|id| step.after.task(id));
                for task in tasks.filter(|task| task.started_by.starts_with("chronos-schedule/")) {
                    let first = *self
                        .started
                        .entry((task.started_by.clone(), task.overrides.text().to_owned()))
                        .or_insert(task.id);
                    if first != task.id {
                        context.broken(
                            None,
                            format!(
                                "one occurrence of {} has started {first} and {}",
                                task.started_by, task.id
                            ),
                        );
                    }
                }
            }
            Seen::Ended if self.started.len() as u64 != self.expected => {
                context.broken(
                    None,
                    format!(
                        "{} occurrences have started {} tasks",
                        self.expected,
                        self.started.len()
                    ),
                );
            }
            _ => {}
        }
    }
}
