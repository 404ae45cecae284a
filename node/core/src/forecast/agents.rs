//! Simulates ideal agents for a forecast: started tasks run and become healthy, and stopped tasks exit.

use std::collections::{BTreeMap, BTreeSet};

use crate::balancing::{ProxyRole, ProxyStatus};
use crate::command::{Command, ContainerObserved, ProxyReport, TargetVerdict, TaskObserved};
use crate::ids::{InstanceId, TaskId};
use crate::state::{
    Confirmation, Container, ContainerStatus, DesiredStatus, Health, State, Task, TaskStatus,
};

/// The next reports on these tasks, with one command per instance.
pub(super) fn reports(state: &State, tasks: &BTreeSet<TaskId>) -> Vec<Command> {
    let mut by_instance: BTreeMap<InstanceId, Vec<TaskObserved>> = BTreeMap::new();
    for id in tasks {
        if let (Some(task), Some(seen)) = (state.task(id), report(state, id)) {
            by_instance.entry(task.instance).or_default().push(seen);
        }
    }
    let commands = by_instance.into_iter().filter_map(|(instance, tasks)| {
        let session = state.instance(&instance)?.session;
        Some(Command::Observe {
            instance,
            session,
            tasks,
        })
    });
    commands.chain(proxy_reports(state, tasks)).collect()
}

/// Targets pass their first check, and drains end at once.
fn proxy_reports<'a>(
    state: &'a State,
    tasks: &'a BTreeSet<TaskId>,
) -> impl Iterator<Item = Command> {
    let tasks = tasks
        .iter()
        .filter_map(|id| state.task(id))
        .filter(|task| !task.targets.is_empty());
    let verdicts = |task: &Task| {
        unchecked(task)
            .map(|group| TargetVerdict {
                owner: task.id.to_string(),
                group: group.to_owned(),
                failure: None,
            })
            .collect::<Vec<_>>()
    };
    let tasks: Vec<&Task> = tasks.collect();
    state.instances().filter_map(move |one| {
        let verdicts: Vec<TargetVerdict> = tasks
            .iter()
            .filter(|_| one.proxy_role() == ProxyRole::Checker)
            .flat_map(|task| verdicts(task))
            .collect();
        let is_awaited = tasks
            .iter()
            .any(|task| task.is_draining() && one.may_proxy_to(task));
        (is_awaited || !verdicts.is_empty()).then(|| {
            let status = ProxyStatus {
                drained_through: state.applied_index(),
                ..ProxyStatus::default()
            };
            Command::ReportProxy(Box::new(ProxyReport {
                instance: one.id,
                session: one.session,
                status,
                is_idle: false,
                verdicts,
            }))
        })
    })
}

fn unchecked(task: &Task) -> impl Iterator<Item = &str> {
    task.target_healths()
        .filter(|(_, health)| health.status == Health::Unknown)
        .map(|(group, _)| group)
}

/// Whether an agent or a proxy has something to report about the task.
pub(super) fn has_report(state: &State, id: &TaskId) -> bool {
    let is_proxied = |task: &Task| {
        task.is_draining()
            || task.desired == DesiredStatus::Running && unchecked(task).next().is_some()
    };
    report(state, id).is_some() || state.task(id).is_some_and(is_proxied)
}

/// The next report of the task's agent, if it is connected and has one.
fn report(state: &State, task: &TaskId) -> Option<TaskObserved> {
    let task = state.task(task).filter(|task| task.holds_resources())?;
    state.instance(&task.instance).filter(|one| one.connected)?;
    let must_stop = task.must_stop();
    // A container that failed its health check stays unhealthy, so that its service deals with it.
    let is_unsure = |one: &Container| one.health == Some(Health::Unknown);
    // The task still becomes healthy only after `healthy-after`.
    let is_steady = task.confirmation == Some(Confirmation::Awaited);
    let is_new =
        task.last < TaskStatus::Running || task.containers.iter().any(is_unsure) || is_steady;
    let status = match (must_stop, is_new) {
        (true, _) => TaskStatus::Stopped,
        (false, true) => TaskStatus::Running,
        (false, false) => return None,
    };
    let containers = task.containers.iter().map(|one| container(one, must_stop));
    Some(TaskObserved {
        containers: containers.collect(),
        is_steady,
        ..TaskObserved::of(task.id, status)
    })
}

fn container(container: &Container, must_stop: bool) -> ContainerObserved {
    let runs_well = container.health == Some(Health::Unknown);
    ContainerObserved {
        name: container.name.clone(),
        status: if must_stop {
            ContainerStatus::Stopped
        } else {
            ContainerStatus::Running
        },
        runtime_id: String::new(),
        exit_code: must_stop.then_some(0),
        reason: String::new(),
        image_digest: String::new(),
        bindings: Vec::new(),
        health: runs_well.then_some(Health::Healthy),
        last_output: String::new(),
    }
}
