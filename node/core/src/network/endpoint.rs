//! An endpoint: where a task, or an instance that was registered with Cloud Map, can be reached, and the services that it belongs to.

use std::net::Ipv4Addr;

use quorate_resources::cloudmap;
use serde::Deserialize;

use super::ADDRESS_ATTRIBUTE;
use crate::documents::{Document, NetworkMode, Protocol};
use crate::state::{
    Confirmation, DesiredStatus, Health, Instance, RegisteredDefinition, State, Task, TaskStatus,
};
use crate::table::Row;

/// The address, ports and services of a task or a Cloud Map instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The id of the task, or of the Cloud Map instance.
    pub id: String,
    /// The task's own address, or else that of its machine.
    pub address: Ipv4Addr,
    /// Whether its health checks pass. An endpoint without health checks counts as healthy.
    pub is_healthy: bool,
    /// It is behind a stable address, and has neither passed a health check nor run for `healthy-after`.
    pub is_starting: bool,
    /// The port mappings, in the order of the task definition.
    pub ports: Vec<EndpointPort>,
    /// Its ECS service, then its Cloud Map services.
    pub services: Vec<Registration>,
    /// The site of the task's instance. `None` for a Cloud Map instance.
    pub site: Option<String>,
}

/// A port mapping of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointPort {
    /// The container's name.
    pub container: String,
    /// The port in the container.
    pub container_port: u16,
    /// The port at the endpoint's address.
    pub port: u16,
    /// TCP or UDP.
    pub protocol: Protocol,
    /// The mapping's name.
    pub name: Option<String>,
}

/// An endpoint's membership of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The id of a Cloud Map service, or `CLUSTER/SERVICE`.
    pub service: String,
    /// The port of its SRV record.
    pub port: Option<u16>,
}

/// An item of `serviceRegistries`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Registry {
    /// The ARN of a Cloud Map service.
    pub registry_arn: String,
    /// The port to register as it is.
    pub port: Option<u16>,
    /// With `container_port`, the mapping whose port is registered.
    pub container_name: Option<String>,
    /// The container port of the mapping to register.
    pub container_port: Option<u16>,
}

impl Registry {
    /// Reads `serviceRegistries` from a service revision's document.
    #[must_use]
    pub fn of_revision(document: &Document) -> Vec<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Revision {
            service_registries: Vec<Registry>,
        }
        serde_json::from_str(document.text())
            .map(|revision: Revision| revision.service_registries)
            .unwrap_or_default()
    }

    /// The id of the Cloud Map service.
    #[must_use]
    pub fn service_id(&self) -> &str {
        self.registry_arn.rsplit('/').next().unwrap_or_default()
    }

    fn registration(&self, ports: &[EndpointPort]) -> Registration {
        let is_named = |one: &&EndpointPort| {
            Some(&one.container) == self.container_name.as_ref()
                && Some(one.container_port) == self.container_port
        };
        Registration {
            service: self.service_id().to_owned(),
            port: ports
                .iter()
                .find(is_named)
                .map(|one| one.port)
                .or(self.port.filter(|port| *port > 0)),
        }
    }
}

impl Endpoint {
    /// The endpoint of a task, if the task is running, is not stopping, and has an IPv4 address.
    #[must_use]
    pub fn of_task(state: &State, task: &Task) -> Option<Self> {
        if (task.last, task.desired) != (TaskStatus::Running, DesiredStatus::Running) {
            return None;
        }
        Self::of_any_task(state, task)
    }

