//! I5: a task is assigned exactly once, to one instance, and only that instance runs it.

use std::collections::BTreeMap;

use quorate_core::ids::{InstanceId, TaskId};
use quorate_core::state::Task;
use quorate_judge::history::{ContainerNow, What};

use super::{Context, Invariant, Seen, Step};

/// Checks that assignments never change and that each started container matches its task's assignment.
#[derive(Default)]
pub(super) struct Assignment {
    /// The instance and assignment index of every task seen, including tasks that the state has since deleted.
    tasks: BTreeMap<TaskId, (InstanceId, u64)>,
}

impl Invariant for Assignment {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Step(step) => self.on_step(step, context),
            Seen::Event(event) => self.check_container(&event.what, context),
            Seen::Answer(_) | Seen::Published(_) | Seen::Status(_) | Seen::Ended => {}
        }
    }
}

impl Assignment {
    fn on_step(&mut self, step: &Step, context: &mut Context<'_>) {
        for id in &step.touched.tasks {
            let Some(task) = step.after.task(id) else {
                continue;
            };
            let assigned = (task.instance, task.assigned_index);
            match (self.tasks.get(id), step.before.task(id)) {
                (Some(known), _) if *known != assigned => {
                    let text =
                        format!("task {id} changed its assignment from {known:?} to {assigned:?}");
                    context.broken(None, text);
                }
                (Some(_), None) => {
                    context.broken(None, format!("task {id} was deleted and has reappeared"));
                }
                (Some(_), Some(before)) => check_immutable_fields(before, task, context),
                (None, _) => {
                    let (low, high) = (step.before.applied_index(), step.after.applied_index());
                    if !(low + 1..=high).contains(&task.assigned_index) {
                        let text = format!(
                            "task {id} first appears at index {high}, but its assignment index is {}",
                            assigned.1
                        );
                        context.broken(None, text);
                    }
                    self.tasks.insert(*id, assigned);
                }
            }
        }
    }

    /// Checks that a started container has the instance and fencing index of its task's assignment.
    fn check_container(&self, what: &What, context: &mut Context<'_>) {
        let What::Container {
            host,
            id,
            instance,
            task,
            fencing,
            now: ContainerNow::Started,
            ..
        } = what
        else {
            return;
        };
        let known = task
            .parse()
            .ok()
            .and_then(|task: TaskId| self.tasks.get(&task));
        let fits = known.is_some_and(|(assigned_to, index)| {
            assigned_to.to_string() == *instance && index == fencing
        });
        if !fits {
            let text = format!(
                "h{host} runs container {id} of task {task} for {instance} with fencing index {fencing}, but the task's assignment is {known:?}"
            );
            context.broken(None, text);
        }
    }
}

/// Checks that the fields which are set at assignment never change.
fn check_immutable_fields(before: &Task, after: &Task, context: &mut Context<'_>) {
    let immutable = |task: &Task| {
        let names: Vec<_> = task
            .containers
            .iter()
            .map(|one| (one.id, one.name.clone()))
            .collect();
        let (cluster, definition) = (task.cluster.clone(), task.definition.clone());
        (
            cluster,
            definition,
            task.incarnation,
            task.created_at,
            task.reserved.clone(),
            task.started_by.clone(),
            names,
        )
    };
    if immutable(before) != immutable(after) {
        let text = format!(
            "the immutable fields of task {} changed from {:?} to {:?}",
            before.id,
            immutable(before),
            immutable(after)
        );
        context.broken(None, text);
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::Harness;

    #[test]
    fn a_task_that_lives_and_ends_where_it_was_put_is_accepted() {
        let mut harness = Harness::checking("I5 assignment");
        let task = harness.run_task("w1");
        harness.publish(1);
        harness.container(0, "r1", task, true);
        harness.observe_running(task);
        harness.publish(1);
        harness.observe_stopped(task, 0);
        harness.publish(2);
        harness.assert_holds();
    }

    #[test]
    fn a_task_on_another_instance_is_found() {
        let mut harness = Harness::checking("I5 assignment");
        harness.run_task("w1");
        harness.publish(1);
        harness.forge_tasks(|task| task.assigned_index += 1);
        harness.publish(1);
        harness.assert_violated("changed its assignment");
    }

    #[test]
    fn a_container_on_a_host_that_the_task_is_not_on_is_found() {
        let mut harness = Harness::checking("I5 assignment");
        let task = harness.run_task("w1");
        harness.publish(1);
        harness.container_for(1, "r1", task, "mi-00000000000000099", harness.index());
        harness.assert_violated("h1 runs container r1");
    }

    #[test]
    fn a_task_that_comes_back_after_it_was_forgotten_is_found() {
        let mut harness = Harness::checking("I5 assignment");
        let task = harness.run_task("w1");
        harness.publish(1);
        let with_it = harness.state();
        harness.observe_running(task);
        harness.observe_stopped(task, 0);
        harness.forget(task);
        harness.publish(1);
        harness.replace(&with_it);
        harness.publish(1);
        harness.assert_violated("deleted and has reappeared");
    }
}
