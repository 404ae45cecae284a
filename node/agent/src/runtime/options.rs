//! The members of a task definition that nodes pass on as JSON, with ECS's names. See the ECS API reference for their meaning.
#![expect(
    missing_docs,
    reason = "the members are those of ECS's ContainerDefinition and Volume"
)]

use std::collections::BTreeMap;

use quorate_resources::extensions::{Extensions, SEED_LABEL};
use serde::{Deserialize, Serialize};

use super::Exit;

/// Declares structs whose members are optional and camelCase in JSON.
macro_rules! ecs_structs {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $type:ty,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
            #[serde(rename_all = "camelCase", default)]
            pub struct $name { $(pub $field: $type,)* }
        )*
    };
}

ecs_structs! {
    /// Members of a container definition.
    ContainerOptions {
        depends_on: Vec<Dependency>,
        disable_networking: bool,
        dns_search_domains: Vec<String>,
        dns_servers: Vec<String>,
        docker_security_options: Vec<String>,
        environment_files: Vec<EnvironmentFile>,
        extensions: Extensions,
        extra_hosts: Vec<HostEntry>,
        firelens_configuration: Option<FirelensConfiguration>,
        interactive: bool,
        links: Vec<String>,
        linux_parameters: LinuxParameters,
        log_configuration: Option<LogConfiguration>,
        mount_points: Vec<MountPoint>,
        multiline_pattern: String,
        is_awslogs: bool,
        pseudo_terminal: bool,
        repository_credentials: Option<RepositoryCredentials>,
        restart_policy: Option<RestartPolicy>,
        secrets: Vec<Secret>,
        start_timeout: u64,
        system_controls: Vec<SystemControl>,
        ulimits: Vec<Ulimit>,
        volumes_from: Vec<VolumesFrom>,
    }
    Dependency { container_name: String, condition: Condition, }
    EnvironmentFile { value: String, }
    HostEntry { hostname: String, ip_address: String, }
    FirelensConfiguration { r#type: String, options: BTreeMap<String, String>, }
    LinuxParameters {
        capabilities: Capabilities,
        devices: Vec<Device>,
        init_process_enabled: bool,
        max_swap: Option<i64>,
        shared_memory_size: Option<i64>,
        swappiness: Option<i64>,
        tmpfs: Vec<Tmpfs>,
    }
    Capabilities { add: Vec<String>, drop: Vec<String>, }
    Device { host_path: String, container_path: String, permissions: Vec<String>, }
    Tmpfs { container_path: String, size: i64, mount_options: Vec<String>, }
    LogConfiguration { log_driver: String, options: BTreeMap<String, String>, secret_options: Vec<Secret>, }
    MountPoint { source_volume: String, container_path: String, read_only: bool, }
    RepositoryCredentials { credentials_parameter: String, }
    /// Nodes send only a policy that is enabled.
    RestartPolicy { ignored_exit_codes: Vec<i32>, restart_attempt_period: Option<i64>, }
    Secret { name: String, value_from: String, }
    SystemControl { namespace: String, value: String, }
    Ulimit { name: String, soft_limit: i64, hard_limit: i64, }
    VolumesFrom { source_container: String, read_only: bool, }

    /// Members of a task definition.
    TaskOptions { has_task_role: bool, has_identity_token: bool, service_endpoints: Vec<String>, ipc_mode: String, pid_mode: String, volumes: Vec<Volume>, ephemeral_storage: EphemeralStorage, }
    EphemeralStorage { size_in_gi_b: i64, }
    Volume {
        name: String,
        host: HostVolume,
        docker_volume_configuration: Option<DockerVolume>,
        efs_volume_configuration: Option<EfsVolume>,
    }
    HostVolume { source_path: String, }
    DockerVolume {
        scope: String,
        autoprovision: bool,
        driver: String,
        driver_opts: BTreeMap<String, String>,
        labels: BTreeMap<String, String>,
    }
    EfsVolume { file_system_id: String, root_directory: String, authorization_config: EfsAuthorization, }
    EfsAuthorization { access_point_id: String, }

    /// What the containers of a task share.
    TaskSetup {
        options: TaskOptions,
        cpu_units: u64,
        memory_mib: u64,
        container_count: usize,
        container_cpu_units: u64,
        container_memory_mib: u64,
        existing_volumes: Vec<String>,
        volume_generations: BTreeMap<String, u64>,
        volume_epochs: BTreeMap<String, u64>,
        shared_network: SharedNetwork,
        firelens: Option<Firelens>,
        is_ordered: bool,
        uses_swap: bool,
        address: Option<std::net::Ipv4Addr>,
        is_address_exclusive: bool,
    }
    /// The network settings of all containers of an `awsvpc` task, merged.
    SharedNetwork {
        own_names: Vec<String>,
        docker_dns: bool,
        hostname: String,
        dns_servers: Vec<String>,
        dns_search_domains: Vec<String>,
        extra_hosts: Vec<HostEntry>,
        system_controls: Vec<SystemControl>,
    }
    /// A task's log router, and the log configuration of each container that sends to it.
    Firelens { router: String, configuration: FirelensConfiguration, outputs: BTreeMap<String, LogConfiguration>, }
}

/// The state of a dependency that a container waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Condition {
    #[default]
    Start,
    Complete,
    Success,
    Healthy,
}

/// ECS: seconds that a container must have run before it is restarted.
const RESTART_ATTEMPT_PERIOD_S: i64 = 300;

impl RestartPolicy {
    /// Whether a container that ended like this is started again.
    pub(crate) fn restarts(&self, exit: &Exit) -> bool {
        let period_ms = self
            .restart_attempt_period
            .unwrap_or(RESTART_ATTEMPT_PERIOD_S)
            .saturating_mul(1000);
        let ran_long_enough = exit
            .started_ms
            .is_some_and(|started| exit.at_ms - started >= period_ms);
        ran_long_enough
            && !exit.is_eviction()
            && exit
                .code
                .is_some_and(|code| !self.ignored_exit_codes.contains(&code))
    }
}

impl ContainerOptions {
    /// Whether its output goes to the task's log router.
    pub(crate) fn uses_firelens(&self) -> bool {
        self.log_configuration
            .as_ref()
            .is_some_and(|log| log.log_driver == "awsfirelens")
    }

    /// Whether starting it needs the value of a secret.
    pub(crate) fn has_secrets(&self) -> bool {
        let has_options = self
            .log_configuration
            .as_ref()
            .is_some_and(|log| !log.secret_options.is_empty());
        !self.secrets.is_empty() || has_options || self.repository_credentials.is_some()
    }
}

/// The label that makes a shared Docker volume sticky.
pub(crate) const STICKY_LABEL: &str = "quorate.sticky";

impl Volume {
    /// The image that provides the initial content of a new volume.
    pub(crate) fn seed(&self) -> Option<&String> {
        self.docker_volume_configuration
            .as_ref()?
            .labels
            .get(SEED_LABEL)
    }

    /// Whether it is a shared Docker volume that ties its service to one instance.
    pub(crate) fn is_sticky(&self) -> bool {
        let docker = self.docker_volume_configuration.as_ref();
        docker.is_some_and(|one| {
            one.scope == "shared"
                && one
                    .labels
                    .get(STICKY_LABEL)
                    .is_some_and(|value| value == "true")
        })
    }
}

impl SystemControl {
    /// Whether this sysctl belongs to the network namespace. All other sysctls that Docker allows belong to the IPC namespace.
    pub(crate) fn is_of_network(&self) -> bool {
        self.namespace.starts_with("net.")
    }
}
