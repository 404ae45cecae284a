//! Extracts the parts of a task definition that IAM must authorize: its roles, and its access to the host.

use quorate_resources::task_definition::{LogConfiguration, TaskDefinition};
use serde_json::{Map, Value};

use super::features::{is_set, says_something};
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
    /// The roles that a definition names.
    #[must_use]
    pub fn of(definition: &TaskDefinition) -> Self {
        let role = |reference: &String| (!reference.is_empty()).then(|| reference.clone());
        Self {
            task: role(&definition.task_role_arn),
            execution: role(&definition.execution_role_arn),
        }
    }

    /// These roles, unless `overrides` names others.
    #[must_use]
    pub fn overridden(&self, overrides: &Map<String, Value>) -> Self {
        let role = |member: &str, own: &Option<String>| {
            let named = overrides
                .get(member)
                .and_then(Value::as_str)
                .filter(|text| !text.is_empty());
            named.map(str::to_owned).or_else(|| own.clone())
        };
        Self {
            task: role("taskRoleArn", &self.task),
            execution: role("executionRoleArn", &self.execution),
        }
    }

    /// The roles that are set.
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

pub(super) fn is_confined(definition: &TaskDefinition, host_access: &[&str]) -> bool {
    // These kinds are ignored so that existing services that use them keep their placement. The API authorizes new launches for them.
    let is_ignored =
        |kind: &&str| ["log-options", "unknown-member", "volume-driver"].contains(kind);
    host_access.iter().all(is_ignored)
        && !definition
            .volumes
            .iter()
            .any(|volume| says_something(&volume.docker_volume_configuration))
}

/// The ways in which a definition reaches beyond its containers: the values of the condition key `quorate:HostAccess`.
#[must_use]
pub fn host_access(definition: &TaskDefinition) -> Vec<&'static str> {
    let containers = || definition.container_definitions.iter();
    let docker_volumes = || {
        definition
            .volumes
            .iter()
            .filter_map(|volume| volume.docker())
    };
    // A sub-path is mounted by its host path, which another container could replace with a link.
    let has_sub_paths = containers().any(|one| !one.extensions().sub_paths.is_empty());
    // Docker's local driver mounts any path or device that its options name.
    let has_driver_options = docker_volumes().any(|docker| says_something(&docker.driver_opts));
    let has_host_path = definition
        .volumes
        .iter()
        .any(|volume| volume.host_path().is_some());
    let kinds = [
        (
            "capabilities",
            containers().any(|one| says_something(&one.linux_parameters.capabilities.add)),
        ),
        (
            "devices",
            containers().any(|one| says_something(&one.linux_parameters.devices)),
        ),
        ("host-ipc", definition.ipc_mode == "host"),
        (
            "host-network",
            definition.network_mode == Some(super::NetworkMode::Host),
        ),
        (
            "host-path",
            has_host_path || has_sub_paths || has_driver_options,
        ),
        ("host-pid", definition.pid_mode == "host"),
        (
            "log-options",
            containers()
                .flat_map(|one| &one.log_configuration)
                .any(is_unsafe_log),
        ),
        ("privileged", containers().any(|one| one.privileged)),
        (
            "security-options",
            containers()
                .flat_map(|one| &one.docker_security_options)
                .any(|option| option != "no-new-privileges"),
        ),
        ("unknown-member", has_unknown_member(definition)),
        (
            "volume-driver",
            docker_volumes().any(|docker| !matches!(docker.driver.as_str(), "" | "local")),
        ),
    ];
    kinds
        .into_iter()
        .filter_map(|(kind, is_asked)| is_asked.then_some(kind))
        .collect()
}

/// The engine runs a log driver on the host, where an option can name a file, a socket or a port. Quorate and FireLens read their own options.
fn is_unsafe_log(log: &LogConfiguration) -> bool {
    const SAFE: [&str; 10] = [
        "compress",
        "env",
        "env-regex",
        "labels",
        "labels-regex",
        "max-buffer-size",
        "max-file",
        "max-size",
        "mode",
        "tag",
    ];
    let mut names = log
        .options
        .keys()
        .chain(log.secret_options.iter().map(|secret| &secret.name));
    log.log_driver != "awslogs"
        && !log.is_firelens()
        && names.any(|name| !SAFE.contains(&name.as_str()))
}

/// A member from a newer API model counts as host access until [`TaskDefinition`] has it. Whoever adds it there decides whether
/// [`host_access`] must inspect it.
fn has_unknown_member(definition: &TaskDefinition) -> bool {
    let mut unknown = vec![&definition.others];
    for container in &definition.container_definitions {
        unknown.extend([&container.others, &container.linux_parameters.others]);
    }
    for volume in &definition.volumes {
        unknown.push(&volume.others);
        unknown.extend(volume.docker().map(|docker| &docker.others));
    }
    unknown.into_iter().flat_map(Map::values).any(is_set)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_not_known_to_be_safe_is_host_access() {
        let log = |driver: &str, option: &str| json!({"logConfiguration": {"logDriver": driver, "options": {option: "x"}}});
        let cases = [
            (log("json-file", "max-size"), vec![]),
            (log("awsfirelens", "Host"), vec![]),
            (log("syslog", "syslog-address"), vec!["log-options"]),
            (
                json!({"logConfiguration": {"logDriver": "gelf", "secretOptions": [{"name": "gelf-address"}]}}),
                vec!["log-options"],
            ),
            (
                json!({"linuxParameters": {"cgroupNamespace": "host"}}),
                vec!["unknown-member"],
            ),
            (
                json!({"runtime": "other", "privileged": true}),
                vec!["privileged", "unknown-member"],
            ),
        ];
        for (container, kinds) in cases {
            let document = json!({"containerDefinitions": [container]});
            assert_eq!(
                host_access(&serde_json::from_value(document.clone()).unwrap()),
                kinds,
                "{document}"
            );
        }
    }
}
