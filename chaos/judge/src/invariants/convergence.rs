//! Invariants I7 and I14: the cluster converges after all faults have ended.
//!
//! Every service runs its desired count, no task is stuck starting or stopping, every agent is connected, and the hosts run
//! exactly the tasks that the control plane lists. Only responses received in the [`Phase::AtRest`] phase are checked.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Context, Invariant, Seen};
use crate::history::{Call, ContainerNow, Event, Phase, What, last_part};

/// Collects the final state of services, tasks, instances and containers, and checks it when the run ends.
#[derive(Default)]
pub struct Convergence {
    is_at_rest: bool,
    /// The host and task of each running container, by the runtime's container id.
    running_containers: BTreeMap<String, (u32, String)>,
    has_hosts: bool,
    /// The latest description of each task, by task id.
    tasks: BTreeMap<String, Value>,
    services: BTreeMap<String, Value>,
    instances: BTreeMap<String, Value>,
}

impl Invariant for Convergence {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => self.on_event(event),
            Seen::Answer(call) if self.is_at_rest => self.on_response(call),
            Seen::Answer(_) | Seen::Status(_) => {}
            Seen::Ended if self.is_at_rest => self.check(context),
            Seen::Ended => {}
        }
    }

    fn looks_at_hosts(&self) -> bool {
        true
    }
}

impl Convergence {
    fn on_event(&mut self, event: &Event) {
        match &event.what {
            What::Phase { phase } => self.is_at_rest = *phase == Phase::AtRest,
            What::Container {
                host,
                id,
                task,
                now,
                ..
            } => {
                self.has_hosts = true;
                match now {
                    ContainerNow::Started => {
                        self.running_containers
                            .insert(id.clone(), (*host, task.clone()));
                    }
                    ContainerNow::Ended { .. } | ContainerNow::Removed => {
                        self.running_containers.remove(id);
                    }
                }
            }
            _ => {}
        }
    }

    fn on_response(&mut self, call: &Call) {
        let Some(output) = call.output() else {
            return;
        };
        let kinds = [
            ("tasks", "taskArn", &mut self.tasks),
            ("services", "serviceArn", &mut self.services),
            (
                "containerInstances",
                "containerInstanceArn",
                &mut self.instances,
            ),
        ];
        for (member, arn, known) in kinds {
            for one in output[member].as_array().into_iter().flatten() {
                let id = last_part(one[arn].as_str().unwrap_or_default());
                known.insert(id.to_owned(), one.clone());
            }
        }
    }

    fn check(&self, context: &mut Context<'_>) {
        let found = [
            self.services
                .iter()
                .filter_map(|(id, one)| wrong_task_count(id, one))
                .collect(),
            self.tasks
                .iter()
                .filter_map(|(id, one)| stuck_task(id, one))
                .collect(),
            self.instances
                .iter()
                .filter_map(|(id, one)| unconnected(id, one))
                .collect(),
            self.on_hosts(),
        ];
        let looked = self.services.len()
            + self.tasks.len()
            + self.instances.len()
            + self.running_containers.len();
        *context.looked += looked as u64;
        let found: Vec<String> = found.concat();
        found
            .into_iter()
            .for_each(|what| context.broken(None, what));
    }

    /// Describes orphaned containers, and RUNNING tasks that have no running container.
    fn on_hosts(&self) -> Vec<String> {
        if !self.has_hosts {
            return Vec::new();
        }
        let is_live = |task: &String| {
            let task = self.tasks.get(task);
            task.is_some_and(|task| task["lastStatus"] != "STOPPED")
        };
        let zombies = self
            .running_containers
            .iter()
            .filter(|(_, (_, task))| !is_live(task));
        let zombies = zombies.map(|(id, (host, task))| {
            format!("container {id} on h{host} is still running, but its task {task} is stopped or unknown")
        });
        let empty = self.tasks.iter().filter(|(id, task)| {
            let has_any = self.running_containers.values().any(|(_, of)| of == *id);
            task["lastStatus"] == "RUNNING" && !has_any
        });
        let empty =
            empty.map(|(id, _)| format!("task {id} is RUNNING, but has no running container"));
        zombies.chain(empty).collect()
    }
}

/// Whether a service runs its desired count. With rebalancing enabled one extra task is allowed, because a replacement starts
/// before the old task stops.
#[must_use]
pub fn is_served(service: &Value) -> bool {
    let count = |member: &str| service[member].as_u64().unwrap_or_default();
    let (desired, running, pending) = (
        count("desiredCount"),
        count("runningCount"),
        count("pendingCount"),
    );
    let may_move = service["availabilityZoneRebalancing"] == "ENABLED";
    (desired..=desired + u64::from(may_move)).contains(&(running + pending)) && running >= desired
}

