//! The tables of the replicated state, their indexes and their accessors. Only `apply` writes.
//!
//! All tables are persistent maps: a clone costs a few pointers, so a reader keeps its view while `apply` continues.

mod access_key;
mod balance;
mod capacity;
mod capacity_check;
mod check;
mod claim;
mod cluster;
mod counts;
mod definition;
mod drain_order;
mod expiring_map;
pub mod health;
mod health_status;
mod host_paths;
pub(crate) mod hosting;
mod image_pin;
mod impairment;
mod instance;
mod local_data;
mod neighbours;
mod node;
mod placement_index;
mod provider;
mod pull;
mod replica;
mod resources;
mod restarts;
mod rollout;
mod service;
mod services;
mod settings;
mod tags;
mod task;
mod task_set;
mod tasks_of;
mod volume;
mod volume_doubt;
mod waiting;
mod write;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

pub use access_key::{AccessKey, KeyStatus, Sealed};
pub use balance::{Balance, MOVES_WINDOW_MS, Moving, RebalanceNeed};
pub use check::{Invariant, Violation};
pub use claim::{AgentLocation, Claim, ClaimRefusal, Ownership, Rival, RivalStatus};
pub use cluster::{Cluster, ClusterStatus};
use counts::Counts;
pub use definition::{DefinitionStatus, FamilyRecord, RegisteredDefinition};
use expiring_map::ExpiringMap;
pub use health_status::Health;
pub use host_paths::{FoundPaths, PathContent, PathNeed, WantedPaths};
pub use image_pin::ImagePin;
pub(crate) use impairment::FAILURES_KEPT;
pub use impairment::{Impairment, MachineHealth, StartFailure};
pub use instance::{Instance, InstanceStatus, InstanceVersion, RuntimeOutage};
pub use local_data::DataHome;
pub use node::{Invitation, NodeRecord};
pub(crate) use placement_index::{Free, Group, GroupZone, PlacementIndex, ZoneMap};
pub use provider::{CapacityProvider, ProviderStatus};
pub use pull::SuccessorPull;
pub use replica::{Replica, ReplicaRecord, ReplicaStatus, replica_host, service_host};
pub use resources::{HostPort, PortBinding, PortRange, Resources};
pub use restarts::{FinalExit, Restarts};
pub use rollout::{Pause, PauseStatus, Revision, Rollback, RolloutStatus, ServiceDeployment};
pub use service::{
    Deployment, EVENTS_KEPT, ROLLOUTS_KEPT, RecentEvent, Rollout, Service, ServiceEvent,
    ServiceStatus, Topic,
};
pub use task::{
    Confirmation, Container, ContainerStatus, DesiredStatus, Membership, StopCode, Task, TaskStatus,
};
pub(crate) use task_set::PastTaskSets;
pub use task_set::{PastTaskSet, Stability, TASK_SETS_MAX, TaskSet, TaskSetStatus, TaskSetToken};
use tasks_of::TasksOf;
pub use volume::{
    COPIES_CAPABILITY, CopyStatus, FoundCopy, StickyVolume, VolumeBlock, VolumeCopy, VolumeReport,
};
pub(crate) use waiting::WAITING_MAX;
pub use waiting::{Queue, WaitingStop, WaitingTask};

use crate::command::{ClientToken, Missed, Reply};
use crate::ids::{
    ClusterName, DefinitionId, DeploymentId, Family, InstanceId, NodeId, ProviderName, RequestId,
    ServiceKey, ServiceName, TaskId,
};
use crate::table::Table;
use crate::time::Millis;
use crate::version::StateVersion;

type Map<K, V> = OrdMap<K, V>;
type Set<K> = OrdSet<K>;

