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
        Key::new("init", Shape::Boolean),
        Key::new("access-key", Shape::Texts),
        Key::new("tls-name", Shape::Texts),
        Key::new("audit-mib", Shape::Number),
        Key::new("logs-mib", Shape::Number),
        Key::new("blob-reserve-mib", Shape::Number),
        Key::new("backup-blobs", Shape::Boolean),
        Key::new("backup-encrypt", Shape::Boolean),
        Key::new("moves-per-minute", Shape::Number),
        Key::new("snapshot-every", Shape::Number),
        Key::new("backup-keep", Shape::Number),
        Key::new("history-mib", Shape::Number),
        Key::new("task-subnet-prefix", Shape::Number),
        Key::new("vxlan-port", Shape::Number),
    ],
};

/// Every flag can also be set in the settings file or as a variable: --node-id, `node-id = 1`, QUORATE_SERVER_NODE_ID. A flag
/// overrides a variable, and a variable overrides the file.
#[derive(Args, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ServerArgs {
    /// TOML file to read settings from. Flags and environment variables override the file [env: QUORATE_SERVER_CONFIG]
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub(crate) config: Option<PathBuf>,
    /// Create a one-node cluster. Its API accepts plain HTTP, and agents can join without a token. Rejected if the data directory is already in
    /// use. Prefer `quorate init`
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    init: bool,
    /// Join a cluster with an invitation from `quorate node join` or `quorate node replace`. Prefer `quorate join`
    #[arg(long, value_name = "TOKEN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    join: Option<String>,
    /// Host name or IP address at which others reach this node, if it listens on all addresses. Without this setting, the node detects its machine's address, and announces the new address after a change [default: detected]
    #[arg(long, value_name = "HOST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    advertise: Option<String>,
    /// Id of this node. If --nodes is set, it must list this id. Never reuse an id with another disk [default: the id stored in
    /// --data-dir, or 1 for a new directory]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    node_id: Option<String>,
    /// Directory for this node's Raft log, snapshots and identity. Use the fastest disk [default: /var/lib/quorate/server]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<String>,
    /// Address on which the API listens [default: 127.0.0.1:6570; for `init` and `join`, 0.0.0.0:6570]
    #[arg(long, value_name = "ADDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    api: Option<String>,
    /// Address on which the node listens for other nodes and for agents [default: 127.0.0.1:6571; for `init` and `join`, 0.0.0.0:6571]
    #[arg(long, value_name = "ADDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<String>,
    /// Address on which the node serves /metrics, /livez and /readyz [default: 127.0.0.1:6572]
    #[arg(long, value_name = "ADDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<String>,
    /// Initial members of a cluster that starts with several nodes, as a comma-separated list of ID=PEER-ADDR/API-ADDR. Each node needs the same
    /// list and key file before it starts. Such a cluster accepts plain HTTP until you run `quorate secure` [default: this node
    /// alone]
    #[arg(long, value_name = "LIST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    nodes: Option<String>,
    /// Name of the control plane. Nodes with a different name are rejected [default: quorate]
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_name: Option<String>,
    /// AWS region used in ARNs and signatures. A node exits if it creates or joins a cluster that has a different region [default: us-east-1]
    #[arg(long, value_name = "REGION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<String>,
    /// Twelve-digit AWS account number used in ARNs. A node exits if it creates or joins a cluster that has a different account
    /// [default: 000000000000]
    #[arg(long, value_name = "ID")]
    #[serde(skip_serializing_if = "Option::is_none")]
    account: Option<String>,
    /// Static access key that this node accepts, as ID:SECRET (repeatable). Prefer keys from `quorate key create`. If you need a static key, put it in the settings file, because `ps` shows flags. Without a static key, the cluster creates its first key and writes it to first-access-key in
    /// --data-dir
    #[arg(long, value_name = "PAIR")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    access_key: Vec<String>,
    /// Path of the key file, which encrypts secrets and access keys. The first node creates the file, and its content is the same
    /// on all nodes [default: secret.key in --data-dir]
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
    /// Additional DNS name or IP address for the API certificate that the cluster's CA issues, such as the name of a load balancer (repeatable)
    #[arg(long, value_name = "NAME")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tls_name: Vec<String>,
    /// Disk space for the audit log, in MiB [default: 256]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    audit_mib: Option<String>,
    /// Disk space for the logs of tasks, in MiB. They are stored in `logs` under --data-dir. Mount another disk there to keep
    /// them away from the Raft log [default: 4096]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    logs_mib: Option<String>,
    /// Directory for blobs (image layers and volume backups). Each node needs its own directory. Under systemd, add a custom directory to the unit's `ReadWritePaths=` [default: blobs in --data-dir]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_dir: Option<String>,
    /// Space to keep free on the disk of --blob-dir, in MiB. An upload that would leave less is rejected [default: a fifth of the disk, between 1024 and 20480]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_reserve_mib: Option<String>,
    /// S3-compatible bucket that stores blobs instead of the nodes' disks, as `https://HOST/BUCKET[/PREFIX]`
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_s3_url: Option<String>,
    /// Region of the bucket in --blob-s3-url [default: us-east-1]
    #[arg(long, value_name = "REGION")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_s3_region: Option<String>,
    /// Access key for the bucket in --blob-s3-url, as ID:SECRET. Prefer the settings file or a variable, because `ps` shows flags
    #[arg(long, value_name = "PAIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    blob_s3_key: Option<String>,
    /// How long an instance may be silent before it counts as lost and its tasks are replaced. Raise this for a large fleet. Without this setting, stateless tasks are replaced within seconds if their machine also stops answering pings. Any value turns that early replacement off [default: 60s]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_after: Option<String>,
    /// How long a service's task must run before it counts as healthy, if it has no health check [default: 40s]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    healthy_after: Option<String>,
    /// How long a standalone task may wait in PROVISIONING for capacity before it is stopped [default: 6h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    queue_timeout: Option<String>,
    /// How long a standalone task on a lost instance stays RUNNING before it is stopped as failed. By default, it waits for the instance to return
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    give_up_after: Option<String>,
    /// IP range from which tasks get their addresses. It must not overlap a route of any instance. A new value applies to an instance only when its agent reconnects while it has no tasks [default: 10.216.0.0/14]
    #[arg(long, value_name = "CIDR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_network_range: Option<String>,
    /// Prefix length of the subnet that each instance gets from --task-network-range, from 20 to 30. A new value applies to an instance only when its agent reconnects while it has no tasks [default: 24]
    #[arg(long, value_name = "BITS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    task_subnet_prefix: Option<String>,
    /// UDP port of task traffic between instances [default: 6573]
    #[arg(long, value_name = "PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    vxlan_port: Option<String>,
    /// Unused IP address in the nodes' LAN. One node at a time holds it, so that API clients need only one address
    #[arg(long, value_name = "ADDRESS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    floating_address: Option<String>,
    /// Maximum number of task moves that rebalancing starts per minute, across all services. 0 disables rebalancing [default: 10]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    moves_per_minute: Option<String>,
    /// Interval between the Raft leader's heartbeats [default: 100ms]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    heartbeat: Option<String>,
    /// Range of the randomized Raft election timeout. Raise it for slow disks or distant nodes; `quorate doctor` prints the value
    /// to set [default: 600ms..1200ms]
    #[arg(long, value_name = "MIN..MAX")]
    #[serde(skip_serializing_if = "Option::is_none")]
    election: Option<String>,
    /// Storage engine of the Raft log: sled, or segments for plain files. Choose it before the node's first start [default: sled]
    #[arg(long, value_name = "ENGINE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    log_engine: Option<String>,
    /// Number of Raft log entries between snapshots [default: 50000]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_every: Option<String>,
    /// Directory to which this node writes scheduled backups. Nodes may share a directory. `quorate init` and `quorate join` set
    /// it; without it, the node writes no scheduled backups. Under systemd, a directory other than /var/lib/quorate/backup needs
    /// `ReadWritePaths=`
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_dir: Option<String>,
    /// Interval between scheduled backups to --backup-dir [default: 1h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_every: Option<String>,
    /// Number of its own backups that this node keeps in --backup-dir [default: 24]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_keep: Option<String>,
    /// Encrypt the backups in --backup-dir with the key file. This is the default
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    backup_encrypt: bool,
    /// With each scheduled backup, also copy new image layers and volume backups to `blobs` in --backup-dir
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    backup_blobs: bool,
    /// How long stopped tasks remain visible in the API. The minimum is 1h [default: 1h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    stopped_kept: Option<String>,
    /// How far back point-in-time reads (--at and `quorate diff`) can go. The history is shorter if it reaches --history-mib
    /// first [default: 24h]
    #[arg(long, value_name = "SPAN")]
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<String>,
    /// Memory for the history that point-in-time reads use, in MiB. The limit counts the retained Raft log entries and the changes that they made [default: 32]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    history_mib: Option<String>,
    #[command(flatten)]
    #[serde(flatten)]
    log: LogArgs,
    /// Exit when the parent process with this id exits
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
        Failure::new(Exit::Config, "cannot hold floating-address")
            .because(error)
            .next("the node needs CAP_NET_ADMIN and CAP_NET_RAW")
    };
    let floating = config
        .floating_address
        .map(FloatingAddress::open)
        .transpose()
        .map_err(cannot_hold)?;
    // The floating address does not depend on Raft, so that it stays up while there is no quorum.
    let holding = async {
        match floating {
            Some(floating) => floating.run().await,
            None => std::future::pending().await,
        }
    };
    let running = supervised(async move |shutdown, mut watchdog| {
        Box::pin(quorate_server::run(config, shutdown, || watchdog.turn())).await
    });
    let result = tokio::select! {
        result = running => result?,
        Err(error) = holding => return Err(cannot_hold(error)),
    };
    result.map_err(|error| Failure::with_code(error.exit_code(), "the node stopped").because(error))
}
