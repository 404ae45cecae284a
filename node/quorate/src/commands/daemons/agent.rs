//! `quorate agent`: runs tasks on this machine for a control plane.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_agent::Config;
use quorate_client::HttpProxy;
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
        Key::new("keep-secret-files", Shape::Boolean),
        Key::new("memory", Shape::Number),
        Key::new("metered", Shape::Boolean),
        Key::new("no-privileged", Shape::Boolean),
        Key::new("only-sample", Shape::Boolean),
        Key::new("unfiltered-awsvpc", Shape::Boolean),
        Key::new("reserved-memory", Shape::Number),
        Key::new("efs", Shape::Pairs),
        Key::new("image-cleanup-disk-percent", Shape::Number),
        Key::new("log-buffer-mib", Shape::Number),
        Key::new("metadata-port", Shape::Number),
        Key::new("task-mtu", Shape::Number),
        Key::new("task-open-files", Shape::Number),
        Key::new("task-processes", Shape::Number),
        Key::new("proxy-threads", Shape::Number),
        Key::with_flag("gpus", "--gpu", Shape::Texts),
        Key::with_flag("reserved-ports", "--reserved-port", Shape::Numbers),
    ],
};

/// Every flag can also be set in the settings file or as a variable: --data-dir, `data-dir = "..."`, QUORATE_AGENT_DATA_DIR. A
/// flag overrides a variable, and a variable overrides the file. `hooks` and `registry-auth` have no flag.
#[derive(Args, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct AgentArgs {
    /// TOML file to read settings from. Flags and environment variables override the file [env: QUORATE_AGENT_CONFIG]
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub(crate) config: Option<PathBuf>,
    /// Peer addresses of one or more nodes, separated by commas. The agent discovers the other nodes [default: 127.0.0.1:6571]
    #[arg(long, value_name = "ADDRS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<String>,
    /// ECS cluster to join. A cluster other than `default` must already exist [default: default]
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
    /// Join token, used if the cluster does not know this agent yet. The token supplies the defaults of --nodes and --cluster. If you set --cluster, it must match the token. Prefer the settings file or a variable, because `ps` shows flags
    #[arg(long, value_name = "TOKEN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    join: Option<String>,
    /// HTTP proxy through which the agent reaches the nodes, as http://HOST:PORT or http://USER:PASSWORD@HOST:PORT. With a password, prefer the
    /// settings file or a variable, because `ps` shows flags [default: HTTPS_PROXY]
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    https_proxy: Option<String>,
    /// Names, domains, addresses and address ranges of nodes that are reached without the proxy, separated by commas [default: NO_PROXY]
    #[arg(long, value_name = "HOSTS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    no_proxy: Option<String>,
    /// Save traffic on a line that is paid by volume. The agent then sends a heartbeat every 10 seconds, and resource usage every minute
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    metered: bool,
    /// Directory for the agent's identity, its task assignments, and the containers of the process runtime. Do not copy it to another machine: an agent that starts from a copy runs no tasks [default: /var/lib/quorate/agent]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<String>,
    /// Container runtime: docker, process or auto. auto keeps the runtime of the agent's first start, which is Docker unless you chose
    /// process, and waits until Docker answers. The runtime cannot be changed later [default: auto]
    #[arg(long, value_name = "RUNTIME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    runtime: Option<String>,
    /// Address of the Docker engine, as unix:///PATH or tcp://HOST:PORT [default: DOCKER_HOST, or else Docker's standard socket]
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    docker_host: Option<String>,
    /// Placement attribute to add to the detected attributes, as NAME=VALUE (repeatable). In the settings file, use the table `attributes`
    #[arg(long = "attribute", value_name = "PAIR")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    attributes: Vec<String>,
    /// CPU units to offer to tasks. One core is 1024 units [default: all]
    #[arg(long, value_name = "UNITS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu: Option<String>,
    /// Memory to offer to tasks, in MiB [default: all]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    memory: Option<String>,
    /// Memory that tasks cannot use, in MiB. It is subtracted from the memory on offer [default: 400 plus a tenth of the machine's memory, at most 2048 and at most half]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    reserved_memory: Option<String>,
    /// Id of a GPU to offer to tasks (repeatable). Agents on one machine must not share a GPU. In the settings file, use the list
    /// `gpus`; an empty list offers none [default: all GPUs of the NVIDIA driver]
    #[arg(long = "gpu", value_name = "ID")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    gpus: Vec<String>,
    /// Host port that is never given to tasks (repeatable). Ports that are in use when the agent starts are also reserved. In the
    /// settings file, use the list `reserved-ports`
    #[arg(long = "reserved-port", value_name = "PORT")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reserved_ports: Vec<String>,
    /// Range of host ports for dynamic port mappings. The ranges of agents on one machine must not overlap [default: 61000-65535]
    #[arg(long, value_name = "FIRST-LAST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    dynamic_ports: Option<String>,
    /// How long the containers of stopped tasks are kept, so that their logs can be read. At most the newest 500 tasks are kept.
    /// 0s removes containers immediately [default: 3h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cleanup_wait: Option<String>,
    /// Store secret files unencrypted in --data-dir instead of in memory. Tasks that use them can then restart after a reboot
    /// even if no leader is reachable
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    keep_secret_files: bool,
    /// When images are pulled: default, always, once or prefer-cached [default: default]
    #[arg(long, value_name = "WHEN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_pull_behavior: Option<String>,
    /// How long an image must be unused before the agent removes it. A stopped container counts as a use. Only images that the agent pulled are removed [default: 24h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_cleanup_age: Option<String>,
    /// Usage threshold for Docker's disk, in percent. Above it, the agent removes unused images without waiting for --image-cleanup-age [default: 85]
    #[arg(long, value_name = "PERCENT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    image_cleanup_disk_percent: Option<String>,
    /// Limit on open files for a container that has no `nofile` in its ulimits. Docker's own limit applies if this is 0, or if
    /// the agent's hard limit is lower [default: 65535]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_open_files: Option<String>,
    /// Limit on the processes and threads of one task. 0 means no limit [default: a quarter of what the kernel allows]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_processes: Option<String>,
    /// Disk space for buffering container output until the nodes have received it, in MiB [default: 512]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    log_buffer_mib: Option<String>,
    /// Local directory that provides an EFS file system or access point, as ID=PATH (repeatable). In the settings file, use the table `efs`
    #[arg(long, value_name = "PAIR")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    efs: Vec<String>,
    /// S3-compatible endpoint from which tasks' environment files are read, and to which balancers' access logs are written
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    s3_endpoint: Option<String>,
    /// Region for signing requests to --s3-endpoint [default: us-east-1]
    #[arg(long, value_name = "REGION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    s3_region: Option<String>,
    /// Port of the task metadata endpoint. If this is not set, the agent reuses the port that it chose at its first start. An agent that is not
    /// root, or is not the machine's first agent, chooses a free port from 51679 upwards [default: 6577]
    #[arg(long, value_name = "PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata_port: Option<String>,
    /// Whether to join the task network, which gives tasks addresses, security groups and DNS: auto, required or off. auto joins
    /// if the agent runs as root and has Docker and nft [default: auto]
    #[arg(long, value_name = "WHEN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_network: Option<String>,
    /// Run awsvpc tasks even if this machine is not on the task network. Their security groups are then not enforced, and their ports are published on the machine
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unfiltered_awsvpc: bool,
    /// Take no task with a privileged container
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    no_privileged: bool,
    /// With the process runtime, run only the sample application. `quorate dev` sets this when it finds no Docker
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    only_sample: bool,
    /// MTU of the tasks' network interfaces [default: the MTU of the machine's interface minus 50, or minus 80 on the encrypted network]
    #[arg(long, value_name = "BYTES")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_mtu: Option<String>,
    /// File that lists the upstream name servers. They answer DNS queries for names outside the cluster [default: /etc/resolv.conf]
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    resolv_conf: Option<String>,
    /// IP address on which load balancers listen, if this instance serves them [default: 0.0.0.0]
    #[arg(long, value_name = "ADDRESS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    ingress_address: Option<String>,
    /// Address on which the load balancer proxy serves its Prometheus metrics [default: 127.0.0.1:6576]
    #[arg(long, value_name = "ADDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy_metrics: Option<String>,
    /// Number of worker threads of the load balancer proxy [default: one for each core, up to 4]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy_threads: Option<String>,
    /// Settings file of Amazon's ECS agent. Quorate's own settings override it. With an empty value, neither that file nor the
    /// ECS_* variables are read [default: /etc/ecs/ecs.config]
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    ecs_config: Option<String>,
    #[command(flatten)]
    #[serde(flatten)]
    log: LogArgs,
    /// Exit when the parent process with this id exits
    #[arg(long, value_name = "PID", hide = true)]
    #[serde(skip)]
    pub(crate) die_with: Option<i32>,
}

