//! What a task definition asks for beyond [`DefinitionSpec`](super::DefinitionSpec): which agent capabilities it needs, which members are
//! refused or not applied, and the members that are passed to agents as JSON.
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
use serde_json::{Map, Value};

pub use super::FeatureCache;
pub use super::mounts::local_data;
use super::mounts::{is_read_only, mounted_volumes, s3_files_as_efs};
use super::privileges::{self, Roles};
use super::{PORTS_MAX, PortSpec, Protocol};
use crate::monitoring::{AWSLOGS_CAPABILITY, Awslogs};

/// The label that makes a shared Docker volume sticky.
pub const STICKY_LABEL: &str = "quorate.sticky";
/// The attribute of an agent that can read `environmentFiles` and FireLens configuration from S3.
pub const S3_CAPABILITY: &str = "ecs.capability.env-files.s3";

/// The member of a definition, and of a task's overrides, that limits what the task may write.
pub const STORAGE: &str = "ephemeralStorage";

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

/// Task members that agents apply, each with the capability attribute that it requires.
const TASK_MEMBERS: &[(&str, &str)] = &[("ipcMode", NAMESPACES), ("pidMode", NAMESPACES)];

/// Container members that agents apply, each with the capability attribute that it requires.
const CONTAINER_MEMBERS: &[(&str, &str)] = &[
    ("dependsOn", "ecs.capability.container-ordering"),
    ("disableNetworking", DOCKER_OPTIONS),
    ("dnsSearchDomains", DOCKER_OPTIONS),
    ("dnsServers", DOCKER_OPTIONS),
    ("dockerSecurityOptions", DOCKER_OPTIONS),
    ("environmentFiles", S3_CAPABILITY),
    ("extraHosts", DOCKER_OPTIONS),
    ("firelensConfiguration", "quorate.capability.firelens"),
    ("interactive", DOCKER_OPTIONS),
    ("links", DOCKER_OPTIONS),
    ("linuxParameters", DOCKER_OPTIONS),
    ("mountPoints", VOLUMES),
    ("pseudoTerminal", DOCKER_OPTIONS),
    ("repositoryCredentials", REGISTRY_CREDENTIALS),
    ("restartPolicy", "ecs.capability.container-restart-policy"),
    ("secrets", SECRETS),
    ("systemControls", DOCKER_OPTIONS),
    ("ulimits", "quorate.capability.ulimits"),
    ("volumesFrom", VOLUMES),
];

