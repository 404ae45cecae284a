//! What an agent runs: a definition with one task's overrides applied.

use super::definition::{ContainerSpec, DefinitionSpec, NetworkMode};
use super::overrides::{ContainerOverride, Overrides};

/// A task, ready to be run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    /// How its containers see the network.
    pub network_mode: NetworkMode,
    /// Task-level CPU units; 0 = not set.
    pub cpu_units: u64,
    /// Task-level memory, MiB; 0 = not set.
    pub memory_mib: u64,
    /// The containers, in the definition's order.
    pub containers: Vec<LaunchContainer>,
}

/// A container of the definition, with the overrides applied.
pub type LaunchContainer = ContainerSpec;

impl Launch {
    /// Applies `overrides` to `definition`.
    #[must_use]
    pub fn new(definition: &DefinitionSpec, overrides: &Overrides) -> Self {
        let containers = definition.containers.iter().map(|container| {
            let mut container = container.clone();
            let mine = |o: &&ContainerOverride| o.name.as_deref() == Some(container.name.as_str());
            if let Some(change) = overrides.container_overrides.iter().find(mine) {
                apply_override(&mut container, change);
            }
            if definition.network_mode == NetworkMode::Awsvpc {
                // In awsvpc mode, ECS requires `hostPort` to equal the container port, so the value does not request a fixed host port.
                for port in &mut container.ports {
                    port.host_port = 0;
                }
            }
            container
        });
        Self {
            network_mode: definition.network_mode,
            cpu_units: overrides.cpu_units().unwrap_or(definition.cpu_units),
            memory_mib: overrides.memory_mib().unwrap_or(definition.memory_mib),
            containers: containers.collect(),
        }
    }

    /// CPU units that this launch takes from its instance.
    #[must_use]
    pub fn cpu_reserved(&self) -> u64 {
        if self.cpu_units > 0 {
            self.cpu_units
        } else {
            sum(self.containers.iter().map(|c| c.cpu_units))
        }
    }

    /// Memory (MiB) that this launch takes from its instance.
    #[must_use]
    pub fn memory_reserved(&self) -> u64 {
        if self.memory_mib > 0 {
            self.memory_mib
        } else {
            sum(self.containers.iter().map(ContainerSpec::memory_reserved))
        }
    }

    /// GPUs that this launch takes from its instance.
    #[must_use]
    pub fn gpus_reserved(&self) -> u64 {
        sum(self.containers.iter().map(|c| c.gpus))
    }
}

/// A saturating sum. Users can request absurd sizes, which placement then rejects.
fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}

fn apply_override(container: &mut LaunchContainer, change: &ContainerOverride) {
    if let Some(command) = &change.command {
        container.command.clone_from(command);
    }
    for pair in &change.environment {
        container
            .environment
            .insert(pair.name.clone(), pair.value.clone());
    }
    // Terraform sends 0 for a size that is not set.
    let set = |size: Option<u64>| size.filter(|size| *size > 0);
    container.gpus = change.gpus().unwrap_or(container.gpus);
    container.cpu_units = set(change.cpu).unwrap_or(container.cpu_units);
    container.memory_mib = set(change.memory).unwrap_or(container.memory_mib);
    container.memory_reservation_mib =
        set(change.memory_reservation).unwrap_or(container.memory_reservation_mib);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn overrides_change_what_they_name_and_nothing_else() {
        let definition = DefinitionSpec::parse(
            &serde_json::from_str(
                r#"{"containerDefinitions":[{"name":"a","image":"x","memory":64,"command":["old"],
                "environment":[{"name":"A","value":"1"},{"name":"B","value":"2"}]},{"name":"b","image":"y","memory":32}]}"#,
            )
            .unwrap(),
        )
        .unwrap();
        let overrides = Overrides::parse(
            &serde_json::from_str(
                r#"{"containerOverrides":[{"name":"a","command":["new"],"memory":128,"environment":[{"name":"B","value":"3"}]}]}"#,
            )
            .unwrap(),
        )
        .unwrap();
        let launch = Launch::new(&definition, &overrides);
        assert_eq!(launch.containers[0].command, ["new"]);
        assert_eq!(
            launch.containers[0]
                .environment
                .get("A")
                .map(String::as_str),
            Some("1")
        );
        assert_eq!(
            launch.containers[0]
                .environment
                .get("B")
                .map(String::as_str),
            Some("3")
        );
        assert_eq!(launch.memory_reserved(), 128 + 32);
        assert_eq!(launch.containers[1], definition.containers[1]);
    }

    #[test]
    fn a_task_with_a_network_of_its_own_asks_for_any_host_port() {
        let host_port = |mode: &str| {
            let definition = format!(
                r#"{{"networkMode":"{mode}","containerDefinitions":[{{"name":"a","image":"x","memory":64,
                "portMappings":[{{"containerPort":80,"hostPort":80}}]}}]}}"#
            );
            let definition = serde_json::from_str(&definition).unwrap();
            let definition = DefinitionSpec::parse(&definition).unwrap();
            let launch = Launch::new(&definition, &Overrides::default());
            launch.containers[0].ports[0].host_port
        };
        assert_eq!(["awsvpc", "bridge", "host"].map(host_port), [0, 80, 80]);
    }
}