/// The replicated state. `State::default()` is the state before the first entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    pub(crate) applied_index: u64,
    pub(crate) now: Millis,
    /// The retention clock for request deduplication. It advances like `now`, but by a bounded amount per entry, so a clock jump
    /// has little effect.
    pub(crate) retention_clock: Millis,
    pub(crate) version: StateVersion,
    pub(crate) clusters: Map<ClusterName, Arc<Cluster>>,
    pub(crate) families: Map<Family, FamilyRecord>,
    pub(crate) definitions: Map<DefinitionId, Arc<RegisteredDefinition>>,
    pub(crate) instances: Map<InstanceId, Arc<Instance>>,
    pub(crate) tasks: Map<TaskId, Arc<Task>>,
    pub(crate) nodes: Map<NodeId, NodeRecord>,
    pub(crate) tokens: ExpiringMap<(ClusterName, Arc<str>), TokenRecord>,
    /// The replies to executed requests, each with the retention clock's value.
    pub(crate) requests: ExpiringMap<RequestId, Reply>,
    pub(crate) services: Map<ServiceKey, Arc<Service>>,
    pub(crate) service_events: Map<(ServiceKey, u64), Arc<ServiceEvent>>,
    pub(crate) service_deployments: Map<DeploymentId, Arc<ServiceDeployment>>,
    pub(crate) revisions: Map<DeploymentId, Arc<Revision>>,
    pub(crate) providers: Map<ProviderName, Arc<CapacityProvider>>,
    pub(crate) waiting: Map<TaskId, Arc<WaitingTask>>,
    pub(crate) queues: Map<ClusterName, Queue>,
    /// Account settings by principal ARN and name. An empty ARN means the account's default.
    pub(crate) settings: Map<(String, String), String>,
    pub(crate) service_tokens: ExpiringMap<(ClusterName, Arc<str>), ServiceTokenRecord>,
    pub(crate) past_task_sets: PastTaskSets,
    /// Access keys by id.
    pub(crate) access_keys: Map<String, Arc<AccessKey>>,
    pub(crate) table: Table,
    pub(crate) index: Indexes,
}

/// Secondary indexes. They are derived from the tables, so snapshots omit them.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Indexes {
    pub(crate) tasks_by_cluster: Set<(ClusterName, TaskId)>,
    pub(crate) tasks_by_instance: TasksOf<InstanceId>,
    pub(crate) instances_by_cluster: Set<(ClusterName, InstanceId)>,
    pub(crate) instances_by_token: Map<Arc<str>, InstanceId>,
    /// The subnets of instances.
    pub(crate) subnets: Set<Ipv4Net>,
    /// The instances that have a subnet.
    pub(crate) instances_with_subnet: Set<(ClusterName, InstanceId)>,
    /// Instances with a reported fault or a start failure, by the time until which some task avoids them.
    pub(crate) avoided: Set<(Millis, InstanceId)>,
    /// Revisions that are being deleted, by the time of their next purge attempt.
    pub(crate) deletions: Set<(Millis, DefinitionId)>,
    /// The placement index of each cluster.
    pub(crate) placement_index: Map<ClusterName, PlacementIndex>,
    /// Tasks that are stopping and not STOPPED, by the time of the stop plus their stop timeout.
    pub(crate) stopping: Set<(Millis, TaskId)>,
    /// Tasks that wait for proxies before they stop, by the log index at which their drain began.
    pub(crate) draining: Set<(u64, TaskId)>,
    /// STOPPED tasks by stop time, including tasks that were never placed.
    pub(crate) stopped: Set<(Millis, TaskId)>,
    pub(crate) tasks_by_service: TasksOf<ServiceKey>,
    pub(crate) live_task_counts: Counts<InstanceId>,
    /// The placed tasks of each service that are RUNNING (true) or not yet (false), without lost ones.
    pub(crate) service_task_counts: Counts<(ServiceKey, bool)>,
    /// Services by the time at which they are due for reconciliation.
    pub(crate) due_services: Set<(Millis, ServiceKey)>,
    /// Services that become due whenever an instance of their cluster changes.
    pub(crate) followers: Set<ServiceKey>,
    /// When moves of tasks began, each with its service.
    pub(crate) moves: Set<(Millis, ServiceKey)>,
    /// Services whose spread a new instance could improve, and that have not yet been notified of a new instance.
    pub(crate) rebalancing_candidates: Set<(ClusterName, RebalanceNeed, ServiceKey)>,
    /// Deployments by service, in the order in which they were asked for.
    pub(crate) deployments_by_service: Set<(ServiceKey, Millis, DeploymentId)>,
    /// Waiting tasks by cluster. Queued tasks come first, in queue order, followed by services' tasks.
    pub(crate) waiting_by_cluster: Set<(ClusterName, bool, u64, TaskId)>,
}

/// The tasks that a client token started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// SHA-256 of the parameters.
    pub fingerprint: [u8; 32],
    /// The tasks that the request started.
    pub tasks: Vec<TaskId>,
    /// Why the remaining tasks were not placed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<Missed>,
    /// When the token was first used.
    pub at: Millis,
}

/// The service that a client token of CreateService created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceTokenRecord {
    /// SHA-256 of the parameters.
    pub fingerprint: [u8; 32],
    /// The service that it made.
    pub service: ServiceName,
    /// When the token was first used.
    pub at: Millis,
}

impl State {
    /// Index of the last entry applied; 0 before the first.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// The time the state has reached.
    #[must_use]
    pub fn now(&self) -> Millis {
        self.now
    }

