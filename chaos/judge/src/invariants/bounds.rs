//! Invariant I10: while no fault is active, a deployment respects `minimumHealthyPercent` and `maximumPercent`.
//!
//! After a fault, a service is checked only once it has reached its desired count again, because tasks lost to a fault were not
//! stopped by the scheduler. The simulation can see the scheduler's decisions, so it also checks them during faults.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Context, Invariant, Seen};
use crate::history::{Call, What};

/// Checks the task counts in `DescribeServices` responses against each service's deployment configuration.
#[derive(Default)]
pub struct Bounds {
    /// Faults that have not ended.
    faults: BTreeSet<String>,
    /// The services that have reached their desired count since the last fault, by name.
    settled: BTreeMap<String, SettledService>,
}

struct SettledService {
    /// The log index of the newest response that described the service.
    index: u64,
    running: u64,
    /// The highest desired count since the service settled. Tasks from a higher count may still run after a scale-in.
    desired_most: u64,
}

impl Invariant for Bounds {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        match seen {
            Seen::Event(event) => match &event.what {
                What::FaultBegan { fault, .. } => {
                    self.faults.insert(fault.clone());
                    self.settled.clear();
                }
                What::FaultEnded { fault, .. } => {
                    self.faults.remove(fault);
                    self.settled.clear();
                }
                _ => {}
            },
            Seen::Answer(call) if self.faults.is_empty() => self.on_response(call, context),
            Seen::Answer(_) | Seen::Status(_) | Seen::Ended => {}
        }
    }
}

impl Bounds {
    fn on_response(&mut self, call: &Call, context: &mut Context<'_>) {
        let (Some(index), "DescribeServices") = (call.index, call.operation.as_str()) else {
            return;
        };
        let services = call
            .output()
            .and_then(|output| output["services"].as_array());
        for service in services.into_iter().flatten() {
            let name = service["serviceName"].as_str().unwrap_or_default();
            if let Some(what) = self.check_service(name, index, service, context) {
                let text = format!("service {name} at index {index} (call {}): {what}", call.id);
                context.broken(call.node, text);
            }
        }
    }

    fn check_service(
        &mut self,
        name: &str,
        index: u64,
        service: &Value,
        context: &mut Context<'_>,
    ) -> Option<String> {
        let count = |member: &str| service[member].as_u64().unwrap_or_default();
        let (desired, running, pending) = (
            count("desiredCount"),
            count("runningCount"),
            count("pendingCount"),
        );
        let percent = |member: &str| service["deploymentConfiguration"][member].as_u64();
        let Some(settled) = self.settled.get_mut(name) else {
            if running == desired && pending == 0 {
                let settled = SettledService {
                    index,
                    running,
                    desired_most: desired,
                };
                self.settled.insert(name.to_owned(), settled);
            }
            return None;
        };
        if index <= settled.index {
            return None;
        }
        context.count_check();
        settled.desired_most = settled.desired_most.max(desired);
        let least = (desired * percent("minimumHealthyPercent").unwrap_or(100)).div_ceil(100);
        let most = settled.desired_most * percent("maximumPercent").unwrap_or(200) / 100;
        let before = std::mem::replace(&mut settled.running, running);
        settled.index = index;
        if running < before && running < least {
            return Some(format!(
                "running tasks dropped from {before} to {running}; the minimum is {least}"
            ));
        }
        let all = running + pending;
        (all > most).then(|| format!("{all} tasks are running or pending; the maximum is {most}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::harness::Harness;
    use super::*;

    fn observe(harness: &mut Harness, index: u64, [desired, running, pending]: [u64; 3]) {
        let service = json!({
            "serviceName": "web", "desiredCount": desired, "runningCount": running, "pendingCount": pending,
            "deploymentConfiguration": { "minimumHealthyPercent": 50, "maximumPercent": 150 },
        });
        harness.complete_call(
            1,
            "DescribeServices",
            json!({}),
            index,
            json!({ "services": [service] }),
        );
    }

    fn fault(harness: &mut Harness) {
        harness.event(What::FaultBegan {
            fault: "f1".into(),
            action: "agent-kill".into(),
            targets: Vec::new(),
            parameters: Value::Null,
        });
    }

    #[test]
    fn bounds_apply_only_while_no_fault_is_active() {
        let mut harness = Harness::new(Bounds::default());
        observe(&mut harness, 1, [4, 1, 0]);
        observe(&mut harness, 2, [4, 4, 0]);
        observe(&mut harness, 3, [4, 2, 2]);
        observe(&mut harness, 4, [4, 4, 2]);
        observe(&mut harness, 5, [8, 4, 4]);
        fault(&mut harness);
        observe(&mut harness, 6, [4, 0, 9]);
        harness.assert_kept();
    }

    #[test]
    fn a_deployment_that_takes_too_many_away_is_found() {
        let mut harness = Harness::new(Bounds::default());
        observe(&mut harness, 2, [4, 4, 0]);
        observe(&mut harness, 3, [4, 1, 3]);
        harness.assert_broken("dropped from 4 to 1; the minimum is 2");
    }

    #[test]
    fn a_deployment_that_starts_too_many_is_found() {
        let mut harness = Harness::new(Bounds::default());
        observe(&mut harness, 2, [4, 4, 0]);
        observe(&mut harness, 3, [4, 4, 3]);
        harness.assert_broken("7 tasks are running or pending; the maximum is 6");
    }
}
