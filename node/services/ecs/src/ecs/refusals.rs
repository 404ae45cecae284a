//! Converts the rejections of the state machine and of the placement planner into API errors.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::command::{Missed, TaskSetRejection};
use quorate_core::documents::{DefinitionError, StrategyError, TagError};
use quorate_core::ids::{ClusterName, InstanceId, TaskId};
use quorate_core::placement::Refused;
use quorate_core::table::TransactionError;
use quorate_core::{ArnScope, Rejection, State};
use quorate_resources::reason::ErrorReason;
pub(crate) use quorate_services_base::ecs_state::clusters::invalid_reference as reference;
pub(crate) use quorate_services_base::ecs_state::instances::instance_not_found;

use super::render::Failure;

/// The error for a client token that is reused with different parameters. It names the tasks that the token started.
pub(crate) fn token_conflict(tasks: &[TaskId], state: &State, arn_scope: &ArnScope) -> Exception {
    let known = tasks
        .iter()
        .filter_map(|id| Some((state.cluster_of_task(id)?, *id)));
    let arns = known
        .map(|(cluster, id)| arn_scope.task(cluster, id))
        .collect();
    Exception::conflict(
        "The clientToken was used before with other parameters.",
        arns,
    )
}

/// Converts a rejection by the state machine into an API error.
#[expect(clippy::too_many_lines, reason = "one arm for each rejection")]
pub fn rejection(rejection: &Rejection, state: &State, arn_scope: &ArnScope) -> Exception {
    match rejection {
        Rejection::ClusterNotFound(_) => Exception::cluster_not_found(),
        Rejection::ClusterInactive(_) => Exception::cluster_inactive(),
        Rejection::ClusterHasInstances(_) => Exception::new(
            Kind::ClusterContainsContainerInstances,
            "The Cluster cannot be deleted while Container Instances are active or draining.",
        ),
        Rejection::ClusterHasTasks(_) => Exception::new(
            Kind::ClusterContainsTasks,
            "The Cluster cannot be deleted while Tasks are active.",
        ),
        Rejection::DefinitionNotFound(_) => Exception::task_definition_not_found(),
        Rejection::DefinitionInactive(_) => definition_inactive(),
        Rejection::TaggedNotFound(resource) => super::tags::not_found(resource),
        Rejection::TooManyTags(_) => tags(&TagError::TooMany),
        Rejection::TokenConflict { tasks } => token_conflict(tasks, state, arn_scope),
        Rejection::NoLongerFits { .. } => Exception::server(
            "The cluster changed faster than the tasks could be placed. Nothing was started; try again.",
        ),
        Rejection::TaskNotFound(_) => Exception::task_not_found(),
        Rejection::InstanceNotFound(_) => instance_not_found(),
        Rejection::InstanceHasAgent(_) => has_agent(),
        Rejection::InstanceInactive(_) => {
            Exception::invalid_parameter("The referenced container instance was inactive.")
        }
        Rejection::InstanceHasTasks(_) => {
            Exception::invalid_parameter("Found running tasks on the instance.")
        }
        Rejection::TooManyAttributes(_) => Exception::new(
            Kind::AttributeLimitExceeded,
            "A container instance can have at most 10 custom attributes.",
        ),
        Rejection::ClusterHasServices(_) => Exception::new(
            Kind::ClusterContainsServices,
            "The Cluster cannot be deleted while Services are active.",
        ),
        Rejection::ServiceNotFound(_) => Exception::service_not_found(),
        Rejection::ServiceNotActive(_) => {
            Exception::new(Kind::ServiceNotActive, "Service was not ACTIVE.")
        }
        Rejection::ServiceExists(_) => {
            Exception::invalid_parameter("Creation of service was not idempotent.")
                .because(ErrorReason::ServiceExists)
        }
        Rejection::ServiceDraining(_) => {
            Exception::invalid_parameter("Unable to Start a service that is still Draining.")
        }
        Rejection::ServiceScaled(_) => Exception::invalid_parameter(
            "The service cannot be stopped while it is scaled above 0.",
        )
        .because(ErrorReason::ServiceHasTasks),
        Rejection::ServiceMoved(_) => Exception::server(
            "The service changed faster than it could be updated. Nothing was done; try again.",
        ),
        Rejection::DeploymentNotFound(_) => Exception::new(
            Kind::ServiceDeploymentNotFound,
            "Service deployment not found.",
        ),
        Rejection::NotPaused { .. } => Exception::invalid_parameter(
            "The service deployment does not wait at the given lifecycle hook.",
        ),
        Rejection::DeploymentEnded(id) => {
            let record = state.service_deployment(*id);
            let arns = record.map(|one| arn_scope.service_deployment(&one.service, *id));
            Exception::conflict(
                "The service deployment is not in progress.",
                arns.into_iter().collect(),
            )
        }
        Rejection::ProviderExists(_)
        | Rejection::ProviderNotFound(_)
        | Rejection::GroupTaken(_)
        | Rejection::ProviderAttached { .. }
        | Rejection::ProviderNotAttached { .. }
        | Rejection::ProviderInUse(_)
        | Rejection::TooManyWaiting(_) => capacity(rejection),
        Rejection::VolumeNotTied(name) => Exception::new(
            Kind::ResourceNotFound,
            format!(
                "No sticky volume {name} is tied to a container instance of this cluster. It was released, or no task has used it."
            ),
        ),
        Rejection::VolumeInUse { name, task } => Exception::new(
            Kind::ResourceInUse,
            format!(
                "Task {task} mounts the volume {name}. Stop the task first. If a service runs the task, scale the service to 0 or drain the instance."
            ),
        ),
        Rejection::VolumeMayBeInUse { name, instance } => may_be_in_use(name, *instance),
        Rejection::VolumeCopyNotFound(name) => no_such_copy(name),
        Rejection::VolumeCopyIsCurrent(name) => Exception::new(
            Kind::ResourceInUse,
            format!(
                "That is the current copy of the volume {name}. Release the volume, or choose another copy, first."
            ),
        ),
        Rejection::Transaction(error @ TransactionError::Conflict(_)) => Exception::new(
            Kind::Throttling,
            format!("{error}. Nothing was changed; retry."),
        ),
        Rejection::Transaction(error) => Exception::new(Kind::ResourceInUse, format!("{error}.")),
        Rejection::TaskSet(rejection) => task_set(rejection),
        Rejection::AccessKey(rejection) => {
            quorate_services_identity::access_keys::refused(rejection)
        }
        Rejection::Node(rejection) => Exception::invalid_parameter(format!("{rejection}.")),
        // These rejections concern commands of agents and nodes, which no API operation proposes.
        Rejection::InstanceElsewhere { .. }
        | Rejection::QueueMoved(_)
        | Rejection::StaleSession(_)
        | Rejection::ImageInUse
        | Rejection::Outdated(_)
        | Rejection::NodeHasOtherStore { .. } => Exception::server(rejection.to_string()),
    }
}

