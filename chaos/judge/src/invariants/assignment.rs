//! Invariant I5: a task is assigned once and never moves to another container instance.

use std::collections::HashMap;

use quorate_core::ids::NodeId;

use super::{Context, Invariant, Seen};
use crate::history::{ContainerNow, What, last_part};

/// Checks that all responses and container starts agree on a task's instance, and that its containers have the same fencing token.
#[derive(Default)]
pub struct Assignment {
    /// The instance of each task, by task id.
    instances: HashMap<String, String>,
    /// The fencing token of each task's containers, by task id.
    fencing: HashMap<String, u64>,
}

impl Invariant for Assignment {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => {
                if let What::Container {
                    host,
                    instance,
                    task,
                    fencing,
                    now: ContainerNow::Started,
                    ..
                } = &event.what
                {
                    let how = format!("h{host} starts a container for");
                    self.place(task, instance, (None, &how), context);
                    let known = *self.fencing.entry(task.clone()).or_insert(*fencing);
                    if known != *fencing {
                        let text = format!(
                            "task {task} was assigned twice, at log indexes {known} and {fencing}"
                        );
                        context.broken(None, text);
                    }
                }
            }
            Seen::Answer(call) => {
                let tasks = call.output().and_then(|output| output["tasks"].as_array());
                for task in tasks.into_iter().flatten() {
                    let id = |member: &str| task[member].as_str().map(last_part);
                    if let (Some(task), Some(instance)) =
                        (id("taskArn"), id("containerInstanceArn"))
                    {
                        let how = format!("call {} shows", call.id);
                        self.place(task, instance, (Some(call.node), &how), context);
                    }
                }
            }
            Seen::Status(_) | Seen::Ended => {}
        }
    }

    fn looks_at_hosts(&self) -> bool {
        true
    }
}

impl Assignment {
    fn place(
        &mut self,
        task: &str,
        instance: &str,
        (node, how): (Option<NodeId>, &str),
        context: &mut Context<'_>,
    ) {
        context.count_check();
        let Some(known) = self.instances.get(task) else {
            self.instances.insert(task.to_owned(), instance.to_owned());
            return;
        };
        if known != instance {
            let text = format!("{how} task {task} on {instance}, but the task was on {known}");
            context.broken(node, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    fn observe(harness: &mut Harness, instance: &str) {
        let task = json!({ "taskArn": "task/default/t1", "containerInstanceArn": format!("container-instance/default/{instance}") });
        harness.complete_call(1, "DescribeTasks", json!({}), 3, json!({ "tasks": [task] }));
    }

    #[test]
    fn a_task_that_stays_where_it_is_passes() {
        let mut harness = Harness::new(Assignment::default());
        observe(&mut harness, "mi-1");
        harness.container(0, "r1", "t1", true);
        observe(&mut harness, "mi-1");
        harness.assert_kept();
    }

    #[test]
    fn a_task_that_moves_is_found() {
        let mut harness = Harness::new(Assignment::default());
        observe(&mut harness, "mi-1");
        observe(&mut harness, "mi-2");
        harness.assert_broken("task t1 on mi-2, but the task was on mi-1");
    }

    #[test]
    fn a_container_on_another_instance_is_found() {
        let mut harness = Harness::new(Assignment::default());
        observe(&mut harness, "mi-2");
        harness.container(0, "r1", "t1", true);
        harness.assert_broken("h0 starts a container for task t1 on mi-1");
    }
}
