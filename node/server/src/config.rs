//! A node's settings. The binary reads them from flags, the environment and a file; they are validated here.

mod blobs;
mod scaling;
mod shared;
mod span_range;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use ipnet::Ipv4Net;
pub use quorate_aws::sigv4::AccessKey;
use quorate_core::network::NetworkSettings;
use quorate_core::{ArnScope, Policy};
use quorate_raft::{EngineKind, Timing};
use quorate_resources::span::Span;
use quorate_services::keychain::TokenSecret;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub use self::scaling::ScalingGroup;
pub use self::span_range::SpanRange;

const TLS_NAMES_MAX: usize = 100;
/// Where the Raft log and the snapshots are, below the data directory.
pub(crate) const CONSENSUS_DIR: &str = "consensus";

/// Settings of `quorate server`. Keys are kebab-case in files; every key is also a flag and an environment variable.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Config {
    /// This node's id. It is positive, listed in `nodes`, and never reused for another node or disk. The default is the id stored
    /// in the data directory, or 1 in a new directory.
    pub node_id: Option<u64>,
    /// Where the log, snapshots and the guard file live.
    pub data_dir: PathBuf,
    /// Listener of the ECS API.
    pub api: SocketAddr,
    /// Listener for nodes and agents.
    pub peer: SocketAddr,
    /// Listener of /metrics, /livez and /readyz.
    pub health: SocketAddr,
    /// Every node that founds the cluster, including this node: `1=PEER-ADDRESS/API-ADDRESS`. After founding, only this node's entry is used.
    pub nodes: Nodes,
    /// The host at which other machines reach this node, if it listens on all addresses.
    pub advertise: Option<String>,
    /// Found a cluster of this node alone, in an uninitialized directory.
    pub init: bool,
    /// Join the cluster that made this token, in an uninitialized directory.
    pub join: Option<Token>,
    /// The name of a new control plane. Nodes that use another name are refused.
    pub cluster_name: String,
    /// Region in ARNs and signatures.
    pub region: String,
    /// Account in ARNs: twelve digits.
    pub account: String,
    /// Access keys that this node accepts in addition to the keys made with `quorate key`: `ID:SECRET`.
    pub access_key: Vec<AccessKey>,
    /// The deployment's secret, the same at every node; `secret.key` in the data directory unless set.
    pub key_file: Option<PathBuf>,
    /// PEM file with the API's certificate chain, in place of one from the cluster's CA. It is reloaded when it changes.
    pub tls_cert: Option<PathBuf>,
    /// PEM file with the private key for `tls-cert`.
    pub tls_key: Option<PathBuf>,
    /// More DNS names and IP addresses for the API's certificate from the cluster's CA.
    pub tls_name: Vec<String>,
    /// Disk space for the audit log, in MiB.
    pub audit_mib: u64,
    /// Disk space for the logs of tasks, in MiB.
    pub logs_mib: u64,
    /// The directory for image layers. The default is `blobs` in the data directory.
    pub blob_dir: Option<PathBuf>,
    /// Disk space that the blob store leaves free, in MiB.
    pub blob_reserve_mib: Option<u64>,
    /// An S3-compatible bucket for blobs, in place of a copy on each node: `https://HOST/BUCKET[/PREFIX]`.
    pub blob_s3_url: Option<String>,
    /// The bucket's region.
    pub blob_s3_region: String,
    /// The bucket's access key: `ID:SECRET`.
    pub blob_s3_key: Option<AccessKey>,
    /// Services replace the tasks of an instance that is silent for this long. Without a value, they wait 60 seconds, but start to
    /// replace stateless tasks as soon as other machines do not reach the instance either.
    pub lost_after: Option<Span>,
    /// A service's task without a health check counts as healthy after running this long.
    pub healthy_after: Span,
    /// A standalone task that has waited this long for capacity is stopped.
    pub queue_timeout: Span,
    /// A standalone task that has been lost for this long is stopped.
    pub give_up_after: Option<Span>,
    /// How many tasks rebalancing may start to move per minute, across all services. 0 turns rebalancing off.
    pub moves_per_minute: u64,
    /// The range from which instances get their subnets of the task network.
    pub task_network_range: Ipv4Net,
    /// The prefix length of each instance's subnet.
    pub task_subnet_prefix: u8,
    /// The UDP port of the task network's traffic between instances.
    pub vxlan_port: u16,
    /// An address on the nodes' LAN that one node at a time holds. The binary manages it; this crate only adds it to the API's certificate.
    pub floating_address: Option<std::net::Ipv4Addr>,
    /// The interval of the leader's heartbeats.
    pub heartbeat: Span,
    /// How long a follower waits before it stands for election: at random within this range.
    pub election: SpanRange,
    /// The storage engine of the Raft log.
    pub log_engine: EngineKind,
    /// Entries between two snapshots.
    pub snapshot_every: u64,
    /// The directory for scheduled backups. If it is unset, this node writes none.
    pub backup_dir: Option<PathBuf>,
    /// The interval between scheduled backups.
    pub backup_every: Span,
    /// How many scheduled backups this node keeps.
    pub backup_keep: u64,
    /// Encrypt scheduled backups with the key file.
    pub backup_encrypt: bool,
    /// Copy new blobs into the subdirectory `blobs` of `backup-dir`.
    pub backup_blobs: bool,
    /// How long stopped tasks can be described.
    pub stopped_kept: Span,
    /// How far back point-in-time reads (`--at`, `quorate diff`) may go. `history-mib` limits this too.
    pub history: Span,
    /// Memory for the log entries that point-in-time reads need, in MiB.
    pub history_mib: u64,
    /// The groups of machines that managed scaling can use, by the name in `autoScalingGroupArn`.
    pub scaling_groups: BTreeMap<String, ScalingGroup>,
}

