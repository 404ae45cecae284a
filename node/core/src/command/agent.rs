//! Commands from agents: registration, and reports on their tasks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::documents::Tags;
use crate::ids::{ClusterName, DeploymentId, InstanceId, NodeId, SessionId, TaskId};
use crate::network::NetworkOffer;
use crate::state::{
    ContainerStatus, Health, InstanceVersion, PortBinding, PortRange, Resources, StopCode,
    TaskStatus,
};
use crate::time::Millis;

/// An agent's registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewInstance {
    /// The id of a returning instance, or the id to assign to a new instance.
    pub id: InstanceId,
    /// Whether the agent says that it has been registered under `id` before.
    pub returning: bool,
    /// Its cluster.
    pub cluster: ClusterName,
    /// An idempotency token that the agent generates once. A retried first registration finds its instance by this token.
    pub token: String,
    /// The id of the agent's connection.
    pub session: SessionId,
    /// The node it is connected to.
    pub node: NodeId,
    /// The resources that the instance registers.
    pub resources: Resources,
    /// Where dynamic host ports are taken from.
    pub dynamic_ports: PortRange,
    /// Its attributes; a value is empty if there is none.
    pub attributes: BTreeMap<String, String>,
    /// Its tags.
    pub tags: Tags,
    /// The versions of the agent and the container engine.
    pub version: InstanceVersion,
    /// Its host's name.
    pub hostname: String,
    /// Whether an agent receives the instance's assignments. An instance registered through the API has no agent.
    #[serde(default = "yes")]
    pub connected: bool,
    /// Set if it joins the task network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkOffer>,
}

/// The default of `connected`: log entries without that field always came from an agent.
const fn yes() -> bool {
    true
}

/// An agent's report on a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskObserved {
    /// The task.
    pub task: TaskId,
    /// PENDING, RUNNING or STOPPED.
    pub status: TaskStatus,
    /// Its containers.
    pub containers: Vec<ContainerObserved>,
    /// When the first image pull began.
    pub pull_started_at: Option<Millis>,
    /// When the last image pull ended.
    pub pull_stopped_at: Option<Millis>,
    /// When the containers stopped.
    pub execution_stopped_at: Option<Millis>,
    /// Why it ended, where the agent knows.
    pub stop_code: Option<StopCode>,
    /// The human-readable stop reason, or an empty string.
    pub reason: String,
    /// The agent has seen it run after `healthy-after` had passed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_steady: bool,
}

impl TaskObserved {
    /// Builds a report with only a status, and no containers, times or reasons.
    #[must_use]
    pub const fn of(task: TaskId, status: TaskStatus) -> Self {
        Self {
            task,
            status,
            containers: Vec::new(),
            pull_started_at: None,
            pull_stopped_at: None,
            execution_stopped_at: None,
            stop_code: None,
            reason: String::new(),
            is_steady: false,
        }
    }
}

/// An agent's report on a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerObserved {
    /// Its name in the definition.
    pub name: String,
    /// PENDING, RUNNING or STOPPED.
    pub status: ContainerStatus,
    /// The engine's id for it; empty before it exists.
    pub runtime_id: String,
    /// The exit code.
    pub exit_code: Option<i32>,
    /// Details on why the container stopped, or an empty string.
    pub reason: String,
    /// Digest of the image used; empty if unknown.
    pub image_digest: String,
    /// The actual port bindings. If empty, the bindings that the control plane assigned apply.
    pub bindings: Vec<PortBinding>,
    /// The result of the health check, if there is a result to report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// The container's last output, if it did not exit with 0.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub last_output: String,
}

/// An agent's report on the pull of the images for a task's successor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullReport {
    /// The reporting agent's instance.
    pub instance: InstanceId,
    /// The agent's session.
    pub session: SessionId,
    /// The task that waits for the pull.
    pub task: TaskId,
    /// The deployment whose images were pulled.
    pub deployment: DeploymentId,
    /// The number of earlier attempts, which makes the report idempotent.
    pub attempt: u32,
    /// Why the pull failed.
    pub error: Option<String>,
}
