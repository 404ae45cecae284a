//! The agent's settings and its fatal errors. The binary reads the settings from flags, the environment and a file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::num::{NonZeroU8, NonZeroU16};
use std::path::PathBuf;

use quorate_resources::span::Span;
use serde::{Deserialize, Serialize};

use crate::runtime::RuntimeError;

/// The settings of one agent; the keys are those of `quorate agent` and of its TOML file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Config {
    /// Peer addresses (`host:port`) of one or more nodes; the others are learned from whichever answers.
    pub nodes: Vec<String>,
    /// Short name or ARN of the cluster to join.
    pub cluster: String,
    /// A join token, which is used if the cluster does not know this agent's key. It gives the defaults of `nodes` and `cluster`.
    pub join: Option<String>,
    /// The HTTP proxy through which the nodes are reached: `http://[USER:PASSWORD@]HOST:PORT`.
    pub https_proxy: Option<String>,
    /// The hosts, domains and address ranges that are reached without `https_proxy`, separated by commas.
    pub no_proxy: Option<String>,
    /// The line to the nodes is paid by volume, so heartbeats and usage reports are sent less often.
    pub metered: bool,
    /// Holds the identity, the lock and the process runtime's containers. Each agent needs its own directory.
    pub data_dir: PathBuf,
    /// Which runtime to use.
    pub runtime: RuntimeChoice,
    /// Additional attributes. They override detected attributes of the same name.
    pub attributes: BTreeMap<String, String>,
    /// CPU units to offer, 1024 per core. Defaults to all of the machine's cores.
    pub cpu: Option<u32>,
    /// Memory to offer in MiB. Defaults to all of the machine's memory.
    pub memory: Option<u32>,
    /// MiB that tasks cannot use. Defaults to 400 plus a tenth of the machine's memory, at most 2048 and at most half.
    pub reserved_memory: Option<u32>,
    /// Ids of the GPUs that tasks may be given; those that NVIDIA's driver shows if not given. Agents that share a host must not
    /// share any.
    pub gpus: Option<BTreeSet<String>>,
    /// Host ports never to be given to tasks, beside those that are taken already.
    pub reserved_ports: Vec<u16>,
    /// Host ports the control plane may give to dynamic mappings; 61000-65535 if not given, the range above the kernel's own.
    /// Agents that share a host must not share ports.
    pub dynamic_ports: Option<PortRange>,
    /// Where the Docker engine listens (`unix:///...` or `tcp://...`); `DOCKER_HOST` or the usual socket if not given.
    pub docker_host: Option<String>,
    /// How long the containers of an ended task stay after its end, so that their logs can be read; 0s removes them at once.
    pub cleanup_wait: Span,
    /// Secret files are kept in the data directory instead of in memory, so that they outlast a reboot.
    pub keep_secret_files: bool,
    /// Disk space for container output that nodes have not confirmed yet, in MiB.
    pub log_buffer_mib: u32,
    /// When an image is pulled.
    pub image_pull_behavior: PullBehavior,
    /// An image that this agent pulled is removed after no container has used it for this long.
    pub image_cleanup_age: Span,
    /// While the engine's disk is fuller than this, stopped containers and the unused images that this agent pulled are removed.
    pub image_cleanup_disk_percent: u8,
    /// The limit of open files of a container whose definition has none. 0 leaves it to the engine.
    pub task_open_files: u32,
    /// The limit on a task's processes and threads. Defaults to a quarter of what the kernel allows. 0 means no limit.
    pub task_processes: Option<u32>,
    /// The directory in which each EFS file system or access point is mounted, by its id.
    pub efs: BTreeMap<String, PathBuf>,
    /// URL of the S3-compatible endpoint that holds `environmentFiles`.
    pub s3_endpoint: Option<String>,
    /// The region for which requests to `s3_endpoint` are signed.
    pub s3_region: String,
    /// Port of the task metadata endpoint; if not given, 6577, or a free one for further agents of a machine.
    pub metadata_port: Option<NonZeroU16>,
    /// Whether the instance joins the task network.
    pub task_network: TaskNetworkChoice,
    /// Outside the task network, `awsvpc` tasks run without their security groups, and their ports are published on the machine.
    pub unfiltered_awsvpc: bool,
    /// The instance gets no task with a privileged container.
    pub no_privileged: bool,
    /// The process runtime runs only the sample application. `quorate dev` sets this when it finds no Docker.
    pub only_sample: bool,
    /// The MTU of the task network; 50 less than that of the machine's interface if not given, or 80 less with WireGuard.
    pub task_mtu: Option<u16>,
    /// The file that lists the upstream DNS servers for names outside the cluster.
    pub resolv_conf: PathBuf,
    /// Where load balancers listen, if this instance serves them.
    pub ingress_address: Ipv4Addr,
    /// Where the proxy serves its Prometheus metrics.
    pub proxy_metrics: SocketAddrV4,
    /// The proxy's worker threads; by default one for each core, up to four.
    pub proxy_threads: Option<NonZeroU8>,
    /// Registry credentials in the format of `ECS_ENGINE_AUTH_DATA`.
    pub registry_auth: Option<String>,
    /// Shell commands that the control plane may run by name.
    pub hooks: BTreeMap<String, String>,
    /// The settings file of Amazon's agent. If empty, neither that file nor the `ECS_*` variables are read.
    pub ecs_config: PathBuf,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            nodes: vec!["127.0.0.1:6571".to_owned()],
            cluster: "default".to_owned(),
            join: None,
            https_proxy: None,
            no_proxy: None,
            metered: false,
            data_dir: PathBuf::from("/var/lib/quorate/agent"),
            runtime: RuntimeChoice::Auto,
            attributes: BTreeMap::new(),
            cpu: None,
            memory: None,
            reserved_memory: None,
            gpus: None,
            reserved_ports: Vec::new(),
            dynamic_ports: None,
            docker_host: None,
            cleanup_wait: CLEANUP_WAIT,
            keep_secret_files: false,
            log_buffer_mib: 512,
            image_pull_behavior: PullBehavior::Default,
            image_cleanup_age: Span::from_secs(24 * 60 * 60),
            image_cleanup_disk_percent: 85,
            task_open_files: 65_535,
            task_processes: None,
            efs: BTreeMap::new(),
            s3_endpoint: None,
            s3_region: "us-east-1".to_owned(),
            metadata_port: None,
            task_network: TaskNetworkChoice::Auto,
            unfiltered_awsvpc: false,
            no_privileged: false,
            only_sample: false,
            task_mtu: None,
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            ingress_address: Ipv4Addr::UNSPECIFIED,
            proxy_metrics: SocketAddrV4::new(Ipv4Addr::LOCALHOST, 6576),
            proxy_threads: None,
            registry_auth: None,
            hooks: BTreeMap::new(),
            ecs_config: PathBuf::from("/etc/ecs/ecs.config"),
        }
    }
}

