//! A service: its desired state, its deployments, its events, and when the scheduler checks it next.

use serde::{Deserialize, Serialize};

use super::Restarts;
use super::task_set::TaskSet;
use super::{Balance, ReplicaRecord};
use crate::balancing::Traffic;
use crate::documents::{Controller, Document, Scheduling, ServiceSpec, Tags};
use crate::ids::{DefinitionId, DeploymentId, ServiceKey};
use crate::time::Millis;

/// ECS keeps this many events of a service.
pub const EVENTS_KEPT: u64 = 100;

/// The number of past service deployments and revisions retained per service, in addition to any still needed. ECS retains them
/// for 90 days.
pub const ROLLOUTS_KEPT: usize = 100;

/// The lifecycle status of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceStatus {
    /// The scheduler maintains the service's tasks.
    Active,
    /// Deleted; its tasks are ending.
    Draining,
    /// Deleted and without tasks, but Describe calls still return it.
    Inactive,
}

impl ServiceStatus {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "ACTIVE",
            Self::Draining => "DRAINING",
            Self::Inactive => "INACTIVE",
        }
    }
}

/// A deployment's `rolloutState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rollout {
    /// Tasks are being replaced.
    InProgress,
    /// All of the service's tasks belong to this deployment and are healthy.
    Completed,
    /// The deployment failed, and starts no more tasks.
    Failed,
}

impl Rollout {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InProgress => "IN_PROGRESS",
            Self::Completed => "COMPLETED",
            Self::Failed => "FAILED",
        }
    }
}

/// An item of a service's `deployments[]`, or of its `taskSets[]` under an EXTERNAL controller. Each task of the service belongs
/// to one item. The first deployment is PRIMARY. The remaining deployments are ACTIVE and are being replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    /// The id (`ecs-svc/N`), which the deployment shares with its revision.
    pub id: DeploymentId,
    /// The task definition of its tasks.
    pub definition: DefinitionId,
    /// The rollout state.
    pub rollout: Rollout,
    /// The human-readable reason for the rollout state.
    pub rollout_reason: String,
    /// When it was requested.
    pub created_at: Millis,
    /// When it changed last.
    pub updated_at: Millis,
    /// The number of consecutive tasks that ended unexpectedly before being steadily healthy. A steadily healthy task resets it.
    pub failed_in_row: u64,
    /// The total number of failed tasks. It is never reset.
    pub failed_in_all: u64,
    /// When the last task failed.
    pub failed_at: Option<Millis>,
    /// Set if this is a task set, which the scheduler does not roll out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set: Option<TaskSet>,
    /// How far it has shifted traffic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    /// The restarts of its replicas, if its definition limits them.
    #[serde(default, skip_serializing_if = "Restarts::is_empty")]
    pub restarts: Restarts,
}

impl Deployment {
    /// Whether the deployment has failed, or one of its replicas has used up its restarts.
    #[must_use]
    pub fn has_given_up(&self) -> bool {
        self.rollout == Rollout::Failed || self.restarts.final_exit.is_some()
    }
}

/// A kind of event that is repeated only when its cause has changed, or after six hours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    /// The service reached a steady state.
    SteadyState,
    /// A task could not be placed.
    Placement,
    /// Tasks do not start, or end before they are healthy.
    StartImpaired,
    /// Percentages, protection or a failed deployment leave no next step.
    Blocked,
    /// Tasks are being moved to where they are better spread.
    Rebalancing,
    /// Tasks keep running until their instances have pulled the new images.
    Pulling,
}

/// A recent service event, stored so that repeats can be suppressed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentEvent {
    /// The event's topic.
    pub topic: Topic,
    /// The task set that the event concerns, or `None` for the whole service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of: Option<DeploymentId>,
    /// Its text.
    pub message: String,
    /// When the event was emitted.
    pub at: Millis,
}

/// One of a service's `events[]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEvent {
    /// The service.
    pub service: ServiceKey,
    /// Its number: 1, 2, 3 ...
    pub number: u64,
    /// When the event was emitted.
    pub at: Millis,
    /// The text, which both people and deployment tools read.
    pub message: String,
}

