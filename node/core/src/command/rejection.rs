//! Why `apply` refuses a command.

use serde::{Deserialize, Serialize};

use super::{AccessKeyRejection, NodeRejection, Tagged, TaskSetRejection};
use crate::ids::{
    ClusterName, DefinitionId, DeploymentId, InstanceId, NodeId, ProviderName, ServiceKey, StoreId,
    TaskId,
};
use crate::table::TransactionError;
use crate::version::Outdated;

/// Why a command was rejected. Every replica reaches the same rejection, and the command changes nothing.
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
    /// The resource to tag or untag does not exist.
    #[error("{0} does not exist")]
    TaggedNotFound(Tagged),
    /// TagResource beyond ECS's fifty tags of a resource.
    #[error("{0} has too many tags")]
    TooManyTags(Tagged),
    /// The token was used with other parameters.
    #[error("the client token was used with other parameters")]
    TokenConflict {
        /// The tasks that the token's first use started.
        tasks: Vec<TaskId>,
    },
    /// The state changed after the placement was decided. The leader must plan again.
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
    #[error(
        "container instance {0} has a connected agent, so it cannot be registered through the API"
    )]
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
    /// The agent registered with a different cluster, but an instance can never change clusters.
    #[error("container instance {instance} belongs to cluster {cluster}")]
    InstanceElsewhere {
        /// The container instance.
        instance: InstanceId,
        /// Where it belongs.
        cluster: ClusterName,
    },
    /// A newer session of the instance exists.
    #[error("a newer session of container instance {0} exists")]
    StaleSession(InstanceId),
    /// Something may have started using an image since its expiry was decided.
    #[error("an expired image may be in use")]
    ImageInUse,
    /// This node id is already registered with a different Raft store.
    #[error("node {node} is known with another store, {known}")]
    NodeHasOtherStore {
        /// The node.
        node: NodeId,
        /// The store it is known with.
        known: StoreId,
    },
    /// A node's binary is too old for the cluster's current or requested version.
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
    #[error("service {0} already exists and was created with different parameters")]
    ServiceExists(ServiceKey),
    /// CreateService under the name of a service whose tasks are ending.
    #[error("service {0} is still DRAINING")]
    ServiceDraining(ServiceKey),
    /// DeleteService without force while the desired count is above 0.
    #[error("service {0} is scaled above 0")]
    ServiceScaled(ServiceKey),
    /// The service changed after the decision was made. The leader must plan again.
    #[error("service {0} was changed concurrently; try again")]
    ServiceMoved(ServiceKey),
    /// No such service deployment.
    #[error("service deployment {0} does not exist")]
    DeploymentNotFound(DeploymentId),
    /// The service deployment does not wait at that pause.
    #[error("service deployment {deployment} does not wait at {hook}")]
    NotPaused {
        /// The deployment.
        deployment: DeploymentId,
        /// The pause that was named.
        hook: String,
    },
    /// The service deployment has ended, or is ending.
    #[error("service deployment {0} is not in progress")]
    DeploymentEnded(DeploymentId),
    /// A capacity provider with this name already exists.
    #[error("capacity provider {0} exists")]
    ProviderExists(ProviderName),
    /// No such capacity provider, or it was deleted.
    #[error("capacity provider {0} does not exist")]
    ProviderNotFound(ProviderName),
    /// The Auto Scaling group already belongs to the named provider.
    #[error("capacity provider {0} has that Auto Scaling group")]
    GroupTaken(ProviderName),
    /// DeleteCapacityProvider while a cluster has it.
    #[error("capacity provider {provider} is attached to cluster {cluster}")]
    ProviderAttached {
        /// The capacity provider.
        provider: ProviderName,
        /// A cluster that the provider is attached to.
        cluster: ClusterName,
    },
    /// A task or strategy names a capacity provider that is not attached to its cluster.
    #[error("capacity provider {provider} is not attached to cluster {cluster}")]
    ProviderNotAttached {
        /// The capacity provider.
        provider: ProviderName,
        /// The cluster.
        cluster: ClusterName,
    },
    /// PutClusterCapacityProviders omits a provider that tasks or services use.
    #[error("capacity provider {0} is in use")]
    ProviderInUse(ProviderName),
    /// The cluster would exceed ECS's limit on tasks that wait for capacity.
    #[error("too many tasks wait for capacity in cluster {0}")]
    TooManyWaiting(ClusterName),
    /// The cluster's queue changed after the decision was made. The leader must plan again.
    #[error("the waiting tasks of cluster {0} were changed concurrently; try again")]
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
    /// A transaction on the generic table was rejected.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
    /// A rule for task sets was violated.
    #[error(transparent)]
    TaskSet(#[from] TaskSetRejection),
    /// A command for access keys was rejected.
    #[error(transparent)]
    AccessKey(#[from] AccessKeyRejection),
    /// A command for control plane nodes was rejected.
    #[error(transparent)]
    Node(#[from] NodeRejection),
}
