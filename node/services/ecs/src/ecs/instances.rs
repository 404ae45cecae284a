//! Lists, describes, drains and deregisters container instances. Agents register instances through their own protocol.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_list};
use quorate_aws::paging::Order;
use quorate_core::placement::Facts;
use quorate_core::state::{Cluster, Instance, InstanceStatus};
use quorate_core::{Command, Reply};
use quorate_services_base::context::{Context, Intent, Outcome};
pub use quorate_services_base::ecs_state::instances::{find, named};
use serde::{Deserialize, Serialize};

use super::render::instance::{Include, InstanceJson};
use super::render::{self, Failure};
use super::{clusters, placement};

/// ECS's limit on the number of instances in one DescribeContainerInstances.
const DESCRIBED_MAX: usize = 100;
/// ECS's limit on the number of instances in one UpdateContainerInstancesState.
const UPDATED_MAX: usize = 10;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Filter {
    cluster: Option<String>,
    filter: Option<String>,
    status: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    container_instance_arns: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// ListContainerInstances: lists instances in id order. INACTIVE instances are omitted by default.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let filter: Filter = input.read()?;
    let expression = placement::filter(filter.filter.as_deref())?;
    let cluster = clusters::existing(cx, filter.cluster.as_deref())?;
    let status = filter.status.as_deref();
    let wanted = |instance: &&Instance| {
        let facts = Facts {
            state: cx.state,
            instance,
            planned: None,
        };
        let is_in_status = match status {
            Some(status) => instance.status.as_str() == status,
            None => instance.status != InstanceStatus::Inactive,
        };
        is_in_status && expression.as_ref().is_none_or(|it| it.holds(&facts))
    };
    let instances = cx.state.instances_in(&cluster.name).filter(wanted);
    let page = paging.page(Order::Ascending, instances, |instance| instance.id)?;
    let arn = |instance: &&Instance| cx.arn_scope.instance(&instance.cluster, instance.id);
    Ok(render::body(&Listed {
        container_instance_arns: page.items.iter().map(arn).collect(),
        next_token: page.next_token,
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Describe {
    cluster: Option<String>,
    container_instances: Vec<String>,
    include: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Described<'a> {
    container_instances: Vec<InstanceJson<'a>>,
    failures: Vec<Failure>,
}

/// Handles DescribeContainerInstances.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let describe: Describe = input.read()?;
    check_list(
        "Container instances",
        &describe.container_instances,
        DESCRIBED_MAX,
    )?;
    let cluster = clusters::existing(cx, describe.cluster.as_deref())?;
    let wanted = |field: &str| describe.include.iter().any(|one| one == field);
    let include = Include {
        health: wanted("CONTAINER_INSTANCE_HEALTH"),
        tags: wanted("TAGS"),
    };
    let mut described = Described {
        container_instances: Vec::new(),
        failures: Vec::new(),
    };
    for text in &describe.container_instances {
        match find(cx, cluster, text)? {
            Some(instance) => {
                let shown = InstanceJson::of(cx.state, cx.arn_scope, instance, include);
                described.container_instances.push(shown);
            }
            None => described.failures.push(missing(cx, cluster, text)),
        }
    }
    Ok(render::body(&described))
}

/// The `failures` entry for an instance that does not exist.
pub(crate) fn missing(cx: &Context<'_>, cluster: &Cluster, text: &str) -> Failure {
    Failure::missing_in(cx.arn_scope, &cluster.name, "container-instance", text)
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct UpdateState {
    cluster: Option<String>,
    container_instances: Vec<String>,
    status: String,
}

/// UpdateContainerInstancesState: ACTIVE or DRAINING; each instance succeeds or fails by itself.
pub fn update_state(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let update: UpdateState = input.read()?;
    check_list(
        "Container instances",
        &update.container_instances,
        UPDATED_MAX,
    )?;
    let is_draining = match update.status.as_str() {
        "DRAINING" => true,
        "ACTIVE" => false,
        _ => {
            return Err(Exception::invalid_parameter(
                "Container instance status can be ACTIVE or DRAINING.",
            ));
        }
    };
    let cluster = clusters::existing(cx, update.cluster.as_deref())?;
    let (mut instances, mut failures) = (Vec::new(), Vec::new());
    for text in &update.container_instances {
        match find(cx, cluster, text)? {
            None => failures.push(missing(cx, cluster, text)),
            Some(instance) if instance.status == InstanceStatus::Inactive => {
                failures.push(Failure {
                    arn: cx.arn_scope.instance(&cluster.name, instance.id),
                    reason: "INACTIVE".into(),
                    detail: None,
                });
            }
            Some(instance) => instances.push(instance.id),
        }
    }
    if instances.is_empty() {
        let reply = Reply::Instances(instances);
        return Ok(Intent::Already(Outcome { reply, failures }));
    }
    let command = Command::SetDraining {
        instances,
        is_draining,
    };
    Ok(Intent::ChangeSome { command, failures })
}

/// Renders the response of UpdateContainerInstancesState.
pub fn state_updated(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Instances(ids) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let instances = ids.iter().filter_map(|id| cx.state.instance(id));
    let show = |instance| InstanceJson::of(cx.state, cx.arn_scope, instance, Include::default());
    Ok(render::body(&Described {
        container_instances: instances.map(show).collect(),
        failures: outcome.failures.clone(),
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Deregister {
    cluster: Option<String>,
    container_instance: String,
    force: bool,
}

/// Handles DeregisterContainerInstance.
pub fn deregister(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let deregister: Deregister = input.read()?;
    let cluster = clusters::existing(cx, deregister.cluster.as_deref())?;
    let instance = named(cx, cluster, &deregister.container_instance)?;
    let command = Command::DeregisterInstance {
        instance: instance.id,
        force: deregister.force,
    };
    Ok(Intent::Change(command))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Deregistered<'a> {
    container_instance: InstanceJson<'a>,
}

/// Renders the response of DeregisterContainerInstance.
pub fn deregistered(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Instance { id, .. } = outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let instance = cx
        .state
        .instance(&id)
        .expect("instances are never removed from the state");
    let include = Include {
        health: false,
        tags: true,
    };
    let container_instance = InstanceJson::of(cx.state, cx.arn_scope, instance, include);
    Ok(render::body(&Deregistered { container_instance }))
}
