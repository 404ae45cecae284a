//! The [`Runtime`] trait and its types. This crate implements the trait for Docker and for plain processes, and `choice` selects
//! between them. A simulation passes its own implementation to [`run_in`](crate::run_in).
//!
//! A runtime stores a [`ContainerTag`] with every container. A restarted agent rebuilds its view of the containers from those tags.

pub(crate) mod access;
pub(crate) mod choice;
mod docker;
mod health;
mod interface;
pub mod options;
mod output;
pub(crate) mod process;
pub(crate) mod session_io;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_resources::reason::StoppedReason;
use serde::{Deserialize, Serialize};

pub(crate) use docker::fault_targets::FaultTarget;
pub(crate) use docker::volume_access::{LocalCopy, VolumeAccess, VolumeUser};
pub(crate) use docker::{Docker, with_digest};
pub(crate) use health::OUTPUT_MAX;
pub use health::{Health, HealthCheck, HealthStatus};
pub use interface::{ContainerDetails, MetadataRoute, Pulled, Release, Runtime};
use options::{ContainerOptions, RestartPolicy, TaskSetup};
pub(crate) use process::Process;

/// The id of a task: 32 hex digits, so that it is fit for a file name and a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TaskId(u128);

impl TaskId {
    /// Parses 32 hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        let fits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok()?;
        fits.then_some(Self(number))
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

impl From<TaskId> for String {
    fn from(id: TaskId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for TaskId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("a task's id has 32 hexadecimal digits")
    }
}

/// Uniquely identifies one container of one task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ContainerKey {
    /// The task.
    pub task: TaskId,
    /// The container's name in its task definition: letters, digits, `-` and `_`.
    pub container: String,
}

impl fmt::Display for ContainerKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.task, self.container)
    }
}

/// A container port and the host port the control plane decided for it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Port {
    /// The port inside the container.
    pub container: u16,
    /// The port on the host.
    pub host: u16,
    /// The transport protocol.
    pub protocol: Protocol,
}

impl fmt::Display for Port {
    /// The container's side, as Docker writes it: `80/tcp`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.container, self.protocol.as_str())
    }
}

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

impl Protocol {
    /// `tcp` or `udp`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

/// ECS's words for a container that the kernel killed at its memory limit.
pub const OUT_OF_MEMORY: &str = "OutOfMemoryError: Container killed due to memory usage";

impl Exit {
    /// Whether the agent has killed the container to protect its machine. A restart would keep the files that caused this.
    pub(crate) fn is_eviction(&self) -> bool {
        StoppedReason::Evicted.is_in(&self.reason)
    }
}

/// The metadata stored with each container. A restarted agent can manage the container from its tag alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerTag {
    /// Which container of which task it is.
    pub key: ContainerKey,
    /// ARN of the task.
    pub task_arn: String,
    /// ARN of the cluster the task runs in.
    pub cluster_arn: String,
    /// Family of the task definition.
    pub family: String,
    /// Revision of the task definition.
    pub revision: String,
    /// The instance that the task was assigned to.
    pub instance_id: String,
    /// Raft index of the assignment this container comes from.
    pub fencing: u64,
    /// Whether the task stops when this container exits.
    pub essential: bool,
    /// How long the container may take to exit after [`StopSignal::Stop`].
    pub stop_timeout_s: u64,
    /// The container's port mappings.
    pub ports: Vec<Port>,
    /// Ids of the GPUs allocated to the container. Empty for containers of older agents.
    #[serde(default)]
    pub gpus: Vec<String>,
    /// The containers that this container depends on. They are stopped after it.
    #[serde(default)]
    pub depends_on: Vec<String>,
    /// When to restart the container after it exits.
    #[serde(default)]
    pub restart_policy: Option<RestartPolicy>,
    /// The sticky volumes of its task.
    #[serde(default)]
    pub sticky_volumes: Vec<String>,
    /// Containers of its task wait for each other, so the runtime may list only some of them.
    #[serde(default)]
    pub is_ordered: bool,
    /// The service that started its task; may be empty.
    #[serde(default)]
    pub service: String,
    /// An output line that matches this pattern begins a log event. If the pattern is empty, every line is an event.
    #[serde(default)]
    pub multiline_pattern: String,
}

