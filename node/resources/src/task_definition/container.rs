//! One container of a task definition.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::extensions::{self, Extensions};

ecs_structs! {
    struct ContainerDefinition {
        ..others,
        command: Vec<String>,
        cpu: i64,
        credential_specs: Vec<String>,
        depends_on: Vec<Dependency>,
        disable_networking: bool,
        dns_search_domains: Vec<String>,
        dns_servers: Vec<String>,
        docker_labels: BTreeMap<String, String>,
        docker_security_options: Vec<String>,
        entry_point: Vec<String>,
        environment: Vec<KeyValuePair>,
        environment_files: Vec<EnvironmentFile>,
        essential: Option<bool>,
        extra_hosts: Vec<HostEntry>,
        firelens_configuration: Option<FirelensConfiguration>,
        health_check: Option<HealthCheck>,
        hostname: String,
        image: String,
        interactive: bool,
        links: Vec<String>,
        linux_parameters: LinuxParameters,
        log_configuration: Option<LogConfiguration>,
        memory: Option<i64>,
        memory_reservation: Option<i64>,
        mount_points: Vec<MountPoint>,
        name: String,
        port_mappings: Vec<PortMapping>,
        privileged: bool,
        pseudo_terminal: bool,
        readonly_root_filesystem: bool,
        repository_credentials: Option<RepositoryCredentials>,
        resource_requirements: Vec<ResourceRequirement>,
        restart_policy: Option<RestartPolicy>,
        secrets: Vec<Secret>,
        start_timeout: Option<i64>,
        stop_timeout: Option<i64>,
        system_controls: Vec<SystemControl>,
        ulimits: Vec<Ulimit>,
        user: String,
        version_consistency: String,
        volumes_from: Vec<VolumesFrom>,
        working_directory: String,
    }
    struct Dependency {} always { container_name: String, condition: Condition, }
    struct KeyValuePair { name: String, } always { value: String, }
    struct EnvironmentFile { r#type: String, value: String, }
    struct HostEntry { hostname: String, ip_address: String, }
    struct FirelensConfiguration { r#type: String, options: BTreeMap<String, String>, }
    struct HealthCheck { interval: Option<i64>, retries: Option<i64>, start_period: Option<i64>, timeout: Option<i64>, } always { command: Vec<String>, }
    struct LinuxParameters {
        ..others,
        capabilities: Capabilities,
        devices: Vec<Device>,
        init_process_enabled: bool,
        max_swap: Option<i64>,
        shared_memory_size: Option<i64>,
        swappiness: Option<i64>,
        tmpfs: Vec<Tmpfs>,
    }
    struct Capabilities { add: Vec<String>, drop: Vec<String>, }
    struct Device { host_path: String, container_path: String, permissions: Vec<String>, }
    struct Tmpfs { container_path: String, mount_options: Vec<String>, } always { size: i64, }
    struct LogConfiguration { log_driver: String, options: BTreeMap<String, String>, secret_options: Vec<Secret>, }
    struct MountPoint { source_volume: String, container_path: String, read_only: bool, }
    struct PortMapping {
        app_protocol: String,
        container_port: Option<i64>,
        container_port_range: String,
        host_port: Option<i64>,
        name: Option<String>,
        protocol: Option<Protocol>,
    }
    struct RepositoryCredentials { credentials_parameter: String, }
    struct ResourceRequirement { sharing_strategy: Value, r#type: String, value: String, }
    struct RestartPolicy { ignored_exit_codes: Vec<i32>, restart_attempt_period: Option<i64>, } always { enabled: bool, }
    struct Secret { name: String, value_from: String, }
    struct SystemControl { namespace: String, } always { value: String, }
    struct Ulimit { name: String, } always { soft_limit: i64, hard_limit: i64, }
    struct VolumesFrom { source_container: String, read_only: bool, }
}

named_enum! {
    /// The state of a dependency that a container waits for.
    #[derive(Default)]
    Condition { #[default] Start = "START", Complete = "COMPLETE", Success = "SUCCESS", Healthy = "HEALTHY" }
}

named_enum! {
    /// The transport of a port.
    #[derive(Default, PartialOrd, Ord)]
    Protocol { #[default] Tcp = "tcp", Udp = "udp" }
}

impl ContainerDefinition {
    pub fn label(&self, name: &str) -> Option<&str> {
        self.docker_labels.get(name).map(String::as_str)
    }

    /// The value of a variable in `environment`.
    pub fn variable(&self, name: &str) -> Option<&str> {
        Some(
            &self
                .environment
                .iter()
                .rfind(|variable| variable.name == name)?
                .value,
        )
    }

    pub fn set_label(&mut self, name: &str, value: impl Into<String>) {
        self.docker_labels.insert(name.to_owned(), value.into());
    }

    /// Sets the image. A user who names an image means what its tag is now, so the container loses its image pin.
    pub fn set_image(&mut self, image: &str) {
        image.clone_into(&mut self.image);
        self.docker_labels.remove(crate::profile::PIN_LABEL);
    }

    pub fn extensions(&self) -> Extensions {
        Extensions::of(&self.docker_labels)
    }

    /// Writes the label of the extensions, or removes it if they ask for nothing.
    pub fn set_extensions(&mut self, options: &Extensions) {
        if crate::is_default(options) {
            self.docker_labels.remove(extensions::LABEL);
        } else {
            self.set_label(extensions::LABEL, options.to_label());
        }
    }

    pub fn is_essential(&self) -> bool {
        self.essential.unwrap_or(true)
    }

    /// Whether its output goes to the task's log router.
    pub fn uses_firelens(&self) -> bool {
        self.log_configuration
            .as_ref()
            .is_some_and(LogConfiguration::is_firelens)
    }

    /// The value of one option of its log driver.
    pub fn log_option(&self, name: &str) -> Option<&str> {
        self.log_configuration
            .as_ref()?
            .options
            .get(name)
            .map(String::as_str)
    }

    /// The `valueFrom` of its secrets and of its log driver's secret options.
    pub fn secret_references(&self) -> impl Iterator<Item = &String> {
        let of_log = self
            .log_configuration
            .iter()
            .flat_map(|log| &log.secret_options);
        self.secrets
            .iter()
            .chain(of_log)
            .map(|secret| &secret.value_from)
    }
}

impl KeyValuePair {
    pub fn new(name: impl Into<String>, value: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            value: value.into(),
        }
    }
}

impl Secret {
    pub fn new(name: impl Into<String>, value_from: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            value_from: value_from.into(),
        }
    }

    /// Whether the secret becomes a file, and not a variable.
    pub fn is_file(&self) -> bool {
        self.name.starts_with('/')
    }
}

impl MountPoint {
    pub fn new(volume: impl Into<String>, path: impl Into<String>, read_only: bool) -> Self {
        Self {
            source_volume: volume.into(),
            container_path: path.into(),
            read_only,
        }
    }
}

impl PortMapping {
    /// The mapping of one port, with ECS's defaults for the rest.
    pub fn of_port(port: u16) -> Self {
        Self {
            container_port: Some(port.into()),
            ..Self::default()
        }
    }

    /// The container's port, unless the mapping is of a range or is invalid.
    pub fn port(&self) -> Option<u16> {
        self.container_port?.try_into().ok()
    }
}

impl LogConfiguration {
    /// The driver `awslogs`, with a group and a prefix for the streams.
    pub fn awslogs(group: &str, stream_prefix: &str) -> Self {
        let options = [
            ("awslogs-group", group),
            ("awslogs-stream-prefix", stream_prefix),
        ];
        Self {
            log_driver: "awslogs".to_owned(),
            options: options
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            secret_options: Vec::new(),
        }
    }

    pub fn with_option(mut self, name: &str, value: &str) -> Self {
        self.options.insert(name.to_owned(), value.to_owned());
        self
    }

    pub fn is_firelens(&self) -> bool {
        self.log_driver == "awsfirelens"
    }
}

impl FirelensConfiguration {
    /// The ARN of the router's configuration file, if that file is in S3.
    pub fn s3_file(&self) -> Option<&str> {
        let option = |name: &str| self.options.get(name).map_or("", String::as_str);
        (option("config-file-type") == "s3").then(|| option("config-file-value"))
    }
}

impl SystemControl {
    /// Whether this sysctl belongs to the network namespace. All other sysctls that Docker allows belong to the IPC namespace.
    pub fn is_of_network(&self) -> bool {
        self.namespace.starts_with("net.")
    }
}
