//! Invariant I16: the revision numbers of a task definition family increase with each registration and are never reused.

use std::collections::BTreeMap;

use quorate_core::ids::{DefinitionId, Family};

use super::{Context, Invariant, Seen};
use crate::history::{Call, Event, last_part};

/// Checks the revision numbers that `RegisterTaskDefinition` returns.
#[derive(Default)]
pub struct Revisions {
    /// The highest revision of each family that was returned to any client.
    returned: BTreeMap<Family, u64>,
    /// The id of the call that received each revision.
    owners: BTreeMap<DefinitionId, u64>,
    /// For each pending call, the family's highest returned revision when the call was sent.
    floors: BTreeMap<u64, u64>,
}

impl Invariant for Revisions {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => self.begin(event),
            Seen::Answer(call) => self.on_response(call, context),
            Seen::Status(_) | Seen::Ended => {}
        }
    }
}

impl Revisions {
    fn begin(&mut self, event: &Event) {
        let call = Call::begun(event).filter(|call| call.operation == "RegisterTaskDefinition");
        if let Some(call) = call
            && let Ok(family) = call.text("family").parse()
        {
            self.floors.insert(
                call.id,
                self.returned.get(&family).copied().unwrap_or_default(),
            );
        }
    }

    fn on_response(&mut self, call: &Call, context: &mut Context<'_>) {
        let Some(floor) = self.floors.remove(&call.id) else {
            return;
        };
        let arn = call
            .output()
            .and_then(|output| output["taskDefinition"]["taskDefinitionArn"].as_str());
        let Some(id) = arn.and_then(|arn| last_part(arn).parse::<DefinitionId>().ok()) else {
            return;
        };
        context.count_check();
        if id.revision <= floor {
            let text = format!(
                "call {} was given {id}, though revision {floor} was given before it was sent",
                call.id
            );
            context.broken(call.node, text);
        }
        if let Some(owner) = self.owners.insert(id.clone(), call.id) {
            context.broken(
                call.node,
                format!("{id} was given to call {owner} and to call {}", call.id),
            );
        }
        let returned = self.returned.entry(id.family).or_default();
        *returned = (*returned).max(id.revision);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    fn register(harness: &mut Harness, call: u64, revision: u64) {
        let arn = format!("arn:aws:ecs:us-east-1:000000000000:task-definition/web:{revision}");
        harness.answer(
            call,
            200,
            json!({ "taskDefinition": { "taskDefinitionArn": arn } }),
        );
    }

    #[test]
    fn revisions_that_rise_are_right_also_out_of_order_while_calls_overlap() {
        let mut harness = Harness::new(Revisions::default());
        let calls =
            [(); 2].map(|()| harness.call(1, "RegisterTaskDefinition", json!({ "family": "web" })));
        register(&mut harness, calls[0], 3);
        register(&mut harness, calls[1], 2);
        harness.assert_kept();
    }

    #[test]
    fn a_later_call_with_a_lower_revision_is_found() {
        let mut harness = Harness::new(Revisions::default());
        let first = harness.call(1, "RegisterTaskDefinition", json!({ "family": "web" }));
        register(&mut harness, first, 5);
        let second = harness.call(1, "RegisterTaskDefinition", json!({ "family": "web" }));
        register(&mut harness, second, 4);
        harness.assert_broken("was given before it was sent");
    }

    #[test]
    fn one_revision_for_two_calls_is_found() {
        let mut harness = Harness::new(Revisions::default());
        let calls =
            [(); 2].map(|()| harness.call(1, "RegisterTaskDefinition", json!({ "family": "web" })));
        calls
            .into_iter()
            .for_each(|call| register(&mut harness, call, 2));
        harness.assert_broken("web:2 was given to call");
    }
}