impl Default for Config {
    fn default() -> Self {
        let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        Self {
            node_id: None,
            data_dir: PathBuf::from("/var/lib/quorate/server"),
            api: loopback(6570),
            peer: loopback(6571),
            health: loopback(6572),
            nodes: Nodes::default(),
            advertise: None,
            init: false,
            join: None,
            cluster_name: "quorate".into(),
            region: "us-east-1".into(),
            account: "000000000000".into(),
            access_key: Vec::new(),
            key_file: None,
            tls_cert: None,
            tls_key: None,
            tls_name: Vec::new(),
            audit_mib: 256,
            logs_mib: 4096,
            blob_dir: None,
            blob_reserve_mib: None,
            blob_s3_url: None,
            blob_s3_region: "us-east-1".into(),
            blob_s3_key: None,
            lost_after: None,
            healthy_after: Span::from_millis(Policy::default().healthy_after_ms),
            queue_timeout: Span::from_millis(Policy::default().queue_timeout_ms),
            give_up_after: None,
            moves_per_minute: Policy::default().moves_per_minute,
            task_network_range: NetworkSettings::default().range,
            task_subnet_prefix: NetworkSettings::default().subnet_prefix,
            vxlan_port: NetworkSettings::default().vxlan_port,
            floating_address: None,
            heartbeat: Span::from_millis(100),
            election: SpanRange {
                min: Span::from_millis(600),
                max: Span::from_millis(1200),
            },
            log_engine: EngineKind::Sled,
            snapshot_every: 50_000,
            backup_dir: None,
            backup_every: Span::from_millis(3_600_000),
            backup_keep: 24,
            backup_encrypt: true,
            backup_blobs: false,
            stopped_kept: Span::from_millis(Policy::default().stopped_kept_ms),
            history: Span::from_millis(24 * 60 * 60 * 1000),
            history_mib: 32,
            scaling_groups: BTreeMap::new(),
        }
    }
}

/// An invalid setting.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {why}")]
pub struct ConfigError {
    /// The key, as in the file.
    pub key: &'static str,
    /// The problem, and the valid values.
    pub why: String,
}