/// How a container reaches the network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NetworkMode {
    /// The container has its own network namespace, with mapped ports.
    Bridge,
    /// The container uses the host's network.
    Host,
    /// The container has no network.
    None,
    /// The task's containers share a private network namespace. The list holds the port mappings of all of them.
    Awsvpc(Vec<Port>),
}

/// Everything a runtime needs to start a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// The metadata to store with the container.
    pub tag: ContainerTag,
    /// Name of the image.
    pub image: String,
    /// Overrides the image's entry point, unless empty.
    pub entry_point: Vec<String>,
    /// Overrides the image's command, unless empty.
    pub command: Vec<String>,
    /// What the task definition puts into the environment.
    pub environment: BTreeMap<String, String>,
    /// How it reaches the network.
    pub network: NetworkMode,
    /// Relative CPU weight, 1024 per core; 0 = the runtime's default.
    pub cpu_shares: u64,
    /// Hard limit in CPU units; 0 = none.
    pub cpu_limit_units: u64,
    /// Hard limit; 0 = none.
    pub memory_mib: u64,
    /// Soft limit; 0 = none.
    pub memory_reservation_mib: u64,
    /// The number of GPUs requested. The tag lists the allocated ids. Absent in records of older agents.
    #[serde(default)]
    pub gpus: u64,
    /// The working directory; empty = the image's default.
    pub working_directory: String,
    /// The user to run as; empty = the image's default.
    pub user: String,
    /// Docker labels from the task definition.
    pub labels: BTreeMap<String, String>,
    /// Whether the container has full privileges on the host.
    pub privileged: bool,
    /// Whether the root file system is read-only.
    pub readonly_root: bool,
    /// The container's host name; empty = the runtime's default.
    pub hostname: String,
    /// The health check. With `None`, no check runs, even if the image defines one. Absent in records of older agents.
    #[serde(default)]
    pub health_check: Option<HealthCheck>,
    /// The container's ARN.
    #[serde(default)]
    pub arn: String,
    /// The remaining fields of the container definition.
    #[serde(default)]
    pub options: Arc<ContainerOptions>,
    /// The settings that all containers of the task share.
    #[serde(default)]
    pub task: Arc<TaskSetup>,
    /// Whether all tasks of its deployment run one image digest.
    #[serde(default)]
    pub pins_digest: bool,
    /// The image comes from the cluster's registry.
    #[serde(default)]
    pub is_in_registry: bool,
    /// The image digest that the deployment has pinned; empty until it is pinned.
    #[serde(default)]
    pub pinned_digest: String,
    /// What was fetched for this start.
    #[serde(skip)]
    pub resolved: Resolved,
}

/// Values that are fetched when a container starts. They include secrets, so they are neither stored nor logged.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Resolved {
    /// Variables from secrets and environment files, and the metadata URLs.
    pub environment: BTreeMap<String, String>,
    /// The content of read-only files, by their paths in the container.
    pub files: BTreeMap<String, String>,
    /// The log driver's options with the `secretOptions`, if the container has secrets.
    pub log_options: Option<BTreeMap<String, String>>,
    /// From `repositoryCredentials`.
    pub login: Option<RegistryLogin>,
    /// The image is pulled in advance, for the task that will replace the task in the tag.
    pub is_for_successor: bool,
    /// The names of the variables in `environment` that point an AWS SDK at the cluster. The image's own variables override these.
    pub endpoint_variables: Vec<String>,
    /// The directory with the task's identity token, if the container gets one.
    pub token_directory: Option<std::path::PathBuf>,
}

/// The dedicated loopback address from which the engine pulls the cluster's images. It identifies those images by name.
pub(crate) const REGISTRY_ADDRESS: &str = "127.0.65.70";

/// A user of an image registry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegistryLogin {
    /// The user's name.
    pub username: String,
    /// The password or token.
    pub password: String,
}

impl fmt::Debug for Resolved {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Resolved")
    }
}

impl NetworkMode {
    /// The mode's name in ECS.
    pub(crate) fn as_str(&self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Host => "host",
            Self::None => "none",
            Self::Awsvpc(_) => "awsvpc",
        }
    }
}

/// An error's message followed by those of its causes.
pub(crate) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| error.source());
    chain
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(": ")
}

