//! The configuration of consensus: this node's id, the other members, the data directory and the timeouts.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};
use quorate_core::history::HistoryLimits;
use quorate_core::ids::NodeId;
use quorate_core::{ArnScope, StateVersion};

use crate::clock::Clock;
use crate::election::Timing;
use crate::files::{Files, Fs};
use crate::membership::Member;
use crate::storage::engine::EngineKind;
use crate::storage::snapshot::LogLimits;
use crate::threads::Threads;
use crate::transport::{Connect, WireVersions};

/// Entries between two snapshots. A snapshot walks the whole state, so it has to be rare; replaying this many entries takes about a second.
const SNAPSHOT_EVERY: u64 = 20_000;
/// How many entries stay in the log although a snapshot covers them. A lagging node catches up from these entries, which is far
/// cheaper than receiving a snapshot.
const ENTRIES_KEPT: u64 = 50_000;
/// The interval between digests. A digest reads the whole state, which takes about one CPU second for 100,000 tasks.
const DIGEST_EVERY: Duration = Duration::from_secs(300);
/// The maximum number of entries in one append. Storage and transport also limit its size in bytes.
const APPEND_ENTRIES: u64 = 1024;
/// The timeout for verifying, reading and installing a received snapshot. Each gigabyte takes seconds, and the disk may be slow.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The settings of consensus.
#[derive(Clone, Debug)]
pub struct ConsensusConfig {
    /// This node's id, which must be in `members`. A data directory that belongs to another node is rejected.
    pub node: NodeId,
    /// Part of a new cluster's identity. It distinguishes successive clusters that use the same addresses.
    pub cluster_name: String,
    /// Whether the operator has asked for a new cluster, as `--init` does. Otherwise an empty disk may be that of an earlier founder.
    pub is_new_cluster: bool,
    /// Whether the operator has named this node's address. Otherwise a member does not move to a loopback address.
    pub is_address_explicit: bool,
    /// The region and account in ARNs. The founding nodes must agree on them.
    pub realm: ArnScope,
    /// The founding nodes, the same on each of them. An initialized node uses only its own addresses from it.
    pub members: Vec<Member>,
    /// The data directory, which nothing else may use.
    pub directory: PathBuf,
    /// The storage engine for the log.
    pub engine: EngineKind,
    /// The interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// The election timeout, drawn from this range each time.
    pub election: Range<Duration>,
    /// Settings that are copied unchanged into the header of every backup.
    pub backup_settings: String,
    /// Entries between two snapshots.
    pub snapshot_every: u64,
    /// How many entries stay in the log although a snapshot covers them.
    pub entries_kept: u64,
    /// How much history is retained for queries about the past.
    pub history: HistoryLimits,
    /// Limits on the log's disk usage, which apply regardless of the number of entries.
    pub log_limits: LogLimits,
    /// The threads on which Raft runs.
    pub threads: Threads,
    /// The file system. The sled engine always uses the real file system.
    pub files: Arc<dyn Files>,
    /// The wall clock.
    pub clock: Clock,
    /// Opens connections to other nodes.
    pub connect: Connect,
    /// The version of this program, which is stored in the node's record.
    pub version: String,
    /// The newest version of the state that this program knows.
    pub knows: StateVersion,
    /// The supported versions of the peer protocol.
    pub wire: WireVersions,
    /// The interval between the state digests that nodes compare, measured by the timestamps of log entries.
    pub digest_every: Duration,
}

impl ConsensusConfig {
    /// The usual settings for a node in a local network.
    #[must_use]
    pub fn new(node: NodeId, members: Vec<Member>, directory: PathBuf) -> Self {
        Self {
            node,
            cluster_name: "quorate".to_owned(),
            is_new_cluster: false,
            is_address_explicit: true,
            realm: ArnScope {
                region: "us-east-1".to_owned(),
                account: "000000000000".to_owned(),
            },
            members,
            directory,
            engine: EngineKind::default(),
            heartbeat: Duration::from_millis(100),
            election: Duration::from_millis(600)..Duration::from_millis(1200),
            backup_settings: String::new(),
            snapshot_every: SNAPSHOT_EVERY,
            entries_kept: ENTRIES_KEPT,
            history: HistoryLimits::default(),
            log_limits: LogLimits::default(),
            threads: Threads::of_this_machine(),
            files: Arc::new(Fs),
            clock: Clock::system(),
            connect: Connect::tcp(),
            version: quorate_proto::build_info::version(),
            knows: StateVersion::NEWEST,
            wire: WireVersions::SPOKEN,
            digest_every: DIGEST_EVERY,
        }
    }

    /// This node among the members.
    pub fn me(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.node == self.node)
    }

    /// The settings that time elections.
    pub(crate) fn timing(&self) -> Timing {
        Timing {
            heartbeat: self.heartbeat,
            election: self.election.clone(),
        }
    }

    /// Converts these settings to openraft's configuration, and validates it.
    ///
    /// openraft's timers are off, because `election` sends heartbeats and starts elections. Its three time settings therefore
    /// only determine the heartbeat deadline, the vote deadline and the lease. openraft requires them to increase in that order,
    /// so each is set as close to the lease as possible. The transport enforces the deadlines.
    pub(crate) fn for_raft(&self, cluster: &str) -> Result<Arc<Config>, ConfigError> {
        let lease_ms = as_ms(self.timing().lease()).max(3);
        let config = Config {
            cluster_name: cluster.to_owned(),
            heartbeat_interval: lease_ms - 2,
            election_timeout_min: lease_ms - 1,
            election_timeout_max: lease_ms,
            enable_tick: false,
            enable_elect: false,
            // By default a restarted leader campaigns at once, which is before its peers have admitted it.
            enable_leader_restore: Some(false),
            max_payload_entries: APPEND_ENTRIES,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: self.entries_kept,
            replication_lag_threshold: self.entries_kept + self.snapshot_every,
            install_snapshot_timeout: as_ms(INSTALL_TIMEOUT),
            ..Config::default()
        };
        config.validate().map(Arc::new)
    }
}

fn as_ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// The period of the background checks in `tick`.
pub(crate) const TICK: Duration = Duration::from_secs(1);

/// How long a node that shuts down waits for a change of voters to finish. Without a quorum it never would.
pub(crate) const MEMBERSHIP_WAIT: Duration = Duration::from_secs(5);

/// How long a leader waits for a leadership transfer, as at shutdown. Without a transfer, the followers still elect a new leader,
/// but later.
pub(crate) const TRANSFER_WAIT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadlines_of_votes_and_heartbeats_grow_with_the_election_setting() {
        let mut config = ConsensusConfig::new(NodeId(1), Vec::new(), PathBuf::new());
        for (heartbeat, min, max) in [(100, 600, 1200), (100, 3000, 6000), (1, 2, 3)] {
            config.heartbeat = Duration::from_millis(heartbeat);
            config.election = Duration::from_millis(min)..Duration::from_millis(max);
            let raft = config.for_raft("c").expect("times that fit");
            assert!(raft.election_timeout_min + 1 >= min, "{min}..{max}");
            assert!(raft.heartbeat_interval + 2 >= min, "{min}..{max}");
        }
    }
}
