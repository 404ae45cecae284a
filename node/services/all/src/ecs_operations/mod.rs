//! The table of Amazon ECS's operations. It is in this crate, and not with the handlers, because Express Mode and authorization
//! depend on other services.

pub(crate) mod needs;

use quorate_aws::codec::Protocol;
use quorate_services_base::operation::Handler::{self, Read, Write};
use quorate_services_base::operation::{EmbeddedModel, Operation, ServiceDefinition};
use quorate_services_base::typed::handler;
use quorate_services_ecs::ecs::services::task_sets;
use quorate_services_ecs::ecs::{
    agent_calls, attributes, capacity, cluster_update, clusters, definitions, deletion, execute,
    instances, launch, model, protection, rollouts, services, settings, tags, tasks,
};

use crate::apps::express;

const NAME: &str = "ecs";

pub(crate) static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json {
        target_prefix: "AmazonEC2ContainerServiceV20141113",
    },
    model: Some(EmbeddedModel {
        source: model::SOURCE,
        get: model::ecs,
    }),
    needs: needs::of,
    operations: OPERATIONS,
};

#[rustfmt::skip]
const OPERATIONS: &[Operation] = &[
    // Clusters.
    row("CreateCluster", "cluster/{clusterName}", Write(clusters::create, clusters::created)),
    row("DeleteCluster", "cluster/{cluster}", Write(clusters::delete, clusters::deleted)),
    row("UpdateCluster", "cluster/{cluster}", Write(cluster_update::update, clusters::created)),
    row("UpdateClusterSettings", "cluster/{cluster}", Write(cluster_update::update_settings, clusters::created)),
    row("DescribeClusters", "cluster/{clusters}", Read(clusters::describe)).point_in_time(),
    row("ListClusters", "*", Read(clusters::list)).point_in_time(),
    row("PutClusterCapacityProviders", "cluster/{cluster}", Write(capacity::put, clusters::created)),
    // Capacity providers.
    row("CreateCapacityProvider", "capacity-provider/{name}", Write(capacity::create, capacity::changed)),
    row("DescribeCapacityProviders", "capacity-provider/{capacityProviders}", Read(capacity::describe)).point_in_time(),
    row("UpdateCapacityProvider", "capacity-provider/{name}", Write(capacity::update, capacity::changed)),
    row("DeleteCapacityProvider", "capacity-provider/{capacityProvider}", Write(capacity::delete, capacity::changed)),
    // Task definitions.
    row("RegisterTaskDefinition", "task-definition/{family}:*", Write(definitions::register, definitions::registered)),
    row("DeregisterTaskDefinition", "*", Write(definitions::deregister, definitions::deregistered)),
    row("DeleteTaskDefinitions", "task-definition/{taskDefinitions}", Write(deletion::delete, deletion::deleted)),
    row("DescribeTaskDefinition", "*", Read(definitions::describe)).point_in_time(),
    row("ListTaskDefinitions", "*", Read(definitions::list)).point_in_time(),
    row("ListTaskDefinitionFamilies", "*", Read(definitions::families)).point_in_time(),
    // Tasks.
    row("RunTask", "task-definition/{taskDefinition}", Write(launch::run, launch::launched)),
    row("StartTask", "task-definition/{taskDefinition}", Write(launch::start, launch::launched)),
    row("StopTask", "task/{cluster}/{task}", Write(tasks::stop, tasks::stopped)),
    row("DescribeTasks", "task/{cluster}/{tasks}", Read(tasks::describe)).point_in_time(),
    row("ListTasks", "container-instance/{cluster}/{containerInstance}", Read(tasks::list)).point_in_time(),
    row("UpdateTaskProtection", "task/{cluster}/{tasks}", Write(protection::update, protection::updated)),
    row("GetTaskProtection", "task/{cluster}/{tasks}", Read(protection::describe)).point_in_time(),
    row("ExecuteCommand", "task/{cluster}/{task}", Read(execute::execute_command)).also(&["cluster/{cluster}"]).audited(true),
    // Services.
    row("CreateService", "service/{cluster}/{serviceName}", Write(services::create, services::changed)),
    row("UpdateService", "service/{cluster}/{service}", Write(services::update, services::changed)),
    row("DeleteService", "service/{cluster}/{service}", Write(express::delete_any, services::changed)),
    row("DescribeServices", "service/{cluster}/{services}", Read(services::describe)).point_in_time(),
    row("ListServices", "*", Read(services::list)).point_in_time(),
    row("ListServicesByNamespace", "*", Read(services::list_by_namespace)).point_in_time(),
    row("ListServiceDeployments", "service/{cluster}/{service}", Read(rollouts::list)).point_in_time(),
    row("DescribeServiceDeployments", "{serviceDeploymentArns}", Read(rollouts::describe)).also(&["service/*"]).point_in_time(),
    row("DescribeServiceRevisions", "{serviceRevisionArns}", Read(rollouts::revisions)).also(&["service/*"]).point_in_time(),
    row("StopServiceDeployment", "{serviceDeploymentArn}", Write(rollouts::stop, rollouts::stopped)).also(&["service/*"]),
    row("ContinueServiceDeployment", "{serviceDeploymentArn}", Write(rollouts::go_on, rollouts::stopped)).also(&["service/*"]),
    row("CreateTaskSet", "task-set/{cluster}/{service}/*", Write(task_sets::create, task_sets::changed)),
    row("UpdateTaskSet", "task-set/{cluster}/{service}/{taskSet}", Write(task_sets::update, task_sets::changed)),
    row("DeleteTaskSet", "task-set/{cluster}/{service}/{taskSet}", Write(task_sets::delete, task_sets::changed)),
    row("DescribeTaskSets", "task-set/{cluster}/{service}/{taskSets}", Read(task_sets::describe)).point_in_time(),
    row("UpdateServicePrimaryTaskSet", "service/{cluster}/{service}", Write(task_sets::make_primary, task_sets::changed)),
    // Express Mode.
    row("CreateExpressGatewayService", "service/{cluster}/{serviceName}", Write(express::create, express::changed)).serialized(),
    row("UpdateExpressGatewayService", "service/{serviceArn}", Write(express::update, express::changed)),
    row("DeleteExpressGatewayService", "service/{serviceArn}", Write(express::delete, express::changed)).serialized(),
    row("DescribeExpressGatewayService", "service/{serviceArn}", Read(express::describe)).point_in_time(),
    // Container instances.
    row("DeregisterContainerInstance", "cluster/{cluster}", Write(instances::deregister, instances::deregistered)),
    row("DescribeContainerInstances", "container-instance/{cluster}/{containerInstances}", Read(instances::describe)).point_in_time(),
    row("ListContainerInstances", "cluster/{cluster}", Read(instances::list)).point_in_time(),
    row("UpdateContainerInstancesState", "container-instance/{cluster}/{containerInstances}", Write(crate::fis::drains::update_state, instances::state_updated)),
    row("UpdateContainerAgent", "container-instance/{cluster}/{containerInstance}", handler!(write, quorate_services_ecs::fleet::hooks::update_agent)),
    row("PutAttributes", "container-instance/{cluster}/*", Write(attributes::put, attributes::changed)),
    row("DeleteAttributes", "container-instance/{cluster}/*", Write(attributes::delete, attributes::changed)),
    row("ListAttributes", "cluster/{cluster}", Read(attributes::list)).point_in_time(),
    // What agents call.
    row("RegisterContainerInstance", "cluster/{cluster}", Write(agent_calls::register, agent_calls::registered)),
    row("DiscoverPollEndpoint", "*", Read(agent_calls::discover)).point_in_time(),
    row("SubmitTaskStateChange", "cluster/{cluster}", Write(agent_calls::submit_task, agent_calls::submitted)),
    row("SubmitContainerStateChange", "cluster/{cluster}", Write(agent_calls::submit_container, agent_calls::submitted)),
    row("SubmitAttachmentStateChanges", "cluster/{cluster}", Read(agent_calls::submit_attachments)).point_in_time(),
    // Tags.
    row("TagResource", "{resourceArn}", Write(tags::tag, tags::changed)),
    row("UntagResource", "{resourceArn}", Write(tags::untag, tags::changed)),
    row("ListTagsForResource", "{resourceArn}", Read(tags::list)).point_in_time(),
    // Account settings.
    row("PutAccountSetting", "*", Write(settings::put, settings::changed)),
    row("PutAccountSettingDefault", "*", Write(settings::put_default, settings::changed)),
    row("DeleteAccountSetting", "*", Write(settings::delete, settings::changed)),
    row("ListAccountSettings", "*", Read(settings::list)).point_in_time(),
];

const fn row(name: &'static str, resource: &'static str, handler: Handler) -> Operation {
    Operation::new(NAME, || &SERVICE, name, resource, handler)
}