/// Runs an agent until a shutdown signal. Its tasks keep running; the next agent on this directory adopts them.
pub(crate) async fn run(args: AgentArgs) -> Result<(), Failure> {
    serve(Given::here(&args, args.config.clone())).await
}

/// Loads the agent's settings, using those of Amazon's agent as defaults. Also returns the names of Amazon's settings that are ignored.
pub(crate) fn settings(mut given: Given) -> Result<(Config, LogSettings, Vec<String>), Failure> {
    let (own, _) = load(&ROLE, given.clone(), |_: &Config| Ok(()))?;
    let ecs = ecs_config::read(&own.ecs_config, &given.variables)?;
    given.defaults = ecs.settings;
    given
        .defaults
        .extend(proxy_settings(&given).map(|(key, value)| (key, value.into())));
    let (config, log) = load(&ROLE, given, |_: &Config| Ok(()))?;
    Ok((config, log, ecs.ignored))
}

/// The settings that `HTTPS_PROXY` and `NO_PROXY` stand for.
pub(crate) fn proxy_settings(given: &Given) -> impl Iterator<Item = (String, String)> + use<> {
    let variable = |name: &str| {
        given
            .variables
            .iter()
            .find(|it| it.0 == name)
            .map(|it| it.1.clone())
    };
    let pairs = ["https-proxy", "no-proxy"]
        .into_iter()
        .zip(HttpProxy::variables(variable));
    pairs.filter_map(|(key, value)| Some((key.to_owned(), value?)))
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
    let result = supervised(async move |shutdown, mut watchdog| {
        quorate_agent::run(config, shutdown, || watchdog.turn()).await
    })
    .await?;
    result
        .map_err(|error| Failure::with_code(error.exit_code(), "the agent stopped").because(error))
}

pub(crate) async fn run_dataplane(directory: &Path) -> Result<(), Failure> {
    LogSettings::default().start()?;
    let result = quorate_dataplane::run(directory).await;
    result.map_err(|error| Failure::new(Exit::Failed, "the data plane failed").because(error))
}
