//! Invariant I15, idempotency: a retried request takes effect only once. Test clients put a unique request id in `startedBy`.

use std::collections::{BTreeSet, HashMap};

use super::{Context, Invariant, Seen};
use crate::history::{Call, last_part};

/// Checks that a `RunTask` request never results in more tasks than it asked for.
#[derive(Default)]
pub struct Idempotency {
    /// The requested count and the observed task ids, keyed by `startedBy`.
    requests: HashMap<String, (u64, BTreeSet<String>)>,
}

impl Invariant for Idempotency {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => {
                let call = Call::begun(event).filter(|call| call.operation == "RunTask");
                if let Some(call) = call.filter(|call| !call.text("startedBy").is_empty()) {
                    let count = call.body["count"].as_u64().unwrap_or(1);
                    let request = self.requests.entry(call.text("startedBy").to_owned());
                    let request = request.or_default();
                    request.0 = request.0.max(count);
                }
            }
            Seen::Answer(call) => self.on_response(call, context),
            Seen::Status(_) | Seen::Ended => {}
        }
    }
}

impl Idempotency {
    fn on_response(&mut self, call: &Call, context: &mut Context<'_>) {
        let tasks = call.output().and_then(|output| output["tasks"].as_array());
        for task in tasks.into_iter().flatten() {
            let text = |member: &str| task[member].as_str().unwrap_or_default();
            // Ignore tasks that no client in this history started.
            let Some((count, tasks)) = self.requests.get_mut(text("startedBy")) else {
                continue;
            };
            context.count_check();
            let is_new = tasks.insert(last_part(text("taskArn")).to_owned());
            if is_new && tasks.len() as u64 > *count {
                let mark = text("startedBy");
                let text = format!("request {mark} asked for {count} tasks, but started {tasks:?}");
                context.broken(call.node, text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    fn observe(harness: &mut Harness, task: &str) {
        let task = json!({ "taskArn": task, "startedBy": "w1" });
        harness.complete_call(1, "DescribeTasks", json!({}), 3, json!({ "tasks": [task] }));
    }

    #[test]
    fn a_retry_that_takes_effect_once_passes() {
        let mut harness = Harness::new(Idempotency::default());
        for _ in 0..2 {
            harness.call(1, "RunTask", json!({ "startedBy": "w1", "count": 1 }));
            observe(&mut harness, "t1");
        }
        harness.assert_kept();
    }

    #[test]
    fn a_request_that_takes_effect_twice_is_found() {
        let mut harness = Harness::new(Idempotency::default());
        harness.call(1, "RunTask", json!({ "startedBy": "w1", "count": 1 }));
        observe(&mut harness, "t1");
        observe(&mut harness, "t2");
        harness.assert_broken("w1 asked for 1 tasks");
    }
}
