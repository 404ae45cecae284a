//! What a task definition asks for beyond [`DefinitionSpec`](super::DefinitionSpec): which agent capabilities it needs, which members are
//! refused or not applied, and the members that are passed to agents.
//!
//! Features are derived from the stored document and are not replicated, so they also cover definitions that an older release registered.
//! `apply` reads `completes_within`, `read_only_volumes`, `local_data`, `written_data` and `profile`, so a change to how those are derived needs a new
//! state version.
//! Only the leader's decisions and the responses of the API may use the other features.

use std::collections::{BTreeMap, BTreeSet};

use quorate_resources::extensions::{
    ARGUMENT_PREFIX, ARGUMENTS_CAPABILITY, BASE64_SUFFIX, CAPABILITY, Extensions,
    FOLLOW_DATA_LABEL, LABEL,
};
use quorate_resources::profile::{self, Profile};
use quorate_resources::task_definition::{
    ContainerDefinition, ContainerOptions, LogConfiguration, PortMapping, TaskDefinition,
    TaskOptions, Volume,
};
use serde::Serialize;
use serde_json::{Map, Value};

pub use super::FeatureCache;
use super::NetworkMode;
pub use super::mounts::{local_data, written_data};
use super::privileges::{self, Roles};
use super::{PORTS_MAX, PortSpec};
use crate::monitoring::{AWSLOGS_CAPABILITY, Awslogs};

/// The attribute of an agent that can read `environmentFiles` and FireLens configuration from S3.
pub const S3_CAPABILITY: &str = "ecs.capability.env-files.s3";

const DOCKER_OPTIONS: &str = "quorate.capability.docker-options";
const VOLUMES: &str = "quorate.capability.volumes";
const NAMESPACES: &str = "ecs.capability.pid-ipc-namespace-sharing";
const SECRETS: &str = "quorate.capability.secrets";
const SECRET_FILES: &str = "quorate.capability.secret-files";
const REGISTRY_CREDENTIALS: &str = "quorate.capability.registry-credentials";
/// The attributes that make an instance eligible for tasks with secrets.
pub const SECRET_CAPABILITIES: [&str; 3] = [SECRETS, SECRET_FILES, REGISTRY_CREDENTIALS];
const LOG_DRIVERS: &str = "quorate.capability.log-drivers";
const TASK_CGROUP: &str = "quorate.capability.task-cgroup";
/// Every Docker agent has this attribute, including those of the first release.
const DOCKER: &str = "com.amazonaws.ecs.capability.logging-driver.json-file";

/// Members of a task that have no meaning on these machines.
pub const UNSUPPORTED_TASK_MEMBERS: [&str; 3] = [
    "inferenceAccelerators",
    "proxyConfiguration",
    "trustedExecutionConfiguration",
];
/// Members of a container that have no meaning on these machines.
pub const UNSUPPORTED_CONTAINER_MEMBERS: [&str; 1] = ["credentialSpecs"];
/// Members of a mounted volume that have no meaning on these machines.
pub const UNSUPPORTED_VOLUME_MEMBERS: [&str; 1] = ["fsxWindowsFileServerVolumeConfiguration"];
/// Members of a task that are accepted and that no agent applies, or only if they name a role that exists.
pub const UNAPPLIED_TASK_MEMBERS: [&str; 3] =
    ["enableFaultInjection", "executionRoleArn", "taskRoleArn"];

/// The features of one task definition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Features {
    /// Attributes that an instance needs to run the definition.
    pub required_attributes: BTreeSet<String>,
    /// The first member that keeps the definition from running anywhere.
    pub unsupported: Option<String>,
    /// Names of the mounted sticky volumes.
    pub sticky_volumes: Vec<String>,
    /// The sticky volumes that every container mounts with `readOnly`.
    pub read_only_volumes: Vec<String>,
    /// See [`local_data`]. Empty if the definition says that it does not follow its data.
    pub local_data: Vec<String>,
    /// The members of the task that the agent applies.
    pub options: TaskOptions,
    /// The features of each container, in the definition's order.
    pub containers: Vec<ContainerFeatures>,
    /// Its task role and execution role.
    pub roles: Roles,
    /// See [`privileges::host_access`].
    pub host_access: Vec<&'static str>,
    /// Whether the task has no host access and no (shareable) Docker volume. Only such a task may run on another cluster's instances.
    pub is_confined: bool,
    /// Set for a task of `quorate up` or `quorate launch`.
    pub profile: Option<Profile>,
    /// The lasting volumes and the host paths to which a container can write, wherever their data is.
    pub written_data: BTreeSet<String>,
    /// Members that a task runs without, each with the attribute of an agent that applies it, if there is one.
    best_effort: BTreeMap<String, Option<&'static str>>,
}

