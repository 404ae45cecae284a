//! What a task definition asks for that IAM decides: its roles, and access to its host.

use serde_json::{Map, Value};

use super::features::is_set;
use crate::table::RowKey;

/// The attribute of an agent that gives tasks the credentials of their role.
pub const TASK_ROLE_CAPABILITY: &str = "com.amazonaws.ecs.capability.task-iam-role";
/// The kind of a role's row in the generic table.
pub const ROLE_KIND: &str = "iam:role";

/// The roles of a definition or of a task's overrides, each as a name or an ARN.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roles {
    /// `taskRoleArn`.
    pub task: Option<String>,
    /// `executionRoleArn`.
    pub execution: Option<String>,
}

impl Roles {
    /// Reads a definition, or overrides.
    #[must_use]
    pub fn of(document: &Map<String, Value>) -> Self {
        let role = |member| {
            Some(
                document
                    .get(member)?
                    .as_str()
                    .filter(|text| !text.is_empty())?
                    .to_owned(),
            )
        };
        Self {
            task: role("taskRoleArn"),
            execution: role("executionRoleArn"),
        }
    }

    /// These roles, unless `overrides` names others.
    #[must_use]
    pub fn overridden(&self, overrides: &Map<String, Value>) -> Self {
        let Self { task, execution } = Self::of(overrides);
        Self {
            task: task.or_else(|| self.task.clone()),
            execution: execution.or_else(|| self.execution.clone()),
        }
    }

    /// Those that are set.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.task.iter().chain(&self.execution).map(String::as_str)
    }
}

/// The row of the role that a name or ARN refers to. Account and path are ignored, so that definitions from an AWS account work unchanged.
#[must_use]
pub fn role_key(reference: &str) -> RowKey {
    RowKey::new(
        ROLE_KIND,
        &reference
            .rsplit('/')
            .next()
            .unwrap_or_default()
            .to_ascii_lowercase(),
    )
}

pub(super) fn is_confined(document: &Map<String, Value>) -> bool {
    let mut volumes = document
        .get("volumes")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    host_access(document).is_empty()
        && !volumes.any(|volume| is_set(&volume["dockerVolumeConfiguration"]))
}

/// The ways in which a definition reaches beyond its containers: the values of the condition key `quorate:HostAccess`.
#[must_use]
pub fn host_access(document: &Map<String, Value>) -> Vec<&'static str> {
    let any = |list: &str, pointer: &str, is_asked: fn(&Value) -> bool| {
        let mut items = document
            .get(list)
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        items.any(|item| item.pointer(pointer).is_some_and(is_asked))
    };
    let container = |pointer| any("containerDefinitions", pointer, is_set);
    let is_host = |member| document.get(member).is_some_and(|mode| mode == "host");
    let weakens = |options: &Value| {
        options
            .as_array()
            .into_iter()
            .flatten()
            .any(|one| one != "no-new-privileges")
    };
    let kinds = [
        (
            "capabilities",
            container("/linuxParameters/capabilities/add"),
        ),
        ("devices", container("/linuxParameters/devices")),
        ("host-ipc", is_host("ipcMode")),
        ("host-network", is_host("networkMode")),
        // Docker's local driver mounts any path or device that its options name.
        (
            "host-path",
            any("volumes", "/host/sourcePath", is_set)
                || any("volumes", "/dockerVolumeConfiguration/driverOpts", is_set),
        ),
        ("host-pid", is_host("pidMode")),
        ("privileged", container("/privileged")),
        (
            "security-options",
            any("containerDefinitions", "/dockerSecurityOptions", weakens),
        ),
    ];
    kinds
        .into_iter()
        .filter_map(|(kind, is_asked)| is_asked.then_some(kind))
        .collect()
}