    /// An empty state of this version. A real cluster starts at the first version, and raises it by a log entry.
    #[must_use]
    pub fn at_version(version: StateVersion) -> Self {
        Self {
            version,
            ..Self::default()
        }
    }

    /// The state version, which determines the commands that nodes may write.
    #[must_use]
    pub fn version(&self) -> StateVersion {
        self.version
    }

    /// A cluster by name.
    #[must_use]
    pub fn cluster(&self, name: &ClusterName) -> Option<&Cluster> {
        self.clusters.get(name).map(Arc::as_ref)
    }

    /// All clusters by name, INACTIVE ones included.
    pub fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        self.clusters.values().map(Arc::as_ref)
    }

    /// A revision.
    #[must_use]
    pub fn definition(&self, id: &DefinitionId) -> Option<&RegisteredDefinition> {
        self.definitions.get(id).map(Arc::as_ref)
    }

    /// All revisions, by family and number.
    pub fn definitions(&self) -> impl DoubleEndedIterator<Item = &RegisteredDefinition> {
        self.definitions.values().map(Arc::as_ref)
    }

    /// The revisions whose ids are in a range.
    pub fn definitions_in<R: std::ops::RangeBounds<DefinitionId>>(
        &self,
        range: R,
    ) -> impl DoubleEndedIterator<Item = &RegisteredDefinition> {
        self.definitions.range(range).map(|(_, it)| it.as_ref())
    }

    /// The revisions of a family, lowest first.
    pub fn definitions_of(
        &self,
        family: &Family,
    ) -> impl DoubleEndedIterator<Item = &RegisteredDefinition> {
        let bound = |revision| DefinitionId {
            family: family.clone(),
            revision,
        };
        self.definitions
            .range(bound(0)..=bound(u64::MAX))
            .map(|(_, definition)| definition.as_ref())
    }

    /// The newest ACTIVE revision of a family.
    #[must_use]
    pub fn newest_definition(&self, family: &Family) -> Option<&RegisteredDefinition> {
        self.definitions_of(family)
            .rev()
            .find(|definition| definition.status == DefinitionStatus::Active)
    }

    /// The revisions whose next purge attempt is due.
    pub(crate) fn deletions_due(&self, now: Millis) -> impl Iterator<Item = &DefinitionId> {
        let due = self.index.deletions.iter();
        due.take_while(move |(at, _)| *at <= now).map(|(_, id)| id)
    }

    /// All families by name.
    pub fn families(&self) -> impl Iterator<Item = (&Family, &FamilyRecord)> {
        self.families.iter()
    }

    /// An instance.
    #[must_use]
    pub fn instance(&self, id: &InstanceId) -> Option<&Instance> {
        self.instances.get(id).map(Arc::as_ref)
    }

    /// The instance that first registered with this token.
    #[must_use]
    pub fn instance_with_token(&self, token: &str) -> Option<InstanceId> {
        self.index.instances_by_token.get(token).copied()
    }

    /// All instances by id.
    pub fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances.values().map(Arc::as_ref)
    }

    /// The instances of a cluster by id, INACTIVE ones included.
    pub fn instances_in(&self, cluster: &ClusterName) -> impl Iterator<Item = &Instance> {
        let (low, high) = (InstanceId::from_u128(0), InstanceId::from_u128(u128::MAX));
        let ids = self
            .index
            .instances_by_cluster
            .range((cluster.clone(), low)..=(cluster.clone(), high));
        ids.filter_map(|(_, id)| self.instance(id))
    }

    /// Whether any instance of the cluster has a subnet.
    #[must_use]
    pub fn has_task_network(&self, cluster: &ClusterName) -> bool {
        let mut rest = self
            .index
            .instances_with_subnet
            .range((cluster.clone(), InstanceId::from_u128(0))..);
        rest.next().is_some_and(|(found, _)| found == cluster)
    }

    /// Whether any instance of any cluster has a subnet, and so serves DNS.
    #[must_use]
    pub fn has_any_task_network(&self) -> bool {
        !self.index.subnets.is_empty()
    }

    /// Whether an instance has this subnet.
    #[must_use]
    pub fn has_subnet(&self, subnet: &Ipv4Net) -> bool {
        self.index.subnets.contains(subnet)
    }

    /// The generic table.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// A cluster's placement index, or `None` if the cluster never had an instance.
    pub(crate) fn placement_index(&self, cluster: &ClusterName) -> Option<&PlacementIndex> {
        self.index.placement_index.get(cluster)
    }

    /// A task.
    #[must_use]
    pub fn task(&self, id: &TaskId) -> Option<&Task> {
        self.tasks.get(id).map(Arc::as_ref)
    }

    /// All tasks by id.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().map(Arc::as_ref)
    }

    /// The tasks of a cluster by id, STOPPED ones included.
    pub fn tasks_in(&self, cluster: &ClusterName) -> impl Iterator<Item = &Task> {
        let (low, high) = (TaskId::from_u128(0), TaskId::from_u128(u128::MAX));
        let ids = self
            .index
            .tasks_by_cluster
            .range((cluster.clone(), low)..=(cluster.clone(), high));
        ids.filter_map(|(_, id)| self.task(id))
    }

    /// The tasks of an instance by id, STOPPED ones included.
    pub fn tasks_on(&self, instance: &InstanceId) -> impl Iterator<Item = &Task> {
        let ids = self.index.tasks_by_instance.all(instance);
        ids.filter_map(|id| self.task(&id))
    }

    /// An instance's tasks that are not STOPPED, ordered by id. The cost does not depend on the number of stopped tasks.
    pub fn live_tasks_on(&self, instance: &InstanceId) -> impl Iterator<Item = &Task> {
        let ids = self.index.tasks_by_instance.live(instance);
        ids.filter_map(|id| self.task(&id))
    }

    /// The number of [`Self::live_tasks_on`], without reading them.
    #[must_use]
    pub fn live_task_count(&self, instance: &InstanceId) -> usize {
        self.index.live_task_counts.get(instance)
    }

    /// Whether no resource was written between two states of one node. It compares only pointers, so `false` does not prove a difference.
    #[must_use]
    pub fn shares_resources_with(&self, other: &Self) -> bool {
        self.tasks.ptr_eq(&other.tasks)
            && self.waiting.ptr_eq(&other.waiting)
            && self.services.ptr_eq(&other.services)
            && self.service_deployments.ptr_eq(&other.service_deployments)
            && self.instances.ptr_eq(&other.instances)
            && self.definitions.ptr_eq(&other.definitions)
            && self.clusters.ptr_eq(&other.clusters)
            && self.nodes.ptr_eq(&other.nodes)
            && self.access_keys.ptr_eq(&other.access_keys)
            && self.table.rows.ptr_eq(&other.table.rows)
    }

    /// All node records, including invited and removed nodes, ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        self.nodes.values()
    }

    /// The nodes that have joined and have not been removed.
    pub fn present_nodes(&self) -> impl Iterator<Item = &NodeRecord> {
        let is_present = |node: &&NodeRecord| node.store.is_some() && node.removed_at.is_none();
        self.nodes.values().filter(is_present)
    }

    /// A node's record.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeRecord> {
        self.nodes.get(&id)
    }

    /// The service that a client token of CreateService created.
    #[must_use]
    pub fn service_token(&self, cluster: &ClusterName, token: &str) -> Option<&ServiceTokenRecord> {
        self.service_tokens.get(&(cluster.clone(), token.into()))
    }

    /// The tasks that a client token started.
    #[must_use]
    pub fn token(&self, cluster: &ClusterName, token: &str) -> Option<&TokenRecord> {
        self.tokens.get(&(cluster.clone(), token.into()))
    }

    /// The reply to a request, while it is remembered.
    #[must_use]
    pub fn remembered(&self, request: RequestId) -> Option<&Reply> {
        self.requests.get(&request)
    }

    /// A copy that remembers no replies.
    pub(crate) fn without_replies(&self) -> Self {
        Self {
            requests: ExpiringMap::default(),
            ..self.clone()
        }
    }

    /// The placement failures of a partly successful request, while they are retained. `token` is the client's token, if it sent one.
    #[must_use]
    pub fn missed(
        &self,
        cluster: &ClusterName,
        token: Option<&str>,
        request: RequestId,
    ) -> &[Missed] {
        let record = match token {
            Some(token) => self.token(cluster, token),
            None => self.token(cluster, &ClientToken::text_of(request)),
        };
        record
            .map(|record| record.missed.as_slice())
            .unwrap_or_default()
    }

    /// Tasks whose agents should have confirmed their stop before `before`, oldest first.
    pub fn overdue_stops(&self, before: Millis) -> impl Iterator<Item = TaskId> {
        self.index
            .stopping
            .range(..(before, TaskId::from_u128(0)))
            .map(|(_, id)| *id)
    }

    /// Tasks that became STOPPED before `before`, oldest first.
    pub fn stopped_before(&self, before: Millis) -> impl Iterator<Item = TaskId> {
        self.index
            .stopped
            .range(..(before, TaskId::from_u128(0)))
            .map(|(_, id)| *id)
    }
}
