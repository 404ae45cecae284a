//! The members of a task definition that a node passes to an agent as JSON. Agents also store them in this form.

use super::{
    Dependency, EnvironmentFile, EphemeralStorage, FirelensConfiguration, HostEntry,
    LinuxParameters, LogConfiguration, MountPoint, RepositoryCredentials, RestartPolicy, Secret,
    SystemControl, Ulimit, Volume, VolumesFrom,
};
use crate::extensions::Extensions;

ecs_structs! {
    /// Members of a container definition.
    struct ContainerOptions {
        depends_on: Vec<Dependency>,
        disable_networking: bool,
        dns_search_domains: Vec<String>,
        dns_servers: Vec<String>,
        docker_security_options: Vec<String>,
        environment_files: Vec<EnvironmentFile>,
        /// The agent reads them from the container's labels.
        extensions: Extensions,
        extra_hosts: Vec<HostEntry>,
        firelens_configuration: Option<FirelensConfiguration>,
        interactive: bool,
        /// Nodes store the output of the driver `awslogs`, so agents get no `log_configuration` for it.
        is_awslogs: bool,
        links: Vec<String>,
        linux_parameters: LinuxParameters,
        log_configuration: Option<LogConfiguration>,
        mount_points: Vec<MountPoint>,
        /// The regular expression of a line that begins a log event.
        multiline_pattern: String,
        pseudo_terminal: bool,
        repository_credentials: Option<RepositoryCredentials>,
        /// Nodes send only a policy that is enabled.
        restart_policy: Option<RestartPolicy>,
        secrets: Vec<Secret>,
        start_timeout: u64,
        system_controls: Vec<SystemControl>,
        ulimits: Vec<Ulimit>,
        volumes_from: Vec<VolumesFrom>,
    }
    /// Members of the task.
    struct TaskOptions {
        ephemeral_storage: EphemeralStorage,
        has_identity_token: bool,
        has_task_role: bool,
        ipc_mode: String,
        pid_mode: String,
        service_endpoints: Vec<String>,
        /// Only the volumes that a container mounts.
        volumes: Vec<Volume>,
    }
}

impl ContainerOptions {
    /// Whether its output goes to the task's log router.
    pub fn uses_firelens(&self) -> bool {
        self.log_configuration
            .as_ref()
            .is_some_and(LogConfiguration::is_firelens)
    }

    /// Every reference to a secret that starting the container needs.
    pub fn secret_references(&self) -> impl Iterator<Item = &String> {
        let of_log = self
            .log_configuration
            .iter()
            .flat_map(|log| &log.secret_options);
        let of_registry = self
            .repository_credentials
            .iter()
            .map(|credentials| &credentials.credentials_parameter);
        self.secrets
            .iter()
            .chain(of_log)
            .map(|secret| &secret.value_from)
            .chain(of_registry)
    }

    pub fn has_secrets(&self) -> bool {
        self.secret_references().next().is_some()
    }
}
