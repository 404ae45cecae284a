//! The records of a deployment: its service revision and its service deployment.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::documents::{Document, HookTask, RevisionSpec, Stage};
use crate::ids::{DeploymentId, ServiceKey, TaskId};
use crate::time::Millis;

/// A service revision: the configuration of one deployment. It is immutable, except that image digests are added later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// The id, which the revision shares with its deployment.
    pub id: DeploymentId,
    /// The service.
    pub service: ServiceKey,
    /// The service's document when it was made.
    pub document: Document,
    /// The parsed settings.
    pub spec: RevisionSpec,
    /// When the revision was created.
    pub created_at: Millis,
    /// The image digest that its tasks run, by container name (`versionConsistency`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_digests: BTreeMap<String, String>,
}

/// `serviceDeployments[].status`. It only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RolloutStatus {
    /// Tasks are being replaced.
    InProgress,
    /// A caller requested a stop without a rollback.
    StopRequested,
    /// A caller wants it rolled back.
    RollbackRequested,
    /// The service is rolling back to the last completed deployment.
    RollbackInProgress,
    /// Done.
    Successful,
    /// The deployment failed, was stopped, or was replaced by a newer deployment.
    Stopped,
    /// The rollback completed.
    RollbackSuccessful,
    /// The rollback failed.
    RollbackFailed,
}

impl RolloutStatus {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InProgress => "IN_PROGRESS",
            Self::StopRequested => "STOP_REQUESTED",
            Self::RollbackRequested => "ROLLBACK_REQUESTED",
            Self::RollbackInProgress => "ROLLBACK_IN_PROGRESS",
            Self::Successful => "SUCCESSFUL",
            Self::Stopped => "STOPPED",
            Self::RollbackSuccessful => "ROLLBACK_SUCCESSFUL",
            Self::RollbackFailed => "ROLLBACK_FAILED",
        }
    }

    /// Whether this is a terminal status.
    #[must_use]
    pub const fn is_final(self) -> bool {
        match self {
            Self::InProgress
            | Self::StopRequested
            | Self::RollbackRequested
            | Self::RollbackInProgress => false,
            Self::Successful | Self::Stopped | Self::RollbackSuccessful | Self::RollbackFailed => {
                true
            }
        }
    }
}

/// The details of a rollback.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// The reason.
    pub reason: String,
    /// When the rollback started.
    pub started_at: Millis,
    /// The revision to roll back to.
    pub to: DeploymentId,
}

/// The status of a pause (`lifecycleHookDetails[].status`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PauseStatus {
    /// The deployment waits for a decision.
    Awaiting,
    /// The deployment was continued.
    Succeeded,
    /// The deployment is rolled back.
    Failed,
    /// No decision arrived in time.
    TimedOut,
}

impl PauseStatus {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Awaiting => "AWAITING_ACTION",
            Self::Succeeded => "SUCCEEDED",
            Self::Failed => "FAILED",
            Self::TimedOut => "TIMED_OUT",
        }
    }
}

/// A PAUSE hook at a stage that the deployment has reached.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The id, which is unique within the service deployment.
    pub id: String,
    /// The stage at which the deployment pauses.
    pub stage: Stage,
    /// The current status.
    pub status: PauseStatus,
    /// When the pause times out.
    pub expires_at: Millis,
    /// Whether a timeout rolls the deployment back.
    pub rolls_back: bool,
    /// See [`Deployment::round_of`](super::Deployment::round_of).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub round: u16,
    /// The hook task whose result ends the pause. Without a task, an API call ends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<HookTask>,
    /// The task that was started for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskId>,
}

/// A service deployment: the record of one rollout of a new revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceDeployment {
    /// The id, which the deployment shares with its target revision.
    pub id: DeploymentId,
    /// The service.
    pub service: ServiceKey,
    /// The current status.
    pub status: RolloutStatus,
    /// The reason for the status, or an empty string.
    pub reason: String,
    /// Revisions that had tasks when it began.
    pub sources: Vec<DeploymentId>,
    /// When it was asked for; it starts at once.
    pub created_at: Millis,
    /// When it changed last.
    pub updated_at: Millis,
    /// When it ended.
    pub finished_at: Option<Millis>,
    /// Its rollback, if there was one.
    pub rollback: Option<Rollback>,
    /// The failure count when the deployment ended. Until then, the service's `Deployment` has the current count.
    pub failure_count: u64,
    /// Whether the circuit breaker ended it.
    pub tripped: bool,
    /// The pauses that the deployment has reached.
    #[serde(default)]
    pub pauses: Vec<Pause>,
}

impl ServiceDeployment {
    /// The pause that it waits at.
    #[must_use]
    pub fn waits_at(&self) -> Option<&Pause> {
        self.pauses
            .iter()
            .find(|pause| pause.status == PauseStatus::Awaiting)
    }
}

fn is_zero(number: &u16) -> bool {
    *number == 0
}
