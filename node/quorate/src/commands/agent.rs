//! `quorate agent`: runs tasks on this machine for a control plane.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_agent::Config;
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::logging::{LogArgs, LogSettings};
use crate::settings::{Given, Key, Role, Shape, ecs_config, load};
use crate::supervisor::supervised;

pub(crate) const ROLE: Role = Role {
    prefix: "QUORATE_AGENT_",
    keys: &[
        Key::new("nodes", Shape::Texts),
        Key::with_flag("attributes", "--attribute", Shape::Pairs),
        Key::new("cpu", Shape::Number),
        Key::new("keep-secret-files", Shape::Truth),
        Key::new("memory", Shape::Number),
        Key::new("reserved-memory", Shape::Number),
        Key::new("efs", Shape::Pairs),
        Key::new("image-cleanup-disk-percent", Shape::Number),
        Key::new("log-buffer-mib", Shape::Number),
        Key::new("metadata-port", Shape::Number),
        Key::new("task-mtu", Shape::Number),
        Key::new("task-open-files", Shape::Number),
        Key::new("proxy-threads", Shape::Number),
        Key::with_flag("gpus", "--gpu", Shape::Texts),
        Key::with_flag("reserved-ports", "--reserved-port", Shape::Numbers),
    ],
};

/// Every flag is also a key of the file, and a variable: --data-dir, `data-dir = "..."`, QUORATE_AGENT_DATA_DIR. Flags
/// win over variables, and these over the file. `hooks` and `registry-auth` have no flag.
#[derive(Args, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct AgentArgs {
    /// TOML file with any of these settings [env: QUORATE_AGENT_CONFIG]
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub(crate) config: Option<PathBuf>,
    /// Peer addresses of one or more nodes, separated by commas [default: 127.0.0.1:6571]
    #[arg(long, value_name = "ADDRS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<String>,
    /// Cluster to join [default: default]
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    /// Join token, used if the cluster does not know this agent yet; it gives --nodes and --cluster (better in the file or a variable, where `ps` does not show it)
    #[arg(long, value_name = "TOKEN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    join: Option<String>,
    /// Directory of the agent's identity and, with the process runtime, of its containers [default: /var/lib/quorate/agent]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<String>,
    /// What runs containers: docker, process, or auto (Docker if an engine answers at the first start); it cannot be changed later [default: auto]
    #[arg(long, value_name = "RUNTIME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    runtime: Option<String>,
    /// Where the Docker engine listens, unix:///PATH or tcp://HOST:PORT [default: DOCKER_HOST, else the usual socket]
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    docker_host: Option<String>,
    /// Attribute for placement, NAME=VALUE (repeatable; in the file: a table `attributes`)
    #[arg(long = "attribute", value_name = "PAIR")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    attributes: Vec<String>,
    /// CPU units to offer, 1024 a core [default: all]
    #[arg(long, value_name = "UNITS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu: Option<String>,
    /// Memory to offer, in MiB [default: all]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    memory: Option<String>,
    /// Memory to keep for the system, in MiB [default: 0]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    reserved_memory: Option<String>,
    /// Id of a GPU that tasks may be given (repeatable; in the file: `gpus`) [default: those that NVIDIA's driver shows]
    #[arg(long = "gpu", value_name = "ID")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gpus: Vec<String>,
    /// Host port never to give to tasks (repeatable; in the file: `reserved-ports`)
    #[arg(long = "reserved-port", value_name = "PORT")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reserved_ports: Vec<String>,
    /// Host ports for dynamic mappings; agents on one machine must not share any [default: 61000-65535]
    #[arg(long, value_name = "FIRST-LAST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    dynamic_ports: Option<String>,
    /// How long containers of ended tasks stay, so that their logs can be read: 30m, 10s; 0s removes them at once [default: 3h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cleanup_wait: Option<String>,
    /// Keep secret files on disk instead of in memory, so that their tasks can restart after a reboot while no node is in reach
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    keep_secret_files: bool,
    /// When images are pulled: default, always, once or prefer-cached [default: default]
    #[arg(long, value_name = "WHEN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_pull_behavior: Option<String>,
    /// An image that this agent pulled is removed after it was unused for this long [default: 24h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_cleanup_age: Option<String>,
    /// Above this use of the engine's disk, unused images are removed sooner [default: 85]
    #[arg(long, value_name = "PERCENT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_cleanup_disk_percent: Option<String>,
    /// Limit of open files of a container whose definition has none; 0 leaves it to Docker [default: 65535]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_open_files: Option<String>,
    /// Disk space for container output that the nodes do not have yet, in MiB [default: 512]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    log_buffer_mib: Option<String>,
    /// Directory in which an EFS file system or access point is mounted, ID=PATH (repeatable; in the file: a table `efs`)
    #[arg(long, value_name = "PAIR")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    efs: Vec<String>,
    /// S3-compatible endpoint that holds environment files
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    s3_endpoint: Option<String>,
    /// Region that requests to it are signed for [default: us-east-1]
    #[arg(long, value_name = "REGION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    s3_region: Option<String>,
    /// Port of the task metadata endpoint [default: 6577; further agents of a machine choose a free one once]
    #[arg(long, value_name = "PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata_port: Option<String>,
    /// Addresses, security groups and DNS for tasks: auto (as root with Docker and nft), required, or off [default: auto]
    #[arg(long, value_name = "WHEN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_network: Option<String>,
    /// MTU of the task network [default: that of the machine's interface, less 50]
    #[arg(long, value_name = "BYTES")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_mtu: Option<String>,
    /// File with the name servers for names that are not the cluster's [default: /etc/resolv.conf]
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    resolv_conf: Option<String>,
    /// Where load balancers listen, if this instance serves them [default: 0.0.0.0]
    #[arg(long, value_name = "ADDRESS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    ingress_address: Option<String>,
    /// Where the proxy serves its Prometheus metrics [default: 127.0.0.1:6576]
    #[arg(long, value_name = "ADDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy_metrics: Option<String>,
    /// The proxy's worker threads [default: one for each core, up to 4]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy_threads: Option<String>,
    /// Settings file of Amazon's agent; if empty, neither it nor the ECS_* variables are read [default: /etc/ecs/ecs.config]
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    ecs_config: Option<String>,
    #[command(flatten)]
    #[serde(flatten)]
    log: LogArgs,
    /// End when this process, our parent, does
    #[arg(long, value_name = "PID", hide = true)]
    #[serde(skip)]
    pub(crate) die_with: Option<i32>,
}

