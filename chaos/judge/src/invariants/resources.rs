//! Invariant I11: no instance is overcommitted, and a host port belongs to one task at a time.

use std::collections::HashMap;

use serde_json::Value;

use super::{Context, Invariant, Seen};
use crate::history::{Call, last_part};

/// Checks the remaining CPU and memory of instances, and the port bindings of tasks, in every response.
#[derive(Default)]
pub struct Resources;

impl Invariant for Resources {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        if let Seen::Answer(call) = seen
            && let Some(output) = call.output()
        {
            let list = |member: &str| output[member].as_array().into_iter().flatten();
            for instance in list("containerInstances") {
                context.count_check();
                check_instance(instance, call, context);
            }
            check_ports(list("tasks"), call, context);
        }
    }
}

fn check_instance(instance: &Value, call: &Call, context: &mut Context<'_>) {
    let amount = |member: &str, name: &str| {
        let resources = instance[member].as_array()?;
        let resource = resources.iter().find(|one| one["name"] == name)?;
        resource["integerValue"].as_i64()
    };
    for name in ["CPU", "MEMORY"] {
        let amounts = amount("remainingResources", name).zip(amount("registeredResources", name));
        if let Some((left, all)) = amounts.filter(|(left, all)| !(0..=*all).contains(left)) {
            let id = last_part(
                instance["containerInstanceArn"]
                    .as_str()
                    .unwrap_or_default(),
            );
            let text = format!("call {} shows {left} of {all} {name} left on {id}", call.id);
            context.broken(call.node, text);
        }
    }
}

/// Checks that no two tasks hold the same host port. The tasks of one response come from the same state, so they can be compared.
fn check_ports<'a>(tasks: impl Iterator<Item = &'a Value>, call: &Call, context: &mut Context<'_>) {
    let mut holders: HashMap<(&str, u64), &str> = HashMap::new();
    for task in tasks.filter(|task| task["lastStatus"] != "STOPPED") {
        let text = |member: &str| task[member].as_str().unwrap_or_default();
        let (id, instance) = (text("taskArn"), text("containerInstanceArn"));
        let containers = task["containers"].as_array().into_iter().flatten();
        let bindings = containers.filter_map(|one| one["networkBindings"].as_array());
        for port in bindings
            .flatten()
            .filter_map(|one| one["hostPort"].as_u64())
        {
            context.count_check();
            let holder = *holders.entry((instance, port)).or_insert(id);
            if holder != id {
                let (one, other) = (last_part(holder), last_part(id));
                let text = format!(
                    "call {} shows port {port} of {} held by {one} and {other}",
                    call.id,
                    last_part(instance)
                );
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

    fn instance(harness: &mut Harness, left: i64) {
        let resource = |amount: i64| json!([{ "name": "CPU", "integerValue": amount }]);
        let instance = json!({ "containerInstanceArn": "x/mi-1", "registeredResources": resource(1024), "remainingResources": resource(left) });
        harness.complete_call(
            1,
            "DescribeContainerInstances",
            json!({}),
            3,
            json!({ "containerInstances": [instance] }),
        );
    }

    fn tasks(harness: &mut Harness, ports: [u64; 2]) {
        let task = |id: &str, port: u64| {
            let container = json!({ "networkBindings": [{ "hostPort": port }] });
            json!({ "taskArn": id, "containerInstanceArn": "x/mi-1", "lastStatus": "RUNNING", "containers": [container] })
        };
        let tasks = [task("t1", ports[0]), task("t2", ports[1])];
        harness.complete_call(1, "DescribeTasks", json!({}), 3, json!({ "tasks": tasks }));
    }

    #[test]
    fn an_instance_with_room_and_ports_of_its_own_for_each_task_passes() {
        let mut harness = Harness::new(Resources);
        instance(&mut harness, 0);
        instance(&mut harness, 1024);
        tasks(&mut harness, [61_000, 61_001]);
        harness.assert_kept();
    }

    #[test]
    fn an_instance_that_gave_more_than_it_has_is_found() {
        let mut harness = Harness::new(Resources);
        instance(&mut harness, -1);
        harness.assert_broken("-1 of 1024 CPU left on mi-1");
    }

    #[test]
    fn a_port_that_is_held_twice_is_found() {
        let mut harness = Harness::new(Resources);
        tasks(&mut harness, [61_000, 61_000]);
        harness.assert_broken("port 61000 of mi-1 held by t1 and t2");
    }
}
