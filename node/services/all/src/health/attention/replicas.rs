//! Finds the problems of a stateful service's replicas, which its task counts do not show.

use quorate_core::State;
use quorate_core::state::{ReplicaStatus, Service, Task};
use quorate_services_base::context::Context;

use super::{Condition, Severity};

/// How long a replica may start, or a new service may lack a route, before that is reported.
const START_MS: u64 = 120_000;

/// The command that gives a replica empty volumes on another machine.
pub(super) fn replace_command(service: &Service, index: u32) -> String {
    let command = format!(
        "quorate service replace-replica {} {index}",
        service.key.name
    );
    match service.key.cluster.as_str() {
        "default" => command,
        cluster => format!("{command} --cluster {cluster}"),
    }
}

fn describe(state: &State, service: &Service, index: u32, status: ReplicaStatus) -> String {
    match state.replica_holder(service, index) {
        None => format!("Replica {index} has no machine."),
        Some(holder) if holder.is_reporting() => {
            format!("Replica {index} on {} is {status}.", holder.hostname)
        }
        Some(holder) => format!(
            "Replica {index} on {} is unreachable. If that machine is gone for good, run `{}`.",
            holder.hostname,
            replace_command(service, index)
        ),
    }
}

pub(crate) fn condition(cx: &Context<'_>, service: &Service) -> Option<Condition> {
    let state = cx.state;
    state.stateful_definition(service)?;
    let is_old = |task: &Task| cx.now.since_ms(task.created_at) > START_MS;
    let mut problems = Vec::new();
    for index in 0..service.replica_count() {
        let status = state.replica_status(service, index, cx.now);
        let is_reported = match status {
            ReplicaStatus::Unreachable | ReplicaStatus::Unhealthy => true,
            ReplicaStatus::Missing => service.wants_room,
            ReplicaStatus::Starting => state.replica_task(service, index).is_some_and(is_old),
            ReplicaStatus::Stopping | ReplicaStatus::Healthy => false,
        };
        problems.extend(is_reported.then(|| describe(state, service, index, status)));
    }
    let gets_traffic = |task: &Task| {
        state.is_routed(service, task.replica_index())
            || state
                .definition_of(task)
                .is_some_and(|it| it.route_check().is_none())
    };
    let tasks = || state.live_tasks_of(&service.key);
    let has_started = service.completed.is_some() || tasks().any(is_old);
    if has_started
        && service.replica_count() > 0
        && tasks().next().is_some()
        && !tasks().any(gets_traffic)
    {
        problems.insert(0, "No replica is known to pass the route check.".to_owned());
        return Some(
            Condition::problem("No route", problems.join(" ")).at_least(Severity::Critical),
        );
    }
    (!problems.is_empty()).then(|| Condition::problem("Degraded", problems.join(" ")))
}
