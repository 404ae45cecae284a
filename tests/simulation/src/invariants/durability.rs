//! I1: a change that was acknowledged to a client or published by any node survives every failure.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_core::ids::{ClusterName, DefinitionId, InstanceId, TaskId};
use quorate_core::state::{
    DefinitionStatus, DesiredStatus, InstanceStatus, TaskStatus, WaitingTask,
};
use quorate_judge::history::{Call, last_part};
use serde_json::Value;

use super::{Answered, Context, Invariant, Seen, Step};

/// Checks that acknowledged writes and published objects are never lost.
#[derive(Default)]
pub(super) struct Durability {
    /// The facts that responses have acknowledged.
    acknowledged: BTreeSet<Fact>,
    /// Every task that a state ever held.
    tasks: BTreeSet<TaskId>,
    /// The tasks that were deleted from the state after their retention period.
    forgotten: BTreeSet<TaskId>,
}

/// Something that, once true, stays true.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    ClusterExists(ClusterName),
    DefinitionExists(DefinitionId),
    DefinitionEnded(DefinitionId),
    TaskExists(TaskId),
    TaskToldToStop(TaskId),
    InstanceEnded(InstanceId),
}

/// The last status of a task, whether it is placed or waiting for capacity.
fn last(state: &State, id: &TaskId) -> Option<TaskStatus> {
    let waiting = state.waiting_task(id).map(WaitingTask::last);
    state.task(id).map(|task| task.last).or(waiting)
}

/// The desired status of a task, whether it is placed or waiting for capacity.
fn wanted(state: &State, id: &TaskId) -> Option<DesiredStatus> {
    let waiting = state.waiting_task(id).map(WaitingTask::desired);
    state.task(id).map(|task| task.desired).or(waiting)
}

impl Invariant for Durability {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Step(step) => self.on_step(step, context),
            Seen::Answer(answered) => self.on_response(answered, context),
            Seen::Ended => self.check_final_states(context),
            Seen::Event(_) | Seen::Published(_) | Seen::Status(_) => {}
        }
    }
}

impl Durability {
    fn on_response(&mut self, answered: &Answered, context: &mut Context<'_>) {
        let Some(state) = context.timeline.newest() else {
            return;
        };
        let facts = facts(&answered.call);
        let lost = facts.iter().find(|fact| !self.holds(fact, state)).cloned();
        self.acknowledged.extend(facts);
        if let Some(fact) = lost {
            let (id, index) = (answered.call.id, state.applied_index());
            context.broken(
                answered.call.node,
                format!("call {id} acknowledged {fact:?}, which does not hold at index {index}"),
            );
        }
    }

    fn holds(&self, fact: &Fact, state: &State) -> bool {
        let is_gone = |id: &TaskId| self.forgotten.contains(id);
        match fact {
            Fact::ClusterExists(name) => state.cluster(name).is_some(),
            Fact::DefinitionExists(id) => state.definition(id).is_some(),
            Fact::DefinitionEnded(id) => state
                .definition(id)
                .is_some_and(|one| one.status == DefinitionStatus::Inactive),
            Fact::TaskExists(id) => wanted(state, id).is_some() || is_gone(id),
            Fact::TaskToldToStop(id) => {
                is_gone(id) || wanted(state, id) == Some(DesiredStatus::Stopped)
            }
            Fact::InstanceEnded(id) => state
                .instance(id)
                .is_some_and(|one| one.status == InstanceStatus::Inactive),
        }
    }

    /// Checks that no object disappears or returns from INACTIVE. A STOPPED task may be deleted, and a step of several entries
    /// may both stop and delete a task.
    fn on_step(&mut self, step: &Step, context: &mut Context<'_>) {
        let Step {
            before,
            after,
            touched,
        } = step;
        let one_entry = after.applied_index() == before.applied_index() + 1;
        for id in &touched.tasks {
            self.tasks.insert(*id);
            if let (Some(last), None) = (last(before, id), last(after, id)) {
                self.forgotten.insert(*id);
                if one_entry && last != TaskStatus::Stopped {
                    let last = last.as_str();
                    context.broken(None, format!("task {id} disappeared while it was {last}"));
                }
            }
        }
        for name in touched
            .clusters
            .iter()
            .filter(|name| after.cluster(name).is_none())
        {
            context.broken(None, format!("cluster {name} disappeared"));
        }
        for id in &touched.definitions {
            let status = |state: &State| state.definition(id).map(|one| one.status);
            match (status(before), status(after)) {
                (Some(_), None) => {
                    context.broken(None, format!("task definition {id} disappeared"));
                }
                (Some(DefinitionStatus::Inactive), Some(DefinitionStatus::Active)) => {
                    context.broken(None, format!("task definition {id} is ACTIVE again"));
                }
                _ => {}
            }
        }
        for id in &touched.instances {
            let status = |state: &State| state.instance(id).map(|one| one.status);
            match (status(before), status(after)) {
                (Some(_), None) => context.broken(None, format!("instance {id} disappeared")),
                (
                    Some(InstanceStatus::Inactive),
                    Some(InstanceStatus::Active | InstanceStatus::Draining),
                ) => {
                    context.broken(None, format!("instance {id} is back from INACTIVE"));
                }
                _ => {}
            }
        }
    }

