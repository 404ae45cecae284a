//! A task as a member of a target group, the health that the proxies agree on, and the drain before it stops.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Route, rows};
use crate::documents::Protocol;
use crate::ids::InstanceId;
use crate::state::{DesiredStatus, Health, Task, TaskStatus};
use crate::time::Millis;

/// Registers a port of each task of a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetSpec {
    /// The ARN of a target group, or the name of a Service Connect group.
    pub group: String,
    /// The container's name.
    pub container: String,
    /// The port in the container.
    pub container_port: u16,
    /// The protocol of the port mapping.
    pub protocol: Protocol,
    /// The other group and the listener rules of a deployment that shifts traffic (`advancedConfiguration`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<Route>,
    /// Whether the target's health affects only routing, and not the task's health. Nothing has to listen on an optional target's port.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_optional: bool,
}

const STABLE_GROUP: &str = "stable-address";

impl TargetSpec {
    /// Makes a task behind a stable address drain before it stops. It names no port, so no proxy gets a target from it.
    #[must_use]
    pub fn of_stable_address() -> Self {
        Self {
            group: STABLE_GROUP.to_owned(),
            container: String::new(),
            container_port: 0,
            protocol: Protocol::Tcp,
            route: None,
            is_optional: false,
        }
    }

    pub(crate) fn is_of_stable_address(&self) -> bool {
        self.group == STABLE_GROUP
    }
}

/// A task's membership in one target group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTarget {
    /// The registration, without the route.
    pub spec: TargetSpec,
    /// Absent for Service Connect, which goes by the containers' health.
    pub health: Option<TargetHealth>,
    /// Whether the group's health check is one that the user did not write. Such a check steers traffic, and the task is not
    /// healthy before it has passed once. It never makes the task unhealthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_implicit: bool,
    /// When the task first passed an implicit check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passed_at: Option<Millis>,
}

impl TaskTarget {
    pub(crate) fn new(spec: &TargetSpec) -> Self {
        let is_target_group = rows::key(&spec.group).is_some();
        Self {
            health: is_target_group.then(TargetHealth::default),
            spec: TargetSpec {
                route: None,
                ..spec.clone()
            },
            is_implicit: false,
            passed_at: None,
        }
    }

    /// Since when the target counts as healthy for its task.
    pub(crate) fn healthy_since(&self) -> Option<Millis> {
        let passing = self
            .health
            .as_ref()
            .filter(|it| it.status == Health::Healthy);
        self.passed_at.or(passing.map(|it| it.since))
    }
}

/// Why a health check failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckFailure {
    /// ELB's reason code, such as `Target.Timeout`.
    pub reason: String,
    /// A human-readable description of the failure.
    pub description: String,
    /// The checker does not reach the target's machine. That says nothing about the target, so the checker abstains.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unreachable: bool,
}

/// The health of a target. It is unhealthy only if most of the checkers that reach its machine say so, so one proxy with a broken network replaces no task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetHealth {
    /// The newest verdict of each checker; `None` is healthy.
    pub votes: BTreeMap<InstanceId, Option<CheckFailure>>,
    /// `Unknown` until the first vote. It stays as it is while there are no votes.
    pub status: Health,
    /// When `status` changed.
    pub since: Millis,
}

impl TargetHealth {
    /// A reported failure, preferably from a checker that reaches the target's machine.
    #[must_use]
    pub fn failure(&self) -> Option<&CheckFailure> {
        self.votes
            .values()
            .flatten()
            .min_by_key(|it| it.is_unreachable)
    }

    /// The checkers that reach the target's machine, each with whether its check has failed.
    pub(crate) fn counted_votes(&self) -> impl Iterator<Item = (&InstanceId, bool)> {
        let counted = self
            .votes
            .iter()
            .filter(|(_, vote)| vote.as_ref().is_none_or(|it| !it.is_unreachable));
        counted.map(|(checker, vote)| (checker, vote.is_some()))
    }

    /// Whether every checker that has tried abstains.
    #[must_use]
    pub fn is_unreachable(&self) -> bool {
        !self.votes.is_empty() && self.counted_votes().next().is_none()
    }

    /// Derives `status` after `votes` changed.
    pub(crate) fn count_votes(&mut self, now: Millis) {
        let failed = self
            .counted_votes()
            .filter(|(_, has_failed)| *has_failed)
            .count();
        let status = match (failed, self.counted_votes().count()) {
            (_, 0) => self.status,
            (failed, all) if failed * 2 > all => Health::Unhealthy,
            _ => Health::Healthy,
        };
        if status != self.status {
            (self.status, self.since) = (status, now);
        }
    }
}

/// The time between a task leaving its target groups and the stop being sent to its agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// The log index at which the task left its target groups.
    pub index: u64,
    /// After this the stop no longer waits for a proxy that is connected but does not confirm.
    pub deadline: Millis,
    /// When all proxies had confirmed.
    pub released_at: Option<Millis>,
}

impl Task {
    /// Whether the task has left its target groups, but proxies may still be using it.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.holds_resources() && self.drain.is_some_and(|drain| drain.released_at.is_none())
    }

    /// Whether the agent must stop the task now.
    #[must_use]
    pub fn must_stop(&self) -> bool {
        self.desired == DesiredStatus::Stopped && !self.is_draining()
    }

    /// `lastStatus` as the API shows it: a task with targets passes through DEACTIVATING and STOPPING.
    #[must_use]
    pub fn shown_status(&self) -> TaskStatus {
        match self.drain.filter(|_| self.holds_resources()) {
            Some(Drain {
                released_at: None, ..
            }) => TaskStatus::Deactivating,
            Some(_) => TaskStatus::Stopping,
            None => self.last,
        }
    }

    /// Its target groups, each with its health there.
    pub fn target_healths(&self) -> impl Iterator<Item = (&str, &TargetHealth)> {
        self.targets
            .iter()
            .filter_map(|one| Some((one.spec.group.as_str(), one.health.as_ref()?)))
    }

    /// The targets that must pass their checks before the task is healthy.
    pub(crate) fn required_targets(&self) -> impl Iterator<Item = &TaskTarget> {
        self.targets
            .iter()
            .filter(|one| !one.spec.is_optional && one.health.is_some())
    }

    /// The target groups that determine the task's health, each with the task's health in that group.
    pub fn required_healths(&self) -> impl Iterator<Item = (&str, &TargetHealth)> {
        self.required_targets()
            .filter_map(|one| Some((one.spec.group.as_str(), one.health.as_ref()?)))
    }

    /// The first target group whose check makes the task unhealthy.
    #[must_use]
    pub fn unhealthy_target(&self) -> Option<(&str, &TargetHealth)> {
        self.required_targets()
            .filter(|one| !one.is_implicit)
            .filter_map(|one| Some((one.spec.group.as_str(), one.health.as_ref()?)))
            .find(|(_, health)| health.status == Health::Unhealthy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_makes_a_target_unhealthy() {
        let mut health = TargetHealth::default();
        let mut vote = |checker, is_healthy: bool| {
            let failure = CheckFailure {
                reason: String::new(),
                description: String::new(),
                is_unreachable: false,
            };
            health.votes.insert(
                InstanceId::from_u128(checker),
                (!is_healthy).then_some(failure),
            );
            health.count_votes(Millis(1));
            health.status == Health::Healthy
        };
        assert_eq!(
            [
                vote(1, true),
                vote(2, false),
                vote(3, true),
                vote(3, false),
                vote(2, true)
            ],
            [true, true, true, false, true]
        );
    }
}
