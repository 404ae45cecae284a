//! Commands for capacity providers, and for tasks that wait for capacity.

use serde::{Deserialize, Serialize};

use super::{NewContainer, NewTask, Reservation};
use crate::documents::{Document, ProviderSpec, ServiceConstraint, ServiceStrategy, Tags};
use crate::ids::{ClusterName, DefinitionId, ProviderName, ServiceKey, TaskId};
use crate::network::NetworkRequest;
use crate::state::Membership;
use crate::time::Millis;

/// CreateCapacityProvider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewProvider {
    /// Its name.
    pub name: ProviderName,
    /// The request, verbatim, without the name and the tags.
    pub document: Document,
    /// The document as parsed by the leader.
    pub spec: ProviderSpec,
    /// Its tags.
    pub tags: Tags,
}

/// A task that waits for room with its capacity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewWaiting {
    /// The id, which the leader generates. The task keeps it when it is placed.
    pub id: TaskId,
    /// Its cluster.
    pub cluster: ClusterName,
    /// The task's placement requirements.
    pub wish: TaskDemand,
    /// The resources that the task will reserve. Ports are not assigned yet.
    pub reserved: Reservation,
    /// Its containers, in the definition's order; no bindings yet.
    pub containers: Vec<NewContainer>,
    /// `startedBy`; empty if it was not given.
    pub started_by: String,
    /// Its tags.
    pub tags: Tags,
    /// How long the containers may take to exit after SIGTERM.
    pub stop_timeout_ms: u64,
    /// enableExecuteCommand.
    pub enable_execute_command: bool,
    /// The task's service, which places the task itself. A task without a service waits in its cluster's queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Membership>,
}

impl NewWaiting {
    /// Copies this waiting task's task id and container ids to the task that was placed for it.
    pub(crate) fn copy_ids_to(&self, placed: &mut NewTask) {
        placed.id = self.id;
        for (container, known) in placed.containers.iter_mut().zip(&self.containers) {
            container.id = known.id;
        }
    }

    /// The task's CPU and memory, for messages.
    #[must_use]
    pub fn size(&self) -> String {
        let Reservation {
            cpu_units,
            memory_mib,
            ..
        } = self.reserved;
        format!("{cpu_units} CPU units and {memory_mib} MiB")
    }

    /// The key of the task's service, if any.
    #[must_use]
    pub fn service_key(&self) -> Option<ServiceKey> {
        let member = self.service.as_ref()?;
        Some(ServiceKey {
            cluster: self.cluster.clone(),
            name: member.name.clone(),
        })
    }
}

/// The inputs that decide where a waiting task can go. Tasks with equal demands wait for the same capacity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskDemand {
    /// The task definition.
    pub definition: DefinitionId,
    /// The capacity provider whose instances may run the task.
    pub provider: ProviderName,
    /// The task group, which defaults to `family:NAME`.
    pub group: String,
    /// TaskOverride, verbatim.
    pub overrides: Document,
    /// placementConstraints of the call.
    pub constraints: Vec<ServiceConstraint>,
    /// placementStrategy of the call.
    pub strategies: Vec<ServiceStrategy>,
    /// awsvpcConfiguration of the call.
    #[serde(default, skip_serializing_if = "NetworkRequest::is_empty")]
    pub network: NetworkRequest,
    /// The call had the launch type FARGATE, and no strategy. `provider` then only selects the instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_by_launch_type: bool,
}

impl TaskDemand {
    /// The capacity provider that the call's strategy named.
    #[must_use]
    pub fn named_provider(&self) -> Option<&ProviderName> {
        (!self.is_by_launch_type).then_some(&self.provider)
    }
}

/// The result of one pass over a cluster's waiting tasks. Applied atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStep {
    /// The cluster.
    pub cluster: ClusterName,
    /// The queue's step count at planning time. The step is rejected if the count differs, so no decision is applied twice.
    pub seen_steps: u64,
    /// The queue's change count at planning time. If the count differs, the queue is reconciled again immediately.
    pub seen_changes: u64,
    /// The placed tasks, which keep the ids that they had while waiting.
    pub tasks: Vec<NewTask>,
    /// The tasks that have waited too long, each with the reason for its stop.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expired: Vec<(TaskId, String)>,
    /// When to reconcile the queue again, if nothing changes earlier.
    pub look_at: Millis,
}
