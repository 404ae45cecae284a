//! `quorate server`: one node of the control plane.

use std::path::PathBuf;

use clap::Args;
use quorate_dataplane::FloatingAddress;
use quorate_server::Config;
use serde::Serialize;

use crate::failure::{Exit, Failure};
use crate::logging::{LogArgs, LogSettings};
use crate::settings::{Given, Key, Role, SettingsError, Shape, load};
use crate::supervisor::supervised;

pub(crate) const ROLE: Role = Role {
    prefix: "QUORATE_SERVER_",
    keys: &[
        Key::new("node-id", Shape::Number),
        Key::new("init", Shape::Truth),
        Key::new("access-key", Shape::Texts),
        Key::new("tls-name", Shape::Texts),
        Key::new("audit-mib", Shape::Number),
        Key::new("logs-mib", Shape::Number),
        Key::new("blob-reserve-mib", Shape::Number),
        Key::new("backup-blobs", Shape::Truth),
        Key::new("backup-encrypt", Shape::Truth),
        Key::new("moves-per-minute", Shape::Number),
        Key::new("snapshot-every", Shape::Number),
        Key::new("backup-keep", Shape::Number),
        Key::new("history-mib", Shape::Number),
        Key::new("task-subnet-prefix", Shape::Number),
        Key::new("vxlan-port", Shape::Number),
    ],
};

/// Every flag is also a key of the file, and a variable: --node-id, `node-id = 1`, QUORATE_SERVER_NODE_ID. Flags win
/// over variables, and these over the file.
#[derive(Args, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ServerArgs {
    /// TOML file with any of these settings [env: QUORATE_SERVER_CONFIG]
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub(crate) config: Option<PathBuf>,
    /// Found a cluster that accepts plain HTTP and agents without a token; prefer `quorate init`
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    init: bool,
    /// Join a cluster with the token that `quorate node join` printed at one of its nodes
    #[arg(long, value_name = "TOKEN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    join: Option<String>,
    /// Host by which others reach this node, where it listens on all addresses [default: what is found out]
    #[arg(long, value_name = "HOST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    advertise: Option<String>,
    /// Id of this node, one of --nodes, never to be given to another disk [default: what --data-dir says; 1 in a new one]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    node_id: Option<String>,
    /// Directory of log, snapshots and guard file [default: /var/lib/quorate/server]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<String>,
    /// Listener of the API (ECS, STS) [default: 127.0.0.1:6570; for `init` and `join`, 0.0.0.0:6570]
    #[arg(long, value_name = "ADDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    api: Option<String>,
    /// Listener for nodes and agents [default: 127.0.0.1:6571; for `init` and `join`, 0.0.0.0:6571]
    #[arg(long, value_name = "ADDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<String>,
    /// Listener of /metrics, /livez and /readyz [default: 127.0.0.1:6572]
    #[arg(long, value_name = "ADDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<String>,
    /// Every node of those that found a cluster together: ID=PEER-ADDR/API-ADDR,... [default: this node alone]
    #[arg(long, value_name = "LIST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<String>,
    /// Name of a control plane that is founded; nodes of another name are refused [default: quorate]
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_name: Option<String>,
    /// Region in ARNs and signatures [default: us-east-1]
    #[arg(long, value_name = "REGION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<String>,
    /// Account in ARNs, twelve digits [default: 000000000000]
    #[arg(long, value_name = "ID")]
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    /// Key pair that may call at this node, ID:SECRET (repeatable; better in the file or a variable, where `ps` does not show it).
    /// Without any, the first key is made by the cluster and written to first-access-key in --data-dir
    #[arg(long, value_name = "PAIR")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    access_key: Vec<String>,
    /// File with the deployment's secret, the same at every node; the first node makes it [default: secret.key in --data-dir]
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    key_file: Option<String>,
    /// PEM file with the API's certificate chain, reloaded when it changes [default: a certificate from the cluster's CA]
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_cert: Option<String>,
    /// PEM file with the private key of --tls-cert
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_key: Option<String>,
    /// Another DNS name or IP address for the API's certificate from the cluster's CA, such as a load balancer's (repeatable)
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tls_name: Vec<String>,
    /// Disk space for the audit log, in MiB [default: 256]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    audit_mib: Option<String>,
    /// Disk space for the logs of tasks, in MiB [default: 4096]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    logs_mib: Option<String>,
    /// Directory for the layers of images [default: blobs in --data-dir]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_dir: Option<String>,
    /// Uploads are refused when they would leave less free disk space, in MiB [default: 1024]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_reserve_mib: Option<String>,
    /// Keep blobs in this S3-compatible bucket, https://HOST/BUCKET, and not on each node
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_s3_url: Option<String>,
    /// The bucket's region [default: us-east-1]
    #[arg(long, value_name = "REGION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_s3_region: Option<String>,
    /// The bucket's access key, ID:SECRET (better in the file or a variable)
    #[arg(long, value_name = "PAIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_s3_key: Option<String>,
    /// Silence after which an instance's tasks are given up [default: 60s]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_after: Option<String>,
    /// A service's task without a health check counts as healthy after running this long [default: 40s]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    healthy_after: Option<String>,
    /// Range of the addresses of tasks; it must overlap no route of any instance [default: 10.216.0.0/14]
    #[arg(long, value_name = "CIDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_network_range: Option<String>,
    /// Prefix length of each instance's part of that range [default: 24]
    #[arg(long, value_name = "BITS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_subnet_prefix: Option<String>,
    /// UDP port of task traffic between instances [default: 6573]
    #[arg(long, value_name = "PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    vxlan_port: Option<String>,
    /// An unused address of the nodes' LAN, which one of them holds for clients of the API
    #[arg(long, value_name = "ADDRESS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    floating_address: Option<String>,
    /// Tasks that rebalancing begins to move within a minute, over all services; 0: none [default: 10]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    moves_per_minute: Option<String>,
    /// The interval of the leader's heartbeats [default: 100ms]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    heartbeat: Option<String>,
    /// Silence after which a follower stands for election, at random within the range [default: 600ms..1200ms]
    #[arg(long, value_name = "MIN..MAX")]
    #[serde(skip_serializing_if = "Option::is_none")]
    election: Option<String>,
    /// How the log is kept: sled or segments [default: sled]
    #[arg(long, value_name = "ENGINE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    log_engine: Option<String>,
    /// Log entries between two snapshots [default: 50000]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_every: Option<String>,
    /// Directory into which this node writes a backup every so often; unset: none are written
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_dir: Option<String>,
    /// Time between two backups [default: 1h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_every: Option<String>,
    /// Backups of this node that are kept there, the newest [default: 24]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_keep: Option<String>,
    /// Encrypt those backups with the key file
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    backup_encrypt: bool,
    /// Also copy new image layers and volume backups, into `blobs` in that directory
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    backup_blobs: bool,
    /// How long stopped tasks can be described, an hour at least [default: 1h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    stopped_kept: Option<String>,
    /// How far back calls may look, as far as --history-mib reaches [default: 24h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<String>,
    /// Memory for that, in MiB of log entries [default: 32]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    history_mib: Option<String>,
    #[command(flatten)]
    #[serde(flatten)]
    log: LogArgs,
    /// End when this process, our parent, does
    #[arg(long, value_name = "PID", hide = true)]
    #[serde(skip)]
    pub(crate) die_with: Option<i32>,
}