impl Config {
    /// Validates the settings, including the rules that involve several of them.
    pub fn check(&self) -> Result<(), ConfigError> {
        let wrong = |key, why: &str| {
            Err(ConfigError {
                key,
                why: why.to_owned(),
            })
        };
        if self.node_id == Some(0) {
            return wrong("node-id", "must be positive");
        }
        if self.init && self.join.is_some() {
            return wrong(
                "init",
                "cannot be combined with join. Use init to found a cluster, or join to join an existing cluster",
            );
        }
        if self.init && self.nodes.0.len() > 1 {
            return wrong(
                "init",
                "founds a cluster of one node, but `nodes` lists several. Omit init, and those nodes found a cluster together",
            );
        }
        if self.account.len() != 12 || !self.account.bytes().all(|b| b.is_ascii_digit()) {
            return wrong("account", "must have twelve digits");
        }
        let region_letters = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        if self.stopped_kept.as_millis() < Policy::default().stopped_kept_ms {
            return wrong(
                "stopped-kept",
                "must be an hour or more: clients count on finding a task that has just stopped",
            );
        }
        if self.region.is_empty() || !self.region.bytes().all(region_letters) {
            return wrong("region", "must look like us-east-1");
        }
        if self.heartbeat.as_millis() == 0 {
            return wrong("heartbeat", "must be positive");
        }
        if self.election.min.as_millis() < 2 * self.heartbeat.as_millis() {
            return wrong("election", "must start at two heartbeats or more");
        }
        if self.election.max.as_millis() <= self.election.min.as_millis() {
            return wrong("election", "must be a range, MIN..MAX, with MAX above MIN");
        }
        if self.backup_every.as_millis() < 1000 {
            return wrong("backup-every", "must be a second or more");
        }
        if self.backup_keep == 0 {
            return wrong("backup-keep", "must be at least one");
        }
        self.check_blobs()?;
        self.check_security()
            .and_then(|()| self.policy().network.check())
            .and_then(|()| {
                self.scaling_groups
                    .values()
                    .try_for_each(ScalingGroup::check)
                    .map_err(|why| ("scaling-groups", why))
            })
            .or_else(|(key, why)| wrong(key, why))
    }

    fn check_security(&self) -> Result<(), (&'static str, &'static str)> {
        if self.tls_cert.is_some() != self.tls_key.is_some() {
            return Err(("tls-cert", "and tls-key must be set together"));
        }
        if self.tls_name.len() > TLS_NAMES_MAX || !self.tls_name.iter().all(|name| is_host(name)) {
            return Err((
                "tls-name",
                "must be at most 100 DNS names or IP addresses, without a port",
            ));
        }
        if !(1..=1 << 30).contains(&self.logs_mib) {
            return Err(("logs-mib", "must be between 1 and 1073741824"));
        }
        if self.audit_mib == 0 {
            return Err(("audit-mib", "must be at least one"));
        }
        Ok(())
    }

    /// The names and addresses in the API's certificate from the cluster's CA.
    pub(crate) fn api_names(&self, node: u64) -> Vec<String> {
        let api = self.address(node).api;
        let advertised = api
            .rsplit_once(':')
            .map_or("", |(host, _)| host.trim_matches(['[', ']']));
        let (listener, machine) = (
            self.api.ip().to_string(),
            rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned(),
        );
        let own = [
            advertised,
            &listener,
            &machine,
            "localhost",
            "127.0.0.1",
            "::1",
        ]
        .into_iter()
        .filter(|name| is_host(name) && !matches!(*name, "0.0.0.0" | "::"));
        BTreeSet::from_iter(
            own.map(str::to_owned)
                .chain(self.tls_name.clone())
                .chain(self.floating_address.map(|address| address.to_string())),
        )
        .into_iter()
        .collect()
    }

    /// The region and account that appear in ARNs.
    #[must_use]
    pub fn arn_scope(&self) -> ArnScope {
        ArnScope {
            region: self.region.clone(),
            account: self.account.clone(),
        }
    }

