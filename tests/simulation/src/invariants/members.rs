//! I5: a service task never changes its service or deployment, and it runs that deployment's task definition.

use quorate_core::State;
use quorate_core::state::{Membership, Task};

use super::{Context, Invariant, Seen, Step};

/// Checks the service and deployment of each task that a step changes.
#[derive(Default)]
pub(super) struct Members;

impl Invariant for Members {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Seen::Step(Step {
            before,
            after,
            touched,
        }) = seen
        else {
            return;
        };
        for task in touched.tasks.iter().filter_map(|id| after.task(id)) {
            let wrong = match before.task(&task.id) {
                Some(known) if known.service == task.service => None,
                Some(known) => Some(format!("its membership changed from {:?}", known.service)),
                None => task
                    .service
                    .as_ref()
                    .and_then(|member| mismatch(after, task, member)),
            };
            if let Some(how) = wrong {
                let index = after.applied_index();
                let text = format!(
                    "task {} of {:?}, index {index}: {how}",
                    task.id, task.service
                );
                context.broken(None, text);
            }
        }
    }
}

/// Describes how a new task differs from what its deployment may start, if it does.
fn mismatch(state: &State, task: &Task, member: &Membership) -> Option<String> {
    let key = task.service_key()?;
    let Some(service) = state.service(&key) else {
        return Some("there is no such service".to_owned());
    };
    let Some(revision) = state.revision(member.deployment) else {
        return Some("there is no such deployment".to_owned());
    };
    if revision.service != key {
        return Some(format!(
            "the deployment belongs to service {}",
            revision.service
        ));
    }
    if revision.spec.definition != task.definition {
        return Some(format!(
            "it runs {}, but the deployment specifies {}",
            task.definition, revision.spec.definition
        ));
    }
    (task.group != service.group()).then(|| format!("its group is {}", task.group))
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::Harness;

    fn with_a_task() -> Harness {
        let mut harness = Harness::checking("I5 members");
        harness.create_service("s0", (1, 100, 200));
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness
    }

    #[test]
    fn tasks_that_services_start_and_others_are_accepted() {
        let mut harness = with_a_task();
        harness.run_task("w1");
        harness.publish(1);
        harness.assert_holds();
    }

    #[test]
    fn a_task_that_changes_hands_is_found() {
        let mut harness = with_a_task();
        harness.forge_tasks(|task| task.service = None);
        harness.publish(1);
        harness.assert_violated("its membership changed");
    }

    #[test]
    fn a_task_that_runs_something_else_is_found() {
        let mut harness = Harness::checking("I5 members");
        harness.create_service("s0", (1, 100, 200));
        harness.step("s0", 1, &[]);
        harness.forge_tasks(|task| task.definition.revision += 1);
        harness.publish(1);
        harness.assert_violated("the deployment specifies");
    }

    #[test]
    fn a_task_of_no_deployment_is_found() {
        let mut harness = Harness::checking("I5 members");
        harness.create_service("s0", (1, 100, 200));
        harness.step("s0", 1, &[]);
        harness.forge_tasks(|task| {
            if let Some(member) = &mut task.service {
                member.deployment.0 += 1;
            }
        });
        harness.publish(1);
        harness.assert_violated("no such deployment");
    }
}
