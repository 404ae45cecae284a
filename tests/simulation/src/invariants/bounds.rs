//! I10: no scheduler decision takes a service below its minimum of healthy tasks, above its maximum, or above its desired count.
//!
//! Faults may push a service below its minimum. The scheduler must then stop no healthy task. A task may become healthy between a
//! decision and its apply. The state machine need not reject the decision in that case, so this check tolerates it.

use std::collections::BTreeSet;

use quorate_core::documents::Scheduling;
use quorate_core::ids::{InstanceId, TaskId};
use quorate_core::state::health::is_healthy;
use quorate_core::state::{DesiredStatus, Health, InstanceStatus, Task};
use quorate_core::{Millis, State};

use super::decided::{Decision, decided, decision_states};
use super::{Context, Invariant, Seen, Step};

/// Checks each scheduler decision against the service's task limits.
#[derive(Default)]
pub(super) struct Bounds {
    /// Tasks that were ever unhealthy. If such a task recovers, the service has one task more than the scheduler expected.
    unhealthy: BTreeSet<TaskId>,
    /// Instances that were ever not ACTIVE. If such an instance is reactivated, its tasks are an unexpected surplus too.
    drained: BTreeSet<InstanceId>,
    /// Tasks that were ever lost. They do not count against the maximum, and may return beside their replacements.
    lost: BTreeSet<TaskId>,
    /// Tasks that were ever suspected. They may return beside their replacements, but they count against the maximum.
    suspected: BTreeSet<TaskId>,
}

impl Invariant for Bounds {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Seen::Step(step) = seen else {
            return;
        };
        self.remember(step);
        for one in decided(step) {
            let wrong = too_many(step, &one, &self.lost)
                .or_else(|| self.more_than_wanted(step, &one))
                .or_else(|| too_few(step, &one, context));
            if let Some(how) = wrong {
                let index = step.after.applied_index();
                let text = format!("service {}, index {index}: {how}", one.after.key);
                context.broken(None, text);
            }
        }
    }
}

impl Bounds {
    fn remember(&mut self, step: &Step) {
        let tasks = step.touched.tasks.iter();
        let tasks = tasks.filter_map(|id| step.after.task(id));
        let lost = tasks.clone().filter(|task| task.is_past_lost_after());
        self.lost.extend(lost.map(|task| task.id));
        let suspected = tasks.clone().filter(|task| task.is_suspected());
        self.suspected.extend(suspected.map(|task| task.id));
        let unhealthy = tasks.filter(|task| task.health() == Health::Unhealthy);
        self.unhealthy.extend(unhealthy.map(|task| task.id));
        let instances = step.touched.instances.iter();
        let instances = instances.filter_map(|id| step.after.instance(id));
        let drained = instances.filter(|one| one.status != InstanceStatus::Active);
        self.drained.extend(drained.map(|one| one.id));
    }

    /// Detects starts beyond the desired count: the scheduler sees all existing tasks, so it must replace a lost task only once.
    /// DAEMON services are exempt, because their count follows the instances. A task that is being moved exists twice until its
    /// replacement is healthy.
    fn more_than_wanted(&self, step: &Step, one: &Decision<'_>) -> Option<String> {
        let deployment = one.started.first()?.service.as_ref()?.deployment;
        let is_wanted = |task: &&Task| {
            let member = task.service.as_ref();
            task.desired == DesiredStatus::Running
                && member.is_some_and(|member| member.deployment == deployment)
                && !self.unhealthy.contains(&task.id)
                && !self.lost.contains(&task.id)
                && !self.suspected.contains(&task.id)
                && !self.drained.contains(&task.instance)
        };
        let live = step.after.live_tasks_of(&one.after.key);
        let count = live.filter(is_wanted).count() as u64;
        let desired = one.after.spec.desired_count;
        let moved = u64::from(one.after.balance.moving.is_some());
        let is_replica = one.after.spec.scheduling == Scheduling::Replica;
        (is_replica && count > desired + moved).then(|| {
            format!(
                "the scheduler started {:?}, so deployment {deployment} has {count} tasks, but the desired count is {desired}",
                ids(&one.started)
            )
        })
    }
}

fn too_many(step: &Step, one: &Decision<'_>, lost: &BTreeSet<TaskId>) -> Option<String> {
    let live = step.after.live_tasks_of(&one.after.key);
    let count = live.filter(|task| !lost.contains(&task.id)).count() as u64;
    let max = one.after.spec.running_max();
    (!one.started.is_empty() && count > max).then(|| {
        format!(
            "the scheduler started {:?}, so the service has {count} tasks, but the maximum is {max}",
            ids(&one.started)
        )
    })
}

