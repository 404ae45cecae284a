//! Extracts the parts of a task definition that IAM must authorize: its roles, and its access to the host.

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

pub(super) fn is_confined(document: &Map<String, Value>) -> bool {
    let mut volumes = document
        .get("volumes")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    // These kinds are ignored so that existing services that use them keep their placement. The API authorizes new launches for them.
    let is_of_later_release =
        |kind: &&str| ["log-options", "unknown-member", "volume-driver"].contains(kind);
    host_access(document).iter().all(is_of_later_release)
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
                || any(
                    "containerDefinitions",
                    "/dockerLabels",
                    super::extensions::has_sub_paths,
                )
                || any("volumes", "/dockerVolumeConfiguration/driverOpts", is_set),
        ),
        ("host-pid", is_host("pidMode")),
        (
            "log-options",
            any("containerDefinitions", "/logConfiguration", is_unsafe_log),
        ),
        ("privileged", container("/privileged")),
        (
            "security-options",
            any("containerDefinitions", "/dockerSecurityOptions", weakens),
        ),
        ("unknown-member", has_unknown_member(document)),
        (
            "volume-driver",
            any("volumes", "/dockerVolumeConfiguration/driver", |driver| {
                is_set(driver) && driver != "local"
            }),
        ),
    ];
    kinds
        .into_iter()
        .filter_map(|(kind, is_asked)| is_asked.then_some(kind))
        .collect()
}

/// The engine runs a log driver on the host, where an option can name a file, a socket or a port. Quorate and FireLens read their own options.
fn is_unsafe_log(log: &Value) -> bool {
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
    let options = log["options"].as_object().into_iter().flat_map(Map::keys);
    let secret = log["secretOptions"].as_array().into_iter().flatten();
    let mut names =
        (options.map(String::as_str)).chain(secret.filter_map(|one| one["name"].as_str()));
    !matches!(log["logDriver"].as_str(), Some("awslogs" | "awsfirelens"))
        && names.any(|name| !SAFE.contains(&name))
}

/// The members that are known to stay within the task, or that [`host_access`] inspects. Each entry has a list's name, a JSON
/// pointer into its items, and the members allowed there.
#[rustfmt::skip]
const KNOWN_MEMBERS: [(&str, &str, &[&str]); 5] = [
    ("", "", &[
        "compatibilities", "containerDefinitions", "cpu", "enableFaultInjection", "ephemeralStorage", "executionRoleArn", "family", "inferenceAccelerators", "ipcMode",
        "memory", "networkMode", "pidMode", "placementConstraints", "proxyConfiguration", "requiresCompatibilities", "runtimePlatform", "tags",
        "taskRoleArn", "trustedExecutionConfiguration", "volumes",
    ]),
    ("containerDefinitions", "", &[
        "command", "cpu", "credentialSpecs", "dependsOn", "disableNetworking", "dnsSearchDomains", "dnsServers", "dockerLabels",
        "dockerSecurityOptions", "entryPoint", "environment", "environmentFiles", "essential", "extraHosts", "firelensConfiguration", "healthCheck",
        "hostname", "image", "interactive", "links", "linuxParameters", "logConfiguration", "memory", "memoryReservation", "mountPoints", "name",
        "portMappings", "privileged", "pseudoTerminal", "readonlyRootFilesystem", "repositoryCredentials", "resourceRequirements", "restartPolicy",
        "secrets", "startTimeout", "stopTimeout", "systemControls", "ulimits", "user", "versionConsistency", "volumesFrom", "workingDirectory",
    ]),
    ("containerDefinitions", "/linuxParameters", &["capabilities", "devices", "initProcessEnabled", "maxSwap", "sharedMemorySize", "swappiness", "tmpfs"]),
    ("volumes", "", &[
        "configuredAtLaunch", "dockerVolumeConfiguration", "efsVolumeConfiguration", "fsxWindowsFileServerVolumeConfiguration", "host", "name",
        "s3filesVolumeConfiguration",
    ]),
    ("volumes", "/dockerVolumeConfiguration", &["autoprovision", "driver", "driverOpts", "labels", "scope"]),
];

/// Whether the document has an unlisted member. A member from a newer API model counts as host access until it is listed.
fn has_unknown_member(document: &Map<String, Value>) -> bool {
    KNOWN_MEMBERS.iter().any(|(list, pointer, known)| {
        let items = document
            .get(*list)
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let objects = items.filter_map(|item| item.pointer(pointer)?.as_object());
        objects
            .chain(list.is_empty().then_some(document))
            .flatten()
            .any(|(name, value)| !known.contains(&name.as_str()) && is_set(value))
    })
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
                host_access(document.as_object().unwrap()),
                kinds,
                "{document}"
            );
        }
    }
}
