//! I2: reads are linearizable on every node, and each response matches a state that really existed.
//!
//! The log orders all states, so no search is needed. A read is linearizable if it matches a state that was the newest at some
//! time between request and response. A node responds from its own states, and the checker has recorded all of them.

use super::claims::Claim;
use super::{Answered, Context, Invariant, Seen};

/// Compares each response with the states that it may have been read from.
#[derive(Default)]
pub(super) struct Reads;

impl Invariant for Reads {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        if let Seen::Answer(answered) = seen
            && let Some(claim) = Claim::of(&answered.call)
        {
            if claim.is_read {
                check_read(answered, &claim, context);
            } else {
                check_write(answered, &claim, context);
            }
        }
    }
}

/// A read must match a state that its node had during the call, and that is no older than any node's state when the call was sent.
fn check_read(answered: &Answered, claim: &Claim, context: &mut Context<'_>) {
    let fresh = answered
        .shown
        .iter()
        .filter(|index| **index >= answered.floor);
    let mut states = fresh.filter_map(|index| context.timeline.state(*index));
    if states.any(|state| claim.is_true_of(state)) {
        return;
    }
    let older = context
        .timeline
        .between(0, answered.ceiling)
        .find(|state| claim.is_true_of(state));
    let call = &answered.call;
    let asked = format!(
        "call {} ({} {}) at n{}",
        call.id, call.operation, call.body, call.node
    );
    let text = match older {
        Some(state) => format!(
            "{asked} began after index {} was committed, but returned stale index {}; the node had indexes {:?} during the call",
            answered.floor,
            state.applied_index(),
            answered.shown
        ),
        None => {
            let last = answered
                .shown
                .last()
                .and_then(|index| context.timeline.state(*index));
            let against = last.map(|state| claim.against(state)).unwrap_or_default();
            format!("{asked} matches no state; {against}")
        }
    };
    context.broken(call.node, text);
}

/// The response to a write must match some past state. That state may be as old as the first execution of a retried request.
fn check_write(answered: &Answered, claim: &Claim, context: &mut Context<'_>) {
    let mut states = context.timeline.between(0, answered.ceiling);
    if states.any(|state| claim.is_true_of(state)) {
        return;
    }
    let (call, newest) = (&answered.call, context.timeline.newest());
    let against = newest.map(|state| claim.against(state)).unwrap_or_default();
    let text = format!(
        "the response to call {} ({}) matches no state; {against}",
        call.id, call.operation
    );
    context.broken(call.node, text);
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::tests::harness::Harness;

    fn seen(status: &str, running: u64) -> Value {
        let cluster = json!({
            "clusterName": "default", "status": status, "registeredContainerInstancesCount": 1, "runningTasksCount": running,
            "pendingTasksCount": 0,
        });
        json!({ "clusters": [cluster], "failures": [] })
    }

    fn ask(harness: &mut Harness, node: u64) -> u64 {
        harness.call(node, "DescribeClusters", json!({ "clusters": ["default"] }))
    }

    #[test]
    fn a_read_may_show_any_state_of_its_node_since_it_was_asked() {
        let mut harness = Harness::checking("I2 reads");
        harness.publish(2);
        let (early, late) = (ask(&mut harness, 2), ask(&mut harness, 2));
        let task = harness.run_task("w1");
        harness.observe_running(task);
        harness.publish(1);
        harness.publish(2);
        harness.answer(early, 200, seen("ACTIVE", 0));
        harness.answer(late, 200, seen("ACTIVE", 1));
        harness.assert_holds();
    }

    #[test]
    fn a_read_of_a_node_that_lags_is_found() {
        let mut harness = Harness::checking("I2 reads");
        harness.publish(2);
        let task = harness.run_task("w1");
        harness.observe_running(task);
        harness.publish(1);
        let call = ask(&mut harness, 2);
        harness.answer(call, 200, seen("ACTIVE", 0));
        harness.assert_violated("returned stale index");
    }

    #[test]
    fn a_read_of_what_never_was_is_found() {
        let mut harness = Harness::checking("I2 reads");
        let call = ask(&mut harness, 1);
        harness.answer(call, 200, seen("INACTIVE", 0));
        harness.assert_violated("matches no state");
    }

    #[test]
    fn a_failure_to_answer_claims_nothing() {
        let mut harness = Harness::checking("I2 reads");
        let call = ask(&mut harness, 1);
        harness.answer(
            call,
            500,
            json!({ "__type": "ServerException", "message": "No answer." }),
        );
        harness.assert_holds();
    }

    #[test]
    fn a_write_that_shows_what_never_was_is_found() {
        let mut harness = Harness::checking("I2 reads");
        let call = harness.call(1, "CreateCluster", json!({ "clusterName": "c0" }));
        let cluster =
            json!({ "clusterArn": "cluster/c0", "clusterName": "c0", "status": "ACTIVE" });
        harness.answer(call, 200, json!({ "cluster": cluster }));
        harness.assert_violated("matches no state");
    }
}
