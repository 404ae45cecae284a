//! The API operations that Amazon's ECS agent calls: RegisterContainerInstance, DiscoverPollEndpoint, SubmitTaskStateChange,
//! SubmitContainerStateChange and SubmitAttachmentStateChanges.
//!
//! An instance that is registered through the API can be described, listed, tagged and deregistered like any other. It has no
//! connected agent, so, as in ECS, no task is placed on it.
//!
//! A submitted task status is treated like an agent's report: it is idempotent, and only moves the status forward. While the
//! instance's own agent is connected, that agent is authoritative and submissions are rejected.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_at_most, check_client_token, check_length};
use quorate_core::command::{ContainerObserved, NewInstance, TaskObserved};
use quorate_core::documents::{Protocol, Tags, tags};
use quorate_core::ids::{InstanceId, NodeId, SessionId};
use quorate_core::state::{
    ContainerStatus, HostPort, Instance, InstanceVersion, PortBinding, PortRange, Resources, Task,
    TaskStatus,
};
use quorate_core::{Command, Millis, Reply};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize};

use super::refusals::{self, has_agent};
use super::render::instance::{Include, InstanceJson};
use super::{clusters, instances, render, tasks};

/// The maximum number of attributes. ECS itself sets about fifty.
const ATTRIBUTES_MAX: usize = 512;
/// ECS's limit on the length of an attribute's name, its value, and the version strings.
const TEXT_MAX: usize = 255;
/// ECS's limit on the length of a reason.
const REASON_MAX: usize = 1024;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Register {
    cluster: Option<String>,
    container_instance_arn: Option<String>,
    client_token: Option<String>,
    total_resources: Vec<ReportedResource>,
    version_info: Version,
    attributes: Vec<Attribute>,
    platform_devices: Vec<Device>,
    tags: Tags,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ReportedResource {
    name: String,
    integer_value: i64,
    string_set_value: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Version {
    agent_hash: String,
    agent_version: String,
    docker_version: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Attribute {
    name: String,
    value: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Device {
    r#type: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Registered<'a> {
    container_instance: InstanceJson<'a>,
}

/// Registers a new instance, or re-registers the instance in `containerInstanceArn`. A repeated `clientToken` refers to the same instance.
///
/// The identity document is ignored: external instances have none, and the request's signature already authenticates the caller.
pub fn register(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let register: Register = input.read()?;
    let cluster = clusters::named(cx, register.cluster.as_deref())?;
    let cluster = clusters::active(cx, &cluster)?;
    let named = register.container_instance_arn.as_deref();
    let named = named.filter(|arn| !arn.is_empty());
    let known = named
        .map(|arn| instances::named(cx, cluster, arn))
        .transpose()?;
    if known.is_some_and(|instance| instance.connected) {
        return Err(has_agent());
    }
    tags::check(&register.tags).map_err(|error| refusals::tags(&error))?;
    let number = cx.request.as_u128();
    let Version {
        agent_hash,
        agent_version,
        docker_version,
    } = register.version_info;
    for text in [&agent_hash, &agent_version, &docker_version] {
        check_length("versionInfo", text, TEXT_MAX)?;
    }
    let token = match register.client_token.filter(|token| !token.is_empty()) {
        Some(token) => {
            check_client_token(&token, TEXT_MAX)?;
            format!("clientToken {token}")
        }
        None => cx.request.to_string(),
    };
    let new = NewInstance {
        network: None,
        id: known.map_or_else(|| InstanceId::from_u128(number), |instance| instance.id),
        returning: known.is_some(),
        cluster: cluster.name.clone(),
        token: known.map_or(token, |instance| instance.token.to_string()),
        session: SessionId::from_u128(number),
        node: cx
            .state
            .present_nodes()
            .next()
            .map_or(NodeId(1), |node| node.node),
        resources: resources(&register.total_resources, &register.platform_devices)?,
        dynamic_ports: PortRange::default(),
        attributes: attributes(register.attributes)?,
        tags: register.tags,
        version: InstanceVersion {
            agent_version,
            agent_hash,
            docker_version,
        },
        hostname: String::new(),
        connected: false,
    };
    Ok(Intent::Change(Command::RegisterInstance(Box::new(new))))
}

/// Parses the instance's resources. CPU and MEMORY are required. GPUs are counted from the platform devices.
fn resources(stated: &[ReportedResource], devices: &[Device]) -> Result<Resources, Exception> {
    let amount = |name: &str| {
        let found = stated.iter().find(|resource| resource.name == name);
        let amount = found.and_then(|resource| u64::try_from(resource.integer_value).ok());
        amount.ok_or_else(|| {
            Exception::invalid_parameter(format!(
                "totalResources must have {name} with an integerValue that is not negative."
            ))
        })
    };
    let mut ports = BTreeSet::new();
    for (name, protocol) in [("PORTS", Protocol::Tcp), ("PORTS_UDP", Protocol::Udp)] {
        let sets = stated.iter().filter(|resource| resource.name == name);
        for text in sets.flat_map(|resource| &resource.string_set_value) {
            let port = text.parse().map_err(|_| {
                Exception::invalid_parameter(format!("{text:?} of {name} is not a port."))
            })?;
            ports.insert(HostPort { protocol, port });
        }
    }
    let gpus = devices
        .iter()
        .filter(|device| device.r#type == "GPU")
        .count();
    Ok(Resources {
        cpu_units: amount("CPU")?,
        memory_mib: amount("MEMORY")?,
        gpus: gpus as u64,
        ports,
    })
}

fn attributes(stated: Vec<Attribute>) -> Result<BTreeMap<String, String>, Exception> {
    check_at_most("Attributes", &stated, ATTRIBUTES_MAX)?;
    let pairs = stated.into_iter().map(|Attribute { name, value }| {
        let value = value.unwrap_or_default();
        check_length("An attribute's name", &name, TEXT_MAX)?;
        check_length("An attribute's value", &value, TEXT_MAX)?;
        Ok((name, value))
    });
    pairs.collect()
}

/// Renders the response of RegisterContainerInstance. It echoes every attribute, because agents exit if one is missing.
pub fn registered(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Instance { id, .. } = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let instance = cx.state.instance(id);
    let instance = instance.ok_or_else(refusals::instance_not_found)?;
    let include = Include {
        tags: true,
        ..Include::default()
    };
    Ok(render::body(&Registered {
        container_instance: InstanceJson::of(cx.state, cx.arn_scope, instance, include),
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Discover {
    cluster: Option<String>,
    container_instance: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Discovered {
    endpoint: String,
    telemetry_endpoint: String,
    service_connect_endpoint: String,
}

/// DiscoverPollEndpoint: returns the API address of the called node. Amazon's agent would open its streams there and be rejected,
/// because Quorate's agents use another protocol.
pub fn discover(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let discover: Discover = input.read()?;
    let cluster = clusters::named(cx, discover.cluster.as_deref())?;
    let named = discover.container_instance.as_deref();
    if let Some(text) = named.filter(|text| !text.is_empty()) {
        let cluster = cx.state.cluster(&cluster);
        let cluster = cluster.ok_or_else(refusals::instance_not_found)?;
        instances::named(cx, cluster, text)?;
    }
    let present = || cx.state.present_nodes();
    let here = present().find(|record| record.node == cx.node);
    // A node that has just started may not have registered its address yet.
    let node = here.or_else(|| present().next()).ok_or_else(|| {
        Exception::server("No node has registered its address yet. Retry in a moment.")
    })?;
    let endpoint = format!("http://{}/", node.api_address);
    Ok(render::body(&Discovered {
        telemetry_endpoint: endpoint.clone(),
        service_connect_endpoint: endpoint.clone(),
        endpoint,
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct TaskChange {
    cluster: Option<String>,
    task: String,
    status: String,
    reason: String,
    containers: Vec<ContainerChange>,
    pull_started_at: Option<f64>,
    pull_stopped_at: Option<f64>,
    execution_stopped_at: Option<f64>,
    attachments: Vec<AttachmentChange>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerChange {
    container_name: String,
    runtime_id: String,
    status: String,
    exit_code: Option<i32>,
    reason: String,
    image_digest: String,
    network_bindings: Vec<Binding>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Binding {
    container_port: u16,
    host_port: u16,
    protocol: Protocol,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AttachmentChange {
    attachment_arn: String,
}

/// Handles SubmitTaskStateChange.
pub fn submit_task(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let change: TaskChange = input.read()?;
    check_attachments(&change.attachments)?;
    let (task, instance) = reported(cx, change.cluster.as_deref(), &change.task)?;
    let status = match change.status.as_str() {
        "" => task.last,
        "PENDING" => TaskStatus::Pending,
        "RUNNING" => TaskStatus::Running,
        "STOPPED" => TaskStatus::Stopped,
        other => return Err(no_status(other)),
    };
    check_length("reason", &change.reason, REASON_MAX)?;
    let containers = change.containers.into_iter();
    let seen = TaskObserved {
        containers: containers
            .map(|one| one.checked(task))
            .collect::<Result<_, _>>()?,
        pull_started_at: change.pull_started_at.map(moment),
        pull_stopped_at: change.pull_stopped_at.map(moment),
        execution_stopped_at: change.execution_stopped_at.map(moment),
        reason: change.reason,
        ..TaskObserved::of(task.id, status)
    };
    Ok(observe(instance, seen))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct OneContainer {
    cluster: Option<String>,
    task: String,
    #[serde(flatten)]
    container: ContainerChange,
}

/// SubmitContainerStateChange: updates a container, and leaves the task's own status unchanged.
pub fn submit_container(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let change: OneContainer = input.read()?;
    let (task, instance) = reported(cx, change.cluster.as_deref(), &change.task)?;
    let seen = TaskObserved {
        containers: vec![change.container.checked(task)?],
        ..TaskObserved::of(task.id, task.last)
    };
    Ok(observe(instance, seen))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Attachments {
    cluster: Option<String>,
    attachments: Vec<AttachmentChange>,
}

/// SubmitAttachmentStateChanges: only tasks of Quorate's own agents have attachments, and their state follows the task's.
pub fn submit_attachments(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let change: Attachments = input.read()?;
    clusters::existing(cx, change.cluster.as_deref())?;
    check_attachments(&change.attachments)?;
    Ok(accepted())
}

fn check_attachments(attachments: &[AttachmentChange]) -> Result<(), Exception> {
    match attachments.first() {
        Some(one) => Err(Exception::invalid_parameter(format!(
            "The attachment {:?} does not exist.",
            one.attachment_arn
        ))),
        None => Ok(()),
    }
}

/// Finds the task and its instance. Fails if the instance's own agent is connected.
fn reported<'a>(
    cx: &Context<'a>,
    cluster: Option<&str>,
    task: &str,
) -> Result<(&'a Task, &'a Instance), Exception> {
    let cluster = clusters::existing(cx, cluster)?;
    let id = tasks::find(cx, cluster, task)?;
    let task = id.and_then(|id| cx.state.task(&id));
    let task = task.ok_or_else(Exception::task_not_found)?;
    let instance = cx.state.instance(&task.instance);
    let instance = instance.ok_or_else(refusals::instance_not_found)?;
    if instance.connected {
        return Err(has_agent());
    }
    Ok((task, instance))
}

impl ContainerChange {
    fn checked(self, task: &Task) -> Result<ContainerObserved, Exception> {
        let mut known = task.containers.iter();
        if !known.any(|container| container.name == self.container_name) {
            return Err(Exception::invalid_parameter(format!(
                "The task has no container {:?}.",
                self.container_name
            )));
        }
        let status = match self.status.as_str() {
            "" | "PENDING" => ContainerStatus::Pending,
            "RUNNING" => ContainerStatus::Running,
            "STOPPED" => ContainerStatus::Stopped,
            other => return Err(no_status(other)),
        };
        check_length("reason", &self.reason, REASON_MAX)?;
        check_length("runtimeId", &self.runtime_id, TEXT_MAX)?;
        check_length("imageDigest", &self.image_digest, TEXT_MAX)?;
        let bindings = self.network_bindings.into_iter();
        Ok(ContainerObserved {
            name: self.container_name,
            status,
            runtime_id: self.runtime_id,
            exit_code: self.exit_code,
            reason: self.reason,
            image_digest: self.image_digest,
            bindings: bindings
                .map(|binding| PortBinding {
                    container_port: binding.container_port,
                    host: HostPort {
                        protocol: binding.protocol,
                        port: binding.host_port,
                    },
                    name: None,
                })
                .collect(),
            health: None,
            last_output: String::new(),
        })
    }
}

fn no_status(text: &str) -> Exception {
    Exception::invalid_parameter(format!("{text:?} is not PENDING, RUNNING or STOPPED."))
}

fn moment(seconds: f64) -> Millis {
    Millis((seconds.max(0.0) * 1000.0) as u64)
}

fn observe(instance: &Instance, seen: TaskObserved) -> Intent {
    Intent::Change(Command::Observe {
        instance: instance.id,
        session: instance.session,
        tasks: vec![seen],
    })
}

#[derive(Serialize)]
struct Acknowledged {
    acknowledgment: &'static str,
}

fn accepted() -> Bytes {
    render::body(&Acknowledged {
        acknowledgment: "ACCEPT",
    })
}

/// Renders the response of SubmitTaskStateChange and SubmitContainerStateChange.
pub fn submitted(_: &Context<'_>, _: &Outcome) -> Result<Bytes, Exception> {
    Ok(accepted())
}