/// Members of a task that have no meaning on these machines.
pub const UNSUPPORTED_TASK_MEMBERS: &[&str] = &[
    "inferenceAccelerators",
    "proxyConfiguration",
    "trustedExecutionConfiguration",
];
/// Members of a container that have no meaning on these machines.
pub const UNSUPPORTED_CONTAINER_MEMBERS: &[&str] = &["credentialSpecs"];
/// Members of a mounted volume that have no meaning on these machines.
pub const UNSUPPORTED_VOLUME_MEMBERS: &[&str] = &["fsxWindowsFileServerVolumeConfiguration"];
/// Members of a task that are accepted and that no agent applies, or only if they name a role that exists.
pub const UNAPPLIED_TASK_MEMBERS: &[&str] =
    &["enableFaultInjection", "executionRoleArn", "taskRoleArn"];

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
    /// `volumes`, `pidMode`, `ipcMode` and `ephemeralStorage` as a JSON object; empty if none is set.
    pub task_json: String,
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
    /// The members that the agent applies, as a JSON object with ECS's names; empty if none is set.
    pub json: String,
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
    /// Reads the document of a registered definition. Members of the wrong type count as absent.
    #[must_use]
    pub fn of(document: &Map<String, Value>) -> Self {
        let mut features = Self {
            roles: Roles::of(document),
            host_access: privileges::host_access(document),
            is_confined: privileges::is_confined(document),
            ..Self::default()
        };
        let containers = items(document.get("containerDefinitions"));
        features.profile = containers
            .first()
            .and_then(|it| Profile::parse(it["dockerLabels"][profile::LABEL].as_str()));
        features.refuse_first(document, UNSUPPORTED_TASK_MEMBERS);
        for container in containers.iter().filter_map(Value::as_object) {
            let container = features.read_container(container);
            features.containers.push(container);
        }
        let mut passed = features.take_members(document, TASK_MEMBERS);
        if document.get("ipcMode").is_some_and(|mode| mode == "none") {
            features
                .best_effort
                .insert("ipcMode none".into(), Some(NAMESPACES));
            passed.insert("ipcMode".into(), "none".into());
        }
        features.drop_large_ranges(document);
        let mounted = mounted_volumes(document).into_iter();
        let mounted: Vec<Value> = mounted.map(|volume| features.read_volume(volume)).collect();
        if !mounted.is_empty() {
            passed.insert("volumes".into(), mounted.into());
        }
        if let Some(storage) = document.get(STORAGE).filter(|it| is_set(it)) {
            features.best_effort.insert(
                STORAGE.into(),
                Some(quorate_resources::extensions::STORAGE_LIMIT_CAPABILITY),
            );
            passed.insert(STORAGE.into(), storage.clone());
        }
        features.task_json = json_text(passed);
        if containers
            .iter()
            .all(|it| it["dockerLabels"][FOLLOW_DATA_LABEL] != "false")
        {
            features.local_data = local_data(document);
        }
        features.written_data = super::mounts::written_data(document);
        let sticky = features.sticky_volumes.iter();
        let read_only = sticky.filter(|name| is_read_only(containers, name));
        features.read_only_volumes = read_only.cloned().collect();
        for member in set_members(document, UNAPPLIED_TASK_MEMBERS) {
            features.best_effort.insert(member.into(), None);
        }
        if containers.len() > 1 && set_members(document, &["cpu", "memory"]).next().is_some() {
            let what = "cpu and memory as one limit for all containers";
            features.best_effort.insert(what.into(), Some(TASK_CGROUP));
        }
        let platform = document.get("runtimePlatform");
        let family = platform.and_then(|platform| platform["operatingSystemFamily"].as_str());
        if let Some(family) = family.filter(|family| *family != "LINUX") {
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

    fn read_container(&mut self, container: &Map<String, Value>) -> ContainerFeatures {
        self.refuse_first(container, UNSUPPORTED_CONTAINER_MEMBERS);
        let resources = items(container.get("resourceRequirements")).iter();
        if let Some(kind) = resources
            .filter_map(|one| one["type"].as_str())
            .find(|kind| *kind != "GPU")
        {
            self.refuse(format!("{kind} in resourceRequirements"));
        }
        for member in set_members(container, &["hostname", "readonlyRootFilesystem"]) {
            self.best_effort.insert(member.into(), Some(DOCKER));
        }
        if container
            .get("dockerLabels")
            .is_some_and(|all| is_set(&all[LABEL]))
        {
            self.best_effort.insert(LABEL.into(), Some(CAPABILITY));
        }
        let mut passed = self.take_members(container, CONTAINER_MEMBERS);
        passed.extend(
            container
                .get_key_value("startTimeout")
                .map(|(name, value)| (name.clone(), value.clone())),
        );
        let log = container.get("logConfiguration");
        let awslogs = log.and_then(|log| self.read_log_configuration(log, &mut passed));
        let passed = Value::Object(passed);
        if passed["firelensConfiguration"]["options"]["config-file-type"] == "s3" {
            self.require(S3_CAPABILITY);
        }
        let mut names = texts(&passed["secrets"], "name");
        if names.any(|name| name.starts_with('/')) {
            self.require(SECRET_FILES);
        }
        if texts(&passed["secrets"], "name")
            .any(|name| name.starts_with(ARGUMENT_PREFIX) || name.ends_with(BASE64_SUFFIX))
        {
            self.require(ARGUMENTS_CAPABILITY);
        }
        let secrets = texts(&passed["secrets"], "valueFrom")
            .chain(texts(
                &passed["logConfiguration"]["secretOptions"],
                "valueFrom",
            ))
            .chain(passed["repositoryCredentials"]["credentialsParameter"].as_str());
        let waits = ["dependsOn", "links", "volumesFrom"].map(|member| is_set(&passed[member]));
        ContainerFeatures {
            secrets: secrets.map(str::to_owned).collect(),
            awslogs,
            extensions: Extensions::parse(
                container
                    .get("dockerLabels")
                    .and_then(|all| all[LABEL].as_str()),
            ),
            range_ports: items(container.get("portMappings"))
                .iter()
                .flat_map(range_ports)
                .take(PORTS_MAX + 1)
                .collect(),
            pins_image: container
                .get("versionConsistency")
                .is_none_or(|value| value != "disabled"),
            has_dependencies: waits.contains(&true)
                || passed["logConfiguration"]["logDriver"] == "awsfirelens",
            json: passed
                .as_object()
                .cloned()
                .map(json_text)
                .unwrap_or_default(),
        }
    }

    /// Adds to `passed` what agents get. The first release ignored the configuration, so it never keeps a task from being placed.
    fn read_log_configuration(
        &mut self,
        log: &Value,
        passed: &mut Map<String, Value>,
    ) -> Option<Awslogs> {
        let (driver, options) = (log["logDriver"].as_str()?, &log["options"]);
        let member = format!("logConfiguration {driver}");
        if driver != "awslogs" {
            self.best_effort.insert(member, Some(LOG_DRIVERS));
            passed.insert("logConfiguration".into(), log.clone());
            return None;
        }
        self.best_effort.insert(member, Some(AWSLOGS_CAPABILITY));
        let names = options
            .as_object()
            .into_iter()
            .flat_map(Map::keys)
            .map(String::as_str);
        for name in names
            .filter(|name| !Awslogs::OPTIONS.contains(name))
            .chain(texts(&log["secretOptions"], "name"))
        {
            self.best_effort
                .insert(format!("the awslogs option {name}"), None);
        }
        passed.extend(
            Awslogs::multiline_pattern(options)
                .map(|pattern| ("multilinePattern".into(), pattern.into())),
        );
        passed.insert("isAwslogs".into(), true.into());
        Some(Awslogs::of(options))
    }

    /// With `host` and `awsvpc` a container can listen on a port that is not mapped, so it runs without ranges that are too large to record.
    fn drop_large_ranges(&mut self, document: &Map<String, Value>) {
        let mappings = items(document.get("containerDefinitions"))
            .iter()
            .flat_map(|one| items(one.get("portMappings")));
        let single = mappings.filter(|one| is_set(&one["containerPort"])).count();
        let of_ranges: usize = self
            .containers
            .iter()
            .map(|one| one.range_ports.len())
            .sum();
        let needs_no_mapping = document
            .get("networkMode")
            .is_some_and(|mode| mode == "host" || mode == "awsvpc");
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
    fn read_volume(&mut self, volume: &Value) -> Value {
        if let Some(members) = volume.as_object() {
            self.refuse_first(members, UNSUPPORTED_VOLUME_MEMBERS);
        }
        if volume["configuredAtLaunch"] == true {
            self.best_effort.insert(
                "managedEBSVolume settings (the volume is on the instance's disk)".into(),
                None,
            );
        }
        let mut volume = volume.clone();
        if let Some(s3) = volume
            .get("s3filesVolumeConfiguration")
            .filter(|s3| is_set(s3))
            .cloned()
        {
            if is_set(&s3["transitEncryptionPort"]) {
                self.best_effort
                    .insert("S3 Files transitEncryptionPort".into(), None);
            }
            volume["efsVolumeConfiguration"] = s3_files_as_efs(&s3);
        }
        let docker = &volume["dockerVolumeConfiguration"];
        if docker["scope"] == "shared" && docker["labels"][STICKY_LABEL] == "true" {
            self.sticky_volumes
                .extend(volume["name"].as_str().map(str::to_owned));
        }
        let efs = &volume["efsVolumeConfiguration"];
        let access_point = efs["authorizationConfig"]["accessPointId"]
            .as_str()
            .filter(|id| !id.is_empty());
        if let Some(id) = access_point.or(efs["fileSystemId"].as_str()) {
            self.require(&format!("quorate.efs.{id}"));
        }
        if efs["transitEncryption"] == "ENABLED" || efs["authorizationConfig"]["iam"] == "ENABLED" {
            self.best_effort
                .insert("EFS transitEncryption and iam".into(), None);
        }
        volume
    }

    /// Copies the `members` that are set, and requires their attributes.
    fn take_members(
        &mut self,
        object: &Map<String, Value>,
        members: &[(&str, &str)],
    ) -> Map<String, Value> {
        let mut taken = Map::new();
        for (member, attribute) in members {
            if let Some(value) = object
                .get(*member)
                .filter(|value| asks_for_something(member, value))
            {
                self.require(attribute);
                taken.insert((*member).to_owned(), value.clone());
            }
        }
        taken
    }

    fn require(&mut self, attribute: &str) {
        self.required_attributes.insert(attribute.to_owned());
    }

    fn refuse_first(&mut self, object: &Map<String, Value>, members: &[&'static str]) {
        if let Some(member) = set_members(object, members).next() {
            self.refuse(format!("{member} of the task definition"));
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

fn asks_for_something(member: &str, value: &Value) -> bool {
    match member {
        "restartPolicy" => value["enabled"] == true,
        "ipcMode" if value == "none" => false,
        _ => is_set(value),
    }
}

/// Parses `FIRST-LAST`.
pub(super) fn parse_port_range(text: &str) -> Option<std::ops::RangeInclusive<u16>> {
    let (first, last) = text.split_once('-')?;
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (0 < first && first <= last).then_some(first..=last)
}

fn range_ports(mapping: &Value) -> impl Iterator<Item = PortSpec> + use<> {
    let range = mapping["containerPortRange"]
        .as_str()
        .and_then(parse_port_range);
    let protocol = if mapping["protocol"] == "udp" {
        Protocol::Udp
    } else {
        Protocol::Tcp
    };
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

pub(super) fn items(list: Option<&Value>) -> &[Value] {
    list.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The string `member` of each element of a list.
pub(super) fn texts<'a>(list: &'a Value, member: &'a str) -> impl Iterator<Item = &'a str> {
    items(Some(list))
        .iter()
        .filter_map(move |item| item[member].as_str())
}

fn json_text(members: Map<String, Value>) -> String {
    if members.is_empty() {
        return String::new();
    }
    Value::Object(members).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn features(document: &Value) -> Features {
        Features::of(document.as_object().unwrap())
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
            (found.unsupported, found.containers[0].json.as_str()),
            (None, "")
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
