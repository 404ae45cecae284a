//! Parses and validates the labels of [`quorate_resources::stateful`] in a task definition.

use quorate_resources::stateful::{CAPABILITY, LABEL, Stateful};
use quorate_resources::task_definition::TaskDefinition;

use super::{DefinitionSpec, NetworkMode};
use crate::network::SUBNET_ATTRIBUTE;

/// Leaves room for the replica's index and the copy's generation in a file name.
const VOLUME_NAME_MAX: usize = 200;

impl DefinitionSpec {
    pub(super) fn read_stateful(&mut self, definition: &TaskDefinition) -> Result<(), String> {
        let labels = self.containers.iter().flat_map(|it| &it.docker_labels);
        self.stateful =
            Stateful::parse(labels.map(|(name, value)| (name.as_str(), value.as_str())))?;
        if self.stateful.is_none() {
            return Ok(());
        }
        let needs = |what: &str| Err(format!("The label {LABEL} needs {what}."));
        if self.network_mode != NetworkMode::Awsvpc {
            return needs("the network mode awsvpc, because each replica has its own address");
        }
        // The volume is also what keeps a replica from starting a second time on another machine.
        if self.sticky_volumes.is_empty() {
            return needs("a mounted sticky volume. In a Compose file, mount a named volume");
        }
        if self
            .sticky_volumes
            .iter()
            .any(|it| it.len() > VOLUME_NAME_MAX)
        {
            return needs(&format!(
                "volume names of at most {VOLUME_NAME_MAX} characters"
            ));
        }
        if let Some(name) = self.multi_writer_volumes.first() {
            return Err(format!(
                "The volume {name} cannot be shared with another service, because each replica of a stateful service has its own volumes."
            ));
        }
        // A seed is deleted once its volume has been written to, so a later replica could not get it.
        let mut seeded = definition
            .volumes
            .iter()
            .filter(|volume| volume.seed().is_some())
            .map(|volume| &volume.name);
        if let Some(name) = seeded.find(|name| self.sticky_volumes.contains(name)) {
            return Err(format!(
                "The volume {name} of a stateful service cannot have initial content. In a Compose file, mount local files with :ro, and copy them into a named volume when the container starts."
            ));
        }
        self.requires_attributes
            .extend([CAPABILITY, SUBNET_ATTRIBUTE].map(str::to_owned));
        Ok(())
    }
}
