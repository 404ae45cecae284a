//! The state machine's interface: [`Command`] in, [`Reply`] or [`Rejection`] out, and [`Change`]s for watchers.

mod access_key;
mod agent;
mod capacity;
mod node;
mod proxy;
mod rejection;
mod service;
mod since;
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
pub use agent::{ContainerObserved, NewInstance, TaskObserved};
pub use capacity::{NewProvider, NewWaiting, QueueStep, TaskDemand};
pub use node::{Joining, NodeChange, NodeRejection};
pub use proxy::{ProxyAssignment, ProxyReport, Verdict};
pub use rejection::Rejection;
pub use service::{
    HookStart, NewDeployment, NewEvent, NewService, ServiceStart, ServiceStep, ServiceStop,
    ServiceUpdate, Transition,
};
pub use tags::Tagged;
pub use task::{Asked, ClientToken, Missed, NewContainer, NewTask, Reservation};
pub use task_set::{NewTaskSet, TaskSetDeletion, TaskSetRejection, TaskSetUpdate};
pub use volume::{Transfer, VolumeAction, VolumeChange};

/// One entry of the Raft log: commands that were waiting together, in order, and the leader's time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When the leader proposed it. `apply` takes the greater of this and the time the state has reached.
    pub at: Millis,
    /// At least one.
    pub items: Vec<Item>,
}

/// One command, and the change it stands for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Equal ids are applied once.
    pub request: RequestId,
    /// What to do.
    pub command: Command,
    /// Whose call it is (ARN); `None`: what the control plane and its agents do by themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Arc<str>>,
}

