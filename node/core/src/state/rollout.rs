//! The records of a deployment: its service revision and its service deployment.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::documents::{Document, HookTask, RevisionSpec, Stage};
use crate::ids::{DeploymentId, ServiceKey, TaskId};
use crate::time::Millis;

/// A service revision: what one deployment brought. Only its image digests are added later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// Its number, also of its deployment.
    pub id: DeploymentId,
    /// Whose.
    pub service: ServiceKey,
    /// The service's document when it was made.
    pub document: Document,
    /// The parsed settings.
    pub spec: RevisionSpec,
    /// When.
    pub created_at: Millis,
    /// The image digest that its tasks run, by container name (`versionConsistency`).
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_digests: BTreeMap<String, String>,
}

/// `serviceDeployments[].status`; only forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RolloutStatus {
    /// Tasks are being replaced.
    InProgress,
    /// A caller wants it ended where it stands.
    StopRequested,
    /// A caller wants it rolled back.
    RollbackRequested,
    /// The last completed deployment is coming back.
    RollbackInProgress,
    /// Done.
    Successful,
    /// Given up, or replaced by a newer one.
    Stopped,
    /// The last completed deployment is back.
    RollbackSuccessful,
    /// It could not come back.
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

    /// Whether nothing more comes of it.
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

/// Where a rollback goes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// Why.
    pub reason: String,
    /// Since when.
    pub started_at: Millis,
    /// The revision that comes back.
    pub to: DeploymentId,
}

/// How a pause stands (`lifecycleHookDetails[].status`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PauseStatus {
    /// It waits for a decision.
    Awaiting,
    /// It goes on.
    Succeeded,
    /// It is rolled back.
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

/// A PAUSE hook at a stage that the deployment came to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// Unique in its service deployment.
    pub id: String,
    /// Where.
    pub stage: Stage,
    /// How it stands.
    pub status: PauseStatus,
    /// Until when it waits.
    pub expires_at: Millis,
    /// Whether the deployment is rolled back then.
    pub rolls_back: bool,
    /// See [`Deployment::round_of`](super::Deployment::round_of).
    #[serde(default, skip_serializing_if = "is_zero")]
    pub round: u16,
    /// What decides it, unless a caller does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<HookTask>,
    /// The task that was started for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskId>,
}

/// A service deployment: one change from what was to a new revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceDeployment {
    /// Also of its target revision.
    pub id: DeploymentId,
    /// Whose.
    pub service: ServiceKey,
    /// How it stands.
    pub status: RolloutStatus,
    /// Why, where there is more to say.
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
    /// Failures counted when it ended; before that, its deployment knows.
    pub failure_count: u64,
    /// Whether the circuit breaker ended it.
    pub tripped: bool,
    /// Pauses that it came to.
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
