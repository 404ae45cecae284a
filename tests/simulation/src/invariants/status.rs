//! I8: the status of a task or container never moves backwards, and its stop reason and exit code never change.

use quorate_core::Millis;
use quorate_core::state::{Container, ContainerStatus, DesiredStatus, Task};

use super::{Context, Invariant, Seen};

/// Compares each changed task with its previous version.
#[derive(Default)]
pub(super) struct MonotonicStatus;

impl Invariant for MonotonicStatus {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Seen::Step(step) = seen else {
            return;
        };
        for id in &step.touched.tasks {
            if let (Some(before), Some(after)) = (step.before.task(id), step.after.task(id))
                && let Some(how) = backwards(before, after)
            {
                context.broken(
                    None,
                    format!("task {id}, index {}: {how}", step.after.applied_index()),
                );
            }
        }
    }
}

fn backwards(before: &Task, after: &Task) -> Option<String> {
    if after.last < before.last {
        return Some(format!(
            "{} after {}",
            after.last.as_str(),
            before.last.as_str()
        ));
    }
    if before.desired == DesiredStatus::Stopped && after.desired == DesiredStatus::Running {
        return Some("desired RUNNING after STOPPED".to_owned());
    }
    let has_moved = before.last != after.last || before.desired != after.desired;
    if after.version < before.version || has_moved && after.version == before.version {
        return Some(format!(
            "the task changed, but its version is {} after {}",
            after.version, before.version
        ));
    }
    let code = (before.stop_code, &before.stopped_reason);
    if before.stop_code.is_some() && code != (after.stop_code, &after.stopped_reason) {
        return Some(format!(
            "ended with {:?} after {code:?}",
            (after.stop_code, &after.stopped_reason)
        ));
    }
    if let Some((what, at)) = times(before)
        .into_iter()
        .zip(times(after))
        .find_map(|(one, other)| changed(one, other))
    {
        return Some(format!("{what} changed after it was set to {at}"));
    }
    let pairs = before.containers.iter().zip(&after.containers);
    pairs
        .into_iter()
        .find_map(|(before, after)| container_backwards(before, after))
}

/// Reports a container whose status moved backwards, or whose exit code or reason changed after it stopped.
fn container_backwards(before: &Container, after: &Container) -> Option<String> {
    let name = &before.name;
    if after.status < before.status {
        return Some(format!(
            "container {name} is {} after {}",
            after.status.as_str(),
            before.status.as_str()
        ));
    }
    let end = |one: &Container| (one.exit_code, one.reason.clone());
    let is_final = before.status == ContainerStatus::Stopped;
    (is_final && end(before) != end(after)).then(|| {
        format!(
            "container {name} ended with {:?} after {:?}",
            end(after),
            end(before)
        )
    })
}

type Time = (&'static str, Option<Millis>);

fn times(task: &Task) -> [Time; 6] {
    [
        ("startedAt", task.started_at),
        ("pullStartedAt", task.pull_started_at),
        ("pullStoppedAt", task.pull_stopped_at),
        ("stoppingAt", task.stopping_at),
        ("executionStoppedAt", task.execution_stopped_at),
        ("stoppedAt", task.stopped_at),
    ]
}

fn changed((what, before): Time, (_, after): Time) -> Option<(&'static str, Millis)> {
    before.filter(|_| before != after).map(|at| (what, at))
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::Harness;
    use super::*;

    /// Starts a task, asks it to stop, and then applies an illegal `change` to it.
    fn changed_to(change: impl FnMut(&mut Task)) -> Harness {
        let mut harness = Harness::checking("I8 status");
        let task = harness.run_task("w1");
        harness.observe_running(task);
        harness.stop_task(task);
        harness.publish(1);
        harness.forge_tasks(change);
        harness.publish(1);
        harness
    }

    #[test]
    fn a_lifecycle_from_beginning_to_end_is_accepted() {
        let mut harness = Harness::checking("I8 status");
        let task = harness.run_task("w1");
        harness.publish(1);
        harness.observe_running(task);
        harness.publish(1);
        harness.stop_task(task);
        harness.publish(1);
        harness.observe_stopped(task, 3);
        harness.publish(1);
        harness.assert_holds();
    }

    #[test]
    fn every_way_back_is_found() {
        use quorate_core::state::{StopCode, TaskStatus};
        changed_to(|task| task.last = TaskStatus::Pending).assert_violated("PENDING after RUNNING");
        changed_to(|task| task.desired = DesiredStatus::Running).assert_violated("desired RUNNING");
        changed_to(|task| task.last = TaskStatus::Stopping)
            .assert_violated("the task changed, but");
        changed_to(|task| task.version -= 1).assert_violated("version");
        changed_to(|task| task.stop_code = Some(StopCode::InfrastructureHealth))
            .assert_violated("ended with");
        changed_to(|task| task.stopping_at = Some(Millis(7))).assert_violated("stoppingAt");
        changed_to(|task| task.containers[0].status = ContainerStatus::Pending)
            .assert_violated("is PENDING after RUNNING");
    }

    #[test]
    fn a_second_exit_code_is_found() {
        let mut harness = Harness::checking("I8 status");
        let task = harness.run_task("w1");
        harness.observe_stopped(task, 3);
        harness.publish(1);
        harness.forge_tasks(|task| task.containers[0].exit_code = Some(0));
        harness.publish(1);
        harness.assert_violated("container main ended with");
    }
}
