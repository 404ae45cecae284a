//! Invariant I8: a task's status never moves backwards as the log index increases, and all responses at one index agree on it.

use std::collections::BTreeMap;

use quorate_core::ids::NodeId;

use super::{Context, Invariant, Seen};
use crate::history::{Call, last_part};

/// The statuses of an ECS task, in lifecycle order.
const LIFECYCLE: [&str; 8] = [
    "PROVISIONING",
    "PENDING",
    "ACTIVATING",
    "RUNNING",
    "DEACTIVATING",
    "STOPPING",
    "DEPROVISIONING",
    "STOPPED",
];

/// Collects every observed status of each task, and checks their order when the run ends.
#[derive(Default)]
pub struct Status {
    tasks: BTreeMap<String, Vec<Observation>>,
}

/// A task's status in one response. The field order matters: observations sort by log index, then by the fields that may only increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Observation {
    index: u64,
    last: usize,
    is_to_stop: bool,
    call: u64,
    node: NodeId,
    at_us: u64,
}

impl Invariant for Status {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Answer(call) => self.on_response(call),
            Seen::Ended => self.check(context),
            Seen::Event(_) | Seen::Status(_) => {}
        }
    }
}

impl Status {
    fn on_response(&mut self, call: &Call) {
        let (Some(index), Some(output)) = (call.index, call.output()) else {
            return;
        };
        let several = output["tasks"].as_array().into_iter().flatten();
        for shown in several.chain([&output["task"]]) {
            let text = |member: &str| shown[member].as_str();
            let last =
                text("lastStatus").and_then(|last| LIFECYCLE.iter().position(|one| *one == last));
            if let (Some(arn), Some(last)) = (text("taskArn"), last) {
                let observation = Observation {
                    index,
                    last,
                    is_to_stop: shown["desiredStatus"] == "STOPPED",
                    call: call.id,
                    node: call.node,
                    at_us: call.ended_us,
                };
                let observations = self.tasks.entry(last_part(arn).to_owned()).or_default();
                observations.push(observation);
            }
        }
    }

    fn check(&mut self, context: &mut Context<'_>) {
        for (task, mut observations) in std::mem::take(&mut self.tasks) {
            observations.sort_unstable();
            for pair in observations.windows(2) {
                let [before, after] = pair else { continue };
                context.count_check();
                let is_back = after.last < before.last || before.is_to_stop && !after.is_to_stop;
                let is_conflicting = before.index == after.index
                    && (before.last, before.is_to_stop) != (after.last, after.is_to_stop);
                if is_back || is_conflicting {
                    context.at_us = after.at_us.max(before.at_us);
                    let text = format!(
                        "task {task} is {} at index {} (call {}) but {} at index {} (call {})",
                        describe(before),
                        before.index,
                        before.call,
                        describe(after),
                        after.index,
                        after.call
                    );
                    context.broken(after.node, text);
                }
            }
        }
    }
}

fn describe(observation: &Observation) -> String {
    let desired = if observation.is_to_stop {
        "STOPPED"
    } else {
        "RUNNING"
    };
    format!("{} (desired {desired})", LIFECYCLE[observation.last])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    fn observe(harness: &mut Harness, index: u64, last: &str, desired: &str) {
        let task =
            json!({ "taskArn": "task/default/7", "lastStatus": last, "desiredStatus": desired });
        harness.complete_call(
            1,
            "DescribeTasks",
            json!({}),
            index,
            json!({ "tasks": [task] }),
        );
    }

    #[test]
    fn responses_may_arrive_out_of_order() {
        let mut harness = Harness::new(Status::default());
        observe(&mut harness, 3, "PENDING", "RUNNING");
        observe(&mut harness, 9, "STOPPED", "STOPPED");
        observe(&mut harness, 5, "RUNNING", "RUNNING");
        observe(&mut harness, 5, "RUNNING", "RUNNING");
        harness.end();
        harness.assert_kept();
    }

    #[test]
    fn a_task_that_goes_back_is_found() {
        let mut harness = Harness::new(Status::default());
        observe(&mut harness, 3, "STOPPED", "STOPPED");
        observe(&mut harness, 5, "RUNNING", "STOPPED");
        harness.end();
        harness.assert_broken("is STOPPED (desired STOPPED) at index 3 (call 0) but RUNNING");
    }

    #[test]
    fn conflicting_responses_at_one_index_are_found() {
        let mut harness = Harness::new(Status::default());
        observe(&mut harness, 5, "PENDING", "RUNNING");
        observe(&mut harness, 5, "RUNNING", "RUNNING");
        harness.end();
        harness
            .assert_broken("at index 5 (call 0) but RUNNING (desired RUNNING) at index 5 (call 1)");
    }
}
