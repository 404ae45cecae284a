//! Turns a placement into a complete [`NewTask`], with its ids, containers and ports.

use super::Placement;
use crate::command::{NewContainer, NewTask, NewWaiting, Reservation, TaskDemand};
use crate::documents::{Document, Launch, LaunchContainer, Tags};
use crate::ids::{ClusterName, ProviderName};
use crate::mint::IdGenerator;
use crate::state::{HostPort, PortBinding, RegisteredDefinition};

/// The parameters that the tasks of one launch share.
#[derive(Clone, Copy, Debug)]
pub struct Order<'a> {
    /// The tasks' cluster.
    pub cluster: &'a ClusterName,
    /// The task definition.
    pub definition: &'a RegisteredDefinition,
    /// The task definition with the overrides applied.
    pub launch: &'a Launch,
    /// TaskOverride, verbatim.
    pub overrides: &'a Document,
    /// The task group.
    pub group: &'a str,
    /// `startedBy`; empty if it was not given.
    pub started_by: &'a str,
    /// The tasks' tags.
    pub tags: &'a Tags,
    /// EC2, EXTERNAL or FARGATE.
    pub launch_type: &'a str,
    /// The capacity provider, if any.
    pub provider: Option<&'a ProviderName>,
    /// enableExecuteCommand.
    pub enable_execute_command: bool,
}

impl<'a> Order<'a> {
    /// Returns a copy that uses the given capacity provider.
    #[must_use]
    pub fn with(&self, provider: &'a ProviderName) -> Self {
        Self {
            launch_type: provider.launch_type(),
            provider: Some(provider),
            ..*self
        }
    }

    /// Builds the task for a placement.
    #[must_use]
    pub fn task(&self, placed: &Placement, mint: &mut IdGenerator) -> NewTask {
        let mut ports = placed.ports.iter().copied();
        let containers = &self.launch.containers;
        let publishes = placed
            .network
            .as_ref()
            .is_none_or(|network| !network.is_exclusive);
        let containers = containers.iter().enumerate().map(|(place, container)| {
            let bindings = if publishes {
                bindings(container, &mut ports)
            } else {
                Vec::new()
            };
            new_container(container, self.uses_image_check(place), bindings, mint)
        });
        NewTask {
            containers: containers.collect(),
            id: mint.task(),
            cluster: self.cluster.clone(),
            definition: self.definition.id.clone(),
            instance: placed.instance,
            network: placed.network.clone(),
            reserved: self.reserved(&placed.ports),
            group: self.group.to_owned(),
            started_by: self.started_by.to_owned(),
            overrides: self.overrides.clone(),
            tags: self.tags.clone(),
            launch_type: self.launch_type.to_owned(),
            provider: self.provider.cloned(),
            stop_timeout_ms: self.definition.stop_timeout_ms(),
            enable_execute_command: self.enable_execute_command,
            replica: None,
        }
    }

    /// Builds a standalone task that waits for capacity.
    #[must_use]
    pub fn waiting(&self, wish: TaskDemand, mint: &mut IdGenerator) -> NewWaiting {
        let containers = self.launch.containers.iter();
        let containers = containers.enumerate().map(|(place, container)| {
            new_container(container, self.uses_image_check(place), Vec::new(), mint)
        });
        NewWaiting {
            containers: containers.collect(),
            id: mint.task(),
            cluster: self.cluster.clone(),
            wish,
            reserved: self.reserved(&[]),
            started_by: self.started_by.to_owned(),
            tags: self.tags.clone(),
            stop_timeout_ms: self.definition.stop_timeout_ms(),
            enable_execute_command: self.enable_execute_command,
            service: None,
        }
    }

    fn uses_image_check(&self, place: usize) -> bool {
        self.definition
            .features()
            .containers
            .get(place)
            .is_some_and(|it| it.extensions.image_health_check)
    }

    fn reserved(&self, ports: &[HostPort]) -> Reservation {
        Reservation {
            cpu_units: self.launch.cpu_reserved(),
            memory_mib: self.launch.memory_reserved(),
            gpus: self.launch.gpus_reserved(),
            ports: ports.to_vec(),
        }
    }
}

/// The placement's ports come in the order of the containers' ports, over all containers.
fn bindings(
    container: &LaunchContainer,
    ports: &mut impl Iterator<Item = HostPort>,
) -> Vec<PortBinding> {
    let bindings = container.ports.iter().map(|spec| PortBinding {
        container_port: spec.container_port,
        host: ports
            .next()
            .expect("a placement has a host port for each port needed"),
        name: spec.name.clone(),
    });
    bindings.collect()
}

fn new_container(
    container: &LaunchContainer,
    uses_image_check: bool,
    bindings: Vec<PortBinding>,
    mint: &mut IdGenerator,
) -> NewContainer {
    NewContainer {
        bindings,
        id: mint.container(),
        name: container.name.clone(),
        image: container.image.clone(),
        essential: container.essential,
        cpu_units: container.cpu_units,
        memory_mib: container.memory_mib,
        memory_reservation_mib: container.memory_reservation_mib,
        has_health_check: container.health_check.is_some() || uses_image_check,
    }
}