/// The default time that ended containers are kept. It equals Amazon's `ECS_ENGINE_TASK_CLEANUP_WAIT_DURATION`.
const CLEANUP_WAIT: Span = Span::from_secs(3 * 60 * 60);

/// Ports from the first to the last, both included; written `first-last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PortRange {
    first: u16,
    last: u16,
}

impl Default for PortRange {
    /// The ports above the range that Linux gives to outgoing connections.
    fn default() -> Self {
        Self {
            first: 61_000,
            last: u16::MAX,
        }
    }
}

impl PortRange {
    /// Returns `None` unless `1 <= first <= last`.
    pub fn new(first: u16, last: u16) -> Option<Self> {
        (first > 0 && first <= last).then_some(Self { first, last })
    }

    /// The lowest port.
    pub fn first(self) -> u16 {
        self.first
    }

    /// The highest port.
    pub fn last(self) -> u16 {
        self.last
    }
}

impl std::str::FromStr for PortRange {
    type Err = AgentError;

    fn from_str(text: &str) -> Result<Self, AgentError> {
        let ends = text
            .split_once('-')
            .and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
        let range = ends.and_then(|(first, last)| Self::new(first, last));
        range.ok_or_else(|| {
            AgentError::Config(format!("ports {text:?} are not of the form 61000-65535"))
        })
    }
}

