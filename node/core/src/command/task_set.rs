//! Commands for task sets, and their rejections.

use serde::{Deserialize, Serialize};

use super::NewDeployment;
use crate::documents::{Scale, Tags};
use crate::ids::{ServiceKey, TaskSetKey};
use crate::state::TaskSetToken;

/// CreateTaskSet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTaskSet {
    /// The service.
    pub service: ServiceKey,
    /// The task set's id and the request's parameters.
    pub deploy: NewDeployment,
    /// The task set's share of the service's desired count.
    pub scale: Scale,
    /// Its name in the caller's system; empty if there is none.
    pub external_id: String,
    /// The idempotency token. Repeating the request succeeds, but reusing the token with different parameters fails.
    pub token: Option<TaskSetToken>,
    /// Its tags.
    pub tags: Tags,
}

/// UpdateTaskSet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSetUpdate {
    /// The task set.
    pub key: TaskSetKey,
    /// The task set's new share of the service's desired count.
    pub scale: Scale,
}

/// DeleteTaskSet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSetDeletion {
    /// The task set.
    pub key: TaskSetKey,
    /// Whether to delete the task set even if it is PRIMARY, is scaled above 0 or has protected tasks.
    pub force: bool,
}

/// Rejections of commands for task sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TaskSetRejection {
    /// Task sets require a service with an EXTERNAL controller.
    #[error("service {0} is not under an EXTERNAL controller")]
    NotExternal(ServiceKey),
    /// A service with an EXTERNAL controller cannot start a deployment.
    #[error("service {0} is deployed by task sets only")]
    External(ServiceKey),
    /// DeleteService without force while there are task sets.
    #[error("service {0} has task sets")]
    Remain(ServiceKey),
    /// No such task set.
    #[error("task set {0} does not exist")]
    NotFound(TaskSetKey),
    /// The service has reached ECS's limit on task sets.
    #[error("service {service} has {count} task sets")]
    TooMany {
        /// The service.
        service: ServiceKey,
        /// The current number of task sets.
        count: u64,
    },
    /// CreateTaskSet with the token of another request.
    #[error("task set {0} was made by another request with the same token")]
    Exists(TaskSetKey),
    /// DeleteTaskSet without force, on a task set that is scaled above 0.
    #[error("task set {0} is scaled above 0")]
    Scaled(TaskSetKey),
    /// DeleteTaskSet without force, on the PRIMARY task set.
    #[error("task set {0} is PRIMARY")]
    Primary(TaskSetKey),
    /// The task set is being deleted and cannot be changed.
    #[error("task set {0} is DRAINING")]
    Draining(TaskSetKey),
}