/// Converts a rejection that concerns capacity providers.
fn capacity(rejection: &Rejection) -> Exception {
    match rejection {
        Rejection::ProviderExists(_) => Exception::client(
            "The specified capacity provider already exists. To change the configuration of an existing capacity provider, \
             update the capacity provider.",
        ),
        Rejection::GroupTaken(_) => Exception::client(
            "The specified Auto Scaling group ARN is already being used by another capacity provider. \
             Specify a unique Auto Scaling group ARN and try again.",
        ),
        Rejection::ProviderAttached { cluster, .. } => Exception::client(format!(
            "The capacity provider cannot be deleted because it is associated with cluster: {cluster}. \
             Remove the capacity provider from the cluster and try again."
        )),
        Rejection::ProviderNotAttached { .. } => provider_not_attached(),
        Rejection::ProviderInUse(_) => Exception::new(
            Kind::ResourceInUse,
            "The specified capacity provider is in use and cannot be removed.",
        ),
        Rejection::TooManyWaiting(_) => Exception::client(
            "The maximum number of tasks in the PROVISIONING state per cluster has been exceeded. Nothing was started.",
        ),
        _ => provider_not_found(),
    }
}

/// The error for a capacity provider that does not exist or was deleted.
pub(crate) fn provider_not_found() -> Exception {
    Exception::invalid_parameter(
        "The specified capacity provider was not found. Specify a valid capacity provider and try again.",
    ).because(ErrorReason::NotFound)
}

/// The error for a capacity provider that is not attached to the cluster.
pub(crate) fn provider_not_attached() -> Exception {
    Exception::invalid_parameter(
        "The specified capacity provider strategy cannot contain a capacity provider that is not associated with the cluster. \
         Associate the capacity provider with the cluster or specify a valid capacity provider and try again.",
    )
}

/// The error for an invalid capacity provider strategy.
pub(crate) fn strategy(error: &StrategyError) -> Exception {
    Exception::invalid_parameter(error.to_string())
}

