//! The state machine's interface: [`Command`] in, [`Reply`] or [`Rejection`] out, and [`Change`]s for watchers.

mod access_key;
mod agent;
mod capacity;
mod node;
mod properties;
mod proxy;
mod rejection;
mod service;
mod tags;
mod task;
mod task_set;
mod volume;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::documents::{Capacity, DefinitionSpec, Document, Tags};
use crate::events::{Event, FleetEvent};
use crate::ids::{
    ClusterName, DefinitionId, DeploymentId, Family, InstanceId, NodeId, ProviderName, RequestId,
    ServiceKey, SessionId, StoreId, TaskId, TaskSetKey,
};
use crate::image_use::UnusedImages;
use crate::state::{AccessKey, StopCode, VolumeReport};
use crate::table::Transaction;
use crate::time::Millis;
use crate::version::{Raise, StateVersion};

pub use access_key::{AccessKeyDeletion, AccessKeyRejection, AccessKeyUpdate, NewAccessKey};
pub use agent::{ContainerObserved, NewInstance, PullReport, TaskObserved};
pub use capacity::{NewProvider, NewWaiting, QueueStep, TaskDemand};
pub use node::{Joining, NodeChange, NodeRejection};
pub use proxy::{ProxyAssignment, ProxyReport, TargetVerdict};
pub use rejection::Rejection;
pub use service::{
    HookStart, NewDeployment, NewEvent, NewService, ServiceStart, ServiceStep, ServiceStop,
    ServiceUpdate, Transition,
};
pub use tags::Tagged;
pub use task::{ClientToken, Missed, NewContainer, NewTask, RequestedRules, Reservation};
pub use task_set::{NewTaskSet, TaskSetDeletion, TaskSetRejection, TaskSetUpdate};
pub use volume::{Transfer, VolumeAction, VolumeChange};

/// One entry of the Raft log: an ordered batch of commands, and the leader's time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When the leader proposed it. `apply` takes the greater of this and the time the state has reached.
    pub at: Millis,
    /// The commands. Never empty.
    pub items: Vec<Item>,
}

/// One command, with its request id and its caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The id by which retries are deduplicated.
    pub request: RequestId,
    /// What to do.
    pub command: Command,
    /// The caller's ARN, or `None` for commands of the control plane and its agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Arc<str>>,
}

