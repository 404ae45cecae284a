//! The faults that agents inject: one row for each action and task. The controller creates and deletes a row, and the node that
//! the task's agent is connected to records the agent's reports in it.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use quorate_core::balancing::Alias;
use quorate_core::ids::{InstanceId, ServiceKey, TaskId};
use quorate_core::network::Endpoint;
use quorate_core::state::Task;
use quorate_core::{Command, State};
use quorate_proto::agent::{FaultOrder, FaultReport};
use quorate_resources::cloudmap;
use quorate_resources::fault::Fault;
use quorate_services_base::records::{Changes, Record, Resource};
use serde::{Deserialize, Serialize};

const ERROR_CHARS_MAX: usize = 300;

/// One fault in one task. The row's id is `INSTANCE/HASH`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Injection {
    pub experiment: String,
    pub action: String,
    pub task: TaskId,
    pub instance: InstanceId,
    pub fault: Fault,
    pub duration_ms: u64,
    pub is_started: bool,
    pub is_cancelled: bool,
    /// The measured effect or the agent's error, once the fault has ended.
    pub result: Option<Result<u64, String>>,
}

impl Resource for Injection {
    const KIND: &'static str = "fis:injection";
}

/// The addresses at which `task` reaches another service of its cluster. They are empty if no other task of that service has an address.
pub(super) fn peers(state: &State, task: &Task, name: &str) -> BTreeSet<Ipv4Addr> {
    let key = name.parse().ok().map(|name| ServiceKey {
        cluster: task.cluster.clone(),
        name,
    });
    let mut all = BTreeSet::new();
    let Some(service) = key.and_then(|it| state.service(&it)) else {
        return all;
    };
    let others = state
        .live_tasks_of(&service.key)
        .filter(|it| it.id != task.id && it.address().is_some());
    let mut registries = BTreeSet::new();
    for endpoint in others.filter_map(|it| Endpoint::of_any_task(state, it)) {
        all.insert(endpoint.address);
        registries.extend(endpoint.services.into_iter().map(|it| it.service));
    }
    if !all.is_empty() {
        all.extend(
            registries
                .iter()
                .filter_map(|id| state.table().read::<cloudmap::Service>(id)?.stable_address),
        );
        all.extend(
            Alias::of_service(state, service)
                .iter()
                .map(|it| it.spec.address()),
        );
        all.extend(service.stable_address);
    }
    all
}

/// Returns the orders for an agent's heartbeat, and the command that records what is new in its reports.
#[must_use]
pub fn exchange(
    state: &State,
    instance: InstanceId,
    reports: &[FaultReport],
) -> (Vec<FaultOrder>, Option<Command>) {
    let prefix = format!("{instance}/");
    let mut orders = Vec::new();
    let mut changes = Changes::default();
    for mut record in
        Record::<Injection>::list(state, &prefix).filter(|it| it.data.result.is_none())
    {
        let id = record.id()[prefix.len()..].to_owned();
        let before = record.data.clone();
        if let Some(report) = reports.iter().find(|it| it.id == id) {
            record.data.is_started = true;
            record.data.result = match report.error.as_str() {
                "" => report.is_ended.then_some(Ok(report.effect)),
                error => Some(Err(error.chars().take(ERROR_CHARS_MAX).collect())),
            };
        }
        if record.data != before {
            changes.put(&record);
        }
        let task = state.task(&before.task);
        orders.push(FaultOrder {
            id,
            task_id: before.task.to_string(),
            fault_json: serde_json::to_value(&before.fault)
                .unwrap_or_default()
                .to_string(),
            duration_ms: before.duration_ms,
            is_started: before.is_started,
            // A paused task could not handle its stop signal.
            is_cancelled: before.is_cancelled || task.is_none_or(Task::must_stop),
            peers: match (&before.fault, task) {
                (Fault::Partition { service }, Some(task)) => peers(state, task, service)
                    .into_iter()
                    .map(u32::from)
                    .collect(),
                _ => Vec::new(),
            },
        });
    }
    (
        orders,
        (!changes.is_empty()).then(|| changes.into_command()),
    )
}