/// A decision, with everything decided: ids, instance, ports. `apply` only checks that it still fits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// CreateCluster: makes a cluster, or revives an INACTIVE one; an ACTIVE one is left as it is.
    CreateCluster {
        /// Its name.
        name: ClusterName,
        /// Its tags.
        tags: Tags,
        /// settings, configuration and the like, verbatim.
        document: Document,
        /// What it runs tasks on.
        #[serde(default)]
        capacity: Capacity,
    },
    /// UpdateCluster and UpdateClusterSettings.
    UpdateCluster {
        /// Its name.
        name: ClusterName,
        /// settings, configuration and the like, with the update worked in.
        document: Document,
    },
    /// DeleteCluster: refused while anything lives in it.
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
        /// The same, parsed by the leader.
        spec: Arc<DefinitionSpec>,
        /// Its tags.
        tags: Tags,
        /// ARN of who registered it.
        registered_by: String,
    },
    /// DeregisterTaskDefinition.
    DeregisterDefinition {
        /// Which.
        id: DefinitionId,
    },
    /// DeleteTaskDefinitions: those that are INACTIVE go as soon as nothing uses them; others are left alone.
    DeleteDefinitions {
        /// Which.
        ids: Vec<DefinitionId>,
    },
    /// From reconciliation: checks the revisions whose deletion is due, and removes the unused ones.
    PurgeDefinitions,
    /// TagResource: each tag new, or in the place of the one with its key.
    Tag {
        /// What.
        resource: Tagged,
        /// At least one.
        tags: Tags,
    },
    /// UntagResource: keys that are not there are left out.
    Untag {
        /// What.
        resource: Tagged,
        /// At least one.
        keys: Vec<String>,
    },
    /// PutAccountSetting, PutAccountSettingDefault, DeleteAccountSetting.
    PutSetting {
        /// Whose (ARN); `None` is the account's default.
        principal: Option<String>,
        /// Its name.
        name: String,
        /// `None` deletes it.
        value: Option<String>,
    },
    /// CreateAccessKey.
    CreateAccessKey(NewAccessKey),
    /// UpdateAccessKey.
    UpdateAccessKey(AccessKeyUpdate),
    /// DeleteAccessKey.
    DeleteAccessKey(AccessKeyDeletion),
    /// RunTask and StartTask: tasks that have been placed. All or none.
    StartTasks {
        /// The client's token, where it gave one.
        token: Option<ClientToken>,
        /// At least one.
        tasks: Vec<NewTask>,
        /// By which rules they were placed; kept for those who ask why.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        asked: Option<Box<Asked>>,
    },
    /// StopTask, or a stop that reconciliation decided.
    StopTask {
        /// Which.
        task: TaskId,
        /// Why, in ECS's codes.
        code: StopCode,
        /// Why, for people.
        reason: String,
    },
    /// An agent's session begins: a new instance, or one that returns.
    RegisterInstance(Box<NewInstance>),
    /// An agent's session ended.
    Disconnect {
        /// Whose.
        instance: InstanceId,
        /// Which session; a newer one is left alone.
        session: SessionId,
    },
    /// DeregisterContainerInstance.
    DeregisterInstance {
        /// Which.
        instance: InstanceId,
        /// Also with tasks on it.
        force: bool,
    },
    /// PutAttributes: custom attributes, each new or in the place of what was there. All or none.
    PutAttributes {
        /// At least one.
        attributes: Vec<InstanceAttribute>,
    },
    /// DeleteAttributes: custom attributes; those that are not there are left out.
    DeleteAttributes {
        /// At least one; their values do not count.
        attributes: Vec<InstanceAttribute>,
    },
    /// UpdateContainerInstancesState: no more tasks for these (DRAINING), or tasks again (ACTIVE).
    SetDraining {
        /// Which; those that were deregistered are left alone.
        instances: Vec<InstanceId>,
        /// DRAINING, not ACTIVE.
        is_draining: bool,
    },
    /// Gives up the tasks of a silent instance: by an operator, or by reconciliation before state version 9. From that version on, tasks with a
    /// sticky volume are only marked as lost.
    LoseInstance {
        /// Which.
        instance: InstanceId,
        /// The session it had when the leader decided; a newer one cancels the loss.
        session: SessionId,
    },
    /// What an agent saw.
    Observe {
        /// Which agent's instance.
        instance: InstanceId,
        /// Its session.
        session: SessionId,
        /// One for each task that changed.
        tasks: Vec<TaskObserved>,
    },
    /// From reconciliation: overdue stops that the agent never confirmed.
    ExpireStops {
        /// Which.
        tasks: Vec<TaskId>,
    },
    /// From reconciliation: STOPPED tasks that have been visible long enough.
    Forget {
        /// Which.
        tasks: Vec<TaskId>,
    },
    /// A node makes itself known: its addresses, and the disk it votes with.
    RecordNode {
        /// Which.
        node: NodeId,
        /// Its disk; another one later is refused.
        store: StoreId,
        /// host:port for nodes and agents.
        peer_address: String,
        /// host:port for people.
        api_address: String,
        /// Version of its program.
        version: String,
        /// The newest version of the state that its program knows.
        #[serde(default)]
        state_version: StateVersion,
    },
    /// A node is invited, comes, is promoted, or leaves.
    ChangeNode(Box<NodeChange>),
    /// The cluster goes on to a newer version of its state.
    RaiseVersion(Raise),
    /// Does nothing. It is the command of a version to come, in a build that upgrades are tested with.
    #[cfg(feature = "next-version")]
    Rehearse,
    /// CreateService.
    CreateService(Box<NewService>),
    /// UpdateService.
    UpdateService(Box<ServiceUpdate>),
    /// DeleteService.
    DeleteService {
        /// Which.
        service: ServiceKey,
        /// Also while it wants tasks.
        force: bool,
    },
    /// CreateTaskSet.
    CreateTaskSet(Box<NewTaskSet>),
    /// UpdateTaskSet.
    UpdateTaskSet(TaskSetUpdate),
    /// DeleteTaskSet.
    DeleteTaskSet(TaskSetDeletion),
    /// UpdateServicePrimaryTaskSet: the one that is PRIMARY now.
    MakePrimary(TaskSetKey),
    /// StopServiceDeployment.
    StopDeployment {
        /// Which.
        deployment: DeploymentId,
        /// Whether the last completed deployment is to come back.
        is_rollback: bool,
    },
    /// ContinueServiceDeployment: how a deployment that waits goes on.
    ContinueDeployment {
        /// Which.
        deployment: DeploymentId,
        /// At which pause.
        hook: String,
        /// Whether it is rolled back.
        is_rollback: bool,
    },
    /// From reconciliation: the scheduler's step for a service.
    StepService(Box<ServiceStep>),
    /// UpdateTaskProtection: tasks of services that are not to be stopped by them, or may be again.
    ProtectTasks {
        /// Which.
        tasks: Vec<TaskId>,
        /// For how long from now; `None` ends the protection.
        for_ms: Option<u64>,
    },
    /// CreateCapacityProvider.
    CreateProvider(NewProvider),
    /// UpdateCapacityProvider.
    UpdateProvider {
        /// Which.
        name: ProviderName,
        /// Its document with the update worked in.
        document: Document,
    },
    /// DeleteCapacityProvider: refused while it is attached to a cluster.
    DeleteProvider {
        /// Which.
        name: ProviderName,
    },
    /// PutClusterCapacityProviders: instead of all that there was.
    PutClusterCapacity {
        /// Whose.
        cluster: ClusterName,
        /// What it runs tasks on from now on.
        capacity: Capacity,
    },
    /// RunTask by a capacity provider strategy: tasks that have been placed, and others that wait for room. All or none.
    QueueTasks {
        /// The client's token, where it gave one.
        token: Option<ClientToken>,
        /// Those that have been placed.
        tasks: Vec<NewTask>,
        /// Those that wait.
        waiting: Vec<NewWaiting>,
        /// By which rules they are placed; kept for those who ask why.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        asked: Option<Box<Asked>>,
    },
    /// From reconciliation: tasks that waited and have been placed.
    PlaceTasks(QueueStep),
    /// Changes rows of the generic table.
    Transact(Box<Transaction>),
    /// An agent's container runtime stopped answering, or answers again.
    SetRuntimeHealth {
        /// Which agent's instance.
        instance: InstanceId,
        /// Its session.
        session: SessionId,
        /// The runtime's error; `None` if it answers.
        error: Option<String>,
    },
    /// From reconciliation before state version 9: gives up the tasks of an instance whose runtime has been down for too long.
    EvictTasks {
        /// Which.
        instance: InstanceId,
        /// When the outage began. If it has ended, nothing is evicted.
        since: Millis,
    },
    /// Records the image digest that a deployment runs for a container. The first one stays.
    PinImage {
        /// Which.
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
        /// Those that are not draining, or that a proxy still uses before their deadline, are skipped.
        tasks: Vec<TaskId>,
    },
    /// Applies all of these in order, or none if one is rejected. They are not `Atomic` themselves.
    Atomic(Vec<Command>),
    /// The same for the parts of one request. Its reply is that of the last, and a deployment in it must be of the revision that it registers.
    Composite(Vec<Command>),
    /// Emits an event about a roll or about managed scaling, and changes nothing.
    EmitFleetEvent(Box<FleetEvent>),
    /// From reconciliation: an instance has not reported for `lost-after`, so services replace its tasks.
    MarkTasksLost {
        /// Which.
        instance: InstanceId,
        /// The session it had when the leader decided; a newer one cancels the loss.
        session: SessionId,
        /// When its runtime's outage began; `None` if it is the agent that is silent.
        outage_since: Option<Millis>,
    },
    /// Records what an agent finds wrong with its machine.
    SetMachineHealth {
        /// Which agent's instance.
        instance: InstanceId,
        /// Its session.
        session: SessionId,
        /// A fault that keeps tasks from starting.
        problem: Option<String>,
        /// What will become one.
        warning: Option<String>,
    },
    /// Records the copies of sticky volumes on an instance.
    ReportVolumes {
        /// Which agent's instance.
        instance: InstanceId,
        /// Its session.
        session: SessionId,
        /// What it sees.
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
        /// What tells the agent from its clones.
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
    /// Whose.
    pub instance: InstanceId,
    /// Its name.
    pub name: String,
    /// Its value; empty if it has none.
    pub value: String,
}

