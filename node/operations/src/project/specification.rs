//! The specification of a project: what the CLI makes of a Compose file, and submits to the cluster.
//!
//! The cluster stores these types with each version of a project, so never rename a serde name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use quorate_resources::profile::{self, Profile};
use quorate_resources::task_definition::TaskDefinition;
use serde::{Deserialize, Serialize};

/// The label of a sticky volume that has no name in the Compose file. Its value is the local path that the volume replaces,
/// [`IMAGE_SOURCE`] or `anonymous`.
pub const SOURCE_LABEL: &str = "quorate.compose.source";
/// The [`SOURCE_LABEL`] of a volume that the image declares.
pub const IMAGE_SOURCE: &str = "image";
/// The tag that names the project of a VPC, service, task definition or secret.
pub const PROJECT_TAG: &str = "quorate:compose-project";
pub const SERVICES_MAX: usize = 100;

requests! {
    /// The desired state of a project.
    pub struct Specification {
        pub origin: Origin,
        /// The enabled services, each after the services that it depends on.
        #[serde(deserialize_with = "read_services")]
        pub services: Vec<Service>,
        /// The families of the services whose profiles are not enabled.
        pub disabled: Vec<String>,
        /// The networks, by their full names.
        pub networks: BTreeMap<String, Network>,
        /// The local paths that volumes stand for, by volume name. Paths that are empty or missing are included.
        pub directories: BTreeMap<String, Directory>,
        /// The variables that the Compose files refer to. Their values are not included.
        pub variables: BTreeMap<String, Variable>,
        /// The names of the environment variables whose values come from an `env_file`, by container name.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        pub env_file_keys: BTreeMap<String, BTreeSet<String>>,
    }

    /// The checkout from which a specification was submitted.
    pub struct Origin {
        /// The host name of the machine.
        pub machine: String,
        /// The absolute path of the project's directory.
        pub directory: String,
        /// Identifies the directory on its machine even after it is renamed. Empty if that is not possible.
        pub directory_id: String,
        /// The Git remote as `HOST/PATH`, followed by the directory's path inside the repository. Empty without a remote.
        pub repository: String,
        /// The Compose files and env files that were read, relative to `directory`.
        pub files: BTreeSet<String>,
    }

    pub struct Service {
        /// The service's name in the Compose file.
        pub name: String,
        /// `PROJECT-NAME`: the name of the ECS service, and the family of its task definition.
        pub family: String,
        /// The input of RegisterTaskDefinition, without tags and without the seed labels of volumes.
        pub definition: TaskDefinition,
        /// `None` for one task on every instance.
        pub replicas: Option<u32>,
        /// Whether the file or `--scale` gives the number of replicas. If not, an existing service keeps its number.
        pub sets_replicas: bool,
        pub ports: Vec<Port>,
        pub domains: Vec<Domain>,
        /// The service's DNS names, by the full name of each of its networks.
        pub networks: BTreeMap<String, BTreeSet<String>>,
        /// Whether the service's name resolves to one stable address, rather than to the addresses of its tasks.
        pub has_stable_address: bool,
        /// Whether the service's single task writes to a host path, or shares a host path with a service that writes to it.
        pub has_host_data: bool,
        /// Whether a deployment stops the old task before it starts the new task.
        pub stops_first: bool,
        /// Whether the service has `restart: "no"`.
        pub runs_once: bool,
        pub depends_on: Vec<Dependency>,
        /// The strongest condition that another service waits for.
        pub awaited: Option<Condition>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub schedules: Vec<Schedule>,
    }

    /// Runs the version that a service runs as an extra task, at the times of a crontab.
    pub struct Schedule {
        /// The schedule's name in the group `default`.
        pub name: String,
        /// The five fields of a crontab.
        pub cron: String,
        /// An IANA time zone. The default is UTC.
        pub time_zone: Option<String>,
        /// Replaces the command of the first container. If this is empty, the service runs only on this schedule.
        pub command: Vec<String>,
        /// How often a run that has failed is repeated.
        pub retries: u32,
        pub time_limit_s: Option<u32>,
    }

    pub struct Dependency {
        pub name: String,
        pub condition: Condition,
        pub is_required: bool,
        /// Whether deploying the dependency also restarts the dependent service.
        pub restarts: bool,
    }

    /// A port on the project's own network load balancer.
    pub struct Port {
        /// The address to listen on. `None` means all addresses of the machine.
        pub address: Option<Ipv4Addr>,
        pub published: u16,
        pub target: u16,
        /// `tcp`, `udp` or `tcp_udp`.
        pub protocol: String,
    }

    /// A host name on the load balancer that all projects share.
    pub struct Domain {
        /// `http://HOST[:PORT]` or `https://HOST[:PORT]`, in lower case and without the scheme's usual port.
        pub url: String,
        /// The port on which the service serves HTTP. The definition's first container must map it.
        pub container_port: u16,
        pub health_path: Option<String>,
        #[serde(skip_serializing_if = "Proxying::is_default")]
        pub proxying: Proxying,
    }

    /// How the load balancer treats the requests of a domain. The domains of one container port share these settings.
    pub struct Proxying {
        /// How long a request or a connection may be quiet. The default is no limit.
        pub timeout_s: Option<u32>,
        /// The address ranges of the proxies whose forwarding headers are believed.
        pub trusted_proxies: Vec<String>,
        pub health_interval_s: Option<u32>,
        pub health_timeout_s: Option<u32>,
        /// The number of failed checks after which a task gets no requests.
        pub health_retries: Option<u32>,
    }

    #[derive(Copy)]
    pub struct Network {
        /// Whether other projects can use the network, so that it outlives this project.
        pub is_shared: bool,
        /// Whether the network is declared `external`. Another project then decides whether it is internal.
        pub is_external: bool,
        /// Whether the network's tasks can reach only each other.
        pub is_internal: bool,
    }

    /// A local directory or file that fills a volume.
    pub struct Directory {
        /// The path, relative to the project's directory if it is inside that directory.
        pub path: String,
        /// Whether the path is missing, or is a directory without entries.
        pub is_empty: bool,
        /// A hash of the names and contents, which is equal in two checkouts. Empty if the path cannot be read.
        pub fingerprint: String,
        /// A hash of the owners and modes, which usually differ between checkouts.
        pub permissions: String,
        /// Whether there is anything to upload. An empty directory is uploaded if its owner or mode matters.
        pub has_seed: bool,
        /// The uploaded content, as `REGISTRY/REPOSITORY@DIGEST`. `None` if it is not uploaded.
        pub image: Option<String>,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Condition {
    #[default]
    Started,
    Healthy,
    /// The dependency must complete successfully, so it runs once as a standalone task.
    Completed,
}

/// Whether a variable had a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Variable {
    Set,
    /// The variable is unset or empty, and the file gives a default.
    Defaulted,
    /// The variable is unset or empty, and the file uses it without a default.
    Blank,
}

impl Service {
    /// Whether the service runs once, because another service waits for it to complete.
    pub fn is_job(&self) -> bool {
        self.awaited == Some(Condition::Completed)
    }

    pub fn has_own_address(&self) -> bool {
        self.definition.is_awsvpc()
    }

    /// Whether each replica has its own sticky volumes.
    pub fn is_stateful(&self) -> bool {
        self.definition
            .main_label(quorate_resources::stateful::LABEL)
            == Some("true")
    }

    /// The profile in the first container's label. A version that an earlier release submitted has none.
    pub fn profile(&self) -> Option<Profile> {
        Profile::parse(self.definition.main_label(profile::LABEL))
    }

    /// The host paths that the service's machine must have.
    pub fn host_paths(&self) -> BTreeSet<String> {
        self.profile().unwrap_or_default().paths
    }

    /// How often a task that has failed is replaced. `None` means without limit.
    pub fn restarts_max(&self) -> Option<u32> {
        self.profile()?.restarts_max
    }

    /// Whether the service has no tasks of its own, because a schedule runs its command.
    pub fn is_scheduled_only(&self) -> bool {
        self.schedules.iter().any(|it| it.command.is_empty())
    }

    /// Whether the service has at most one task, so that its volumes can be sticky.
    pub fn is_single(&self) -> bool {
        self.replicas.is_some_and(|count| count <= 1)
    }
}

impl Proxying {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Port {
    pub fn protocols(&self) -> impl Iterator<Item = &str> {
        self.protocol.split('_')
    }
}

impl Origin {
    /// Whether both origins have a Git remote, and the remotes differ.
    pub fn is_other_repository(&self, other: &Self) -> bool {
        !self.repository.is_empty()
            && !other.repository.is_empty()
            && self.repository != other.repository
    }

    /// Whether both origins are the same directory of the same machine.
    pub fn is_same_checkout(&self, other: &Self) -> bool {
        let is_renamed = !self.directory_id.is_empty() && self.directory_id == other.directory_id;
        !self.is_other_repository(other)
            && self.machine == other.machine
            && (self.directory == other.directory || is_renamed)
    }
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.machine, self.directory)
    }
}

/// Reads the services one by one, so that an error names the service.
fn read_services<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<Service>, D::Error> {
    let read = |given: serde_json::Value| {
        <Service as Deserialize>::deserialize(&given).map_err(|error| {
            let name = given["name"].as_str().unwrap_or_default();
            serde::de::Error::custom(format_args!("services.{name:.255}: {error}"))
        })
    };
    let all: Vec<serde_json::Value> = Deserialize::deserialize(from)?;
    all.into_iter().map(read).collect()
}