/// The features of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerFeatures {
    /// The members that the agent applies.
    pub options: ContainerOptions,
    /// The ports of every `containerPortRange`, one by one, up to the first that exceeds [`PORTS_MAX`].
    pub range_ports: Vec<PortSpec>,
    /// Every `valueFrom` and `credentialsParameter`.
    pub secrets: BTreeSet<String>,
    /// Whether all tasks of a deployment run the same image digest (`versionConsistency`).
    pub pins_image: bool,
    /// Whether other containers of the task start before this one and stop after it.
    pub has_dependencies: bool,
    /// Set if its log driver is `awslogs`.
    pub awslogs: Option<Awslogs>,
    /// What its label `quorate.options` says.
    pub extensions: Extensions,
}

impl Features {
    /// Derives the features of a definition.
    #[must_use]
    pub fn of(definition: &TaskDefinition) -> Self {
        let containers = &definition.container_definitions;
        let host_access = privileges::host_access(definition);
        let mut features = Self {
            roles: Roles::of(definition),
            is_confined: privileges::is_confined(definition, &host_access),
            host_access,
            profile: Profile::parse(definition.main_label(profile::LABEL)),
            written_data: written_data(definition),
            ..Self::default()
        };
        if containers.is_empty() {
            features.refuse("A task definition that cannot be read".to_owned());
        }
        let unsupported = [
            &definition.inference_accelerators,
            &definition.proxy_configuration,
            &definition.trusted_execution_configuration,
        ];
        features.refuse_first(UNSUPPORTED_TASK_MEMBERS, unsupported.map(is_set));
        features.containers = containers
            .iter()
            .map(|container| features.read_container(container))
            .collect();
        features.drop_large_ranges(definition);
        features.options = features.read_task_options(definition);
        if containers
            .iter()
            .all(|container| container.label(FOLLOW_DATA_LABEL) != Some("false"))
        {
            features.local_data = local_data(definition);
        }
        let read_only = features
            .sticky_volumes
            .iter()
            .filter(|name| definition.is_read_only(name));
        features.read_only_volumes = read_only.cloned().collect();
        let unapplied = [
            definition.enable_fault_injection,
            features.roles.execution.is_some(),
            features.roles.task.is_some(),
        ];
        for (member, is_set) in UNAPPLIED_TASK_MEMBERS.into_iter().zip(unapplied) {
            if is_set {
                features.best_effort.insert(member.into(), None);
            }
        }
        if containers.len() > 1 && !(definition.cpu.is_empty() && definition.memory.is_empty()) {
            let what = "cpu and memory as one limit for all containers";
            features.best_effort.insert(what.into(), Some(TASK_CGROUP));
        }
        let family = &definition.runtime_platform.operating_system_family;
        if !matches!(family.as_str(), "" | "LINUX") {
            features.refuse(format!("operatingSystemFamily {family}"));
        }
        features
    }

    /// The members that are accepted and not applied on an instance. `has_attribute` looks up that instance's attributes.
    pub fn not_applied(&self, has_attribute: impl Fn(&str) -> bool) -> Vec<&str> {
        let members = self.best_effort.iter();
        members
            .filter(|(_, attribute)| !attribute.is_some_and(&has_attribute))
            .map(|(member, _)| member.as_str())
            .collect()
    }

    fn read_task_options(&mut self, definition: &TaskDefinition) -> TaskOptions {
        if definition.ipc_mode == "none" {
            self.best_effort
                .insert("ipcMode none".into(), Some(NAMESPACES));
        }
        if !matches!(definition.ipc_mode.as_str(), "" | "none") || !definition.pid_mode.is_empty() {
            self.require(NAMESPACES);
        }
        if definition.ephemeral_storage.is_some() {
            self.best_effort.insert(
                "ephemeralStorage".into(),
                Some(quorate_resources::extensions::STORAGE_LIMIT_CAPABILITY),
            );
        }
        TaskOptions {
            ipc_mode: definition.ipc_mode.clone(),
            pid_mode: definition.pid_mode.clone(),
            ephemeral_storage: definition.ephemeral_storage.clone().unwrap_or_default(),
            volumes: definition
                .mounted_volumes()
                .map(|volume| self.read_volume(volume))
                .collect(),
            ..TaskOptions::default()
        }
    }

