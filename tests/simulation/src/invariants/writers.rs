//! I21: at most one container runs with a sticky volume, unless an operator has taken the volume from its holder by force.
//! No task is created with the volume while a job, such as a move, holds it.

use std::collections::BTreeMap;

use quorate_core::State;
use quorate_core::ids::{ClusterName, InstanceId, TaskId};
use quorate_core::state::Instance;
use quorate_judge::history::{ContainerNow, What};

use super::truth::Container;
use super::{Context, Invariant, Seen};
use crate::workload::{DATABASE, FORCED, VOLUME};

/// The operator's call takes effect within this time or not at all.
const CALL_US: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct Writers {
    forced_at_us: Option<u64>,
    /// Instances that lost the volume by force, each with the index up to which its assignments may still run.
    excused: BTreeMap<String, u64>,
}

impl Invariant for Writers {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        if let Seen::Step(step) = seen
            && let Some(task) = created_during_hold(&step.before, &step.after)
        {
            context.broken(
                None,
                format!("task {task} was created while a job holds its volume"),
            );
        }
        match seen {
            Seen::Event(event) => match &event.what {
                What::Note { text } if text == FORCED => self.forced_at_us = Some(event.at_us),
                What::Container {
                    name,
                    now: ContainerNow::Started,
                    ..
                } if name == DATABASE => self.count(context),
                _ => {}
            },
            Seen::Step(step)
                if self
                    .forced_at_us
                    .is_some_and(|at| context.at_us < at + CALL_US) =>
            {
                let before = current_copy(&step.before);
                if let Some((holder, _)) = before.filter(|_| before != current_copy(&step.after)) {
                    self.excused
                        .insert(holder.to_string(), step.before.applied_index());
                }
            }
            _ => {}
        }
    }
}

impl Writers {
    fn count(&self, context: &mut Context<'_>) {
        let is_excused = |one: &Container| {
            self.excused
                .get(&one.instance)
                .is_some_and(|index| one.fencing <= *index)
        };
        let writers = context.truth.containers();
        let writers = writers
            .filter(|(_, one)| one.name == DATABASE && one.ended.is_none() && !one.is_removed);
        let writers: Vec<_> = writers.collect();
        // Force does not excuse two writers on the same machine, because its agent can stop the old container first.
        let is_conflict = |(at, (_, one)): (usize, &(&str, &Container))| {
            writers[..at]
                .iter()
                .any(|(_, other)| one.host == other.host || !(is_excused(one) || is_excused(other)))
        };
        if writers.iter().enumerate().any(is_conflict) {
            let ids: Vec<&str> = writers.iter().map(|(id, _)| *id).collect();
            context.broken(
                None,
                format!("containers {ids:?} run with the volume at once"),
            );
        }
    }
}

fn created_during_hold(before: &State, after: &State) -> Option<TaskId> {
    fn held_on(state: &State) -> Option<&Instance> {
        let holder = state.volume_holder(&ClusterName::default_cluster(), VOLUME);
        holder.filter(|it| it.sticky_volumes[VOLUME].is_held)
    }
    held_on(before)?;
    let mut tasks = after
        .tasks_mounting(held_on(after)?, VOLUME)
        .map(|it| it.id);
    tasks.find(|id| before.task(id).is_none())
}

fn current_copy(state: &State) -> Option<(InstanceId, u64)> {
    let holder = state.volume_holder(&ClusterName::default_cluster(), VOLUME)?;
    Some((holder.id, holder.sticky_volumes[VOLUME].generation))
}