fn too_few(step: &Step, one: &Decision<'_>, context: &Context<'_>) -> Option<String> {
    let key = &one.before.key;
    let was_healthy = |task: &&&Task| {
        let mut states = decision_states(context.timeline, &step.before, key);
        let before = is_healthy(task, step.before.now());
        before && states.all(|state| is_healthy_in(state, &task.id))
    };
    let healthy: Vec<&Task> = one.stopped.iter().filter(was_healthy).copied().collect();
    if healthy.is_empty() {
        return None;
    }
    // A task that was healthy before or after the step may have been healthy when the decision was applied, unless it ended earlier.
    let (now, at) = (step.after.now(), ended_at(step, healthy[0]));
    let is_left = |task: &&Task| is_healthy(task, now) && ended_at(step, task) >= at;
    let states = [&step.before, &step.after].into_iter();
    let tasks = states.flat_map(|state| state.live_tasks_of(key).filter(is_left));
    let mut left: BTreeSet<TaskId> = tasks.map(|task| task.id).collect();
    for task in &one.stopped {
        left.remove(&task.id);
    }
    let (count, min) = (left.len() as u64, minimum(step, one, context));
    (count < min).then(|| {
        format!(
            "the scheduler stopped the healthy tasks {:?}; {count} remain, but the minimum is {min}",
            ids(&healthy)
        )
    })
}

/// A daemon's minimum is that of the machines which were connected when the scheduler decided.
fn minimum(step: &Step, one: &Decision<'_>, context: &Context<'_>) -> u64 {
    let (key, spec) = (&one.before.key, &one.after.spec);
    if spec.scheduling != Scheduling::Daemon {
        return spec.healthy_min();
    }
    let disconnected = |state: &State| {
        let instances = state.instances_in(&key.cluster);
        instances
            .filter(|it| it.status == InstanceStatus::Active && !it.connected)
            .count() as u64
    };
    let earlier =
        decision_states(context.timeline, &step.before, key).map(|state| disconnected(state));
    let absent = earlier.fold(disconnected(&step.before), u64::max);
    spec.healthy_min_of(spec.desired_count.saturating_sub(absent))
}

/// When the task was asked to stop or exited. Returns the maximum time for a task that is still running.
fn ended_at(step: &Step, task: &Task) -> Millis {
    let Some(task) = step.after.task(&task.id) else {
        return Millis(0);
    };
    let ends = [task.stopping_at, task.stopped_at].into_iter().flatten();
    ends.min().unwrap_or(Millis(u64::MAX))
}

fn is_healthy_in(state: &State, task: &TaskId) -> bool {
    state
        .task(task)
        .is_some_and(|task| is_healthy(task, state.now()))
}

fn ids(tasks: &[&Task]) -> Vec<String> {
    tasks.iter().map(|task| task.id.to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::Harness;

    /// A service of two tasks that run and are healthy.
    fn steady(percents: (u64, u64)) -> (Harness, Vec<quorate_core::ids::TaskId>) {
        let mut harness = Harness::checking("I10 bounds");
        harness.create_service("s0", (2, percents.0, percents.1));
        let tasks = harness.step("s0", 2, &[]);
        tasks.iter().for_each(|task| harness.observe_running(*task));
        harness.publish(1);
        harness.wait_s(60);
        harness.step("s0", 0, &[]);
        harness.publish(1);
        (harness, tasks)
    }

    #[test]
    fn decisions_within_the_bounds_are_accepted() {
        let (mut harness, tasks) = steady((50, 200));
        harness.step("s0", 0, &tasks[..1]);
        harness.publish(1);
        harness.observe_stopped(tasks[0], 143);
        harness.publish(1);
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_holds();
    }

    #[test]
    fn a_stop_below_the_minimum_is_found() {
        let (mut harness, tasks) = steady((100, 200));
        harness.step("s0", 0, &tasks[..1]);
        harness.publish(1);
        harness.assert_violated("1 remain, but the minimum is 2");
    }

    #[test]
    fn a_stop_that_overlooks_a_loss_is_found_also_within_one_step() {
        let (mut harness, tasks) = steady((50, 200));
        harness.observe_stopped(tasks[0], 1);
        harness.wait_s(1);
        harness.step("s0", 0, &tasks[1..]);
        harness.publish(1);
        harness.assert_violated("0 remain, but the minimum is 1");
    }

    #[test]
    fn a_loss_that_nobody_decided_is_nobody_s_fault() {
        let (mut harness, tasks) = steady((100, 200));
        harness.observe_stopped(tasks[0], 1);
        harness.publish(1);
        harness.stop_task(tasks[1]);
        harness.publish(1);
        harness.assert_holds();
    }

    #[test]
    fn more_than_the_maximum_is_found() {
        let (mut harness, _) = steady((50, 100));
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_violated("has 3 tasks, but the maximum is 2");
    }

    #[test]
    fn a_replacement_too_many_is_found() {
        let (mut harness, tasks) = steady((50, 200));
        harness.observe_stopped(tasks[0], 1);
        harness.publish(1);
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_holds();
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_violated("the desired count is 2");
    }

    #[test]
    fn what_a_user_changed_meanwhile_is_left_out() {
        let (mut harness, tasks) = steady((100, 200));
        harness.step("s0", 0, &tasks[..1]);
        harness.scale("s0", 1);
        harness.publish(1);
        harness.assert_holds();
    }
}
