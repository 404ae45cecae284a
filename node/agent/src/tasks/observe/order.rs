//! Container ordering (`dependsOn`): whether a container may start or stop now. Pure; it reads only what the runtime can show again after a restart.

use std::time::Duration;

use tokio::time::Instant;

use super::{Observed, ObservedContainer, ObservedTask};
use crate::runtime::options::{Condition, Dependency};
use crate::runtime::{ContainerSpec, HealthStatus, TaskId};
use crate::tasks::assigned::AssignedTask;

/// How long an unhealthy container without a `startTimeout` is waited for.
const UNHEALTHY_TIMEOUT_S: u64 = 180;

/// Whether the dependencies of a container are met.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    Ready,
    Waiting,
    /// A dependency can no longer be met, for the given reason.
    Never(String),
}

pub(crate) fn readiness(
    task: &AssignedTask,
    seen: &ObservedTask,
    spec: &ContainerSpec,
    now: Instant,
) -> Readiness {
    let mut result = Readiness::Ready;
    for dependency in &spec.options.depends_on {
        match of_dependency(task, seen, dependency, now) {
            Readiness::Ready => {}
            Readiness::Waiting => result = Readiness::Waiting,
            Readiness::Never(why) => {
                return Readiness::Never(format!("container {} {why}", dependency.container_name));
            }
        }
    }
    result
}

fn of_dependency(
    task: &AssignedTask,
    seen: &ObservedTask,
    dependency: &Dependency,
    now: Instant,
) -> Readiness {
    let Some(spec) = task.containers.get(&dependency.container_name) else {
        return Readiness::Never("is not in the task".to_owned());
    };
    let Some(other) = seen.containers.get(&dependency.container_name) else {
        return Readiness::Waiting;
    };
    let is_failing = dependency.condition == Condition::Healthy
        && other.health_status() == HealthStatus::Unhealthy;
    let timeout_s = match spec.options.start_timeout {
        0 if is_failing => UNHEALTHY_TIMEOUT_S,
        stated => stated,
    };
    match (dependency.condition, other.exit()) {
        (_, Some(exit)) if exit.never_started => {
            Readiness::Never(format!("did not start: {}", exit.reason))
        }
        _ if !other.has_been_started() => Readiness::Waiting,
        (Condition::Start, _) | (Condition::Complete, Some(_)) => Readiness::Ready,
        (Condition::Success, Some(exit)) => match exit.code {
            Some(0) => Readiness::Ready,
            Some(code) => Readiness::Never(format!("exited with code {code}, not 0")),
            None => Readiness::Never("ended without an exit code".to_owned()),
        },
        (Condition::Healthy, _) if other.health_status() == HealthStatus::Healthy => {
            Readiness::Ready
        }
        (Condition::Healthy, Some(_)) => {
            Readiness::Never("exited before it was healthy".to_owned())
        }
        // The timeout counts from the dependency's start, or from when this agent first saw it.
        (_, None) if timeout_s > 0 && now >= other.changed_at + Duration::from_secs(timeout_s) => {
            Readiness::Never(format!(
                "did not meet its condition within its startTimeout of {timeout_s} s"
            ))
        }
        (_, None) => Readiness::Waiting,
    }
}

/// Whether `container` may be stopped, which requires that all containers that depend on it have ended.
pub(crate) fn may_stop(seen: &ObservedTask, container: &ObservedContainer) -> bool {
    let name = &container.tag.key.container;
    !seen
        .each()
        .any(|other| other.is_holding() && other.tag.depends_on.contains(name))
}

impl Observed {
    /// Whether a task that is being stopped still uses a sticky volume of `spec`. That happens when an instance returns after its tasks were given up.
    /// A volume also counts as busy while a restored control plane has not determined its newest copy.
    pub(crate) fn is_volume_busy(&self, task: &TaskId, spec: &ContainerSpec) -> bool {
        let volumes = &spec.tag.sticky_volumes;
        if self.undecided.has_any(volumes) {
            return true;
        }
        let uses_one = |other: &ObservedContainer| {
            other.is_holding()
                && other
                    .tag
                    .sticky_volumes
                    .iter()
                    .any(|name| volumes.contains(name))
        };
        !volumes.is_empty()
            && self.tasks().any(|(id, other)| {
                id != task && other.cause.is_some() && other.each().any(uses_one)
            })
    }
}
