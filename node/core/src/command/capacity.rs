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
    /// As its author wrote it, without name and tags.
    pub document: Document,
    /// The same, parsed by the leader.
    pub spec: ProviderSpec,
    /// Its tags.
    pub tags: Tags,
}

/// A task that waits for room with its capacity provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewWaiting {
    /// Minted by the leader; the task keeps it when it is placed.
    pub id: TaskId,
    /// Its cluster.
    pub cluster: ClusterName,
    /// What it waits for.
    pub wish: TaskDemand,
    /// What it will take from its instance; no ports yet.
    pub reserved: Reservation,
    /// Its containers, in the definition's order; no bindings yet.
    pub containers: Vec<NewContainer>,
    /// `startedBy`; empty if it was not given.
    pub started_by: String,
    /// Its tags.
    pub tags: Tags,
    /// How long its containers may take from SIGTERM to the end.
    pub stop_timeout_ms: u64,
    /// enableExecuteCommand.
    pub enable_execute_command: bool,
    /// The service that it is of, which places it itself; others stand in their cluster's queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<Membership>,
}

impl NewWaiting {
    /// The task that was placed is this one.
    pub(crate) fn lend_ids(&self, placed: &mut NewTask) {
        placed.id = self.id;
        for (container, known) in placed.containers.iter_mut().zip(&self.containers) {
            container.id = known.id;
        }
    }

    /// The service that it is of, if it is of one.
    #[must_use]
    pub fn service_key(&self) -> Option<ServiceKey> {
        let member = self.service.as_ref()?;
        Some(ServiceKey {
            cluster: self.cluster.clone(),
            name: member.name.clone(),
        })
    }
}

/// The inputs that decide where a waiting task can go. Tasks with equal ones wait for the same capacity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskDemand {
    /// What it runs.
    pub definition: DefinitionId,
    /// Whose instances.
    pub provider: ProviderName,
    /// `family:NAME` unless the caller gave another.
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
}

/// The result of one pass over a cluster's waiting tasks. Applied atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStep {
    /// Whose.
    pub cluster: ClusterName,
    /// Steps before this one; another count and it is refused: no decision is carried out twice.
    pub seen_steps: u64,
    /// Changes seen; others have come meanwhile, and it is looked again at once.
    pub seen_changes: u64,
    /// Tasks that found room, placed, under the ids that they waited with.
    pub tasks: Vec<NewTask>,
    /// When to look again, if nothing changes before.
    pub look_at: Millis,
}