/// A change to the state. The leader has already made every choice (ids, instances, ports), and `apply` only validates it against
/// the current state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// CreateCluster: creates a cluster, or reactivates an INACTIVE cluster. An ACTIVE cluster is unchanged.
    CreateCluster {
        /// Its name.
        name: ClusterName,
        /// Its tags.
        tags: Tags,
        /// The request's other members, such as `settings` and `configuration`, verbatim.
        document: Document,
        /// The capacity providers and the default strategy.
        #[serde(default)]
        capacity: Capacity,
    },
    /// UpdateCluster and UpdateClusterSettings.
    UpdateCluster {
        /// Its name.
        name: ClusterName,
        /// The cluster's complete document after the update.
        document: Document,
    },
    /// DeleteCluster: rejected while the cluster has tasks, instances or services.
    DeleteCluster {
        /// Its name.
        name: ClusterName,
    },
    /// RegisterTaskDefinition: the next revision of the family.
    RegisterDefinition {
        /// The family.
        family: Family,
        /// The request, verbatim, without its tags.
        document: Document,
        /// The document as parsed by the leader.
        spec: Arc<DefinitionSpec>,
        /// Its tags.
        tags: Tags,
        /// The ARN of the principal that registered it.
        registered_by: String,
        /// The cluster that claims a new family. The command is rejected if the family exists and is not this cluster's.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        owner: Option<ClusterName>,
    },
    /// DeregisterTaskDefinition.
    DeregisterDefinition {
        /// The task definition revision.
        id: DefinitionId,
    },
    /// DeleteTaskDefinitions: removes INACTIVE revisions as soon as nothing uses them. ACTIVE revisions are skipped.
    DeleteDefinitions {
        /// The task definition revisions.
        ids: Vec<DefinitionId>,
    },
    /// From reconciliation: checks the revisions whose deletion is due, and removes the unused ones.
    PurgeDefinitions,
    /// TagResource: adds tags, replacing existing tags with the same keys.
    Tag {
        /// The resource to tag.
        resource: Tagged,
        /// The tags to add. Never empty.
        tags: Tags,
    },
    /// UntagResource: removes tags. Unknown keys are ignored.
    Untag {
        /// The resource to untag.
        resource: Tagged,
        /// The keys to remove. Never empty.
        keys: Vec<String>,
    },
    /// PutAccountSetting, PutAccountSettingDefault, DeleteAccountSetting.
    PutSetting {
        /// The ARN of the principal, or `None` for the account's default.
        principal: Option<String>,
        /// Its name.
        name: String,
        /// The new value, or `None` to delete the setting.
        value: Option<String>,
    },
    /// CreateAccessKey.
    CreateAccessKey(NewAccessKey),
    /// UpdateAccessKey.
    UpdateAccessKey(AccessKeyUpdate),
    /// DeleteAccessKey.
    DeleteAccessKey(AccessKeyDeletion),
    /// RunTask and StartTask: atomically starts tasks that the leader has placed.
    StartTasks {
        /// The client's idempotency token, if any.
        token: Option<ClientToken>,
        /// The placed tasks. Never empty.
        tasks: Vec<NewTask>,
        /// The placement rules, recorded so that the decision can be explained later.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        asked: Option<Box<RequestedRules>>,
    },
    /// StopTask, or a stop that reconciliation decided.
    StopTask {
        /// The task.
        task: TaskId,
        /// ECS's stop code.
        code: StopCode,
        /// The human-readable reason.
        reason: String,
    },
    /// Begins an agent's session, for a new or a returning instance.
    RegisterInstance(Box<NewInstance>),
    /// An agent's session ended.
    Disconnect {
        /// The container instance.
        instance: InstanceId,
        /// The session that ended. A newer session is not affected.
        session: SessionId,
    },
    /// DeregisterContainerInstance.
    DeregisterInstance {
        /// The container instance.
        instance: InstanceId,
        /// Whether to deregister the instance even if it has tasks.
        force: bool,
    },
    /// PutAttributes: atomically adds or replaces custom attributes.
    PutAttributes {
        /// The attributes to set. Never empty.
        attributes: Vec<InstanceAttribute>,
    },
    /// DeleteAttributes: removes custom attributes. Unknown names are ignored.
    DeleteAttributes {
        /// The attributes to remove. Never empty. Their values are ignored.
        attributes: Vec<InstanceAttribute>,
    },
    /// UpdateContainerInstancesState: sets instances to DRAINING (no new tasks) or back to ACTIVE.
    SetDraining {
        /// The instances. Deregistered instances are skipped.
        instances: Vec<InstanceId>,
        /// `true` for DRAINING, `false` for ACTIVE.
        is_draining: bool,
    },
    /// Gives up the tasks of a silent instance: by an operator, or by reconciliation before state version 9. From that version on, tasks with a
    /// sticky volume are only marked as lost.
    LoseInstance {
        /// The container instance.
        instance: InstanceId,
        /// The instance's session when the leader decided. A newer session cancels the loss.
        session: SessionId,
    },
    /// Records an agent's report on its tasks.
    Observe {
        /// The reporting agent's instance.
        instance: InstanceId,
        /// The agent's session.
        session: SessionId,
        /// One report for each task that changed.
        tasks: Vec<TaskObserved>,
    },
    /// From reconciliation: ends tasks whose stop the agent did not confirm in time.
    ExpireStops {
        /// The tasks.
        tasks: Vec<TaskId>,
    },
    /// From reconciliation: deletes STOPPED tasks whose retention period has passed.
    Forget {
        /// The tasks.
        tasks: Vec<TaskId>,
    },
    /// Records a node's addresses, and the disk that it votes with.
    RecordNode {
        /// The node.
        node: NodeId,
        /// The id of the node's disk. A later record with a different disk is rejected.
        store: StoreId,
        /// The `host:port` that other nodes and agents connect to.
        peer_address: String,
        /// The `host:port` of the API.
        api_address: String,
        /// The node's release version.
        version: String,
        /// The newest state version that the node supports.
        #[serde(default)]
        state_version: StateVersion,
    },
    /// Invites, admits, promotes or removes a node.
    ChangeNode(Box<NodeChange>),
    /// Raises the cluster's state version.
    RaiseVersion(Raise),
    /// Does nothing. It stands in for a future version's command in the build that tests upgrades.
    #[cfg(feature = "next-version")]
    Rehearse,
    /// CreateService.
    CreateService(Box<NewService>),
    /// UpdateService.
    UpdateService(Box<ServiceUpdate>),
    /// DeleteService.
    DeleteService {
        /// The service.
        service: ServiceKey,
        /// Whether to delete the service even if its desired count is above 0.
        force: bool,
    },
    /// CreateTaskSet.
    CreateTaskSet(Box<NewTaskSet>),
    /// UpdateTaskSet.
    UpdateTaskSet(TaskSetUpdate),
    /// DeleteTaskSet.
    DeleteTaskSet(TaskSetDeletion),
    /// UpdateServicePrimaryTaskSet: makes this task set PRIMARY.
    MakePrimary(TaskSetKey),
    /// StopServiceDeployment.
    StopDeployment {
        /// The deployment.
        deployment: DeploymentId,
        /// Whether to roll back to the last completed deployment.
        is_rollback: bool,
    },
    /// ContinueServiceDeployment: resumes or rolls back a paused deployment.
    ContinueDeployment {
        /// The deployment.
        deployment: DeploymentId,
        /// The id of the pause.
        hook: String,
        /// Whether it is rolled back.
        is_rollback: bool,
    },
    /// From reconciliation: the scheduler's step for a service.
    StepService(Box<ServiceStep>),
    /// UpdateTaskProtection: protects tasks from being stopped by their services, or ends the protection.
    ProtectTasks {
        /// The tasks.
        tasks: Vec<TaskId>,
        /// For how long from now; `None` ends the protection.
        for_ms: Option<u64>,
    },
    /// CreateCapacityProvider.
    CreateProvider(NewProvider),
    /// UpdateCapacityProvider.
    UpdateProvider {
        /// The capacity provider.
        name: ProviderName,
        /// The provider's complete document after the update.
        document: Document,
    },
    /// DeleteCapacityProvider: refused while it is attached to a cluster.
    DeleteProvider {
        /// The capacity provider.
        name: ProviderName,
    },
    /// PutClusterCapacityProviders: replaces the cluster's providers and default strategy.
    PutClusterCapacity {
        /// The cluster.
        cluster: ClusterName,
        /// The new providers and default strategy.
        capacity: Capacity,
    },
    /// RunTask with a capacity provider strategy: atomically starts the placed tasks and queues the rest.
    QueueTasks {
        /// The client's idempotency token, if any.
        token: Option<ClientToken>,
        /// The tasks that have been placed.
        tasks: Vec<NewTask>,
        /// The tasks that wait for capacity.
        waiting: Vec<NewWaiting>,
        /// The placement rules, recorded so that the decision can be explained later.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        asked: Option<Box<RequestedRules>>,
    },
    /// From reconciliation: tasks that waited and have been placed.
    PlaceTasks(QueueStep),
    /// Changes rows of the generic table.
    Transact(Box<Transaction>),
    /// An agent's container runtime stopped answering, or answers again.
    SetRuntimeHealth {
        /// The reporting agent's instance.
        instance: InstanceId,
        /// The agent's session.
        session: SessionId,
        /// The runtime's error; `None` if it answers.
        error: Option<String>,
    },
    /// From reconciliation before state version 9: gives up the tasks of an instance whose runtime has been down for too long.
    EvictTasks {
        /// The container instance.
        instance: InstanceId,
        /// When the outage began. If it has ended, nothing is evicted.
        since: Millis,
    },
    /// Records the image digest that a deployment runs for a container. The first one stays.
    PinImage {
        /// The deployment.
        deployment: DeploymentId,
        /// The container's name.
        container: String,
        /// `sha256:...`
        digest: String,
    },
    /// Lifts the tie between a sticky volume and its instance.
    ReleaseVolume {
        /// The volume's cluster.
        cluster: ClusterName,
        /// Its name.
        name: String,
    },
    /// Sets the role and the ports of an instance's proxy.
    AssignProxy(ProxyAssignment),
    /// Records what a proxy reports.
    ReportProxy(Box<ProxyReport>),
    /// Ends the drain of tasks, so that their agents stop them.
    ReleaseTasks {
        /// The tasks. A task is skipped if it is not draining, or if a proxy still uses it before its deadline.
        tasks: Vec<TaskId>,
    },
    /// Applies the commands in order, or none if any is rejected. `Atomic` commands are not nested.
    Atomic(Vec<Command>),
    /// Applies the parts of one request atomically, and returns the last part's reply. A part that deploys must use the revision
    /// that the previous part registered.
    Composite(Vec<Command>),
    /// Emits an event about a roll or about managed scaling, and changes nothing.
    EmitFleetEvent(Box<FleetEvent>),
    /// Adds a message to the events of a service, if the service exists.
    EmitServiceEvent {
        /// The service.
        key: ServiceKey,
        /// The text.
        message: String,
    },
    /// From reconciliation: an instance has not reported for `lost-after`, so services replace its tasks.
    MarkTasksLost {
        /// The container instance.
        instance: InstanceId,
        /// The instance's session when the leader decided. A newer session cancels the loss.
        session: SessionId,
        /// When its runtime's outage began; `None` if it is the agent that is silent.
        outage_since: Option<Millis>,
    },
    /// From reconciliation: neither the nodes nor other machines hear from an instance, so services start replacements early.
    SuspectTasks {
        /// The container instance.
        instance: InstanceId,
        /// The instance's session when the leader decided. A newer session cancels the command.
        session: SessionId,
    },
    /// Records which of an instance's neighbours have stopped answering its pings.
    ReportNeighbours {
        /// The reporting agent's instance.
        instance: InstanceId,
        /// The agent's session.
        session: SessionId,
        /// The neighbours that no longer answer.
        silent: Vec<InstanceId>,
    },
    /// Records what an agent finds wrong with its machine.
    SetMachineHealth {
        /// The reporting agent's instance.
        instance: InstanceId,
        /// The agent's session.
        session: SessionId,
        /// A fault that keeps tasks from starting.
        problem: Option<String>,
        /// A condition that will become a fault.
        warning: Option<String>,
    },
    /// Records the end of a pull that precedes the stop of a task.
    ReportPull(Box<PullReport>),
    /// Records which replicas on an instance pass their route checks.
    ReportRoutes {
        /// The reporting agent's instance.
        instance: InstanceId,
        /// The agent's session.
        session: SessionId,
        /// The tasks that pass. All other tasks of the instance do not.
        passing: Vec<TaskId>,
    },
    /// Records the copies of sticky volumes on an instance.
    ReportVolumes {
        /// The reporting agent's instance.
        instance: InstanceId,
        /// The agent's session.
        session: SessionId,
        /// The copies that the agent found.
        report: Box<VolumeReport>,
    },
    /// Releases a sticky volume, or chooses or deletes one of its copies.
    ChangeVolume(Box<VolumeChange>),
    /// Changes nothing, and rejects its atomic group if one of the images may be in use.
    ExpectUnusedImages(Box<UnusedImages>),
    /// Begins a restored cluster: ends holds and deletions of sticky volumes, and waits for every instance to report its copies.
    DistrustVolumes,
    /// [`Self::RegisterInstance`], unless another agent with the same identity keeps the instance.
    ClaimInstance {
        /// The registration.
        new: Box<NewInstance>,
        /// The data that distinguishes the agent from its clones.
        claim: Box<crate::state::Claim>,
    },
    /// An instance's agent has shown that it was alive after these rival claims were made.
    DefendInstance {
        /// The instance.
        instance: InstanceId,
        /// The session that carried the answer.
        session: SessionId,
        /// The ids of the claims.
        rivals: Vec<String>,
    },
}