    /// Where a task is or was reached, whatever its status.
    #[must_use]
    pub fn of_any_task(state: &State, task: &Task) -> Option<Self> {
        let definition = state
            .definition(&task.definition)
            .filter(|one| one.spec.network_mode != NetworkMode::None)?;
        let (address, ports) = match task.address() {
            Some(address) => (address, container_ports(definition)),
            None => (
                host_port_address(state, state.instance(&task.instance)?)?,
                host_ports(task, definition),
            ),
        };
        let own = task.service_key().map(|key| Registration {
            service: key.to_string(),
            port: ports.first().map(|one| one.port),
        });
        let revision = task
            .service
            .as_ref()
            .and_then(|member| state.revision(member.deployment));
        let registries = revision
            .map(|one| Registry::of_revision(&one.document))
            .unwrap_or_default();
        // Nothing can replace a task with a sticky volume, and its clients may still reach it.
        let is_counted_on = task.lost_at.is_none() || !definition.spec.sticky_volumes.is_empty();
        Some(Self {
            id: task.id.to_string(),
            address,
            is_healthy: is_counted_on
                && (!task.has_health_check() || task.health() == Health::Healthy),
            is_starting: task
                .targets
                .iter()
                .any(|one| one.spec.is_of_stable_address())
                && (task.confirmation == Some(Confirmation::Awaited)
                    || task.has_health_check() && task.health() == Health::Unknown),
            services: own
                .into_iter()
                .chain(registries.iter().map(|one| one.registration(&ports)))
                .collect(),
            ports,
            site: state
                .instance(&task.instance)
                .map(|it| it.site().to_owned()),
        })
    }

    /// The endpoint of a Cloud Map instance added by `RegisterInstance`, if it has an IPv4 address.
    pub(super) fn of_row(row: &Row) -> Option<Self> {
        let cloudmap::Instance {
            attributes,
            is_healthy,
            ..
        } = row.read()?;
        let (service, id) = row.key.id.split_once('/')?;
        let port = attributes
            .get(cloudmap::PORT_ATTRIBUTE)
            .and_then(|port| port.parse().ok());
        Some(Self {
            id: id.to_owned(),
            address: attributes.get(cloudmap::IPV4_ATTRIBUTE)?.parse().ok()?,
            is_healthy,
            is_starting: false,
            ports: Vec::new(),
            site: None,
            services: vec![Registration {
                service: service.to_owned(),
                port,
            }],
        })
    }
}

/// The address of an instance's machine. A loopback address would refer to the container itself, so the gateway is used instead.
pub(crate) fn host_address(instance: &Instance) -> Option<Ipv4Addr> {
    let address: Ipv4Addr = instance.attribute(ADDRESS_ATTRIBUTE)?.parse().ok()?;
    Some(
        instance
            .network
            .as_ref()
            .filter(|_| address.is_loopback())
            .map_or(address, |network| network.gateway()),
    )
}

/// The address at which other instances reach an instance's host ports. On the encrypted network that is its gateway, and an
/// instance outside that network has such an address only on loopback.
pub(crate) fn host_port_address(state: &State, instance: &Instance) -> Option<Ipv4Addr> {
    if state.encrypts_network() && !instance.is_on_loopback() {
        instance.network.as_ref().map(|it| it.gateway())
    } else {
        host_address(instance)
    }
}

fn container_ports(definition: &RegisteredDefinition) -> Vec<EndpointPort> {
    let all = definition.spec.containers.iter().flat_map(|container| {
        container.ports.iter().map(|port| EndpointPort {
            container: container.name.clone(),
            container_port: port.container_port,
            port: port.container_port,
            protocol: port.protocol,
            name: port.name.clone(),
        })
    });
    all.collect()
}

/// The names come from the definition, because agents report bindings without them.
fn host_ports(task: &Task, definition: &RegisteredDefinition) -> Vec<EndpointPort> {
    let mut named = container_ports(definition);
    named.retain(|port| port.name.is_some());
    let mut ports = Vec::new();
    for container in &task.containers {
        for binding in &container.bindings {
            let mapping = (
                &container.name,
                binding.container_port,
                binding.host.protocol,
            );
            let stated = named
                .iter()
                .find(|one| (&one.container, one.container_port, one.protocol) == mapping);
            ports.push(EndpointPort {
                container: container.name.clone(),
                container_port: binding.container_port,
                port: binding.host.port,
                protocol: binding.host.protocol,
                name: stated.and_then(|one| one.name.clone()),
            });
        }
    }
    ports
}
