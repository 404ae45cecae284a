//! The handlers of the API: plain functions of state and input. `registry` lists the services, this file the operations of ECS and Quorate's own.
//! The part that waits is in `carry`. Called by `gateway`.

mod access_keys;
mod agent_calls;
mod attributes;
mod callers;
mod capacity;
mod carry;
mod changes;
mod cluster_update;
mod clusters;
mod definitions;
mod deletion;
pub mod exception;
mod execute;
mod explain;
mod forecast;
mod input;
mod instances;
mod launch;
mod launch_volumes;
mod members;
pub mod model;
mod network;
mod nodes;
mod output;
mod overrides;
mod page;
mod past;
mod placement;
mod protection;
mod records;
mod refusals;
mod registry;
mod render;
mod rollouts;
mod secrets;
mod services;
mod settings;
mod side;
mod ssm;
mod strategy;
mod tags;
mod task_secrets;
mod tasks;
mod typed;
mod unsupported;
mod upgrade;
mod volumes;

use bytes::Bytes;
use quorate_core::ids::{ClusterName, NodeId, RequestId};
use quorate_core::members::Members;
use quorate_core::state::Cluster;
use quorate_core::{Command, Millis, Policy, Realm, Reply, State};

use self::exception::Exception;
use self::input::Input;
use self::registry::ServiceDefinition;
use self::render::Failure;
use self::services::task_sets;
use crate::consensus::History;
use crate::keychain::Keychain;
use crate::planner::RunAsk;

pub(crate) use self::access_keys::{fresh as fresh_access_key, user_id};
pub use self::callers::Caller;
pub use self::carry::{Operations, Request, Shown, Unsettled};
pub(crate) use self::members::Welcome;
pub(crate) use self::nodes::here as node_here;
pub(crate) use self::past::moment;
pub(crate) use self::protection::protect_task;
pub use self::registry::{Protocol, Service, find};
pub(crate) use self::render::event_shown;
pub(crate) use self::side::session::{Session, secret as session_secret};
pub(crate) use self::task_secrets::resolve as resolve_secret;
pub use crate::consensus::At;

/// One operation: a row of the table.
pub struct Operation {
    /// The service's name in a signature, or `quorate` for our own.
    pub service: &'static str,
    /// Its name.
    pub name: &'static str,
    meaning: Meaning,
}