/// A node's settings, validated.
pub(crate) fn load_settings(given: Given) -> Result<(Config, LogSettings), SettingsError> {
    load(&ROLE, given, |config: &Config| {
        config.check().map_err(|wrong| (wrong.key, wrong.why))
    })
}

pub(crate) async fn run(args: ServerArgs) -> Result<(), Failure> {
    let given = Given::here(&args, args.config.clone());
    let (config, log) = load_settings(given)?;
    Box::pin(serve(config, &log)).await
}

pub(crate) async fn serve(config: Config, log: &LogSettings) -> Result<(), Failure> {
    log.start()?;
    let cannot_hold = |error| {
        Failure::new(Exit::Config, "hold floating-address")
            .because(error)
            .next("the node needs CAP_NET_ADMIN and CAP_NET_RAW")
    };
    let floating = config
        .floating_address
        .map(FloatingAddress::open)
        .transpose()
        .map_err(cannot_hold)?;
    // It does not depend on the cluster, so that the address stays while there is no quorum.
    let holding = async {
        match floating {
            Some(floating) => floating.run().await,
            None => std::future::pending().await,
        }
    };
    let running = supervised(async move |told, mut turns| {
        Box::pin(quorate_server::run(config, told, || turns.turn())).await
    });
    let result = tokio::select! {
        result = running => result?,
        Err(error) = holding => return Err(cannot_hold(error)),
    };
    result.map_err(|error| Failure::with_code(error.exit_code(), "the node ends").because(error))
}
