//! I11: a service task starts only on an eligible instance. The instance must be ACTIVE and connected, have the required
//! attributes, and satisfy the constraints. With `distinctInstance` it must have no other task of the service.

use quorate_core::State;
use quorate_core::documents::{Scheduling, ServiceConstraint};
use quorate_core::placement::{Expression, Facts, Pool};
use quorate_core::state::{DesiredStatus, Health, InstanceStatus, Task};

use super::decided::{Decision, decided, decision_states};
use super::{Context, Invariant, Seen, Step};

/// Checks the instance of each task that the scheduler starts.
#[derive(Default)]
pub(super) struct Placement;

impl Invariant for Placement {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Seen::Step(step) = seen else {
            return;
        };
        for one in decided(step) {
            for task in &one.started {
                let wrong = unavailable_instance(step, task)
                    .or_else(|| unmet_constraint(step, &one, task, context))
                    .or_else(|| conflicting_task(step, &one, task, context));
                if let Some(how) = wrong {
                    let index = step.after.applied_index();
                    let text = format!(
                        "service {}, index {index}: task {} on {}: {how}",
                        one.after.key, task.id, task.instance
                    );
                    context.broken(None, text);
                }
            }
        }
    }
}

/// Reports an instance that accepted tasks neither before nor after the step. States within a step of several entries are not visible.
fn unavailable_instance(step: &Step, task: &Task) -> Option<String> {
    let takes_tasks = |state: &State| {
        let instance = state.instance(&task.instance);
        instance.is_some_and(|one| one.status == InstanceStatus::Active && one.connected)
    };
    if takes_tasks(&step.before) || takes_tasks(&step.after) {
        return None;
    }
    let one = step.before.instance(&task.instance)?;
    Some(format!(
        "the instance is {} and its agent is {}, so it accepts no tasks",
        one.status.as_str(),
        if one.connected {
            "connected"
        } else {
            "disconnected"
        }
    ))
}

/// Reports a placement whose attributes and constraints hold in none of the states that the decision may be based on.
fn unmet_constraint(
    step: &Step,
    one: &Decision<'_>,
    task: &Task,
    context: &Context<'_>,
) -> Option<String> {
    let mut states = decision_states(context.timeline, &step.before, &one.before.key)
        .map(AsRef::as_ref)
        .chain([step.after.as_ref()]);
    let is_satisfied = states.any(|state| is_eligible(state, &one.before.spec.constraints, task));
    (!is_satisfied)
        .then(|| "the instance does not satisfy the required attributes and constraints".to_owned())
}

fn is_eligible(state: &State, constraints: &[ServiceConstraint], task: &Task) -> bool {
    let definition = state.definition(&task.definition);
    let (Some(instance), Some(definition)) = (state.instance(&task.instance), definition) else {
        return false;
    };
    let facts = Facts {
        state,
        instance,
        planned: None,
    };
    let of_service = constraints.iter().filter(|one| one.kind == "memberOf");
    let expressions = of_service.map(|one| &one.expression);
    let mut expressions = expressions.chain(&definition.spec.member_of);
    let pool = Pool::binding(state, &task.launch_type, task.provider.as_ref());
    let mut required = definition.spec.requires_attributes.iter();
    required.all(|name| instance.attribute(name).is_some())
        && pool.is_none_or(|pool| pool.has(instance))
        && expressions.all(|text| Expression::parse(text).is_ok_and(|one| one.holds(&facts)))
}

/// Reports a conflicting task of the service on the same instance. With `distinctInstance`, any task conflicts. For a DAEMON, a
/// task conflicts if it has the same deployment and was neither stopping nor unhealthy in any state that the decision may be
/// based on.
fn conflicting_task(
    step: &Step,
    one: &Decision<'_>,
    task: &Task,
    context: &Context<'_>,
) -> Option<String> {
    let constraints = &one.before.spec.constraints;
    let is_distinct = constraints.iter().any(|one| one.kind == "distinctInstance");
    let is_daemon = one.before.spec.scheduling == Scheduling::Daemon;
    let is_equivalent = |other: &Task| {
        other.service == task.service
            && other.desired == DesiredStatus::Running
            && other.health() != Health::Unhealthy
    };
    let is_duplicate = |other: &Task| {
        let before = decision_states(context.timeline, &step.before, &one.before.key);
        let mut before = before.filter_map(|state| state.task(&other.id).cloned());
        is_equivalent(other) && before.all(|other| is_equivalent(&other))
    };
    let live = step.after.live_tasks_of(&one.after.key);
    let mut beside = live.filter(|other| other.instance == task.instance && other.id != task.id);
    let other = beside.find(|other| is_distinct || is_daemon && is_duplicate(other))?;
    Some(format!(
        "task {} of the same service is already on the instance",
        other.id
    ))
}

#[cfg(test)]
mod tests {
    use quorate_core::state::{Health, InstanceStatus};

    use super::super::tests::harness::Harness;

    fn harness() -> Harness {
        let mut harness = Harness::checking("I11 placement");
        harness.create_service("s0", (2, 0, 200));
        harness.publish(1);
        harness
    }

    #[test]
    fn tasks_where_they_may_be_are_accepted() {
        let mut harness = harness();
        harness.step("s0", 2, &[]);
        harness.publish(1);
        harness.assert_holds();
    }

    #[test]
    fn a_task_on_an_instance_that_is_drained_is_found() {
        let mut harness = harness();
        harness.forge_instances(|one| one.status = InstanceStatus::Draining);
        harness.publish(1);
        harness.forge_instances(|one| one.status = InstanceStatus::Active);
        harness.step("s0", 1, &[]);
        harness.forge_instances(|one| one.status = InstanceStatus::Draining);
        harness.publish(1);
        harness.assert_violated("the instance is DRAINING");
    }

    #[test]
    fn a_task_beside_another_that_wants_to_be_alone_is_found() {
        let mut harness = harness();
        harness.constrain("s0", "distinctInstance", "");
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_holds();
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_violated("of the same service is already on the instance");
    }

    #[test]
    fn a_task_where_its_constraint_does_not_hold_is_found() {
        let mut harness = harness();
        harness.constrain("s0", "memberOf", "attribute:rack == r1");
        harness.publish(1);
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_violated("does not satisfy the required attributes");
    }

    #[test]
    fn a_second_task_of_a_daemon_is_found() {
        let mut harness = harness();
        harness.make_daemon("s0");
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_holds();
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_violated("of the same service is already on the instance");
    }

    #[test]
    fn a_daemon_beside_one_that_became_well_meanwhile_is_accepted() {
        let mut harness = harness();
        harness.make_daemon("s0");
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.forge_tasks(|task| task.containers[0].health = Some(Health::Unhealthy));
        harness.publish(1);
        harness.forge_tasks(|task| task.containers[0].health = Some(Health::Healthy));
        harness.step("s0", 1, &[]);
        harness.publish(1);
        harness.assert_holds();
    }
}