impl Command {
    /// The commands of an atomic group, or this one alone.
    #[must_use]
    pub fn parts(&self) -> &[Self] {
        match self {
            Self::Atomic(parts) | Self::Composite(parts) => parts,
            alone => std::slice::from_ref(alone),
        }
    }
}

/// A custom attribute of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceAttribute {
    /// The container instance.
    pub instance: InstanceId,
    /// Its name.
    pub name: String,
    /// Its value; empty if it has none.
    pub value: String,
}

/// The result of applying one log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// One outcome for each item, in order.
    pub outcomes: Vec<Outcome>,
    /// The changed resources, sorted and without duplicates.
    pub changes: Vec<Change>,
    /// Each change with the item that caused it, for the history.
    pub causes: Vec<crate::history::Cause>,
    /// The events, in order.
    pub events: Vec<Event>,
}

/// The result of one command.
pub type Outcome = Result<Reply, Rejection>;

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command has no result value.
    Done,
    /// The cluster exists now.
    Cluster(ClusterName),
    /// The revision that was registered or deregistered.
    Definition(DefinitionId),
    /// The revisions that are being deleted.
    Definitions(Vec<DefinitionId>),
    /// The tasks that were started now, or earlier under the same token.
    Tasks(Vec<TaskId>),
    /// The instance, and the incarnation of its registration.
    Instance {
        /// Its id.
        id: InstanceId,
        /// Rises each time that its tasks were given up.
        incarnation: u64,
    },
    /// The registration was recorded as a rival, and another agent keeps the instance.
    ClaimRefused(crate::state::ClaimRefusal),
    /// Custom attributes that were put, or deleted.
    Attributes(Vec<InstanceAttribute>),
    /// Instances that were changed, or already were as asked.
    Instances(Vec<InstanceId>),
    /// The service that was created, updated or deleted.
    Service(ServiceKey),
    /// The service deployment that is to stop.
    Deployment(DeploymentId),
    /// The capacity provider that was made, changed or deleted.
    Provider(ProviderName),
    /// The task set that was created, updated or deleted.
    TaskSet(TaskSetKey),
    /// The account setting that was put, or deleted.
    Setting {
        /// The ARN of the principal, or `None` for the account's default.
        principal: Option<String>,
        /// Its name.
        name: String,
        /// The value that was put, or that was there before it was deleted.
        value: Option<String>,
    },
    /// The access key as it is now, or was when it was deleted.
    AccessKey(Box<AccessKey>),
    /// The node whose record was changed.
    Node(NodeId),
    /// The response that a transaction carried.
    Transaction(Document),
}

/// Identifies a resource that an entry changed. Readers look up its new value in the state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// A cluster.
    Cluster(ClusterName),
    /// A task definition.
    Definition(DefinitionId),
    /// A task, and where it is.
    Task {
        /// The task.
        task: TaskId,
        /// Its instance, whose agent may need an update.
        instance: InstanceId,
    },
    /// A container instance.
    Instance(InstanceId),
    /// A node's record.
    Node(NodeId),
    /// A service, its events or its deployments.
    Service(ServiceKey),
    /// A capacity provider.
    Provider(ProviderName),
    /// A task that is or was waiting for capacity.
    Waiting(TaskId),
}