type ReadFn = fn(&Scene<'_>, Input) -> Result<Bytes, Exception>;
type WriteFn = fn(&Scene<'_>, Input) -> Result<Intent, Exception>;
type GovernFn = fn(&Scene<'_>, &Members, Input) -> Result<Intent, Exception>;
type AnswerFn = fn(&Scene<'_>, &Outcome) -> Result<Bytes, Exception>;

/// What an operation does.
enum Meaning {
    /// Shows what is, on any node whose state is new enough.
    Read(ReadFn),
    /// The same where the answer has to be reckoned out, which may take seconds.
    Reckon(ReadFn),
    /// Changes what is, through the leader: what is wanted, and how the outcome is shown.
    Write(WriteFn, AnswerFn),
    /// The same of the control plane's own members, as the leader sees them.
    Govern(GovernFn, AnswerFn),
    /// Shows the caller to itself.
    Identity,
    /// Shows the control plane's own nodes.
    Nodes,
    /// Shows what they run, and how they get to the next program.
    Upgrade,
}

use Meaning::{Govern, Identity, Nodes, Read, Reckon, Upgrade, Write};

const ECS: ServiceDefinition = ServiceDefinition {
    name: "ecs",
    signing_name: "ecs",
    protocol: Protocol::Json {
        target_prefix: "AmazonEC2ContainerServiceV20141113",
    },
    model: || Some(model::ecs()),
    operations: ECS_OPERATIONS,
};

const STS: ServiceDefinition = ServiceDefinition {
    name: "sts",
    signing_name: "sts",
    protocol: Protocol::Query,
    model: || None,
    operations: &[
        row("sts", "GetCallerIdentity", Identity),
        row("sts", "AssumeRole", Read(side::sts::assume_role)),
    ],
};

const EC2: ServiceDefinition = ServiceDefinition {
    name: "ec2",
    signing_name: "ec2",
    protocol: Protocol::Ec2Query,
    model: || None,
    operations: &[
        row(
            "ec2",
            "DescribeInstances",
            Read(side::ec2::describe_instances),
        ),
        row(
            "ec2",
            "DescribeNetworkInterfaces",
            Read(side::ec2::describe_network_interfaces),
        ),
    ],
};

const QUORATE: ServiceDefinition = ServiceDefinition {
    name: "quorate",
    signing_name: "ecs",
    protocol: Protocol::Json {
        target_prefix: Service::QUORATE_TARGET_PREFIX,
    },
    model: || None,
    operations: QUORATE_OPERATIONS,
};

const ECS_OPERATIONS: &[Operation] = &[
    // Clusters.
    ecs("CreateCluster", Write(clusters::create, clusters::created)),
    ecs("DeleteCluster", Write(clusters::delete, clusters::deleted)),
    ecs(
        "UpdateCluster",
        Write(cluster_update::update, clusters::created),
    ),
    ecs(
        "UpdateClusterSettings",
        Write(cluster_update::update_settings, clusters::created),
    ),
    ecs("DescribeClusters", Read(clusters::describe)),
    ecs("ListClusters", Read(clusters::list)),
    ecs(
        "PutClusterCapacityProviders",
        Write(capacity::put, clusters::created),
    ),
    // Capacity providers.
    ecs(
        "CreateCapacityProvider",
        Write(capacity::create, capacity::changed),
    ),
    ecs("DescribeCapacityProviders", Read(capacity::describe)),
    ecs(
        "UpdateCapacityProvider",
        Write(capacity::update, capacity::changed),
    ),
    ecs(
        "DeleteCapacityProvider",
        Write(capacity::delete, capacity::changed),
    ),
    // Task definitions.
    ecs(
        "RegisterTaskDefinition",
        Write(definitions::register, definitions::registered),
    ),
    ecs(
        "DeregisterTaskDefinition",
        Write(definitions::deregister, definitions::deregistered),
    ),
    ecs(
        "DeleteTaskDefinitions",
        Write(deletion::delete, deletion::deleted),
    ),
    ecs("DescribeTaskDefinition", Read(definitions::describe)),
    ecs("ListTaskDefinitions", Read(definitions::list)),
    ecs("ListTaskDefinitionFamilies", Read(definitions::families)),
    // Tasks.
    ecs("RunTask", Write(launch::run, launch::launched)),
    ecs("StartTask", Write(launch::start, launch::launched)),
    ecs("StopTask", Write(tasks::stop, tasks::stopped)),
    ecs("DescribeTasks", Read(tasks::describe)),
    ecs("ListTasks", Read(tasks::list)),
    ecs(
        "UpdateTaskProtection",
        Write(protection::update, protection::updated),
    ),
    ecs("GetTaskProtection", Read(protection::describe)),
    ecs("ExecuteCommand", Read(execute::refuse)),
    // Services.
    ecs("CreateService", Write(services::create, services::changed)),
    ecs("UpdateService", Write(services::update, services::changed)),
    ecs("DeleteService", Write(services::delete, services::changed)),
    ecs("DescribeServices", Read(services::describe)),
    ecs("ListServices", Read(services::list)),
    ecs("ListServicesByNamespace", Read(services::list_by_namespace)),
    ecs("ListServiceDeployments", Read(rollouts::list)),
    ecs("DescribeServiceDeployments", Read(rollouts::describe)),
    ecs("DescribeServiceRevisions", Read(rollouts::revisions)),
    ecs(
        "StopServiceDeployment",
        Write(rollouts::stop, rollouts::stopped),
    ),
    ecs(
        "ContinueServiceDeployment",
        Write(rollouts::go_on, rollouts::stopped),
    ),
    ecs(
        "CreateTaskSet",
        Write(task_sets::create, task_sets::changed),
    ),
    ecs(
        "UpdateTaskSet",
        Write(task_sets::update, task_sets::changed),
    ),
    ecs(
        "DeleteTaskSet",
        Write(task_sets::delete, task_sets::changed),
    ),
    ecs("DescribeTaskSets", Read(task_sets::describe)),
    ecs(
        "UpdateServicePrimaryTaskSet",
        Write(task_sets::make_primary, task_sets::changed),
    ),
    // Container instances.
    ecs(
        "DeregisterContainerInstance",
        Write(instances::deregister, instances::deregistered),
    ),
    ecs("DescribeContainerInstances", Read(instances::describe)),
    ecs("ListContainerInstances", Read(instances::list)),
    ecs(
        "UpdateContainerInstancesState",
        Write(instances::update_state, instances::state_updated),
    ),
    ecs("PutAttributes", Write(attributes::put, attributes::changed)),
    ecs(
        "DeleteAttributes",
        Write(attributes::delete, attributes::changed),
    ),
    ecs("ListAttributes", Read(attributes::list)),
    // What agents call.
    ecs(
        "RegisterContainerInstance",
        Write(agent_calls::register, agent_calls::registered),
    ),
    ecs("DiscoverPollEndpoint", Read(agent_calls::discover)),
    ecs(
        "SubmitTaskStateChange",
        Write(agent_calls::submit_task, agent_calls::submitted),
    ),
    ecs(
        "SubmitContainerStateChange",
        Write(agent_calls::submit_container, agent_calls::submitted),
    ),
    ecs(
        "SubmitAttachmentStateChanges",
        Read(agent_calls::submit_attachments),
    ),
    // Tags.
    ecs("TagResource", Write(tags::tag, tags::changed)),
    ecs("UntagResource", Write(tags::untag, tags::changed)),
    ecs("ListTagsForResource", Read(tags::list)),
    // Account settings.
    ecs("PutAccountSetting", Write(settings::put, settings::changed)),
    ecs(
        "PutAccountSettingDefault",
        Write(settings::put_default, settings::changed),
    ),
    ecs(
        "DeleteAccountSetting",
        Write(settings::delete, settings::changed),
    ),
    ecs("ListAccountSettings", Read(settings::list)),
];

const QUORATE_OPERATIONS: &[Operation] = &[
    row("quorate", "ListNodes", Nodes),
    row("quorate", "DescribeUpgrade", Upgrade),
    #[cfg(feature = "next-version")]
    row(
        "quorate",
        "RehearseUpgrade",
        Write(upgrade::rehearsal::ask, upgrade::rehearsal::answer),
    ),
    row(
        "quorate",
        "InviteNode",
        Govern(members::invite, members::invited),
    ),
    row("quorate", "JoinNode", Write(members::join, members::joined)),
    row(
        "quorate",
        "PromoteNode",
        Govern(members::promote, members::changed),
    ),
    row(
        "quorate",
        "RemoveNode",
        Govern(members::remove, members::changed),
    ),
    row(
        "quorate",
        "TransferLeader",
        Govern(members::transfer, members::changed),
    ),
    row(
        "quorate",
        "CreateAccessKey",
        Write(access_keys::create, access_keys::created),
    ),
    row("quorate", "ListAccessKeys", Read(access_keys::list)),
    row(
        "quorate",
        "UpdateAccessKey",
        Write(access_keys::update, access_keys::changed),
    ),
    row(
        "quorate",
        "DeleteAccessKey",
        Write(access_keys::delete, access_keys::changed),
    ),
    row("quorate", "DescribeTaskOutput", Read(output::describe)),
    row("quorate", "ListVolumes", Read(volumes::list)),
    row(
        "quorate",
        "ReleaseVolume",
        Write(volumes::release, volumes::released),
    ),
    row(
        "quorate",
        "ValidateTaskDefinition",
        Read(unsupported::validate),
    ),
    row("quorate", "DescribeChanges", Reckon(changes::describe)),
    row("quorate", "DescribePlacement", Reckon(explain::describe)),
    row("quorate", "DescribePlan", Reckon(forecast::describe)),
];

const fn ecs(name: &'static str, meaning: Meaning) -> Operation {
    row("ecs", name, meaning)
}

const fn row(service: &'static str, name: &'static str, meaning: Meaning) -> Operation {
    Operation {
        service,
        name,
        meaning,
    }
}

/// Who has to answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Any node whose state is as new as the call.
    Read,
    /// The leader.
    Write,
    /// This node, as it is.
    Here,
}

impl Operation {
    /// Who has to answer.
    pub fn kind(&self) -> Kind {
        match self.meaning {
            Read(_) | Reckon(_) => Kind::Read,
            Write(..) | Govern(..) => Kind::Write,
            Identity | Nodes | Upgrade => Kind::Here,
        }
    }
}

/// What an operation looks at.
struct Scene<'a> {
    state: &'a State,
    realm: &'a Realm,
    caller: &'a Caller,
    /// Its name.
    operation: &'static str,
    /// The call itself: what it makes is numbered after it.
    request: RequestId,
    /// The deployment's secret.
    keychain: &'a Keychain,
    /// What was applied lately.
    history: &'a History,
    /// By this node's clock; where a call looks at the past, by that.
    now: Millis,
    /// What the leader's duties go by.
    policy: &'a Policy,
    /// Whose nodes these are.
    cluster_id: &'a str,
    /// The one of them that looks: of a read the node that was called, of a write the leader.
    node: NodeId,
}

impl Scene<'_> {
    /// Refuses an ARN that says another cluster than the call does.
    fn check_cluster(
        &self,
        named: Option<&ClusterName>,
        cluster: &Cluster,
    ) -> Result<(), Exception> {
        match named.filter(|named| **named != cluster.name) {
            Some(other) => Err(Exception::invalid_parameter(format!(
                "Invalid identifier: Identifier is for cluster {other}. Your cluster is {}",
                cluster.name
            ))),
            None => Ok(()),
        }
    }
}

/// What a write wants, checked.
enum Intent {
    /// A change in which nothing has to be placed.
    Change(Command),
    /// The same for some of what was asked for; the rest failed.
    ChangeSome {
        command: Command,
        failures: Vec<Failure>,
    },
    /// Tasks to be placed; `missing` are places asked for that do not exist.
    Run {
        ask: Box<RunAsk>,
        missing: Vec<Failure>,
    },
    /// Another node is to lead.
    HandOver(NodeId),
    /// Nothing: it was done before.
    Already(Outcome),
}

/// What became of an intent.
struct Outcome {
    reply: Reply,
    failures: Vec<Failure>,
}

impl Outcome {
    /// With nothing that could not be done.
    fn of(reply: Reply) -> Self {
        Self {
            reply,
            failures: Vec::new(),
        }
    }

    /// The reply is of another operation: a request id came twice for different things.
    fn strange(&self) -> Exception {
        Exception::server(format!(
            "The request id belongs to another operation: {:?}.",
            self.reply
        ))
    }
}

#[cfg(test)]
mod tests;