    /// Checks at the end that every running node has all acknowledged facts and has reached the newest published index.
    fn check_final_states(&self, context: &mut Context<'_>) {
        let nodes: Vec<_> = context.views.keys().copied().collect();
        for node in nodes {
            let Some(state) = context.timeline.current(node) else {
                continue;
            };
            let (here, reached) = (state.applied_index(), context.timeline.reached());
            let lost = self
                .acknowledged
                .iter()
                .find(|fact| !self.holds(fact, state));
            let text = match lost {
                Some(fact) => format!(
                    "{fact:?} was acknowledged, but does not hold at the final index {here}"
                ),
                None if here < reached => {
                    format!("the node ends at index {here}, but index {reached} was published")
                }
                None => continue,
            };
            context.broken(node, text);
        }
    }
}

/// The facts that a call's response acknowledges.
fn facts(call: &Call) -> Vec<Fact> {
    let Some(output) = call.output() else {
        return Vec::new();
    };
    let id = |arn: &Value| last_part(arn.as_str().unwrap_or_default()).to_owned();
    let task = |one: &Value| id(&one["taskArn"]).parse().ok();
    let definition = || {
        id(&output["taskDefinition"]["taskDefinitionArn"])
            .parse()
            .ok()
    };
    let tasks = output["tasks"].as_array().into_iter().flatten();
    let fact = match call.operation.as_str() {
        "CreateCluster" | "DeleteCluster" => id(&output["cluster"]["clusterArn"])
            .parse()
            .ok()
            .map(Fact::ClusterExists),
        "RegisterTaskDefinition" => definition().map(Fact::DefinitionExists),
        "DeregisterTaskDefinition" => definition().map(Fact::DefinitionEnded),
        "RunTask" | "StartTask" => return tasks.filter_map(task).map(Fact::TaskExists).collect(),
        "StopTask" => task(&output["task"]).map(Fact::TaskToldToStop),
        "DeregisterContainerInstance" => {
            let arn = &output["containerInstance"]["containerInstanceArn"];
            id(arn).parse().ok().map(Fact::InstanceEnded)
        }
        _ => None,
    };
    fact.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::harness::{Harness, view};

    #[test]
    fn what_was_told_and_stays_is_accepted() {
        let mut harness = Harness::checking("I1 durability");
        let run = harness.call(1, "RunTask", json!({}));
        let task = harness.run_task("w1");
        harness.publish(1);
        harness.answer(
            run,
            200,
            json!({ "tasks": [{ "taskArn": task.to_string() }] }),
        );
        let stop = harness.call(1, "StopTask", json!({}));
        harness.stop_task(task);
        harness.publish(1);
        harness.answer(
            stop,
            200,
            json!({ "task": { "taskArn": task.to_string() } }),
        );
        harness.observe_stopped(task, 0);
        harness.publish(1);
        harness.forget(task);
        harness.publish(1);
        harness.status(view(1, harness.index()));
        harness.end();
        harness.assert_holds();
    }

    #[test]
    fn an_acknowledged_task_that_no_state_holds_is_found() {
        let mut harness = Harness::checking("I1 durability");
        let run = harness.call(1, "RunTask", json!({}));
        harness.answer(
            run,
            200,
            json!({ "tasks": [{ "taskArn": "00000000000000000000000000000abc" }] }),
        );
        harness.assert_violated("acknowledged TaskExists");
    }

    #[test]
    fn a_running_task_that_disappears_is_found() {
        let mut harness = Harness::checking("I1 durability");
        let before = harness.state();
        harness.run_task("w1");
        harness.publish(1);
        harness.replace(&before);
        harness.publish(1);
        harness.assert_violated("disappeared while it was PENDING");
    }

    #[test]
    fn a_revision_or_a_cluster_that_disappears_is_found() {
        let mut harness = Harness::checking("I1 durability");
        let before = harness.state();
        harness.register("web", "d2");
        harness.create_cluster("c0");
        harness.publish(1);
        harness.replace(&before);
        harness.publish(1);
        harness.assert_violated("task definition web:2 disappeared");
        harness.assert_violated("cluster c0 disappeared");
    }

    #[test]
    fn a_node_that_ends_with_less_is_found() {
        let mut harness = Harness::checking("I1 durability");
        harness.publish(2);
        harness.run_task("w1");
        harness.publish(1);
        harness.status(view(1, harness.index()));
        harness.status(view(2, harness.index() - 1));
        harness.end();
        harness.assert_violated("ends at index");
    }
}