impl ContainerSpec {
    /// The container's complete environment. The task definition overrides Quorate's variables, and resolved values override both.
    pub(crate) fn full_environment(&self) -> BTreeMap<String, String> {
        let tag = &self.tag;
        let fencing = tag.fencing.to_string();
        let ours = [
            ("QUORATE_TASK_ARN", &tag.task_arn),
            ("QUORATE_INSTANCE_ID", &tag.instance_id),
            ("QUORATE_CLUSTER", &tag.cluster_arn),
            ("QUORATE_FENCING", &fencing),
        ];
        let mut environment: BTreeMap<_, _> = ours
            .map(|(name, value)| (name.to_owned(), value.clone()))
            .into();
        environment.extend(self.environment.clone());
        environment.extend(self.resolved.environment.clone());
        environment
    }
}

/// One container in a runtime's listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedContainer {
    /// The metadata stored with the container.
    pub tag: ContainerTag,
    /// The runtime's id for the container.
    pub runtime_id: String,
    /// The container's state.
    pub state: ListedState,
    /// The container's health; `None` without a health check.
    pub health: Option<Health>,
}

/// The state of a listed container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListedState {
    /// Created but not started, because an agent died between the two steps.
    Created,
    /// The container is running.
    Running,
    /// The container has exited.
    Exited(Exit),
}

/// How a container ended; set once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The exit code, if it is known.
    pub code: Option<i32>,
    /// ECS's form, `SomethingError: text`; empty if there is nothing to say beyond the code.
    pub reason: String,
    /// The container never ran.
    pub never_started: bool,
    /// When it started, in Unix milliseconds; absent where that is not known.
    #[serde(default)]
    pub started_ms: Option<i64>,
    /// When the container exited, in Unix milliseconds.
    pub at_ms: i64,
    /// The end of the container's output, if the exit code is not 0. Absent in records of older agents.
    #[serde(default)]
    pub last_output: String,
}

/// The result of a successful container start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Started {
    /// The runtime's name for the container.
    pub runtime_id: String,
    /// The image's digest; empty if the runtime has no digests.
    pub image_digest: String,
    /// Unix milliseconds at which a pull began and ended; absent if the image was there.
    pub pull_ms: Option<(i64, i64)>,
}

/// The two signals an agent sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopSignal {
    /// The container's own stop signal, SIGTERM unless its image says otherwise.
    Stop,
    /// SIGKILL.
    Kill,
}

/// A runtime operation failed.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The Docker engine refused or was not reached.
    #[error("cannot {doing}: {message}")]
    Docker {
        /// The operation that failed, as a verb phrase that follows "cannot".
        doing: &'static str,
        /// The engine's error message.
        message: String,
    },
    /// An operation on a file, a process or a cgroup failed.
    #[error("cannot {doing}")]
    System {
        /// The operation that failed, as a verb phrase that follows "cannot".
        doing: String,
        /// The I/O error.
        source: std::io::Error,
    },
}

/// Why a container did not start; the text becomes the container's `reason`, in ECS's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartError {
    /// The image does not exist or cannot be downloaded.
    CannotPull(String),
    /// The runtime could not create the container.
    CannotCreate(String),
    /// The container was made, and did not start.
    CannotStart(String),
    /// A secret, an environment file or a volume could not be provided.
    CannotInitialize(String),
    /// The task was stopped before its container existed.
    Cancelled,
}

impl fmt::Display for StartError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CannotPull(text) => write!(formatter, "CannotPullContainerError: {text}"),
            Self::CannotCreate(text) => write!(formatter, "CannotCreateContainerError: {text}"),
            Self::CannotStart(text) => write!(formatter, "CannotStartContainerError: {text}"),
            Self::CannotInitialize(text) => {
                write!(formatter, "ResourceInitializationError: {text}")
            }
            Self::Cancelled => formatter.write_str("Task stopped before its container was created"),
        }
    }
}

/// The error of an [`Archive`] that was deleted from the registry.
pub(crate) const SEED_GONE: &str = "its initial content is no longer in the cluster. Run `quorate up` in the project's directory to send the files again";

/// A compressed tar file. Nothing is fetched unless it is awaited.
pub type Archive = futures::future::BoxFuture<
    'static,
    Result<futures::stream::BoxStream<'static, std::io::Result<bytes::Bytes>>, String>,
>;