    /// The settings of reconciliation.
    #[must_use]
    pub fn policy(&self) -> Policy {
        let defaults = Policy::default();
        Policy {
            lost_after_ms: self
                .lost_after
                .map_or(defaults.lost_after_ms, |it| it.as_millis()),
            suspect_after_ms: defaults
                .suspect_after_ms
                .filter(|_| self.lost_after.is_none()),
            healthy_after_ms: self.healthy_after.as_millis(),
            queue_timeout_ms: self.queue_timeout.as_millis(),
            give_up_after_ms: self.give_up_after.map(|it| it.as_millis()),
            moves_per_minute: self.moves_per_minute,
            stopped_kept_ms: self.stopped_kept.as_millis(),
            network: NetworkSettings {
                range: self.task_network_range,
                subnet_prefix: self.task_subnet_prefix,
                vxlan_port: self.vxlan_port,
            },
            ..defaults
        }
    }

    /// The settings that time elections.
    #[must_use]
    pub fn timing(&self) -> Timing {
        Timing {
            heartbeat: self.heartbeat.duration(),
            election: self.election.min.duration()..self.election.max.duration(),
        }
    }

    /// Where the Raft log and the snapshots are.
    #[must_use]
    pub fn consensus_dir(&self) -> PathBuf {
        self.data_dir.join(CONSENSUS_DIR)
    }

    /// The path of the key file, which holds the deployment's secret.
    #[must_use]
    pub fn key_file(&self) -> PathBuf {
        let otherwise = || self.data_dir.join("secret.key");
        self.key_file.clone().unwrap_or_else(otherwise)
    }

    /// The nodes that found a cluster together with `node`; without `nodes` it is a cluster of one.
    ///
    /// # Errors
    /// Fails if the setting `nodes` does not list `node`.
    pub fn founders(&self, node: u64) -> Result<BTreeMap<u64, NodeAddress>, ConfigError> {
        if self.nodes.0.is_empty() {
            return Ok(BTreeMap::from([(node, self.address(node))]));
        }
        if !self.nodes.0.contains_key(&node) {
            return Err(ConfigError {
                key: "nodes",
                why: format!("must name this node too: {node}=PEER-ADDRESS/API-ADDRESS"),
            });
        }
        Ok(self.nodes.0.clone())
    }

    /// The addresses at which others reach this node, whose id is `node`: its entry in `nodes`, or else the addresses it listens on.
    #[must_use]
    pub fn address(&self, node: u64) -> NodeAddress {
        let at = |listener: SocketAddr| match &self.advertise {
            Some(host) => format!("{host}:{}", listener.port()),
            None => listener.to_string(),
        };
        let here = || NodeAddress {
            peer: at(self.peer),
            api: at(self.api),
        };
        self.nodes.0.get(&node).cloned().unwrap_or_else(here)
    }
}

fn is_host(name: &str) -> bool {
    rustls::pki_types::ServerName::try_from(name).is_ok()
}

/// Where a node is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// host:port for nodes and agents.
    pub peer: String,
    /// host:port of the API.
    pub api: String,
}

/// The nodes of the initial cluster: `1=127.0.0.1:6571/127.0.0.1:6570,2=...`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Nodes(pub BTreeMap<u64, NodeAddress>);

impl FromStr for Nodes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut nodes = BTreeMap::new();
        for one in text.split(',').map(str::trim).filter(|one| !one.is_empty()) {
            let wrong = || format!("{one:?} is not ID=PEER-ADDRESS/API-ADDRESS");
            let (id, addresses) = one.split_once('=').ok_or_else(wrong)?;
            let (peer, api) = addresses.split_once('/').ok_or_else(wrong)?;
            let id: u64 = id.trim().parse().map_err(|_| wrong())?;
            let address = NodeAddress {
                peer: peer.trim().into(),
                api: api.trim().into(),
            };
            if id == 0 || nodes.insert(id, address).is_some() {
                return Err(format!("node id {id} is 0 or named twice"));
            }
        }
        Ok(Self(nodes))
    }
}