/// Converts a rejection that concerns task sets. Uses ECS's messages where they are known.
pub(crate) fn task_set(rejection: &TaskSetRejection) -> Exception {
    match rejection {
        TaskSetRejection::NotExternal(_) => Exception::invalid_parameter(
            "Amazon ECS only supports task set management on services configured to use external deployment controllers.",
        ),
        TaskSetRejection::External(_) => Exception::invalid_parameter(
            "Services with an EXTERNAL deployment controller are deployed by task sets only.",
        ),
        TaskSetRejection::Remain(_) => Exception::invalid_parameter(
            "The service cannot be stopped while deployments are active.",
        ),
        TaskSetRejection::NotFound(_) => Exception::new(
            Kind::TaskSetNotFound,
            "The specified task set does not exist.",
        ),
        TaskSetRejection::TooMany { count, .. } => Exception::new(
            Kind::LimitExceeded,
            format!(
                "{count} deployments exist on the service. Unable to create new TaskSet since this exceeds the maximum limit."
            ),
        ),
        TaskSetRejection::Exists(_) => {
            Exception::invalid_parameter("Creation of task set was not idempotent.")
        }
        TaskSetRejection::Scaled(_) => Exception::invalid_parameter(
            "The task set cannot be deleted while it is scaled above 0.",
        ),
        TaskSetRejection::Primary(_) => {
            Exception::invalid_parameter("Primary TaskSet cannot be deleted")
        }
        TaskSetRejection::Draining(_) => Exception::invalid_parameter("The task set is DRAINING."),
    }
}

/// The `failures` entry for an instance that cannot take a task: ECS's reason code, with details where the code is not enough.
pub(crate) fn failure(refused: &Refused, cluster: &ClusterName, arn_scope: &ArnScope) -> Failure {
    Failure {
        arn: arn_scope.instance(cluster, refused.instance),
        reason: refused.why.to_string(),
        detail: refused.why.detail(),
    }
}

/// The `failures` entries for all instances, by id. Stored replies are rendered here too, so a retry gets the same response.
pub fn missed(missed: &[Missed], cluster: &ClusterName, arn_scope: &ArnScope) -> Vec<Failure> {
    let each = missed
        .iter()
        .flat_map(|one| one.instances.iter().map(move |instance| (*instance, one)));
    let mut each: Vec<(InstanceId, &Missed)> = each.collect();
    each.sort_by_key(|(instance, _)| *instance);
    let failure = |(instance, missed): (InstanceId, &Missed)| Failure {
        arn: arn_scope.instance(cluster, instance),
        reason: missed.reason.clone(),
        detail: missed.detail.clone(),
    };
    each.into_iter().map(failure).collect()
}

/// The error for using a deregistered revision.
pub(crate) fn definition_inactive() -> Exception {
    Exception::client("TaskDefinition is inactive")
}

/// The error for an invalid task definition.
pub fn definition(error: &DefinitionError) -> Exception {
    Exception::client(error.to_string())
}

/// The error for invalid tags.
pub(crate) fn tags(error: &TagError) -> Exception {
    Exception::invalid_parameter(error.to_string())
}

/// The error for an API feature that Quorate does not support. Such features are rejected, never ignored.
pub(crate) fn unsupported(what: &str) -> Exception {
    Exception::new(
        Kind::UnsupportedFeature,
        format!("{what} is not supported by Quorate yet."),
    )
}

/// The error for a report about an instance whose own agent is connected.
pub(crate) fn has_agent() -> Exception {
    Exception::client("The container instance's own agent is connected and reports for it.")
}

pub fn may_be_in_use(name: &str, holder: InstanceId) -> Exception {
    Exception::new(
        Kind::ResourceInUse,
        format!(
            "A task may still be writing to the volume {name} on container instance {holder}, whose agent has not confirmed that it stopped. \
             Wait for the agent, or switch the machine off and use --force with `quorate volume release {name}`. If you use --force while the machine still runs, two copies receive writes \
             until its agent is back, and the copies are never merged. If the machine has joined again as a new instance, use --force to choose that instance's copy."
        ),
    )
}

pub fn no_such_copy(name: &str) -> Exception {
    Exception::new(
        Kind::ResourceNotFound,
        format!(
            "There is no such copy of a volume {name} on that container instance, or the instance is deregistered. `quorate volume ls` shows the copies."
        ),
    )
}
