//! I15: a retried request takes effect only once, and a request that was definitely rejected has no effect.
//!
//! Clients give each request a unique mark, so that its effects can be counted. Tasks carry the mark in `startedBy`, and task
//! definition revisions carry it in the tag `attempt`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::ids::{DefinitionId, TaskId};
use quorate_core::state::RegisteredDefinition;
use quorate_judge::history::{Call, Event};

use super::{Answered, Context, Invariant, Seen, Step};

/// The tag that holds the mark of a `RegisterTaskDefinition` request.
pub const ATTEMPT: &str = "attempt";

/// Counts the tasks and revisions that each request created.
#[derive(Default)]
pub(super) struct Idempotency {
    /// For each mark, the number of tasks requested and the tasks created.
    requests: BTreeMap<String, TaskRequest>,
    /// For each mark, the revisions created.
    revisions: BTreeMap<String, BTreeSet<DefinitionId>>,
    /// The marks of requests whose response said that nothing was changed.
    rejected: BTreeSet<String>,
}

#[derive(Default)]
struct TaskRequest {
    count: usize,
    tasks: BTreeSet<TaskId>,
}

impl Invariant for Idempotency {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Step(step) => self.on_step(step, context),
            Seen::Event(event) => self.begin(event),
            Seen::Answer(answered) => self.on_response(answered, context),
            Seen::Published(_) | Seen::Status(_) | Seen::Ended => {}
        }
    }
}

impl Idempotency {
    fn begin(&mut self, event: &Event) {
        let Some(call) = Call::begun(event) else {
            return;
        };
        let mark = call.text("startedBy");
        if let Some(count) = count_of(&call).filter(|_| !mark.is_empty()) {
            let request = self.requests.entry(mark.to_owned()).or_default();
            request.count = request.count.max(count);
        }
    }

    fn on_step(&mut self, step: &Step, context: &mut Context<'_>) {
        for task in step
            .touched
            .tasks
            .iter()
            .filter_map(|id| step.after.task(id))
        {
            // Skip tasks that no client in this history requested.
            let Some(request) = self.requests.get_mut(&task.started_by) else {
                continue;
            };
            request.tasks.insert(task.id);
            if request.tasks.len() > request.count {
                let text = format!(
                    "{} asked for {} tasks, but created {:?}",
                    task.started_by, request.count, request.tasks
                );
                context.broken(None, text);
            }
            if self.rejected.contains(&task.started_by) {
                context.broken(
                    None,
                    format!(
                        "{} was told that nothing was changed, but it created task {}",
                        task.started_by, task.id
                    ),
                );
            }
        }
        for definition in step
            .touched
            .definitions
            .iter()
            .filter_map(|id| step.after.definition(id))
        {
            self.on_definition(definition, context);
        }
    }

    fn on_definition(&mut self, definition: &RegisteredDefinition, context: &mut Context<'_>) {
        let Some(tag) = definition.tags.iter().find(|tag| tag.key == ATTEMPT) else {
            return;
        };
        let all = self.revisions.entry(tag.value.clone()).or_default();
        all.insert(definition.id.clone());
        if all.len() > 1 {
            context.broken(
                None,
                format!(
                    "one call, {}, created several revisions: {all:?}",
                    tag.value
                ),
            );
        }
        if self.rejected.contains(&tag.value) {
            context.broken(
                None,
                format!(
                    "{} was told that nothing was changed, but it created {}",
                    tag.value, definition.id
                ),
            );
        }
    }

    fn on_response(&mut self, answered: &Answered, context: &mut Context<'_>) {
        let call = &answered.call;
        // If the request has a client token, another attempt may have succeeded.
        let has_token = call.operation == "RunTask" && !call.text("clientToken").is_empty();
        if !has_token && call.is_void() {
            self.on_rejection(call, context);
        }
    }

    /// Records that a request's only attempt was rejected, and checks that it created nothing.
    fn on_rejection(&mut self, call: &Call, context: &mut Context<'_>) {
        let mark = match count_of(call) {
            Some(_) => call.text("startedBy"),
            None => attempt_of(call),
        };
        if mark.is_empty() {
            return;
        }
        self.rejected.insert(mark.to_owned());
        let tasks = self
            .requests
            .get(mark)
            .map_or(0, |request| request.tasks.len());
        let revisions = self.revisions.get(mark).map_or(0, BTreeSet::len);
        if tasks + revisions > 0 {
            let text = format!(
                "call {} was told that nothing was changed, but request {mark} took effect",
                call.id
            );
            context.broken(call.node, text);
        }
    }
}

/// How many tasks a call asks for, if it asks for any.
fn count_of(call: &Call) -> Option<usize> {
    let count = match call.operation.as_str() {
        "RunTask" => call.body["count"].as_u64().unwrap_or(1),
        "StartTask" => return call.body["containerInstances"].as_array().map(Vec::len),
        _ => return None,
    };
    usize::try_from(count).ok()
}

fn attempt_of(call: &Call) -> &str {
    let tags = call.body["tags"].as_array().into_iter().flatten();
    let mark = tags
        .filter(|tag| tag["key"] == ATTEMPT)
        .find_map(|tag| tag["value"].as_str());
    mark.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::harness::Harness;

    #[test]
    fn a_request_that_is_sent_twice_and_carried_out_once_is_accepted() {
        let mut harness = Harness::checking("I15 wishes");
        ask(&mut harness, "w1", "t1");
        ask(&mut harness, "w1", "t1");
        harness.run_task("w1");
        harness.publish(1);
        harness.assert_holds();
    }

    fn ask(harness: &mut Harness, mark: &str, token: &str) -> u64 {
        harness.call(
            1,
            "RunTask",
            json!({ "startedBy": mark, "count": 1, "clientToken": token }),
        )
    }

    #[test]
    fn a_request_that_was_carried_out_twice_is_found() {
        let mut harness = Harness::checking("I15 wishes");
        ask(&mut harness, "w1", "t1");
        harness.run_task("w1");
        harness.publish(1);
        harness.run_task("w1");
        harness.publish(1);
        harness.assert_violated("w1 asked for 1 tasks");
    }

    #[test]
    fn what_was_said_to_have_come_to_nothing_and_is_there_is_found() {
        let mut harness = Harness::checking("I15 wishes");
        let call = harness.call(1, "RunTask", json!({ "startedBy": "w1", "count": 1 }));
        harness.answer(
            call,
            500,
            json!({ "__type": "ServerException", "message": "Nothing was changed; try again." }),
        );
        harness.run_task("w1");
        harness.publish(1);
        harness.assert_violated("w1 was told that nothing was changed");
    }

    #[test]
    fn a_call_that_registers_twice_is_found() {
        let mut harness = Harness::checking("I15 wishes");
        harness.register("web", "w5");
        harness.register("web", "w5");
        harness.publish(1);
        harness.assert_violated("one call, w5");
    }
}