impl fmt::Display for Nodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (id, node)) in self.0.iter().enumerate() {
            let comma = if place == 0 { "" } else { "," };
            write!(f, "{comma}{id}={}/{}", node.peer, node.api)?;
        }
        Ok(())
    }
}

/// The output of `quorate node join`: the new node's id, the cluster, the secret and the peers to contact. `NODE.CLUSTER.SECRET@PEER,...`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The id of the new node.
    pub node: u64,
    /// The cluster.
    pub cluster_id: String,
    /// The secret that admits the node. It works only once.
    pub secret: TokenSecret,
    /// Peer addresses of members.
    pub hosts: Vec<String>,
}

impl FromStr for Token {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if quorate_pki::JoinToken::resembles(text) {
            return Err("this token is used with: quorate join TOKEN".to_owned());
        }
        let parts = || {
            let (who, hosts) = text.trim().split_once('@')?;
            let mut who = who.split('.');
            let token = Self {
                node: who.next()?.parse().ok()?,
                cluster_id: who.next()?.to_owned(),
                secret: TokenSecret::parse(who.next()?)?,
                hosts: hosts.split(',').map(str::to_owned).collect(),
            };
            (who.next().is_none() && !hosts.is_empty()).then_some(token)
        };
        parts().ok_or_else(|| {
            "is not a complete token; copy the line that `quorate node join` printed".to_owned()
        })
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (node, secret, hosts) = (self.node, self.secret.text(), self.hosts.join(","));
        write!(f, "{node}.{}.{secret}@{hosts}", self.cluster_id)
    }
}

/// Serializes these types as strings, which is their form in settings files and environment variables.
macro_rules! as_text {
    ($($name:ty),*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                String::deserialize(from)?.parse().map_err(de::Error::custom)
            }
        }
    )*};
}

as_text!(Nodes, Token, SpanRange);

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn values_print_as_they_parse() {
        let nodes = "1=a:1/a:2,2=b:1/b:2";
        assert_eq!(nodes.parse::<Nodes>().unwrap().to_string(), nodes);
        let token = format!("4.c0ffee.{}@a:1,b:1", "0f".repeat(32));
        assert_eq!(token.parse::<Token>().unwrap().to_string(), token);
        for wrong in [&token[..70], &token.replace('@', ""), "4.c.d@a:1", ""] {
            assert!(wrong.parse::<Token>().is_err(), "{wrong}");
        }

        assert!("1=a:1/a:2,1=b:1/b:2".parse::<Nodes>().is_err());
    }

    #[test]
    fn a_config_that_cannot_work_is_refused_by_key() {
        let good = Config::default();
        assert_eq!(good.check(), Ok(()));
        let key_of = |config: Config| config.check().unwrap_err().key;
        assert_eq!(
            key_of(Config {
                node_id: Some(0),
                ..good.clone()
            }),
            "node-id"
        );
        assert_eq!(
            key_of(Config {
                account: "12".into(),
                ..good.clone()
            }),
            "account"
        );
        assert_eq!(
            key_of(Config {
                election: "100ms..90ms".parse().unwrap(),
                ..good
            }),
            "election"
        );
    }

    #[test]
    fn founders_name_the_node_itself() {
        let alone = Config::default();
        let here = alone.address(7);
        assert_eq!(alone.founders(7).unwrap(), BTreeMap::from([(7, here)]));
        let two = Config {
            nodes: "1=a:1/a:2,2=b:1/b:2".parse().unwrap(),
            ..alone
        };
        assert_eq!(two.founders(2).unwrap(), two.nodes.0);
        assert_eq!(two.founders(3).unwrap_err().key, "nodes");
        assert_eq!(
            (two.address(2).peer, two.address(3).peer),
            ("b:1".into(), two.peer.to_string())
        );
    }
}
