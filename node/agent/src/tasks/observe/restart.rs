//! Keeps the tasks of services running while the agent reaches no leader. Does no I/O.
//!
//! When an essential container of such a task exits, the agent holds the exit back and checks whether a leader is there. If a leader answers, the exit
//! is released, the task stops, and the scheduler replaces the task. Otherwise the container is restarted. The cluster then never hears of the exit.

use std::time::Duration;

use quorate_proto::agent::StoredTask;
use tokio::time::Instant;

use super::{ContainerPhase, Observed, ObservedContainer, ObservedTask, StopCause};
use crate::runtime::options::Condition;
use crate::runtime::{ContainerSpec, Exit, HealthStatus, TaskId};
use crate::tasks::assigned::{Assigned, AssignedTask};

/// The pauses before successive restarts, in seconds. A leader gets at least the time of an election to answer.
const BACKOFF_S: [u64; 6] = [5, 5, 5, 10, 20, 30];
/// The backoff is reset for a container that has run for this long.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// A restart of Docker ends all containers within this time. A sidecar that has ended together with an essential container is restarted with it.
const SAME_CAUSE_MS: i64 = 15_000;

/// Holds back the exits of a service task's crashed containers, and schedules their restarts.
pub(super) fn hold_exits(task: &AssignedTask, seen: &mut ObservedTask, now: Instant) {
    if task.encoded.is_none() || task.stop || seen.cause.is_some() {
        return;
    }
    let crashes = seen
        .each()
        .filter(|it| it.tag.essential && !it.is_exit_final)
        .filter_map(|it| match &it.phase {
            ContainerPhase::Exited(exit) => Some(exit),
            ContainerPhase::AwaitingRestart(exit) => it.restart_at.and(Some(exit)),
            _ => None,
        });
    let is_crash = |exit: &Exit| {
        (seen.ran || !exit.never_started) && !has_completed(task, exit) && !exit.is_eviction()
    };
    let crashed_at_ms = crashes.filter(|it| is_crash(it)).map(|it| it.at_ms).min();
    for (name, container) in &mut seen.containers {
        let ContainerPhase::Exited(exit) = &container.phase else {
            continue;
        };
        let is_lost_sidecar = || {
            crashed_at_ms.is_some_and(|at| exit.at_ms + SAME_CAUSE_MS >= at)
                && !exit.never_started
                && !is_awaited(task, name)
        };
        let has_crashed = if container.tag.essential {
            is_crash(exit)
        } else {
            is_lost_sidecar()
        };
        if container.is_exit_final || !(has_crashed || seen.rebooted.contains(name)) {
            continue;
        }
        container.phase = ContainerPhase::AwaitingRestart(exit.clone());
        if container.restart_at.is_none() {
            let restarts = seen.restarts.entry(name.clone()).or_default();
            if now >= container.changed_at + STABLE_AFTER {
                *restarts = 0;
            }
            container.restart_at = Some(now + Duration::from_secs(BACKOFF_S[*restarts]));
            *restarts = (*restarts + 1).min(BACKOFF_S.len() - 1);
        }
    }
}

/// Whether another container waits for the container `name` to exit.
fn is_awaited(task: &AssignedTask, name: &str) -> bool {
    let mut dependencies = task
        .containers
        .values()
        .flat_map(|it| &it.options.depends_on);
    dependencies.any(|it| {
        it.container_name == name
            && matches!(it.condition, Condition::Complete | Condition::Success)
    })
}

/// Whether the task is a one-off job of a Compose file that has succeeded.
fn has_completed(task: &AssignedTask, exit: &Exit) -> bool {
    let ran_s = exit
        .started_ms
        .map_or(i64::MAX, |started| (exit.at_ms - started).max(0) / 1000);
    exit.code == Some(0)
        && task
            .containers
            .values()
            .any(|it| ran_s < it.options.extensions.completes_within.into())
}

impl ObservedTask {
    /// Whether an exit waits for the answer of a leader.
    pub(crate) fn has_held_exit(&self) -> bool {
        self.cause.is_none() && self.each().any(|it| it.restart_at.is_some())
    }

