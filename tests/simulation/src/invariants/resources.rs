//! I11: an instance's reserved resources equal the sum over its tasks and fit its capacity. No host port or address is allocated twice.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::State;
use quorate_core::ids::InstanceId;
use quorate_core::state::{Instance, Resources, Task, TaskStatus};

use super::{Context, Invariant, Seen, Step};

/// `State::check` runs only at multiples of this index, because it scans the whole state and rebuilds all indexes.
const SAMPLE: u64 = 64;

/// Checks the resource accounting of each instance that a step affects.
#[derive(Default)]
pub(super) struct ResourceAccounting;

impl Invariant for ResourceAccounting {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Step(step) => {
                check_changed_instances(step, context);
                check_addresses(step, context);
                if step.after.applied_index().is_multiple_of(SAMPLE) {
                    check(&step.after, context);
                }
            }
            Seen::Ended => {
                if let Some(newest) = context.timeline.newest().cloned() {
                    check(&newest, context);
                }
            }
            Seen::Event(_) | Seen::Answer(_) | Seen::Published(_) | Seen::Status(_) => {}
        }
    }
}

/// Runs the state's own consistency checks.
fn check(state: &State, context: &mut Context<'_>) {
    for violation in state.check() {
        context.broken(
            None,
            format!("index {}: {violation}", state.applied_index()),
        );
    }
}

fn check_changed_instances(step: &Step, context: &mut Context<'_>) {
    let (before, after) = (&step.before, &step.after);
    let of_tasks = step
        .touched
        .tasks
        .iter()
        .filter_map(|id| after.task(id).or_else(|| before.task(id)));
    let mut instances: BTreeSet<InstanceId> = of_tasks.map(|task| task.instance).collect();
    instances.extend(&step.touched.instances);
    if instances.is_empty() {
        return;
    }
    let mut live: BTreeMap<InstanceId, Vec<&Task>> = BTreeMap::new();
    for task in after
        .tasks()
        .filter(|task| task.last != TaskStatus::Stopped && instances.contains(&task.instance))
    {
        live.entry(task.instance).or_default().push(task);
    }
    for id in instances {
        if let Some(instance) = after.instance(&id) {
            let tasks = live.get(&id).map(Vec::as_slice).unwrap_or_default();
            check_instance(instance, tasks, after.applied_index(), context);
        }
    }
}

fn check_addresses(step: &Step, context: &mut Context<'_>) {
    let state = &step.after;
    if step
        .touched
        .tasks
        .iter()
        .all(|id| state.task(id).and_then(Task::address).is_none())
    {
        return;
    }
    let mut held = BTreeSet::new();
    let mut addresses = state
        .tasks()
        .filter(|task| task.last != TaskStatus::Stopped)
        .filter_map(Task::address);
    if let Some(address) = addresses.find(|address| !held.insert(*address)) {
        context.broken(
            None,
            format!(
                "index {}: the address {address} is held twice",
                state.applied_index()
            ),
        );
    }
}

fn check_instance(instance: &Instance, tasks: &[&Task], index: u64, context: &mut Context<'_>) {
    let mut sum = Resources::default();
    for task in tasks {
        sum.cpu_units += task.reserved.cpu_units;
        sum.memory_mib += task.reserved.memory_mib;
        sum.gpus += task.reserved.gpus;
        for port in &task.reserved.ports {
            if !sum.ports.insert(*port) {
                context.broken(
                    None,
                    format!("index {index}: {port:?} of {} is held twice", instance.id),
                );
            }
        }
    }
    if sum != instance.reserved {
        let text = format!(
            "index {index}: tasks on {} hold {sum:?}, but the instance records {:?}",
            instance.id, instance.reserved
        );
        context.broken(None, text);
    }
    let registered = &instance.registered;
    let too_much = sum.cpu_units > registered.cpu_units
        || sum.memory_mib > registered.memory_mib
        || sum.gpus > registered.gpus
        || !sum.ports.is_disjoint(&registered.ports);
    if too_much && !instance.is_overcommitted {
        context.broken(
            None,
            format!(
                "index {index}: tasks on {} hold {sum:?}, which does not fit {registered:?}",
                instance.id
            ),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::Harness;

    #[test]
    fn tasks_that_come_and_go_are_accepted() {
        let mut harness = Harness::checking("I11 resources");
        let task = harness.run_task("w1");
        harness.publish(1);
        harness.run_task("w2");
        harness.observe_stopped(task, 0);
        harness.publish(1);
        harness.end();
        harness.assert_holds();
    }

    #[test]
    fn a_sum_that_is_not_exact_is_found() {
        let mut harness = Harness::checking("I11 resources");
        harness.run_task("w1");
        harness.forge_instances(|instance| instance.reserved.memory_mib += 1);
        harness.publish(1);
        harness.assert_violated("the instance records");
    }

    #[test]
    fn more_than_there_is_is_found() {
        let mut harness = Harness::checking("I11 resources");
        harness.run_task("w1");
        harness.forge_instances(|instance| instance.registered.cpu_units = 50);
        harness.publish(1);
        harness.assert_violated("hold");
    }

    #[test]
    fn a_port_that_is_held_twice_is_found() {
        use quorate_core::documents::Protocol;
        use quorate_core::state::HostPort;
        let mut harness = Harness::checking("I11 resources");
        harness.run_task("w1");
        harness.run_task("w2");
        let port = HostPort {
            protocol: Protocol::Tcp,
            port: 80,
        };
        harness.forge_tasks(|task| task.reserved.ports.push(port));
        harness.publish(1);
        harness.assert_violated("held twice");
    }

    #[test]
    fn an_address_that_is_held_twice_is_found() {
        let mut harness = Harness::checking("I11 resources");
        harness.run_task("w1");
        harness.run_task("w2");
        harness.forge_tasks(|task| {
            task.network.get_or_insert_default().address = Some([10, 0, 0, 2].into());
        });
        harness.publish(1);
        harness.assert_violated("10.0.0.2 is held twice");
    }

    #[test]
    fn what_the_state_says_of_itself_counts_too() {
        let mut harness = Harness::checking("I11 resources");
        let task = harness.run_task("w1");
        harness.observe_running(task);
        harness.forge_tasks(|task| task.started_at = None);
        harness.publish(1);
        harness.end();
        harness.assert_violated("TaskTimesMatchStatus");
    }
}
