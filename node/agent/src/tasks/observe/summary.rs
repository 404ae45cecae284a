//! Converts a task's observed state into the status message that is reported to the control plane.

use quorate_proto::agent as wire;

use super::{ContainerPhase, ObservedContainer, ObservedTask, StopCause};
use crate::runtime::{Port, TaskId};
use crate::tasks::assigned::AssignedTask;

/// Why the agent has killed one of the task's containers.
fn eviction(task: &ObservedTask) -> Option<&str> {
    task.containers
        .values()
        .find_map(|container| match &container.phase {
            ContainerPhase::Exited(exit) if exit.is_eviction() => Some(exit.reason.as_str()),
            _ => None,
        })
}

/// Builds the status message for one task and its containers.
pub(super) fn summarise(
    id: &TaskId,
    assigned: Option<&AssignedTask>,
    seen: &ObservedTask,
) -> wire::TaskObserved {
    let unseen = assigned
        .into_iter()
        .flat_map(|task| task.containers.keys())
        .filter(|name| !seen.containers.contains_key(*name));
    let unseen_status = if seen.ended { "STOPPED" } else { "PENDING" };
    let unseen = unseen.map(|name| wire::ContainerObserved {
        name: name.clone(),
        status: unseen_status.to_owned(),
        ..Default::default()
    });
    let (stop_code, reason) = match &seen.cause {
        Some(StopCause::EssentialExited) => (
            "EssentialContainerExited",
            eviction(seen).unwrap_or("Essential container in task exited").to_owned(),
        ),
        Some(StopCause::Rebooted) => (
            "TerminationNotice",
            "The container instance was rebooted.".to_owned(),
        ),
        Some(StopCause::FailedToStart(reason)) => ("TaskFailedToStart", reason.clone()),
        // A restored control plane can place a queued task again after the agent has stopped it.
        Some(StopCause::GivenUp) => (
            "TerminationNotice",
            "The agent stopped the task, because the control plane had no record of it on this instance.".to_owned(),
        ),
        Some(StopCause::Requested) | None => ("", String::new()),
    };
    let mut containers = Vec::from_iter(seen.each().map(summarise_container).chain(unseen));
    if seen.cause == Some(StopCause::GivenUp) {
        // A container may answer SIGTERM with exit code 0, which job runners take for success.
        for container in &mut containers {
            container.exit_code.take_if(|code| *code == 0);
        }
    }
    let started_exits = seen
        .each()
        .filter_map(ObservedContainer::exit)
        .filter(|exit| !exit.never_started);
    let execution_stopped = started_exits
        .map(|exit| exit.at_ms)
        .max()
        .filter(|_| seen.ended);
    wire::TaskObserved {
        task_id: id.to_string(),
        status: seen.status().to_owned(),
        containers,
        pull_started_ms: seen.pull_started_ms,
        pull_stopped_ms: seen.pull_stopped_ms,
        execution_stopped_ms: execution_stopped.unwrap_or(0),
        stop_code: stop_code.to_owned(),
        reason,
        is_steady: seen.is_steady && assigned.is_some_and(|task| task.confirm_after.is_some()),
    }
}

fn summarise_container(container: &ObservedContainer) -> wire::ContainerObserved {
    let status = match container.phase {
        ContainerPhase::Starting | ContainerPhase::Created => "PENDING",
        ContainerPhase::Running | ContainerPhase::AwaitingRestart(_) => "RUNNING",
        ContainerPhase::Exited(_) => "STOPPED",
    };
    let bindings = if container.has_been_started() {
        container.tag.ports.iter().map(binding).collect()
    } else {
        Vec::new()
    };
    wire::ContainerObserved {
        name: container.tag.key.container.clone(),
        status: status.to_owned(),
        runtime_id: container.runtime_id.clone().unwrap_or_default(),
        exit_code: container.exit().and_then(|exit| exit.code),
        reason: container
            .exit()
            .map(|exit| exit.reason.clone())
            .unwrap_or_default(),
        bind_ip: if bindings.is_empty() {
            String::new()
        } else {
            "0.0.0.0".to_owned()
        },
        bindings,
        image_digest: container.image_digest.clone(),
        health: health(container),
        last_output: container
            .exit()
            .map(|exit| exit.last_output.clone())
            .unwrap_or_default(),
    }
}

/// The health to report. It is empty unless the container runs, and the control plane then keeps the last value.
fn health(container: &ObservedContainer) -> String {
    let health = container
        .health
        .as_ref()
        .filter(|_| container.phase == ContainerPhase::Running);
    health.map_or_else(String::new, |health| health.status.as_str().to_owned())
}

fn binding(port: &Port) -> wire::PortMapping {
    wire::PortMapping {
        container_port: port.container.into(),
        host_port: port.host.into(),
        protocol: port.protocol.as_str().to_owned(),
        name: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::machine::gpus::tests::asking;
    use crate::runtime::Exit;

    #[test]
    fn a_task_that_the_agent_gave_up_does_not_look_successful() {
        let tag = asking("1", 0).tag;
        let exit = Exit {
            code: Some(0),
            ..crate::tasks::observe::lost(0)
        };
        let mut seen = ObservedTask::default();
        let container =
            ObservedContainer::new(tag.clone(), ContainerPhase::Exited(exit), Instant::now());
        seen.containers.insert(tag.key.container.clone(), container);
        for (cause, stop_code, exit_code) in [
            (
                StopCause::EssentialExited,
                "EssentialContainerExited",
                Some(0),
            ),
            (StopCause::GivenUp, "TerminationNotice", None),
        ] {
            seen.cause = Some(cause);
            let report = summarise(&tag.key.task, None, &seen);
            assert_eq!(report.stop_code, stop_code);
            assert_eq!(report.containers[0].exit_code, exit_code);
        }
    }
}
