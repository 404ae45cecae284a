//! I16: each registration in a task definition family gets a higher revision number, and no number is reused.

use std::collections::BTreeMap;

use quorate_core::ids::{DefinitionId, Family};
use quorate_core::state::RegisteredDefinition;

use super::{Context, Invariant, Seen, Step};

/// Checks the revision numbers in the replicated state.
#[derive(Default)]
pub(super) struct Registrations {
    /// The highest revision seen for each family.
    highest: BTreeMap<Family, u64>,
}

impl Invariant for Registrations {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        if let Seen::Step(step) = seen {
            self.on_step(step, context);
        }
    }
}

impl Registrations {
    fn on_step(&mut self, step: &Step, context: &mut Context<'_>) {
        for id in &step.touched.definitions {
            match (step.before.definition(id), step.after.definition(id)) {
                (Some(before), Some(after)) if !is_same_registration(before, after) => {
                    context.broken(None, format!("{id} was registered twice"));
                }
                (Some(_), _) => {}
                (None, _) => self.on_new_revision(id, context),
            }
        }
        for (family, record) in step.after.families() {
            let highest = self.highest.get(family).copied().unwrap_or_default();
            if record.last_revision < highest {
                let text = format!(
                    "the last revision of {family} fell to {} from {highest}",
                    record.last_revision
                );
                context.broken(None, text);
            }
        }
    }

    fn on_new_revision(
        &mut self,
        DefinitionId { family, revision }: &DefinitionId,
        context: &mut Context<'_>,
    ) {
        let highest = self.highest.entry(family.clone()).or_default();
        if *revision <= *highest {
            context.broken(
                None,
                format!("{family}:{revision} is new, but {family}:{highest} already existed"),
            );
        }
        *highest = (*highest).max(*revision);
    }
}

/// Whether the revision still has what it was registered with. Tags can be added later, as when a project's job completes.
fn is_same_registration(before: &RegisteredDefinition, after: &RegisteredDefinition) -> bool {
    before.document == after.document
        && before.registered_at == after.registered_at
        && before.tags.iter().all(|it| after.tags.contains(it))
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::Harness;

    #[test]
    fn revisions_that_rise_are_accepted() {
        let mut harness = Harness::checking("I16 registrations");
        for mark in ["d2", "d3"] {
            harness.register("web", mark);
            harness.publish(1);
        }
        harness.assert_holds();
    }

    #[test]
    fn a_revision_that_is_given_again_is_found() {
        let mut harness = Harness::checking("I16 registrations");
        let before = harness.state();
        harness.register("web", "d2");
        harness.publish(1);
        harness.replace(&before);
        harness.register("web", "d3");
        harness.publish(1);
        harness.assert_violated("web:2 was registered twice");
    }

    #[test]
    fn a_revision_below_one_that_was_there_is_found() {
        let mut harness = Harness::checking("I16 registrations");
        let before = harness.state();
        harness.register("web", "d2");
        harness.publish(1);
        harness.replace(&before);
        harness.publish(1);
        harness.register("web", "d3");
        harness.publish(1);
        harness.assert_violated("web:2 already existed");
    }
}