    pub(super) fn awaits_restart(&self) -> bool {
        self.each()
            .any(|it| matches!(it.phase, ContainerPhase::AwaitingRestart(_)))
    }

    pub(super) fn was_ended_by_reboot(&self) -> bool {
        self.each().any(|it| {
            it.tag.essential && it.exit().is_some() && self.rebooted.contains(&it.tag.key.container)
        })
    }

    pub(super) fn release_exits(&mut self) {
        for container in self.containers.values_mut() {
            if container.restart_at.take().is_some() {
                container.is_exit_final = true;
                if let ContainerPhase::AwaitingRestart(exit) = &container.phase {
                    container.phase = ContainerPhase::Exited(exit.clone());
                }
            }
        }
    }
}

impl Observed {
    /// Makes the task's held exits final, because a leader has responded.
    pub(crate) fn release_exits(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get_mut(&id) {
            task.release_exits();
            self.touched.insert(id);
        }
    }

    /// Loads a stored task after the first listing. Containers that ran in an earlier boot and do not run now are marked as ended by a reboot.
    pub(crate) fn recall(&mut self, id: TaskId, stored: &StoredTask, boot: &str) {
        let task = self.tasks.entry(id).or_default();
        let has_ended = |name: &&String| {
            stored.boot != boot
                && task
                    .containers
                    .get(*name)
                    .is_none_or(|it| it.phase != ContainerPhase::Running)
        };
        task.rebooted = stored.running.iter().filter(has_ended).cloned().collect();
        self.touched.insert(id);
    }

    /// The record to persist for the task, so that it can be restarted or reported after a reboot.
    pub(crate) fn to_store(
        &self,
        id: &TaskId,
        assigned: &Assigned,
        boot: &str,
    ) -> Option<StoredTask> {
        let seen = self.task(id)?;
        if let Some(cause) = &seen.cause {
            let is_unreported = *cause == StopCause::Rebooted && !seen.acknowledged;
            return is_unreported.then(|| StoredTask {
                running: seen.rebooted.iter().cloned().collect(),
                ..StoredTask::default()
            });
        }
        let runs = |it: &&ObservedContainer| it.is_holding() && (seen.ran || it.has_been_started());
        let running = Vec::from_iter(
            seen.each()
                .filter(runs)
                .map(|it| it.tag.key.container.clone()),
        );
        // Only a leader knows whether a sticky volume is ready for a task that has not had it yet.
        let may_start = |task: &&AssignedTask| {
            !running.is_empty()
                || task
                    .containers
                    .values()
                    .all(|it| it.tag.sticky_volumes.is_empty())
        };
        let assignment = assigned
            .task(id)
            .filter(may_start)
            .and_then(|it| it.encoded.clone());
        let is_up = running.iter().all(|name| !seen.rebooted.contains(name));
        (assignment.is_some() || !running.is_empty()).then(|| StoredTask {
            running,
            boot: if is_up { boot } else { "" }.to_owned(),
            has_run: seen.ran,
            assignment: assignment.unwrap_or_default(),
        })
    }

    /// Whether a container that awaits its restart may start now. After a reboot, the containers of a task start in their order again.
    pub(crate) fn may_restart(
        &self,
        seen: &ObservedTask,
        spec: &ContainerSpec,
        now: Instant,
    ) -> bool {
        let name = &spec.tag.key.container;
        let restart_at = seen.containers.get(name).and_then(|it| it.restart_at);
        if restart_at.is_none() && !seen.rebooted.contains(name) {
            return true;
        }
        let is_met = |name: &String, condition| {
            seen.containers
                .get(name)
                .is_none_or(|other| match (&other.phase, condition) {
                    (ContainerPhase::Exited(_), _)
                    | (ContainerPhase::Running, Condition::Start) => true,
                    (ContainerPhase::Running, Condition::Healthy) => {
                        other.health_status() != HealthStatus::Unknown
                    }
                    _ => false,
                })
        };
        restart_at.is_none_or(|at| at <= now)
            && !self.is_volume_busy(&spec.tag.key.task, spec)
            && spec
                .options
                .depends_on
                .iter()
                .all(|it| is_met(&it.container_name, it.condition))
    }
}