fn wrong_task_count(id: &str, service: &Value) -> Option<String> {
    let is_well = service["status"] != "ACTIVE" || is_served(service);
    (!is_well).then(|| {
        format!(
            "service {id} has a desired count of {}, with {} running and {} pending",
            service["desiredCount"], service["runningCount"], service["pendingCount"]
        )
    })
}

fn stuck_task(id: &str, task: &Value) -> Option<String> {
    let text = |member: &str| task[member].as_str().unwrap_or_default();
    let is_at_rest = matches!(
        (text("lastStatus"), text("desiredStatus")),
        ("STOPPED", _) | ("RUNNING", "RUNNING")
    );
    (!is_at_rest).then(|| {
        format!(
            "task {id} is {} and should be {}",
            text("lastStatus"),
            text("desiredStatus")
        )
    })
}

fn unconnected(id: &str, instance: &Value) -> Option<String> {
    let is_missing = instance["status"] == "ACTIVE" && instance["agentConnected"] == false;
    is_missing.then(|| format!("the agent of {id} is not connected"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    /// A run that has started container `r1` of task `t1` and entered the `AtRest` phase.
    fn harness() -> Harness {
        let mut harness = Harness::new(Convergence::default());
        harness.container(0, "r1", "t1", true);
        let phase = Phase::AtRest;
        harness.event(What::Phase { phase });
        harness
    }

    fn task(harness: &mut Harness, last: &str, desired: &str) {
        let task = json!({ "taskArn": "t1", "lastStatus": last, "desiredStatus": desired });
        harness.complete_call(1, "DescribeTasks", json!({}), 9, json!({ "tasks": [task] }));
    }

    fn service(harness: &mut Harness, running: u64) {
        let service = json!({ "serviceArn": "web", "status": "ACTIVE", "desiredCount": 2, "runningCount": running, "pendingCount": 0 });
        harness.complete_call(
            1,
            "DescribeServices",
            json!({}),
            9,
            json!({ "services": [service] }),
        );
    }

    #[test]
    fn a_converged_cluster_passes() {
        let mut harness = harness();
        service(&mut harness, 2);
        task(&mut harness, "RUNNING", "RUNNING");
        harness.end();
        harness.assert_kept();
    }

    #[test]
    fn a_service_that_lacks_a_task_is_found() {
        let mut harness = harness();
        task(&mut harness, "RUNNING", "RUNNING");
        service(&mut harness, 1);
        harness.end();
        harness.assert_broken("desired count of 2, with 1 running");
    }

    #[test]
    fn only_a_service_that_is_balanced_may_have_one_task_more() {
        let service = |running: u64, rebalancing: &str| {
            let counts = json!({
                "desiredCount": 2, "runningCount": running, "pendingCount": 0, "availabilityZoneRebalancing": rebalancing,
            });
            is_served(&counts)
        };
        assert!(service(3, "ENABLED") && !service(3, "DISABLED"));
        assert!(!service(4, "ENABLED") && !service(1, "ENABLED"));
    }

    #[test]
    fn a_container_that_nobody_wants_is_found() {
        let mut harness = harness();
        task(&mut harness, "STOPPED", "STOPPED");
        harness.end();
        harness.assert_broken("container r1 on h0 is still running");
    }

    #[test]
    fn a_task_without_a_container_is_found() {
        let mut harness = harness();
        harness.container(0, "r1", "t1", false);
        task(&mut harness, "RUNNING", "RUNNING");
        harness.end();
        harness.assert_broken("has no running container");
    }

    #[test]
    fn a_task_that_is_stuck_is_found() {
        let mut harness = harness();
        task(&mut harness, "PENDING", "RUNNING");
        harness.end();
        harness.assert_broken("task t1 is PENDING and should be RUNNING");
    }

    #[test]
    fn an_agent_that_stays_away_is_found() {
        let mut harness = harness();
        task(&mut harness, "RUNNING", "RUNNING");
        let instance =
            json!({ "containerInstanceArn": "mi-1", "status": "ACTIVE", "agentConnected": false });
        harness.complete_call(
            1,
            "DescribeContainerInstances",
            json!({}),
            9,
            json!({ "containerInstances": [instance] }),
        );
        harness.end();
        harness.assert_broken("the agent of mi-1 is not connected");
    }
}
