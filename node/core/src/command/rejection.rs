//! Why `apply` refuses a command.

use serde::{Deserialize, Serialize};

use super::{AccessKeyRejection, NodeRejection, Tagged, TaskSetRejection};
use crate::ids::{
    ClusterName, DefinitionId, DeploymentId, InstanceId, NodeId, ProviderName, ServiceKey, StoreId,
    TaskId,
};
use crate::table::TransactionError;
use crate::version::Outdated;

/// A refusal; the same on all replicas. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// No such cluster.
    #[error("cluster {0} does not exist")]
    ClusterNotFound(ClusterName),
    /// The cluster was deleted.
    #[error("cluster {0} is INACTIVE")]
    ClusterInactive(ClusterName),
    /// DeleteCluster with instances registered.
    #[error("cluster {0} has container instances")]
    ClusterHasInstances(ClusterName),
    /// DeleteCluster with tasks that are not STOPPED.
    #[error("cluster {0} has tasks")]
    ClusterHasTasks(ClusterName),
    /// No such revision.
    #[error("task definition {0} does not exist")]
    DefinitionNotFound(DefinitionId),
    /// The revision was deregistered.
    #[error("task definition {0} is INACTIVE")]
    DefinitionInactive(DefinitionId),
    /// TagResource and UntagResource of what is not there.
    #[error("{0} does not exist")]
    TaggedNotFound(Tagged),
    /// TagResource beyond ECS's fifty tags of a resource.
    #[error("{0} has too many tags")]
    TooManyTags(Tagged),
    /// The token was used with other parameters.
    #[error("the client token was used with other parameters")]
    TokenConflict {
        /// What it started.
        tasks: Vec<TaskId>,
    },
    /// The state moved since the placement was decided; look again.
    #[error("task {task} does not fit on {instance} any more")]
    NoLongerFits {
        /// The task.
        task: TaskId,
        /// The instance.
        instance: InstanceId,
    },
    /// No such task.
    #[error("task {0} does not exist")]
    TaskNotFound(TaskId),
    /// No such instance.
    #[error("container instance {0} does not exist")]
    InstanceNotFound(InstanceId),
    /// RegisterContainerInstance of an instance whose own agent is connected.
    #[error("container instance {0} has an agent that registers it")]
    InstanceHasAgent(InstanceId),
    /// The instance was deregistered.
    #[error("container instance {0} is INACTIVE")]
    InstanceInactive(InstanceId),
    /// DeregisterContainerInstance without force, with tasks.
    #[error("container instance {0} has running tasks")]
    InstanceHasTasks(InstanceId),
    /// PutAttributes beyond ECS's ten custom attributes of an instance.
    #[error("container instance {0} has too many custom attributes")]
    TooManyAttributes(InstanceId),
    /// The agent was moved to another cluster: an instance belongs to one for life.
    #[error("container instance {instance} belongs to cluster {cluster}")]
    InstanceElsewhere {
        /// Which.
        instance: InstanceId,
        /// Where it belongs.
        cluster: ClusterName,
    },
    /// A newer session of the instance exists.
    #[error("a newer session of container instance {0} exists")]
    StaleSession(InstanceId),
    /// An image may have got a user since its expiry was decided.
    #[error("an expired image may be in use")]
    ImageInUse,
    /// The node voted with another disk before.
    #[error("node {node} is known with another store, {known}")]
    NodeHasOtherStore {
        /// Which.
        node: NodeId,
        /// The store it is known with.
        known: StoreId,
    },
    /// The program of a node is older than the version that the cluster has, or would get.
    #[error(transparent)]
    Outdated(#[from] Outdated),
    /// DeleteCluster with services that are not INACTIVE.
    #[error("cluster {0} has services")]
    ClusterHasServices(ClusterName),
    /// No such service.
    #[error("service {0} does not exist")]
    ServiceNotFound(ServiceKey),
    /// The service was deleted.
    #[error("service {0} is not ACTIVE")]
    ServiceNotActive(ServiceKey),
    /// CreateService under a name that another service has.
    #[error("service {0} exists, made by another request")]
    ServiceExists(ServiceKey),
    /// CreateService under the name of a service whose tasks are ending.
    #[error("service {0} is still DRAINING")]
    ServiceDraining(ServiceKey),
    /// DeleteService without force while it wants tasks.
    #[error("service {0} is scaled above 0")]
    ServiceScaled(ServiceKey),
    /// The service moved since the decision; look again.
    #[error("service {0} has changed meanwhile")]
    ServiceMoved(ServiceKey),
    /// No such service deployment.
    #[error("service deployment {0} does not exist")]
    DeploymentNotFound(DeploymentId),
    /// The service deployment does not wait at that pause.
    #[error("service deployment {deployment} does not wait at {hook}")]
    NotPaused {
        /// Which.
        deployment: DeploymentId,
        /// The pause that was named.
        hook: String,
    },
    /// The service deployment has ended, or is ending.
    #[error("service deployment {0} is not in progress")]
    DeploymentEnded(DeploymentId),
    /// CreateCapacityProvider under a name that another has.
    #[error("capacity provider {0} exists")]
    ProviderExists(ProviderName),
    /// No such capacity provider, or it was deleted.
    #[error("capacity provider {0} does not exist")]
    ProviderNotFound(ProviderName),
    /// CreateCapacityProvider with the Auto Scaling group of another.
    #[error("capacity provider {0} has that Auto Scaling group")]
    GroupTaken(ProviderName),
    /// DeleteCapacityProvider while a cluster has it.
    #[error("capacity provider {provider} is attached to cluster {cluster}")]
    ProviderAttached {
        /// Which.
        provider: ProviderName,
        /// One that has it.
        cluster: ClusterName,
    },
    /// Something is to run on a capacity provider that its cluster has not.
    #[error("capacity provider {provider} is not attached to cluster {cluster}")]
    ProviderNotAttached {
        /// Which.
        provider: ProviderName,
        /// The cluster.
        cluster: ClusterName,
    },
    /// PutClusterCapacityProviders without one that tasks or services use.
    #[error("capacity provider {0} is in use")]
    ProviderInUse(ProviderName),
    /// More tasks would wait for room than ECS lets wait in a cluster.
    #[error("too many tasks wait for capacity in cluster {0}")]
    TooManyWaiting(ClusterName),
    /// The tasks that wait in a cluster are not any more what they were; look again.
    #[error("the waiting tasks of cluster {0} have changed meanwhile")]
    QueueMoved(ClusterName),
    /// ReleaseVolume of a volume that is tied to no instance.
    #[error("volume {0} is not tied to a container instance")]
    VolumeNotTied(String),
    /// ReleaseVolume while a task mounts the volume.
    #[error("volume {name} is mounted by task {task}")]
    VolumeInUse {
        /// The volume.
        name: String,
        /// One of the tasks.
        task: TaskId,
    },
    /// A task may still run with the volume on a holder that does not report.
    #[error("volume {name} may still be in use on {instance}")]
    VolumeMayBeInUse {
        /// The volume.
        name: String,
        /// Its holder.
        instance: InstanceId,
    },
    /// The instance has no such copy of the volume, or is deregistered.
    #[error("there is no such copy of volume {0}")]
    VolumeCopyNotFound(String),
    /// The current copy of a volume cannot be deleted.
    #[error("that is the current copy of volume {0}")]
    VolumeCopyIsCurrent(String),
    /// A transaction on the generic table does not fit.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// Because of task sets.
    #[error(transparent)]
    TaskSet(#[from] TaskSetRejection),
    /// Because of access keys.
    #[error(transparent)]
    AccessKey(#[from] AccessKeyRejection),
    /// Because of the control plane's own nodes.
    #[error(transparent)]
    Node(#[from] NodeRejection),
}
