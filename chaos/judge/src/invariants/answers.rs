//! Invariant I2 (linearizability), first part: no response is stale.
//!
//! Every response reports the log index of the state that it reflects. The log therefore gives the order of operations, and no
//! search is needed. This module checks that the log order agrees with the real-time order that clients observed.
//! [`super::Registers`] checks that each response has the right content for its index.

use std::collections::HashMap;

use quorate_core::ids::NodeId;

use super::{Context, Invariant, Seen};
use crate::history::{Call, What};

/// Checks that a response's log index is at least as high as that of every response received before the request was sent.
#[derive(Default)]
pub struct Answers {
    newest: Option<Shown>,
    /// For each pending call, the newest state that any client had observed when the call was sent.
    floors: HashMap<u64, Option<Shown>>,
}

/// A log index that a client observed, with the call and the node that returned it.
#[derive(Clone, Copy)]
struct Shown {
    index: u64,
    call: u64,
    node: NodeId,
}

impl Invariant for Answers {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => match &event.what {
                What::Invoke { call, .. } => {
                    self.floors.insert(*call, self.newest);
                }
                What::Unknown { call } | What::NotSent { call } => {
                    self.floors.remove(call);
                }
                _ => {}
            },
            Seen::Answer(call) => self.on_response(call, context),
            Seen::Status(_) | Seen::Ended => {}
        }
    }
}

impl Answers {
    fn on_response(&mut self, call: &Call, context: &mut Context<'_>) {
        let floor = self.floors.remove(&call.id);
        let (Some(floor), Some(index)) = (floor, call.index) else {
            return;
        };
        context.count_check();
        if let Some(floor) = floor.filter(|floor| index < floor.index) {
            let text = format!(
                "call {} ({}) returned stale state at index {index}: before it was sent, call {} to n{} had returned index {}",
                call.id, call.operation, floor.call, floor.node, floor.index
            );
            context.broken(call.node, text);
        }
        if self.newest.is_none_or(|newest| newest.index < index) {
            self.newest = Some(Shown {
                index,
                call: call.id,
                node: call.node,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    #[test]
    fn an_older_state_is_right_while_calls_overlap() {
        let mut harness = Harness::new(Answers::default());
        let early = harness.call(2, "ListTasks", json!({}));
        harness.complete_call(1, "StopTask", json!({}), 9, json!({}));
        harness.answer_at(early, 8, json!({}));
        harness.complete_call(2, "ListTasks", json!({}), 9, json!({}));
        harness.assert_kept();
    }

    #[test]
    fn a_read_at_a_node_that_lags_is_found() {
        let mut harness = Harness::new(Answers::default());
        harness.complete_call(1, "StopTask", json!({}), 9, json!({}));
        harness.complete_call(2, "ListTasks", json!({}), 8, json!({}));
        harness.assert_broken("stale state at index 8: before it was sent, call 0 to n1");
    }
}