/// Runs an agent until a shutdown signal. Its tasks keep running; the next agent on this directory adopts them.
pub(crate) async fn run(args: AgentArgs) -> Result<(), Failure> {
    serve(Given::here(&args, args.config.clone())).await
}

/// The settings with those of Amazon's agent beneath them, and the names of Amazon's that are ignored.
pub(crate) fn settings(mut given: Given) -> Result<(Config, LogSettings, Vec<String>), Failure> {
    let (own, _) = load(&ROLE, given.clone(), |_: &Config| Ok(()))?;
    let ecs = ecs_config::read(&own.ecs_config, &given.variables)?;
    given.defaults = ecs.settings;
    let (config, log) = load(&ROLE, given, |_: &Config| Ok(()))?;
    Ok((config, log, ecs.ignored))
}

pub(crate) async fn serve(given: Given) -> Result<(), Failure> {
    let (config, log, ignored) = settings(given)?;
    log.start()?;
    if !ignored.is_empty() {
        tracing::warn!(
            names = ignored.join(", "),
            "these settings of Amazon's agent have no counterpart and are ignored"
        );
    }
    let result = supervised(async move |told, mut turns| {
        quorate_agent::run(config, told, || turns.turn()).await
    })
    .await?;
    result.map_err(|error| Failure::with_code(error.exit_code(), "the agent ends").because(error))
}

pub(crate) async fn run_dataplane(directory: &Path) -> Result<(), Failure> {
    LogSettings::default().start()?;
    let result = quorate_dataplane::run(directory).await;
    result.map_err(|error| Failure::new(Exit::Failed, "run the data plane").because(error))
}