    fn read_container(&mut self, container: &ContainerDefinition) -> ContainerFeatures {
        self.refuse_first(
            UNSUPPORTED_CONTAINER_MEMBERS,
            [says_something(&container.credential_specs)],
        );
        if let Some(other) = container
            .resource_requirements
            .iter()
            .find(|one| one.r#type != "GPU")
        {
            self.refuse(format!("{} in resourceRequirements", other.r#type));
        }
        if !container.hostname.is_empty() {
            self.best_effort.insert("hostname".into(), Some(DOCKER));
        }
        if container.readonly_root_filesystem {
            self.best_effort
                .insert("readonlyRootFilesystem".into(), Some(DOCKER));
        }
        if container.label(LABEL).is_some_and(|text| !text.is_empty()) {
            self.best_effort.insert(LABEL.into(), Some(CAPABILITY));
        }
        let mut options = self.read_container_options(container);
        let awslogs = container
            .log_configuration
            .as_ref()
            .and_then(|log| self.read_log_configuration(log, &mut options));
        if options
            .firelens_configuration
            .as_ref()
            .is_some_and(|router| router.s3_file().is_some())
        {
            self.require(S3_CAPABILITY);
        }
        for secret in &options.secrets {
            if secret.is_file() {
                self.require(SECRET_FILES);
            }
            if secret.name.starts_with(ARGUMENT_PREFIX) || secret.name.ends_with(BASE64_SUFFIX) {
                self.require(ARGUMENTS_CAPABILITY);
            }
        }
        let waits_for_none = options.depends_on.is_empty()
            && options.links.is_empty()
            && options.volumes_from.is_empty();
        ContainerFeatures {
            secrets: options.secret_references().cloned().collect(),
            awslogs,
            extensions: container.extensions(),
            range_ports: container
                .port_mappings
                .iter()
                .flat_map(range_ports)
                .take(PORTS_MAX + 1)
                .collect(),
            pins_image: container.version_consistency != "disabled",
            has_dependencies: !waits_for_none || options.uses_firelens(),
            options,
        }
    }

    /// The members that agents apply. Each is listed with the capability attribute that it requires.
    fn read_container_options(&mut self, container: &ContainerDefinition) -> ContainerOptions {
        let restart_policy = container
            .restart_policy
            .clone()
            .filter(|policy| policy.enabled);
        ContainerOptions {
            depends_on: self.take(&container.depends_on, "ecs.capability.container-ordering"),
            disable_networking: self.take(&container.disable_networking, DOCKER_OPTIONS),
            dns_search_domains: self.take(&container.dns_search_domains, DOCKER_OPTIONS),
            dns_servers: self.take(&container.dns_servers, DOCKER_OPTIONS),
            docker_security_options: self.take(&container.docker_security_options, DOCKER_OPTIONS),
            environment_files: self.take(&container.environment_files, S3_CAPABILITY),
            extra_hosts: self.take(&container.extra_hosts, DOCKER_OPTIONS),
            firelens_configuration: self.take(
                &container.firelens_configuration,
                "quorate.capability.firelens",
            ),
            interactive: self.take(&container.interactive, DOCKER_OPTIONS),
            links: self.take(&container.links, DOCKER_OPTIONS),
            linux_parameters: self.take(&container.linux_parameters, DOCKER_OPTIONS),
            mount_points: self.take(&container.mount_points, VOLUMES),
            pseudo_terminal: self.take(&container.pseudo_terminal, DOCKER_OPTIONS),
            repository_credentials: self
                .take(&container.repository_credentials, REGISTRY_CREDENTIALS),
            restart_policy: self.take(&restart_policy, "ecs.capability.container-restart-policy"),
            secrets: self.take(&container.secrets, SECRETS),
            start_timeout: container
                .start_timeout
                .and_then(|seconds| seconds.try_into().ok())
                .unwrap_or(0),
            system_controls: self.take(&container.system_controls, DOCKER_OPTIONS),
            ulimits: self.take(&container.ulimits, "quorate.capability.ulimits"),
            volumes_from: self.take(&container.volumes_from, VOLUMES),
            ..ContainerOptions::default()
        }
    }

    /// Adds to `options` what agents get. A log configuration never keeps a task from being placed.
    fn read_log_configuration(
        &mut self,
        log: &LogConfiguration,
        options: &mut ContainerOptions,
    ) -> Option<Awslogs> {
        let member = format!("logConfiguration {}", log.log_driver);
        if log.log_driver != "awslogs" {
            self.best_effort.insert(member, Some(LOG_DRIVERS));
            options.log_configuration = Some(log.clone());
            return None;
        }
        self.best_effort.insert(member, Some(AWSLOGS_CAPABILITY));
        let unknown = log
            .options
            .keys()
            .filter(|name| !Awslogs::OPTIONS.contains(&name.as_str()));
        for name in unknown.chain(log.secret_options.iter().map(|secret| &secret.name)) {
            self.best_effort
                .insert(format!("the awslogs option {name}"), None);
        }
        options.multiline_pattern = Awslogs::multiline_pattern(&log.options).unwrap_or_default();
        options.is_awslogs = true;
        Some(Awslogs::of(&log.options))
    }

    /// With `host` and `awsvpc` a container can listen on a port that is not mapped, so it runs without ranges that are too large to record.
    fn drop_large_ranges(&mut self, definition: &TaskDefinition) {
        let mappings = definition
            .container_definitions
            .iter()
            .flat_map(|one| &one.port_mappings);
        let single = mappings.filter(|one| one.container_port.is_some()).count();
        let of_ranges: usize = self
            .containers
            .iter()
            .map(|one| one.range_ports.len())
            .sum();
        let needs_no_mapping = matches!(
            definition.network_mode,
            Some(NetworkMode::Host | NetworkMode::Awsvpc)
        );
        if needs_no_mapping && of_ranges > 0 && single + of_ranges > PORTS_MAX {
            self.containers
                .iter_mut()
                .for_each(|one| one.range_ports.clear());
            self.best_effort.insert(
                format!("host ports for a containerPortRange beyond {PORTS_MAX} ports"),
                None,
            );
        }
    }

    /// Returns the volume as agents get it.
    fn read_volume(&mut self, volume: &Volume) -> Volume {
        self.refuse_first(
            UNSUPPORTED_VOLUME_MEMBERS,
            [is_set(&volume.fsx_windows_file_server_volume_configuration)],
        );
        if volume.configured_at_launch {
            self.best_effort.insert(
                "managedEBSVolume settings (the volume is on the instance's disk)".into(),
                None,
            );
        }
        let mut volume = volume.clone();
        if let Some(s3) = &volume.s3files_volume_configuration {
            if s3.transit_encryption_port.is_some() {
                self.best_effort
                    .insert("S3 Files transitEncryptionPort".into(), None);
            }
            volume.efs_volume_configuration = Some(s3.to_efs());
        }
        if volume.is_sticky() {
            self.sticky_volumes.push(volume.name.clone());
        }
        if let Some(efs) = &volume.efs_volume_configuration {
            let access_point = &efs.authorization_config.access_point_id;
            let id = if access_point.is_empty() {
                &efs.file_system_id
            } else {
                access_point
            };
            self.require(&format!("quorate.efs.{id}"));
            if efs.transit_encryption == "ENABLED" || efs.authorization_config.iam == "ENABLED" {
                self.best_effort
                    .insert("EFS transitEncryption and iam".into(), None);
            }
        }
        volume
    }

    /// Copies a member and requires `attribute`, unless the member asks for nothing.
    fn take<T: Clone + Default + PartialEq + Serialize>(
        &mut self,
        member: &T,
        attribute: &str,
    ) -> T {
        if !says_something(member) {
            return T::default();
        }
        self.require(attribute);
        member.clone()
    }

    fn require(&mut self, attribute: &str) {
        self.required_attributes.insert(attribute.to_owned());
    }

    /// Refuses the first of `members` that is set.
    fn refuse_first<const N: usize>(&mut self, members: [&str; N], are_set: [bool; N]) {
        if let Some(place) = are_set.iter().position(|is_set| *is_set) {
            self.refuse(format!("{} of the task definition", members[place]));
        }
    }

    fn refuse(&mut self, what: String) {
        self.unsupported.get_or_insert(what);
    }
}

/// Whether a value is set. `null`, `false`, an empty string, and lists and objects of only these values count as unset.
#[must_use]
pub fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => list.iter().any(is_set),
        Value::Object(members) => members.values().any(is_set),
        Value::Bool(true) | Value::Number(_) => true,
    }
}

/// The names in `members` that are set in `object`.
pub fn set_members<'a>(
    object: &'a Map<String, Value>,
    members: &'a [&'static str],
) -> impl Iterator<Item = &'static str> + 'a {
    let members = members.iter().copied();
    members.filter(|member| object.get(*member).is_some_and(is_set))
}