/// What applying one entry came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// One for each item, in order.
    pub outcomes: Vec<Outcome>,
    /// The changes, in order, each once for an entry.
    pub changes: Vec<Change>,
    /// The same for each item, for the history.
    pub causes: Vec<crate::history::Cause>,
    /// The events, in order.
    pub events: Vec<Event>,
}

/// The result of one command.
pub type Outcome = Result<Reply, Rejection>;

/// A command that was carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Nothing to add.
    Done,
    /// The cluster exists now.
    Cluster(ClusterName),
    /// The revision that was made or ended.
    Definition(DefinitionId),
    /// The revisions that are being deleted.
    Definitions(Vec<DefinitionId>),
    /// The tasks that were started now, or earlier under the same token.
    Tasks(Vec<TaskId>),
    /// The instance, and which life of its registration this is.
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
    /// The service as it is wanted now.
    Service(ServiceKey),
    /// The service deployment that is to stop.
    Deployment(DeploymentId),
    /// The capacity provider that was made, changed or deleted.
    Provider(ProviderName),
    /// The task set as it is wanted now.
    TaskSet(TaskSetKey),
    /// The account setting that was put, or deleted.
    Setting {
        /// Whose (ARN); `None` is the account's default.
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

/// What an entry touched; readers look the rest up in the state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// A cluster.
    Cluster(ClusterName),
    /// A task definition.
    Definition(DefinitionId),
    /// A task, and where it is.
    Task {
        /// Which.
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
    /// A task that waits for room, or did.
    Waiting(TaskId),
}

#[doc(hidden)]
pub use crate::released::command::*;