impl TryFrom<String> for PortRange {
    type Error = AgentError;

    fn try_from(text: String) -> Result<Self, AgentError> {
        text.parse()
    }
}

impl From<PortRange> for String {
    fn from(range: PortRange) -> Self {
        format!("{}-{}", range.first, range.last)
    }
}

/// When an image is pulled: the values of `ECS_IMAGE_PULL_BEHAVIOR`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PullBehavior {
    /// Pull at each start. If the pull fails, use the cached image.
    #[default]
    Default,
    /// Pull at each start. If the pull fails, the task fails.
    Always,
    /// Pull unless this agent has pulled the image before and it is still cached.
    Once,
    /// Pull only if the image is not cached. Never remove images.
    PreferCached,
}

/// Whether an instance joins the task network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskNetworkChoice {
    /// Join if possible. Otherwise an instance attribute gives the reason.
    #[default]
    Auto,
    /// Fail at startup if the instance cannot join.
    Required,
    /// Do not join, and remove the network that an earlier agent set up.
    Off,
}

/// Which runtime an agent is to use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RuntimeChoice {
    /// Keep the runtime that the agent used before. At the first start, use Docker, and wait until an engine responds.
    #[default]
    Auto,
    /// Use Docker, and fail if no engine responds.
    Docker,
    /// Use plain processes, even if a Docker engine is available.
    Process,
}

impl std::str::FromStr for RuntimeChoice {
    type Err = AgentError;

    fn from_str(text: &str) -> Result<Self, AgentError> {
        match text {
            "auto" => Ok(Self::Auto),
            "docker" => Ok(Self::Docker),
            "process" => Ok(Self::Process),
            other => Err(AgentError::Config(format!(
                "unknown runtime {other:?}; use auto, docker or process"
            ))),
        }
    }
}

/// Why an agent could not start, or why it ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// A setting is invalid.
    #[error("{0}")]
    Config(String),
    /// Another process has locked the data directory.
    #[error(
        "data directory {path} is in use by another agent; stop the other agent or choose a different --data-dir"
    )]
    DataDirInUse {
        /// The directory.
        path: PathBuf,
    },
    /// The data directory cannot be read or written.
    #[error("cannot {doing} {path}")]
    DataDir {
        /// The operation that failed, as a verb phrase that follows "cannot".
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The identity file cannot be parsed.
    #[error("{path} is not a valid agent identity file; move it away to join as a new instance")]
    Identity {
        /// The file.
        path: PathBuf,
        /// The parse error.
        source: serde_json::Error,
    },
    /// The requested runtime is unavailable, or stopped responding during startup.
    #[error("cannot use the {runtime} runtime")]
    Runtime {
        /// `docker` or `process`.
        runtime: &'static str,
        /// The runtime's error.
        source: RuntimeError,
    },
    /// The control plane will never accept this agent as it is.
    #[error("the control plane refuses this agent: {0}")]
    Refused(String),
    /// The instance was deregistered.
    #[error("the control plane refuses this agent: {0}")]
    Removed(String),
    /// No node could be asked to certify this agent.
    #[error("cannot join through any of the nodes in the token: {0}")]
    Unreachable(String),
    /// A newer agent has registered as this instance. An instance can have only one agent.
    #[error("another agent uses this instance's identity: {0}; give each agent its own --data-dir")]
    Superseded(String),
}

impl AgentError {
    /// The process exit code, by which scripts distinguish these errors.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Config(_) => 64,
            Self::Unreachable(_) => 7,
            Self::DataDirInUse { .. } | Self::DataDir { .. } | Self::Identity { .. } => 73,
            Self::Runtime { .. } | Self::Refused(_) | Self::Removed(_) | Self::Superseded(_) => 1,
        }
    }
}