/// [`is_set`] for a typed member.
pub fn says_something<T: Default + PartialEq + Serialize>(member: &T) -> bool {
    !quorate_resources::is_default(member) && is_set(&quorate_resources::without_nulls(member))
}

/// Parses `FIRST-LAST`.
pub(super) fn parse_port_range(text: &str) -> Option<std::ops::RangeInclusive<u16>> {
    let (first, last) = text.split_once('-')?;
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (0 < first && first <= last).then_some(first..=last)
}

fn range_ports(mapping: &PortMapping) -> impl Iterator<Item = PortSpec> + use<> {
    let range = parse_port_range(&mapping.container_port_range);
    let protocol = mapping.protocol.unwrap_or_default();
    range
        .into_iter()
        .flatten()
        .map(move |container_port| PortSpec {
            container_port,
            host_port: 0,
            protocol,
            name: None,
        })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn features(document: &Value) -> Features {
        Features::of(&serde_json::from_value(document.clone()).unwrap())
    }

    #[test]
    fn members_that_ask_for_nothing_need_no_capability() {
        let found = features(
            &json!({"pidMode": "", "volumes": [{"name": "unused", "configuredAtLaunch": true}],
            "containerDefinitions": [{
                "linuxParameters": {"initProcessEnabled": false, "capabilities": {"add": [], "drop": []}},
                "restartPolicy": {"enabled": false, "restartAttemptPeriod": 60}, "secrets": [], "credentialSpecs": [],
                "interactive": false, "repositoryCredentials": {"credentialsParameter": ""},
            }]}),
        );
        assert!(found.required_attributes.is_empty(), "{found:?}");
        assert!(found.containers[0].range_ports.is_empty(), "{found:?}");
        assert_eq!(
            (found.unsupported, &found.containers[0].options),
            (None, &ContainerOptions::default())
        );
    }

    #[test]
    fn each_member_names_its_capability_and_its_secrets() {
        let found = features(&json!({
            "volumes": [
                {"name": "db", "dockerVolumeConfiguration": {"scope": "shared", "labels": {"quorate.sticky": "true"}}},
                {"name": "nfs", "efsVolumeConfiguration": {"fileSystemId": "fs-1"}},
            ],
            "containerDefinitions": [{
                "mountPoints": [{"sourceVolume": "db"}, {"sourceVolume": "nfs"}],
                "secrets": [{"name": "/run/key", "valueFrom": "a"}],
                "logConfiguration": {"logDriver": "splunk", "secretOptions": [{"name": "splunk-token", "valueFrom": "b"}]},
                "portMappings": [{"containerPortRange": "80-82", "protocol": "udp"}],
            }],
        }));
        let required: Vec<&str> = found
            .required_attributes
            .iter()
            .map(String::as_str)
            .collect();
        assert_eq!(
            required,
            [SECRET_FILES, SECRETS, VOLUMES, "quorate.efs.fs-1"]
        );
        assert_eq!(found.sticky_volumes, ["db"]);
        assert!(found.containers[0].secrets.iter().eq(["a", "b"]));
        assert_eq!(found.containers[0].range_ports.len(), 3);
    }

    #[test]
    fn ranges_too_large_to_record_are_dropped_where_no_mapping_is_needed() {
        let with = |mode: &str, range: &str| {
            let found = features(
                &json!({"networkMode": mode, "containerDefinitions": [{"portMappings": [{"containerPortRange": range}]}]}),
            );
            (
                found.containers[0].range_ports.len(),
                found.not_applied(|_| true).len(),
            )
        };
        assert_eq!(with("host", "1-512"), (512, 0));
        assert_eq!(
            [with("host", "1-513"), with("awsvpc", "10000-20000")],
            [(0, 1); 2]
        );
        assert_eq!(with("bridge", "1-65535"), (513, 0));
    }

    #[test]
    fn what_is_not_applied_depends_on_the_instance() {
        let found = features(&json!({"taskRoleArn": "arn", "containerDefinitions": [
            {"logConfiguration": {"logDriver": "awslogs"}}, {"logConfiguration": {"logDriver": "syslog"}},
        ]}));
        assert_eq!(found.not_applied(|_| true), ["taskRoleArn"]);
        assert_eq!(found.not_applied(|_| false).len(), 3);
    }
}
