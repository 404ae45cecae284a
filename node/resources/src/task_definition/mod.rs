//! A task definition as ECS's API spells it: the one type in which Quorate reads, builds and edits definitions.
//!
//! A registered definition is also stored as the user sent it. This type drops only the members that have their default value.
//! The ECS API reference documents the members. Validation is in `quorate_core::documents::definition`.

/// Declares structs whose members are camelCase in JSON and may be absent. A member that has its default value is not written,
/// unless it is listed under `always`. With `..others`, a struct keeps the members that it does not know.
macro_rules! ecs_structs {
    ($(
        $(#[$attribute:meta])*
        struct $name:ident {
            $(..$others:ident,)?
            $($(#[$field_attribute:meta])* $field:ident: $type:ty,)*
        } $(always { $($(#[$always_attribute:meta])* $always:ident: $always_type:ty,)* })?
    )*) => {$(
        #[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        $(#[$attribute])*
        pub struct $name {
            $($(#[$field_attribute])* #[serde(skip_serializing_if = "crate::is_default")] pub $field: $type,)*
            $($($(#[$always_attribute])* pub $always: $always_type,)*)?
            $(
                /// The members that this release does not know.
                #[serde(flatten)]
                pub $others: serde_json::Map<String, serde_json::Value>,
            )?
        }
    )*};
}

mod container;
mod options;
mod volume;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

pub use self::container::*;
pub use self::options::*;
pub use self::volume::*;

ecs_structs! {
    /// The request of RegisterTaskDefinition.
    #[serde(remote = "Self")]
    struct TaskDefinition {
        ..others,
        /// Registration derives it.
        compatibilities: Vec<String>,
        container_definitions: Vec<ContainerDefinition>,
        cpu: String,
        enable_fault_injection: bool,
        ephemeral_storage: Option<EphemeralStorage>,
        execution_role_arn: String,
        family: String,
        inference_accelerators: Value,
        ipc_mode: String,
        memory: String,
        network_mode: Option<NetworkMode>,
        pid_mode: String,
        placement_constraints: Vec<PlacementConstraint>,
        proxy_configuration: Value,
        requires_compatibilities: Vec<String>,
        runtime_platform: RuntimePlatform,
        tags: Vec<Tag>,
        task_role_arn: String,
        trusted_execution_configuration: Value,
        volumes: Vec<Volume>,
    }
    struct EphemeralStorage {} always { #[serde(rename = "sizeInGiB")] size_gib: i64, }
    struct PlacementConstraint { expression: String, r#type: String, }
    struct RuntimePlatform { cpu_architecture: String, operating_system_family: String, }
    struct Tag {} always { key: String, value: String, }
}

named_enum! {
    /// How the containers of a task see the network. With `Awsvpc`, they share a network and an address of their own.
    #[derive(Default)]
    NetworkMode { #[default] Bridge = "bridge", Host = "host", None = "none", Awsvpc = "awsvpc" }
}

impl TaskDefinition {
    /// Reads a definition that has no `null` members, as requests and stored documents are.
    pub fn from_object(object: &Map<String, Value>) -> serde_json::Result<Self> {
        Self::deserialize(object)
    }

    pub fn to_object(&self) -> Map<String, Value> {
        match Self::serialize(self, serde_json::value::Serializer) {
            Ok(Value::Object(members)) => members,
            _ => unreachable!("a definition is a struct with string keys"),
        }
    }

    pub fn is_awsvpc(&self) -> bool {
        self.network_mode == Some(NetworkMode::Awsvpc)
    }

    /// Whether the default launch type, `EC2`, would fail. A cluster `has_capacity` with an instance or a default capacity provider.
    pub fn needs_fargate(&self, has_capacity: bool) -> bool {
        let required = &self.requires_compatibilities;
        required.iter().any(|one| one == "FARGATE") && (required.len() == 1 || !has_capacity)
    }

    pub fn container(&self, name: &str) -> Option<&ContainerDefinition> {
        self.container_definitions
            .iter()
            .find(|container| container.name == name)
    }

    /// The first container, or an empty one if the definition has none.
    pub fn main(&self) -> &ContainerDefinition {
        static NONE: std::sync::LazyLock<ContainerDefinition> =
            std::sync::LazyLock::new(ContainerDefinition::default);
        self.container_definitions.first().unwrap_or(&NONE)
    }

    /// A label of the first container. The labels there apply to the whole task.
    pub fn main_label(&self, name: &str) -> Option<&str> {
        self.main().label(name)
    }

    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// The mount points of all containers.
    pub fn mount_points(&self) -> impl Iterator<Item = &MountPoint> + Clone {
        self.container_definitions
            .iter()
            .flat_map(|container| &container.mount_points)
    }

    /// The volumes that some container mounts. The others have no effect.
    pub fn mounted_volumes(&self) -> impl Iterator<Item = &Volume> {
        let mounted: std::collections::BTreeSet<_> = self
            .mount_points()
            .map(|mount| &mount.source_volume)
            .collect();
        self.volumes
            .iter()
            .filter(move |volume| mounted.contains(&volume.name))
    }

    /// Whether no container mounts the volume for writing.
    pub fn is_read_only(&self, volume: &str) -> bool {
        self.mount_points()
            .all(|mount| mount.source_volume != volume || mount.read_only)
    }
}

// Both directions pass through a map. So the derived code, which is large, is compiled once and not for each format and crate.
impl Serialize for TaskDefinition {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_object().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for TaskDefinition {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut object = Map::deserialize(deserializer)?;
        object.retain(|_, member| !member.is_null());
        object.values_mut().for_each(crate::drop_nulls);
        Self::from_object(&object).map_err(serde::de::Error::custom)
    }
}

impl Tag {
    pub fn new(key: impl Into<String>, value: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            value: value.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reading_and_writing_drops_only_default_values() {
        let definition = |container: Value| json!({"family": "web", "newer": {"a": 1}, "containerDefinitions": [container]});
        let kept = json!({
            "name": "app", "essential": false, "stopTimeout": 0, "newer": true, "environment": [{"name": "EMPTY", "value": ""}],
            "ulimits": [{"name": "core", "softLimit": 0, "hardLimit": 0}], "linuxParameters": {"maxSwap": 0},
            "restartPolicy": {"enabled": false}, "command": [""],
        });
        let mut given = kept.clone();
        for (member, default) in [
            ("cpu", json!(0)),
            ("privileged", json!(false)),
            ("links", json!([])),
            ("user", Value::Null),
        ] {
            given[member] = default;
        }
        let read: TaskDefinition = serde_json::from_value(definition(given)).unwrap();
        assert_eq!(json!(read), definition(kept));
    }
}
