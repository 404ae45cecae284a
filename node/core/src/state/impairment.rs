//! What is wrong with a machine whose agent is connected: a fault that the agent reports, and tasks that failed to start there.
//!
//! Neither takes the instance out of service. Placement chooses it last, so a wrong verdict cannot keep a task from running.

use std::collections::BTreeSet;

use quorate_resources::reason::StoppedReason;
use serde::{Deserialize, Serialize};

use super::{Instance, State, StopCode, Task};
use crate::ids::{DefinitionId, DeploymentId, InstanceId, ServiceKey};
use crate::time::Millis;

/// How long tasks of a revision avoid an instance on which one failed to start. It exceeds the longest delay between a service's attempts.
const AVOIDED_MS: u64 = 30 * 60 * 1000;
/// How long a failure counts towards impairment. Afterwards other tasks try the instance again.
const IMPAIRED_MS: u64 = 10 * 60 * 1000;
/// The most start failures that an instance records. Each is for a different revision.
pub(crate) const FAILURES_KEPT: usize = 8;

/// The faults of one machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineHealth {
    /// A fault that keeps tasks from starting, as the agent reports it.
    pub problem: Option<Impairment>,
    /// A condition that will become a fault, such as a disk that is filling up.
    pub warning: Option<String>,
    /// Recent start failures, oldest first.
    pub start_failures: Vec<StartFailure>,
}

/// Why an instance is IMPAIRED.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Impairment {
    /// When it was first known.
    pub since: Millis,
    /// A human-readable description.
    pub cause: String,
}

/// The last task of a revision that failed to start on the instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartFailure {
    /// The revision.
    pub definition: DefinitionId,
    /// When the failure was reported.
    pub at: Millis,
    /// The start of its `stoppedReason`.
    pub reason: String,
    /// The revision has started on another instance since, so it is not the revision that is broken.
    pub has_started_elsewhere: bool,
}

impl StartFailure {
    /// Whether the failure indicates a machine fault. Missing images, secrets and volumes do not, because they can be missing
    /// temporarily or on some healthy machines.
    fn blames_machine(&self) -> bool {
        let of_runtime = ["CannotStartContainerError", "CannotCreateContainerError"];
        self.has_started_elsewhere && of_runtime.iter().any(|it| self.reason.starts_with(it))
    }
}

impl Instance {
    /// Whether the agent is connected and the runtime responds, so that the state knows what runs on the instance.
    #[must_use]
    pub fn is_reporting(&self) -> bool {
        self.connected && self.runtime_outage.is_none()
    }

    /// Why the instance is impaired, if it is. Either its agent reports a fault, or tasks of several families fail here but start
    /// on other instances.
    #[must_use]
    pub fn impairment(&self, now: Millis) -> Option<Impairment> {
        let health = self.health.as_ref()?;
        if let Some(problem) = &health.problem {
            return Some(problem.clone());
        }
        let counts =
            |one: &&StartFailure| now.since_ms(one.at) < IMPAIRED_MS && one.blames_machine();
        let failures: Vec<_> = health.start_failures.iter().filter(counts).collect();
        let families = failures.iter().map(|one| one.definition.family.as_str());
        let families = Vec::from_iter(families.collect::<BTreeSet<_>>());
        let last = failures.last().filter(|_| families.len() > 1)?;
        Some(Impairment {
            since: last.at,
            cause: format!(
                "Tasks of {} fail to start here and start on other instances: {}",
                families.join(", "),
                last.reason
            ),
        })
    }

    /// Whether a task of `definition` goes here only if no other instance can take it.
    fn is_avoided_by(&self, definition: &DefinitionId, now: Millis) -> bool {
        let mut failures = self.health.iter().flat_map(|one| &one.start_failures);
        failures.any(|one| one.definition == *definition && now.since_ms(one.at) < AVOIDED_MS)
            || self.impairment(now).is_some()
    }

    /// The instance's key in the index `avoided`, which starts with the time until which some task avoids it.
    pub(super) fn avoided_key(&self) -> Option<(Millis, InstanceId)> {
        let health = self.health.as_ref()?;
        let until = match health.problem {
            Some(_) => Millis(u64::MAX),
            None => health.start_failures.last()?.at.plus_ms(AVOIDED_MS),
        };
        Some((until, self.id))
    }
}

impl State {
    /// The instances that have a reported fault or a recent start failure.
    pub(crate) fn instances_with_faults(&self) -> impl Iterator<Item = &Instance> {
        let current = (self.now, InstanceId::from_u128(0))..;
        let ids = self.index.avoided.range(current);
        ids.filter_map(|(_, id)| self.instance(id))
    }

    /// The instances that placement chooses last for a task of `definition`.
    pub(crate) fn avoided_by(&self, definition: &DefinitionId) -> BTreeSet<InstanceId> {
        let is_avoided =
            |one: &&Instance| one.takes_tasks() && one.is_avoided_by(definition, self.now);
        let avoided = self.instances_with_faults().filter(is_avoided);
        avoided.map(|one| one.id).collect()
    }

    /// The tasks of a deployment that failed to start, exited by themselves or failed their health checks, as far as they are retained.
    pub fn failed_tasks_of<'a>(
        &'a self,
        service: &'a ServiceKey,
        deployment: DeploymentId,
    ) -> impl Iterator<Item = &'a Task> {
        self.tasks_of(service).filter(move |task| {
            let is_own_fault = match task.stop_code {
                Some(StopCode::TaskFailedToStart | StopCode::EssentialContainerExited) => true,
                _ => StoppedReason::is_unhealthy(&task.stopped_reason),
            };
            let member = task.service.as_ref();
            is_own_fault && member.is_some_and(|member| member.deployment == deployment)
        })
    }

    /// The most recently failed task of [`Self::failed_tasks_of`].
    #[must_use]
    pub fn last_failed_task<'a>(
        &'a self,
        service: &'a ServiceKey,
        deployment: DeploymentId,
    ) -> Option<&'a Task> {
        let failed = self.failed_tasks_of(service, deployment);
        failed.max_by_key(|task| task.stopping_at)
    }
}