/// A service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Its cluster and name.
    pub key: ServiceKey,
    /// ACTIVE, DRAINING or INACTIVE.
    pub status: ServiceStatus,
    /// The creation request with later updates applied, without the tags.
    pub document: Document,
    /// The parsed form of `document`.
    pub spec: ServiceSpec,
    /// Its tags.
    pub tags: Tags,
    /// When it was created.
    pub created_at: Millis,
    /// The principal's ARN.
    pub created_by: String,
    /// SHA-256 of the creation request. Repeating an identical request succeeds.
    pub fingerprint: [u8; 32],
    /// `deployments[]`, or `taskSets[]` under an EXTERNAL controller, newest first; empty once INACTIVE.
    pub deployments: Vec<Deployment>,
    /// The last completed deployment, which is the rollback target.
    pub completed: Option<DeploymentId>,
    /// The current or most recent PRIMARY task set, which supplies the service's parameters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary_set: Option<DeploymentId>,
    /// The service deployment that failed and is being rolled back.
    pub rolling_back: Option<DeploymentId>,
    /// How many events it has had; the newest has this number.
    pub event_count: u64,
    /// Recent events, which are not repeated.
    pub said: Vec<RecentEvent>,
    /// Counts updates and rollbacks. An update that is based on an older count is rejected.
    pub updates: u64,
    /// Rises with each update and each step: a step decided on an older count is refused.
    pub steps: u64,
    /// The unique `mark` of the last applied step.
    #[serde(default)]
    pub step_mark: u64,
    /// Rises when one of its tasks changes.
    pub changes: u64,
    /// Counts the times that a task ended, began stopping or became unhealthy.
    pub losses: u64,
    /// When the service is next due for reconciliation. `None` means only after a change.
    pub look_at: Option<Millis>,
    /// Whether placement lacked capacity. The service then becomes due as soon as capacity is added.
    pub wants_room: bool,
    /// The rebalancing state.
    #[serde(default)]
    pub balance: Balance,
    /// The replicas of a stateful service, by index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaRecord>,
    /// The virtual IP address that the service got with its first route check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stable_address: Option<std::net::Ipv4Addr>,
    /// Whether another image than that of `completed` has run on the service's data, and may have converted it. It is set only for
    /// the services of `quorate up` and `quorate launch`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_newer_data: bool,
}

impl Service {
    /// The PRIMARY deployment or task set.
    #[must_use]
    pub fn primary(&self) -> Option<&Deployment> {
        match self.spec.controller {
            Controller::Ecs => self.deployments.first(),
            Controller::External => self.deployment(self.primary_set?),
        }
    }

    /// One of its deployments.
    #[must_use]
    pub fn deployment(&self, id: DeploymentId) -> Option<&Deployment> {
        self.deployments.iter().find(|one| one.id == id)
    }

    /// Whether the service becomes due when any instance joins, leaves or changes, even an instance without its tasks.
    #[must_use]
    pub fn follows_instances(&self) -> bool {
        let is_daemon = self.spec.scheduling == Scheduling::Daemon;
        self.status == ServiceStatus::Active
            && (is_daemon || self.wants_room || !self.replicas.is_empty())
    }

    /// The group of its tasks.
    #[must_use]
    pub fn group(&self) -> String {
        format!("service:{}", self.key.name)
    }

    /// Failures of a deployment as its circuit breaker counts them.
    #[must_use]
    pub fn failures(&self, of: &Deployment) -> u64 {
        if self.spec.breaker.reset_on_healthy_task {
            of.failed_in_row
        } else {
            of.failed_in_all
        }
    }

    /// Whether the recent events include `message` for `topic`, emitted less than `again_ms` before `now`.
    #[must_use]
    pub fn has_said(&self, topic: Topic, message: &str, now: Millis, again_ms: u64) -> bool {
        let same = |said: &&RecentEvent| said.topic == topic && said.message == message;
        let last = self.said.iter().find(same);
        last.is_some_and(|said| now.since_ms(said.at) < again_ms)
    }
}
