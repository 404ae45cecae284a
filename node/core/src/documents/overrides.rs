//! The overrides that RunTask and StartTask apply to a task definition for one launch. ECS allows at most 8192 characters of JSON.

use std::collections::BTreeMap;

use quorate_resources::task_definition::{EnvironmentFile, EphemeralStorage, ResourceRequirement};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::definition::{cpu_units, memory_mib};

/// ECS's limit for the text of overrides.
pub const OVERRIDES_MAX_CHARS: usize = 8192;

/// Overrides of one task, as the API gives them (`TaskOverride`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Overrides {
    /// One entry for each overridden container.
    pub container_overrides: Vec<ContainerOverride>,
    /// Task-level CPU units, as text.
    pub cpu: Option<String>,
    /// Task-level memory in MiB, as text.
    pub memory: Option<String>,
    /// Replaces the definition's limit on what the task may write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ephemeral_storage: Option<EphemeralStorage>,
}

/// The overrides of one container (`ContainerOverride`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerOverride {
    /// Which container.
    pub name: Option<String>,
    /// Replaces the definition's command.
    pub command: Option<Vec<String>>,
    /// Added to, or in place of, the definition's variables.
    pub environment: Vec<Pair>,
    /// CPU units.
    pub cpu: Option<u64>,
    /// Hard memory limit, MiB.
    pub memory: Option<u64>,
    /// Soft memory limit, MiB.
    pub memory_reservation: Option<u64>,
    /// Replaces the definition's environment files, unless this list is empty.
    pub environment_files: Vec<EnvironmentFile>,
    /// Replaces the definition's GPUs, unless this list is empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resource_requirements: Vec<ResourceRequirement>,
}

impl ContainerOverride {
    /// The number of GPUs that the override asks for.
    #[must_use]
    pub fn gpus(&self) -> Option<u64> {
        let count = self
            .resource_requirements
            .first()?
            .value
            .trim()
            .parse()
            .ok();
        count.filter(|count| *count > 0)
    }
}

/// A variable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pair {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: String,
}

impl Overrides {
    /// Reads overrides whose types the caller has checked against the model. Members that Quorate does not act on are ignored here
    /// and kept in the task's document.
    pub fn parse(document: &Map<String, Value>) -> Result<Self, serde_json::Error> {
        Self::deserialize(document)
    }

    /// Task-level CPU units, if they are overridden.
    #[must_use]
    pub fn cpu_units(&self) -> Option<u64> {
        cpu_units(self.cpu.as_deref()?)
            .ok()
            .filter(|units| *units > 0)
    }

    /// Task-level memory, if it is overridden.
    #[must_use]
    pub fn memory_mib(&self) -> Option<u64> {
        memory_mib(self.memory.as_deref()?)
            .ok()
            .filter(|mib| *mib > 0)
    }

    /// Whether any container gets another command.
    #[must_use]
    pub fn has_command(&self) -> bool {
        let mut commands = self.container_overrides.iter().flat_map(|one| &one.command);
        commands.any(|command| !command.is_empty())
    }

    /// Whether any container gets other environment files.
    #[must_use]
    pub fn has_environment_files(&self) -> bool {
        self.container_overrides
            .iter()
            .any(|one| !one.environment_files.is_empty())
    }

    /// The first overridden container name that is not in `known`.
    pub fn stranger<'a>(&'a self, known: &BTreeMap<&str, ()>) -> Option<&'a str> {
        let names = self
            .container_overrides
            .iter()
            .map(|o| o.name.as_deref().unwrap_or(""));
        names.into_iter().find(|name| !known.contains_key(name))
    }
}
