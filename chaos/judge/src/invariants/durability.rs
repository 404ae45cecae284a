//! Invariant I1 (durability): a resource that was returned to a client is never lost.

use std::collections::HashMap;

use super::{Context, Invariant, Seen};
use crate::history::{Call, Event, What, last_part};

/// STOPPED tasks are deleted after an hour, so a task that was first seen about that long ago may be missing.
const TASKS_KEPT_US: u64 = 3_500_000_000;

/// Checks that a resource seen at one log index is not reported as `MISSING` at the same index or a later one.
#[derive(Default)]
pub struct Durability {
    /// For each resource, the lowest log index at which it existed, and when a client first saw it.
    returned: HashMap<String, (u64, u64)>,
    /// For each resource, the highest log index at which it was missing, and the call that reported this.
    missed: HashMap<String, (u64, u64)>,
    /// Whether a clock fault was injected. A clock that jumps forward can make stopped tasks expire early.
    has_jumped: bool,
}

impl Invariant for Durability {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => self.on_event(event),
            Seen::Answer(call) => self.on_response(call, context),
            Seen::Status(_) | Seen::Ended => {}
        }
    }
}

impl Durability {
    fn on_event(&mut self, event: &Event) {
        if let What::FaultBegan { action, .. } = &event.what {
            self.has_jumped |= action.contains("clock");
        }
    }

    fn on_response(&mut self, call: &Call, context: &mut Context<'_>) {
        let Some(index) = call.index else {
            return;
        };
        for resource in present(call) {
            context.count_check();
            let missed = self.missed.get(&resource).copied();
            if let Some((at, other)) = missed.filter(|(at, _)| *at >= index) {
                let id = call.id;
                let text = format!(
                    "call {id} returned {resource} at index {index}, but call {other} reported it missing at index {at}"
                );
                context.broken(call.node, text);
            }
            let since = self
                .returned
                .entry(resource)
                .or_insert((index, call.ended_us));
            since.0 = since.0.min(index);
        }
        for resource in missing(call) {
            context.count_check();
            let returned = self.returned.get(&resource).copied();
            let returned =
                returned.filter(|(_, since_us)| !self.may_be_forgotten(&resource, call, *since_us));
            if let Some((at, _)) = returned.filter(|(at, _)| *at <= index) {
                let id = call.id;
                let text = format!(
                    "call {id} reported at index {index} that {resource} is missing, but it existed at index {at}"
                );
                context.broken(call.node, text);
            }
            let missed = self.missed.entry(resource).or_insert((index, call.id));
            *missed = (*missed).max((index, call.id));
        }
    }

    fn may_be_forgotten(&self, resource: &str, call: &Call, since_us: u64) -> bool {
        let is_old = call.ended_us.saturating_sub(since_us) > TASKS_KEPT_US;
        resource.starts_with("task ") && (is_old || self.has_jumped)
    }
}

/// The JSON member names for each kind of resource: the list, a single resource, and the ARN.
const KINDS: [(&str, &str, &str); 4] = [
    ("clusters", "cluster", "clusterArn"),
    ("tasks", "task", "taskArn"),
    ("services", "service", "serviceArn"),
    (
        "containerInstances",
        "containerInstance",
        "containerInstanceArn",
    ),
];

/// The resources that a response contains.
fn present(call: &Call) -> Vec<String> {
    let Some(output) = call.output() else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for (several, one, arn) in KINDS {
        let listed = output[several].as_array().into_iter().flatten();
        let arns = listed
            .chain([&output[one]])
            .filter_map(|shown| shown[arn].as_str());
        found.extend(arns.map(|arn| named(one, arn)));
    }
    if let Some(arn) = output["taskDefinition"]["taskDefinitionArn"].as_str() {
        found.push(named("task definition", arn));
    }
    found
}

/// The resources that a response reports as `MISSING`.
fn missing(call: &Call) -> Vec<String> {
    let kind = KINDS.iter().find(|(several, ..)| {
        let operation = call.operation.strip_prefix("Describe");
        operation.is_some_and(|rest| rest.eq_ignore_ascii_case(several))
    });
    let (Some((_, one, _)), Some(output)) = (kind, call.output()) else {
        return Vec::new();
    };
    let failures = output["failures"].as_array().into_iter().flatten();
    let missing = failures.filter(|failure| failure["reason"] == "MISSING");
    missing
        .filter_map(|failure| failure["arn"].as_str())
        .map(|arn| named(one, arn))
        .collect()
}

fn named(kind: &str, arn: &str) -> String {
    format!("{kind} {}", last_part(arn))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    fn run(harness: &mut Harness, index: u64) {
        let answer = json!({ "tasks": [{ "taskArn": "task/default/7" }] });
        harness.complete_call(1, "RunTask", json!({}), index, answer);
    }

    fn miss(harness: &mut Harness, index: u64) {
        let answer =
            json!({ "tasks": [], "failures": [{ "arn": "task/default/7", "reason": "MISSING" }] });
        harness.complete_call(2, "DescribeTasks", json!({}), index, answer);
    }

    #[test]
    fn what_is_missing_before_it_was_made_passes() {
        let mut harness = Harness::new(Durability::default());
        miss(&mut harness, 3);
        run(&mut harness, 4);
        harness.assert_kept();
    }

    #[test]
    fn an_acknowledged_task_that_is_missing_is_found() {
        let mut harness = Harness::new(Durability::default());
        run(&mut harness, 4);
        miss(&mut harness, 5);
        harness.assert_broken("task 7 is missing, but it existed at index 4");
    }

    #[test]
    fn a_loss_is_found_when_responses_arrive_out_of_order() {
        let mut harness = Harness::new(Durability::default());
        miss(&mut harness, 5);
        run(&mut harness, 4);
        harness.assert_broken("reported it missing at index 5");
    }

    #[test]
    fn a_task_of_long_ago_may_be_forgotten() {
        let mut harness = Harness::new(Durability::default());
        run(&mut harness, 4);
        harness.wait_s(3600);
        miss(&mut harness, 5);
        harness.assert_kept();
    }
}
