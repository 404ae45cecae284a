//! I8, reports: the container statuses in the replicated state match what happened in the container runtime.

use quorate_core::state::{Container, ContainerStatus, Task};

use super::{Context, Invariant, Seen};

/// Compares each changed container status with the simulated runtime.
#[derive(Default)]
pub(super) struct Reports;

impl Invariant for Reports {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Seen::Step(step) = seen else {
            return;
        };
        for id in &step.touched.tasks {
            let Some(after) = step.after.task(id) else {
                continue;
            };
            let before = step.before.task(id);
            for (place, container) in after.containers.iter().enumerate() {
                let known = before.and_then(|task| task.containers.get(place));
                if known != Some(container)
                    && let Some(how) = untrue(after, container, context)
                {
                    context.broken(
                        None,
                        format!("task {id}, index {}: {how}", step.after.applied_index()),
                    );
                }
            }
        }
    }
}

/// Describes a false status. A RUNNING container must have started, and an exit code must be from a real exit of that container.
/// A container that never started may be STOPPED without an exit code.
fn untrue(task: &Task, container: &Container, context: &Context<'_>) -> Option<String> {
    let mut real = context
        .truth
        .containers_of(task.id)
        .filter(|(_, one)| one.name == container.name);
    match (container.status, container.exit_code) {
        (ContainerStatus::Running, _) => {
            let ran = real.next().is_some();
            (!ran).then(|| {
                format!(
                    "container {} is reported as RUNNING, but never started",
                    container.name
                )
            })
        }
        (ContainerStatus::Stopped, Some(code)) => {
            let ends: Vec<_> = real.flat_map(|(_, one)| one.exit_codes.clone()).collect();
            (!ends.contains(&Some(code))).then(|| {
                format!(
                    "container {} is reported with exit code {code}, but its actual exit codes are {ends:?}",
                    container.name
                )
            })
        }
        (ContainerStatus::Pending | ContainerStatus::Stopped, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::Harness;

    #[test]
    fn a_true_report_is_accepted() {
        let mut harness = Harness::checking("I8 reports");
        let task = harness.run_task("w1");
        harness.publish(1);
        harness.container(0, "r1", task, true);
        harness.observe_running(task);
        harness.publish(1);
        harness.container(0, "r1", task, false);
        harness.observe_stopped(task, 0);
        harness.publish(1);
        harness.assert_holds();
    }

    #[test]
    fn a_task_that_runs_without_a_container_is_found() {
        let mut harness = Harness::checking("I8 reports");
        let task = harness.run_task("w1");
        harness.observe_running(task);
        harness.publish(1);
        harness.assert_violated("never started");
    }

    #[test]
    fn an_exit_code_that_nobody_saw_is_found() {
        let mut harness = Harness::checking("I8 reports");
        let task = harness.run_task("w1");
        harness.container(0, "r1", task, true);
        harness.container(0, "r1", task, false);
        harness.observe_stopped(task, 9);
        harness.publish(1);
        harness.assert_violated("reported with exit code 9");
    }
}
