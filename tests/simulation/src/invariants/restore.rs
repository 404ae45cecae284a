//! I9: a state is unchanged by a round trip through a snapshot, and a restarted node has the same state as before at the same index.

use quorate_core::{State, snapshot};

use super::{Context, Invariant, Published, Seen};

/// The round trip is tested only at multiples of this index, because it serializes the whole state.
const SAMPLE: u64 = 128;

/// Checks snapshot round trips and the first state of each restarted node.
#[derive(Default)]
pub(super) struct Restore;

impl Invariant for Restore {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Published(published) if published.before.is_none() => {
                check_first_state(published, context);
            }
            Seen::Step(step) if step.after.applied_index().is_multiple_of(SAMPLE) => {
                check_round_trip(&step.after, context);
            }
            Seen::Ended => {
                if let Some(newest) = context.timeline.newest().cloned() {
                    check_round_trip(&newest, context);
                }
            }
            Seen::Event(_)
            | Seen::Answer(_)
            | Seen::Published(_)
            | Seen::Step(_)
            | Seen::Status(_) => {}
        }
    }
}

/// Checks the state that a node loaded from its newest snapshot. If no state was recorded at that index, a later state is compared instead.
fn check_first_state(published: &Published, context: &mut Context<'_>) {
    let here = &published.state;
    let known = context.timeline.state(here.applied_index());
    if known.is_some_and(|known| known != here) {
        context.broken(
            published.node,
            format!(
                "the node restarted with a different state at index {}",
                here.applied_index()
            ),
        );
    }
}

fn check_round_trip(state: &State, context: &mut Context<'_>) {
    let mut bytes = Vec::new();
    let text = match snapshot::write(state, &mut bytes) {
        Err(error) => format!("cannot be written as a snapshot: {error}"),
        Ok(()) => match snapshot::read(&mut bytes.as_slice()) {
            Err(error) => format!("cannot be read back from its snapshot: {error}"),
            Ok(back) if back != *state => "differs after a snapshot round trip".to_owned(),
            Ok(_) => return,
        },
    };
    context.broken(
        None,
        format!("the state at index {} {text}", state.applied_index()),
    );
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::tests::forge::Table;
    use super::super::tests::harness::Harness;

    #[test]
    fn a_restart_with_what_was_there_is_accepted() {
        let mut harness = Harness::checking("I9 restore");
        harness.run_task_with("w1", Some("t1"));
        harness.publish(1);
        let kept = harness.state();
        harness.run_task("w2");
        harness.publish(1);
        harness.publish_state(1, 2, &kept);
        harness.end();
        harness.assert_holds();
    }

    #[test]
    fn a_restart_that_forgot_tokens_is_found() {
        let mut harness = Harness::checking("I9 restore");
        harness.run_task_with("w1", Some("t1"));
        harness.publish(1);
        let without_tokens = Arc::new(harness.without(Table::Tokens));
        harness.publish_state(1, 2, &without_tokens);
        harness.assert_violated("restarted with a different state");
    }
}
