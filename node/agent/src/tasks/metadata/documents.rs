//! The JSON documents of the metadata endpoint, with the member names of Amazon's agent. Does no I/O.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json};

use crate::runtime::{ContainerDetails, ContainerSpec, ContainerTag};
use crate::tasks::assigned::AssignedTask;
use crate::tasks::observe::{ContainerPhase, ObservedContainer, ObservedTask};

/// What the agent knows of one task at one moment.
pub(crate) struct TaskView {
    /// Absent between the agent's start and its first full set.
    pub(crate) assigned: Option<AssignedTask>,
    pub(crate) observed: ObservedTask,
    pub(crate) zone: Option<String>,
}

impl TaskView {
    fn spec(&self, name: &str) -> Option<&ContainerSpec> {
        self.assigned
            .as_ref()?
            .containers
            .get(name)
            .map(Box::as_ref)
    }

    fn desired_status(&self) -> &'static str {
        if self.observed.cause.is_some() {
            "STOPPED"
        } else {
            "RUNNING"
        }
    }

    /// Builds the task document. `tag` may come from any container of the task.
    pub(super) fn task(&self, tag: &ContainerTag, containers: Vec<Value>) -> Value {
        let (pull_started_ms, pull_stopped_ms) = self.observed.pull_ms();
        let time = |ms: i64| {
            Timestamp::from_millisecond(ms)
                .ok()
                .filter(|_| ms > 0)
                .map(|time| time.to_string())
        };
        let limits = self.spec(&tag.key.container).map(|spec| {
            let (cpu, memory) = (spec.task.cpu_units, spec.task.memory_mib);
            quorate_resources::without_nulls(&TaskLimits {
                cpu: (cpu > 0).then(|| cpu as f64 / 1024.0),
                memory: (memory > 0).then_some(memory),
            })
        });
        let text = |get: fn(&AssignedTask) -> &String| {
            self.assigned
                .as_ref()
                .map(get)
                .filter(|text| !text.is_empty())
        };
        without_nulls(json!({
            "Cluster": tag.cluster_arn,
            "TaskARN": tag.task_arn,
            "Family": tag.family,
            "Revision": tag.revision,
            "DesiredStatus": self.desired_status(),
            "KnownStatus": self.observed.status(),
            "Limits": limits,
            "PullStartedAt": time(pull_started_ms),
            "PullStoppedAt": time(pull_stopped_ms),
            "AvailabilityZone": self.zone.clone().or_else(|| Some(format!("{}a", tag.task_arn.split(':').nth(3)?))),
            "LaunchType": text(|task| &task.launch_type),
            "ServiceName": text(|task| &task.service_name),
            "Containers": containers,
        }))
    }

    pub(super) fn container(&self, seen: &ObservedContainer, details: &ContainerDetails) -> Value {
        let (tag, spec) = (&seen.tag, self.spec(&seen.tag.key.container));
        let ports = tag.ports.iter().map(|port| ShownPort {
            container_port: port.container,
            protocol: port.protocol.as_str(),
            host_port: port.host,
        });
        let known_status = match seen.phase {
            ContainerPhase::Starting | ContainerPhase::Created if details.started_at.is_none() => {
                "PENDING"
            }
            ContainerPhase::Exited(_) => "STOPPED",
            _ => "RUNNING",
        };
        let log = spec.and_then(|spec| spec.options.log_configuration.as_ref());
        let network = spec.map(|spec| [network(spec.network.as_str(), &details.addresses)]);
        let log_options = log.map(|log| {
            let mut options: BTreeMap<String, String> = log.options.clone();
            if log.log_driver == "awslogs" {
                // As Amazon's agent does, the prefix is replaced by the stream's name.
                let prefix = options.remove("awslogs-stream-prefix");
                let stream =
                    prefix.map(|prefix| format!("{prefix}/{}/{}", tag.key.container, tag.key.task));
                if let Some(stream) = stream.or(seen.runtime_id.clone()) {
                    options.insert("awslogs-stream".to_owned(), stream);
                }
            }
            options
        });
        without_nulls(json!({
            "DockerId": details.id.as_ref().or(seen.runtime_id.as_ref()),
            "Name": tag.key.container,
            "DockerName": details.name,
            "Image": spec.map(|spec| &spec.image).or(details.image.as_ref()),
            "ImageID": details.image_id,
            "Ports": ports.collect::<Vec<_>>(),
            "Labels": details.labels,
            "DesiredStatus": self.desired_status(),
            "KnownStatus": known_status,
            "ExitCode": seen.exit().and_then(|exit| exit.code),
            "Limits": spec.map(|spec| ContainerLimits { cpu: spec.cpu_shares.max(2), memory: spec.memory_mib }),
            "CreatedAt": details.created_at,
            "StartedAt": details.started_at,
            "Type": "NORMAL",
            "Health": seen.health.as_ref().map(|health| ShownHealth { status: health.status.as_str(), output: &health.output }),
            "LogDriver": log.map(|log| &log.log_driver),
            "LogOptions": log_options,
            "ContainerARN": spec.map(|spec| &spec.arn),
            "Networks": network,
        }))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaskLimits {
    #[serde(rename = "CPU")]
    cpu: Option<f64>,
    memory: Option<u64>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ContainerLimits {
    #[serde(rename = "CPU")]
    cpu: u64,
    memory: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownPort {
    container_port: u16,
    protocol: &'static str,
    host_port: u16,
}

#[derive(Serialize)]
struct ShownHealth<'a> {
    status: &'static str,
    output: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownNetwork<'a> {
    network_mode: &'a str,
    #[serde(rename = "IPv4Addresses")]
    addresses: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    attachment_index: Option<u8>,
    #[serde(rename = "MACAddress", skip_serializing_if = "Option::is_none")]
    mac: Option<String>,
}

/// An item of `Networks`. A task with an address of its own also has the members of its network interface.
fn network<'a>(mode: &'a str, addresses: &'a [String]) -> ShownNetwork<'a> {
    let own = addresses
        .first()
        .filter(|_| mode == "awsvpc")
        .and_then(|it| it.parse::<std::net::Ipv4Addr>().ok());
    let mac = own.map(|it| {
        it.octets()
            .iter()
            .fold("02:51".to_owned(), |mac, byte| format!("{mac}:{byte:02x}"))
    });
    ShownNetwork {
        network_mode: mode,
        addresses,
        attachment_index: own.map(|_| 0),
        mac,
    }
}

fn without_nulls(mut object: Value) -> Value {
    if let Some(members) = object.as_object_mut() {
        members.retain(|_, value| !value.is_null());
    }
    object
}
